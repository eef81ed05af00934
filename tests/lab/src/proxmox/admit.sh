# Creates what a member of a Proxmox cluster has in /etc/pve, and starts its writer. It can be repeated after a failure.
name=$(hostname)
cd /etc/pve
mkdir -p ha priv/lock "nodes/$name/qemu-server" "writes/$name" $(seq -f nudges/%g 0 7)
echo "$name $(cut -d ' ' -f 1,2 /etc/ssh/ssh_host_rsa_key.pub)" >"nodes/$name/ssh_known_hosts"
[ -s priv/authorized_keys ] || cat /root/.ssh/id_rsa.pub >priv/authorized_keys
# So a login to this node needs its pmxcfs.
ln -sf /etc/pve/priv/authorized_keys /root/.ssh/authorized_keys
systemctl enable --now --no-reload writer
