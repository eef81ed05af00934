# packaging/build calls rpmbuild with this file, and defines `tree`, `arbiter`, `libevs`, `number` and `revision`.

# The binaries are already built and stripped.
%global debug_package %{nil}
%global __os_install_post %{nil}

Name: corosync
# With the epoch, an update does not replace this package by a later version of the corosync project.
Epoch: 1
Version: %{number}
Release: %{revision}
Summary: Cluster membership, quorum and messaging for high availability
License: MIT OR Apache-2.0

%description
Corosync provides cluster membership, quorum and totally ordered messaging
(Totem) for Pacemaker high-availability clusters. This is a drop-in replacement
written in Rust. All cluster traffic is encrypted and authenticated.

It replaces the daemon and the tools of the corosync project's package.
Pacemaker and other clients of corosync's libraries run unmodified. The two
daemons cannot form one cluster, so installing this package does not restart a
running daemon: migrate all nodes together afterwards.

%package arbiter
Summary: Tie-breaking vote for corosync clusters of two nodes

%description arbiter
An arbiter runs on a third machine, and lets one half of a cluster keep quorum.
It needs no privileges and no certificates, and serves many clusters.

%package -n libevs
Summary: Extended virtual synchrony for corosync clusters

%description -n libevs
With libevs, programs on the nodes of a cluster multicast messages in one total
order, and see each membership change at its position in that order.

%package -n libevs-devel
Summary: Header, pkg-config file and manual pages of libevs
Requires: libevs = %{epoch}:%{version}-%{release}

%description -n libevs-devel
Files for developing programs with libevs. evs_overview(3) has an example.

%install
cp -a %{tree}/. %{arbiter}/. %{libevs}/. %{buildroot}/

%post
# pcs names a log file there, and the unit does not let the daemon create the directory.
mkdir -p -m 750 /var/log/cluster
if [ -d /run/systemd/system ]; then
    if [ "$1" -eq 1 ]; then systemctl preset corosync.service || :; fi
    systemctl daemon-reload || :
fi
/usr/libexec/corosync/after-install || :

%preun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now corosync.service corosync-restart.path || :; fi

%postun
if [ "$1" -eq 0 ]; then
    # The corosync project's daemon would read a wrong ring sequence number from these files.
    rm -f /var/lib/corosync/ringid_* /var/lib/corosync/votes_*
    if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
fi

%post arbiter
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    # It answers nobody until `corosync-arbiter join`.
    if [ "$1" -eq 1 ]; then systemctl enable --now corosync-arbiter.service; else systemctl try-restart corosync-arbiter.service; fi || :
fi

%preun arbiter
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now corosync-arbiter.service || :; fi

%files
%exclude /usr/sbin/corosync-arbiter
%exclude /usr/share/man/man8/corosync-arbiter.8
/usr/sbin/corosync*
/usr/libexec/corosync
/usr/lib/systemd/system/corosync.service
/usr/lib/systemd/system/corosync-restart.path
/usr/lib/systemd/system/corosync-restart.service
/usr/lib/systemd/system/run-corosync-ipc.mount
/usr/lib/sysctl.d/05-corosync.conf
/usr/share/bash-completion/completions/corosyncctl
/usr/share/fish/vendor_completions.d/corosyncctl.fish
/usr/share/zsh/site-functions/_corosyncctl
%doc /usr/share/doc/corosync
%doc /usr/share/man/man[58]/*
%config(noreplace) /etc/apparmor.d/corosync
%config(noreplace) /etc/logrotate.d/corosync
%config(noreplace) /etc/sysconfig/corosync
%dir /etc/corosync
%dir /etc/corosync/uidgid.d
%dir /var/lib/corosync
%dir /var/log/corosync

%files -n libevs
/usr/lib64/libevs.so.*
%doc /usr/share/doc/libevs4

%files -n libevs-devel
%dir /usr/include/corosync
/usr/include/corosync/evs.h
/usr/lib64/libevs.so
/usr/lib64/pkgconfig/libevs.pc
%doc /usr/share/man/man3/*

%files arbiter
/usr/sbin/corosync-arbiter
/usr/lib/systemd/system/corosync-arbiter.service
%doc /usr/share/doc/corosync-arbiter
%doc /usr/share/man/man8/corosync-arbiter.8
