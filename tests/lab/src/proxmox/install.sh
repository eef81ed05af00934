# Turns a test machine into a Proxmox host that is in no cluster. The arguments are those of the writer.
cd /shared

# The host's watchdog must be out of reach of the HA services.
[ ! -e /dev/watchdog ]
mkdir "$(hostname)" /etc/pve
ln -s "/shared/$(hostname)" /var/lib/lab
: >/var/lib/lab/writes

if [ -d root ]; then
    cp -a root/. /
else
    install bed/stand_in/pmxcfs bed/stand_in/pvecm /usr/bin/
    install bed/stand_in/ha-manager /usr/sbin/
    cp bed/stand_in/*.service /lib/systemd/system/
fi

# Root may log in to each machine, but knows no host key.
install -d -m 700 /root/.ssh
cp id_rsa id_rsa.pub /root/.ssh/
cp id_rsa.pub /root/.ssh/authorized_keys
cp ssh_host_rsa_key ssh_host_rsa_key.pub /etc/ssh/
: >>/etc/resolv.conf

cat >/etc/systemd/system/writer.service <<END
[Service]
ExecStart=python3 /shared/bed/writer $*
[Install]
WantedBy=multi-user.target
END
cat >/etc/systemd/system/guest@.service <<END
[Service]
ExecStart=sh /shared/bed/guest.sh %i
END

# `pvecm create` starts corosync before the file exists, and needs that to succeed. This is Debian's unit, not ours.
sed -i '/^\[Unit\]/a ConditionPathExists=/etc/corosync/corosync.conf' /lib/systemd/system/corosync.service

# Proxmox has no Pacemaker, and the tools behave differently where they find one.
dpkg --purge --force-depends pacemaker pacemaker-cli-utils
dpkg --install /opt/ours.deb
systemctl enable ssh corosync pve-cluster
