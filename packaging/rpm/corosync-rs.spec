# packaging/build calls rpmbuild with this file, and defines `tree`, `arbiter`, `libevs`, `number`, `revision`
# and `compatible`.

# The binaries are already built and stripped.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
# For reproducible builds.
%global _buildhost reproducible
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global daemon /usr/libexec/corosync-rs/corosync

Name: corosync-rs
Version: %{number}
Release: %{revision}
Summary: Cluster membership, quorum and messaging for high availability
License: MIT OR Apache-2.0
# For pacemaker and other clients, where the distribution's corosync is not installed.
Provides: corosync = %{compatible}
Requires(post): (policycoreutils-python-utils if selinux-policy)

%description
corosync-rs provides cluster membership, quorum and totally ordered messaging
(Totem) for Pacemaker high-availability clusters. It is a replacement for
corosync, written in Rust, and independent of the corosync project. All cluster
traffic is encrypted and authenticated.

Pacemaker and other clients of corosync's libraries run unmodified. The package
can be installed beside corosync, and does not affect a running cluster.
"corosyncctl takeover" then migrates all nodes together.

%package -n corosync-arbiter
Summary: Tie-breaking vote for corosync-rs clusters of two nodes

%description -n corosync-arbiter
An arbiter runs on a third machine, and lets one half of a cluster keep quorum.
It needs no privileges and no certificates, and serves many clusters.

%package -n libevs
Summary: Extended virtual synchrony for corosync clusters

%description -n libevs
With libevs, programs on the nodes of a cluster multicast messages in one total
order, and see each membership change at its position in that order.

%package -n libevs-devel
Summary: Header, pkg-config file and manual pages of libevs
Requires: libevs = %{version}-%{release}

%description -n libevs-devel
Files for developing programs with libevs. evs_overview(3) has an example.

%install
cp -a %{tree}/. %{arbiter}/. %{libevs}/. %{buildroot}/

%post
# Configurations name log files there, and the unit does not let the daemon create these directories.
mkdir -p -m 750 /var/log/cluster /var/log/corosync
# Not as files of the package: RPM refuses a directory that the distribution's corosync has with another mode.
mkdir -p /etc/corosync/uidgid.d /var/lib/corosync
# With the label of the distribution's daemon, this one runs in the domain cluster_t, which sbd and dlm_controld may talk to.
if command -v semanage >/dev/null; then
    semanage fcontext --add --type cluster_exec_t %{daemon} 2>/dev/null || :
    restorecon %{daemon} || :
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
/usr/libexec/corosync-rs/after-install || :

%triggerin -- corosync
/usr/sbin/corosync-select --refresh || :

%triggerpostun -- corosync
/usr/sbin/corosync-select --refresh || :

%preun
if [ "$1" -eq 0 ]; then /usr/libexec/corosync-rs/before-remove; fi

%postun
if [ "$1" -eq 0 ]; then
    if command -v semanage >/dev/null; then semanage fcontext --delete %{daemon} || :; fi
    if [ -d /run/systemd/system ]; then systemctl daemon-reload || :; fi
fi

%post -n corosync-arbiter
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    # It answers nobody until `corosync-arbiter join`.
    if [ "$1" -eq 1 ]; then systemctl enable --now corosync-arbiter.service; else systemctl try-restart corosync-arbiter.service; fi || :
fi

%preun -n corosync-arbiter
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then systemctl disable --now corosync-arbiter.service || :; fi

%files
%exclude /usr/sbin/corosync-arbiter
%exclude /usr/share/man/man8/corosync-arbiter.8.gz
/usr/bin/corosyncctl
/usr/sbin/corosync*
/usr/libexec/corosync-rs
/usr/share/corosync-rs
/var/lib/corosync-agent
/usr/lib/systemd/system/corosync-takeover.service
/usr/lib/systemd/system/corosync-restart.path
/usr/lib/systemd/system/corosync-restart.service
/usr/lib/systemd/system/corosync-sbd-guard.service
/usr/lib/systemd/system/corosync-start-delay.service
/usr/lib/sysctl.d/05-corosync-rs.conf
/usr/share/bash-completion/completions/corosyncctl
/usr/share/fish/vendor_completions.d/corosyncctl.fish
/usr/share/zsh/site-functions/_corosyncctl
%doc /usr/share/doc/corosync-rs
%doc /usr/share/man/man[58]/*
%config(noreplace) /etc/apparmor.d/corosync-rs

%files -n libevs
/usr/lib64/libevs.so.*
%doc /usr/share/doc/libevs4

%files -n libevs-devel
%dir /usr/include/corosync
/usr/include/corosync/evs.h
/usr/lib64/libevs.so
/usr/lib64/pkgconfig/libevs.pc
%doc /usr/share/man/man3/*

%files -n corosync-arbiter
/usr/sbin/corosync-arbiter
/usr/lib/systemd/system/corosync-arbiter.service
%doc /usr/share/doc/corosync-arbiter
%doc /usr/share/man/man8/corosync-arbiter.8.gz
