# Completes the image in the current directory. It runs with `sh -eu`; see image.rs.
umask 022

# The host's changes to configuration files must not count. dpkg keeps no original, but an empty file means the defaults.
awk '/^ \/etc\// && NF == 2 { print $2 "  ." $1 }' var/lib/dpkg/status | md5sum --check --quiet 2>/dev/null |
    while IFS=: read -r file _; do
        mkdir -p "${file%/*}"
        rm -f "$file"
        : >"$file"
    done

# Nor must files that the host has put in the place of a package's files.
paste - - - </var/lib/dpkg/diversions | while read -r file original owner; do
    case $file in /usr/*) ;; *) continue ;; esac
    if [ -d ".${file%/*}" ] && [ ! -e ".$file" ] && ! grep -qx "Package: $owner" var/lib/dpkg/status; then
        cp -a "$original" ".$file" 2>/dev/null || mknod ".$file" c 0 0
    fi
done

# dpkg's triggers, without those of other packages. The last word of a line is PACKAGE[:ARCHITECTURE][/noawait].
mkdir var/lib/dpkg/triggers
for file in /var/lib/dpkg/triggers/*; do
    case $file in */Lock | */Unincorp) continue ;; esac
    awk 'NR == FNR { if ($1 == "Package:") packages[$2]; next } { split($NF, word, "[:/]") } word[1] in packages' \
        var/lib/dpkg/status "$file" >".$file"
done
: >var/lib/dpkg/triggers/Unincorp

# The rest is what maintainer scripts do.
mkdir -p etc/alternatives etc/corosync/uidgid.d opt var/lib/corosync var/lib/dpkg/updates var/log/corosync var/log/journal
echo 1 >var/lib/dpkg/info/format
chmod 1777 tmp var/tmp
chmod 700 root
# Debian prefers gawk, and the agent IPaddr2 of Debian 13 relies on that.
if grep -qx 'Package: gawk' var/lib/dpkg/status; then ln -sfT gawk usr/bin/awk; else ln -sfT mawk usr/bin/awk; fi
ln -sfT which.debianutils usr/bin/which
: >etc/machine-id
cp /usr/share/libc-bin/nsswitch.conf etc/

sed 's/:\*:/:x:/' /usr/share/base-passwd/passwd.master - >etc/passwd <<END
hacluster:*:189:189::/var/lib/pacemaker:/usr/sbin/nologin
sshd:*:190:65534::/run/sshd:/usr/sbin/nologin
END
echo 'haclient:*:189:' | cat /usr/share/base-passwd/group.master - >etc/group
sed 's/:.*/:*:::::::/' etc/passwd >etc/shadow
chmod 600 etc/shadow
for kind in account password session; do echo "$kind required pam_unix.so" >etc/pam.d/common-$kind; done
echo 'auth required pam_unix.so' >etc/pam.d/common-auth
cp etc/pam.d/common-session etc/pam.d/common-session-noninteractive

install -d -o 189 -g 189 -m 750 var/lib/pacemaker/blackbox var/lib/pacemaker/cib var/lib/pacemaker/cores \
    var/lib/pacemaker/pengine
install -d -o 189 -g 189 -m 770 var/log/pacemaker var/log/crmsh
install -o 189 -g 189 -m 664 /dev/null var/log/crmsh/crmsh.log
[ ! -d usr/share/openssh ] || cp /usr/share/openssh/sshd_config etc/ssh/

# Nobody logs in on the console.
for unit in console-getty systemd-logind; do ln -s /dev/null etc/systemd/system/$unit.service; done
