//! The packages, beside Debian's corosync and without it.
//!
//! `COROSYNC_DEB=PATH` tests a package from `packaging/build deb`.

use std::{fmt::Write as _, path::Path, process::Command};

use lab::{
    containers::{Containers, build_package, package},
    sandbox, system_tests,
};

use crate::lock_examples::example;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{Machines, Packages};
    system_tests![
        [Machines(REPACK)] only_a_selection_changes_the_daemon_and_corosyncs_files_survive_it,
        [Machines(REPACK)] the_package_works_without_corosync_and_stays_selected_when_that_is_installed,
        [Machines(REPACK)] a_purge_of_the_replaced_corosync_leaves_the_node_alone,
        [Machines(&[])] an_interrupted_selection_leaves_a_daemon_that_starts_and_can_be_repeated,
        [Machines(RPM)] the_rpm_package_shadows_corosync_and_leaves_out_what_selinux_refuses,
        [Machines(&[])] an_installation_reports_configuration_errors_and_restarts_no_daemon,
        [Machines(&[])] paths_that_the_unit_hides_are_found_before_a_takeover,
        [Machines(&[])] the_unit_keeps_a_compromised_daemon_from_running_commands_as_root,
        [Machines(&[])] the_log_survives_a_restart_of_the_journals_socket,
        [Machines(&[])] root_is_not_misled_by_files_that_the_daemon_can_write,
        [Machines(&[])] a_key_that_was_copied_by_another_user_does_not_stop_the_start,
        [Machines(&[])] keys_that_corosync_accepts_do_not_stop_a_takeover,
        [Machines(&[])] without_pacemaker_only_a_restored_snapshot_starts_the_daemon_again,
        [Machines(&["crmsh"])] a_report_of_crmsh_has_the_history_and_the_findings,
        [Machines(&[])] a_purge_of_the_only_daemon_leaves_the_key_and_nothing_else,
        [Machines(&[])] the_arbiter_runs_without_privileges_keeps_its_clusters_and_is_purged,
        [Machines(&[])] a_machine_has_no_package_of_the_host_that_the_test_does_not_declare,
        [Packages(&["debhelper", "gcc", "pkg-config"])] the_example_of_the_manual_works_with_the_packages_of_libevs,
        [Packages(&["debhelper", "rpm"])] an_rpm_package_has_the_binaries_units_and_manual_pages_of_the_debian_one,
    ]
}

fn only_a_selection_changes_the_daemon_and_corosyncs_files_survive_it() {
    let machine = Machine::boot(REPACK);
    machine.run("cd /opt && dpkg-repack corosync");
    let files = machine.files();
    let corosync = machine.start_daemon();
    assert!(!is_ours(&corosync), "{corosync}");

    let report = machine.run("dpkg --install /opt/ours.deb");
    assert!(report.contains("corosync stays in use"), "{report}");
    assert!(
        report.contains("migrating-from-corosync.md in /usr/share/doc/corosync-rs"),
        "{report}"
    );
    machine
        .run("dpkg --listfiles corosync-rs | grep -qx /usr/share/doc/corosync-rs/migrating-from-corosync.md");
    machine.run(HAS_NO_DEAD_LINKS);
    machine.run(USERS_FIND_THE_TOOL);
    assert_eq!(
        machine.daemon(),
        corosync,
        "the installation must not touch corosync"
    );
    machine.run("systemctl stop corosync");
    assert!(!is_ours(&machine.start_daemon()), "nor its next start");
    let refusal = machine.run("! corosync-select corosync-rs");
    assert!(refusal.contains("corosync is running"), "{refusal}");
    // Some distributions have a link in place of /usr/sbin.
    let running = machine.run(
        "systemctl stop corosync && mv /usr/sbin /usr/merged && ln -s merged /usr/sbin &&
         systemctl start corosync && corosync-select --running && rm /usr/sbin && mv /usr/merged /usr/sbin",
    );
    assert_eq!(running, "corosync");

    machine.run(
        "systemctl stop corosync && cp /lib/systemd/system/corosync.service /etc/systemd/system",
    );
    let refusal =
        machine.run("! corosync-select corosync-rs && rm /etc/systemd/system/corosync.service");
    assert!(refusal.contains("would hide the unit"), "{refusal}");
    machine.run("corosync-select corosync-rs");
    let ours = machine.start_daemon();
    assert!(
        is_ours(&ours) && is_ours(&machine.run("corosync -v")),
        "{ours}"
    );
    machine.run(IS_INTACT);
    machine.run("dpkg --install /opt/ours.deb");
    assert_eq!(
        machine.daemon(),
        ours,
        "an upgrade must not touch our daemon"
    );
    // pcs does the first, and an upgrade of corosync restarts the unit.
    machine.run(
        "systemctl disable corosync && systemctl enable corosync && dpkg --install /opt/corosync_3*.deb",
    );
    assert!(is_ours(&machine.start_daemon()) && is_ours(&machine.run("corosync -v")));
    machine.run("systemctl show --property NoNewPrivileges corosync | grep yes");
    machine.run(IS_INTACT);

    let ours = machine.daemon();
    for verb in ["remove", "purge"] {
        let refusal = machine.run(&format!("! apt-get {verb} --yes corosync-rs"));
        assert!(refusal.contains("takeover --back"), "{refusal}");
        assert_eq!(machine.daemon(), ours);
        let state = machine.run("dpkg --audit && dpkg-query -Wf '${Status}' corosync-rs");
        assert_eq!(state, "install ok installed");
    }
    let report = machine.run("systemctl stop corosync && dpkg --purge corosync-rs");
    assert!(
        report.contains("belongs to the distribution's corosync again"),
        "{report}"
    );
    assert_eq!(machine.files(), files);
    machine.run(IS_INTACT);
    assert!(!is_ours(&machine.start_daemon()));
}

fn the_package_works_without_corosync_and_stays_selected_when_that_is_installed() {
    let machine = Machine::boot(REPACK);
    machine.run("cd /opt && dpkg-repack corosync && dpkg --purge --force-depends corosync");
    machine.run("dpkg --install /opt/ours.deb && apt-get check && systemctl is-enabled corosync");
    machine.run("! systemctl start pacemaker && systemctl reset-failed");
    // As on a Proxmox host that is in no cluster.
    assert_eq!(
        machine.run("touch /usr/bin/pmxcfs; systemctl start corosync; rm /usr/bin/pmxcfs; systemctl is-active corosync || true"),
        "inactive"
    );
    machine.run(
        "corosyncctl init one 127.0.0.1 && systemctl start pacemaker && test -e /etc/logrotate.d/corosync-rs",
    );
    machine.0.wait(1, "crm_node --quorum | grep -x 1");
    let ours = machine.daemon();

    machine.run("dpkg --install /opt/corosync_3*.deb && ! test -e /etc/logrotate.d/corosync-rs");
    assert_eq!(machine.daemon(), ours);
    assert_eq!(machine.run("corosync-select"), "corosync-rs");
    machine.run(IS_INTACT);

    // corosync would read a file of another cluster.
    machine.configure();
    machine.run("sed -i 's/cluster_name: one/cluster_name: debian/' /etc/corosync/corosync.conf");
    let check = "corosyncctl takeover --back --check || true";
    assert!(
        machine
            .run(check)
            .contains("corosync would read /etc/corosync/corosync.conf")
    );
    machine.run("sed -i 's/cluster_name: debian/cluster_name: one/' /etc/corosync/corosync.conf");
    let report = machine.run(check);
    assert!(!report.contains("would read"), "{report}");
    let refusal = machine
        .run("systemctl enable pacemaker && systemctl stop corosync && ! corosync-select corosync");
    assert!(
        refusal.contains("corosync does not read /etc/corosync/corosync.toml"),
        "{refusal}"
    );
    machine.run(
        "dpkg --remove corosync-rs && ! systemctl is-enabled corosync && ! systemctl is-enabled pacemaker",
    );
}

fn a_purge_of_the_replaced_corosync_leaves_the_node_alone() {
    const FILES: &str = "sha256sum /etc/corosync/corosync.conf /etc/corosync/authkey /etc/default/corosync /var/log/corosync/old.log";
    let machine = Machine::boot(REPACK);
    machine.run("cd /opt && dpkg-repack corosync && echo line >/var/log/corosync/old.log");
    machine.0.install_daemon();
    let files = machine.run(FILES);
    // An installation or upgrade of that package replaces its scripts.
    for (before, purge) in [
        ("true", "apt-get purge --yes corosync"),
        (
            "dpkg --install /opt/corosync_3*.deb && dpkg --install /opt/corosync_3*.deb",
            "dpkg --remove corosync && dpkg --purge corosync",
        ),
    ] {
        machine.run(before);
        let daemon = machine.start_daemon();
        machine.0.wait(1, "test -s /var/lib/corosync/votes");
        machine.run(purge);
        assert_eq!(machine.run(FILES), files);
        assert_eq!(machine.daemon(), daemon);
        machine.run("test -s /var/lib/corosync/votes && systemctl is-enabled corosync");
        machine.run("test -e /etc/logrotate.d/corosync-rs && ! ls /etc/rc?.d/*corosync");
        machine.run("systemctl restart corosync && corosync-quorumtool -s");
    }
    // Once it is selected again, it cleans up after itself.
    machine.run("dpkg --install /opt/corosync_3*.deb && systemctl stop corosync && corosync-select corosync");
    assert_eq!(machine.run(FILES), files);
    machine.run("! dpkg-query --control-show corosync postrm | grep corosync-rs");
    machine.run("dpkg --purge corosync && ! test -e /var/lib/corosync && ! test -e /etc/corosync/corosync.conf");
}

/// The selection is killed before one of its steps after another, in both directions.
fn an_interrupted_selection_leaves_a_daemon_that_starts_and_can_be_repeated() {
    let machine = Machine::boot(&[]);
    machine.run("dpkg --install /opt/ours.deb");
    let files = machine.files();
    let report = machine.run(
        r#"
        grep -v '^main "' /usr/sbin/corosync-select - --no-filename >/opt/select <<'END'
            step() { [ $((LEFT -= 1)) -gt 0 ] || kill -9 $$; command "$@"; }
            ln() { step ln "$@"; }; mv() { step mv "$@"; }; rm() { step rm "$@"; }; reload() { :; }
            main "$@"
END
        left=1
        while :; do
            finished=0
            for name in corosync-rs corosync; do
                if LEFT=$left sh /opt/select --force $name 2>/dev/null; then finished=$((finished + 1)); fi
                corosync -v >/dev/null && grep -q ^ExecStart= /lib/systemd/system/corosync.service || exit
                LEFT=999 sh /opt/select --force $name && [ $(corosync-select) = $name ] || exit
            done
            [ $finished -lt 2 ] || break
            # Most of the later steps repeat the first ones for another file.
            left=$((left + 1 + left / 6))
        done 2>/dev/null
        echo $left"#,
    );
    assert!(
        report.parse::<u32>().is_ok_and(|steps| steps > 20),
        "{report}"
    );
    assert_eq!(machine.files(), files);
    machine.run(IS_INTACT);
}

/// This runs the package's scripts, but neither on an RPM-based distribution nor under SELinux.
fn the_rpm_package_shadows_corosync_and_leaves_out_what_selinux_refuses() {
    let machine = Machine::boot(RPM);
    machine.0.copy(&build_package("rpm"), 1, "/opt/ours.rpm");
    let files = machine.files();
    let corosync = machine.start_daemon();
    // Debian 12 needs this option, and Debian 13 does not know it.
    let force =
        machine.run("! rpm --force-debian --version >/dev/null 2>&1 || echo --force-debian");
    machine.run(&format!("rpm --install --nodeps {force} /opt/ours.rpm"));
    machine.run(USERS_FIND_THE_TOOL);
    assert_eq!(machine.daemon(), corosync);
    machine.run("systemctl stop corosync && corosync-select corosync-rs && systemctl disable corosync && systemctl revert corosync");
    let ours = machine.start_daemon();
    assert!(
        is_ours(&ours) && is_ours(&machine.run("/usr/local/sbin/corosync -v")),
        "{ours}"
    );
    machine
        .run("grep -P '^NoNewPrivs:\t0' /proc/$(systemctl show --property MainPID --value corosync)/status");
    assert_eq!(machine.run(MOUNT_POINTS), MOUNT_POINTS_UNDER_SELINUX);
    machine.run(IS_INTACT);

    machine.run(&format!(
        "systemctl stop corosync && rpm --erase {force} corosync-rs && systemctl enable corosync"
    ));
    assert_eq!(machine.files(), files);
    assert!(!is_ours(&machine.start_daemon()));
}

fn an_installation_reports_configuration_errors_and_restarts_no_daemon() {
    let machine = Machine::boot(&[]);
    let corosync = machine.start_daemon();
    machine.run("sed -i 's/nodeid: 1/nodeid: one/' /etc/corosync/corosync.conf");
    let report = machine.run("dpkg --install /opt/ours.deb");
    assert!(
        report.contains("/etc/corosync/corosync.conf:10:"),
        "{report}"
    );
    assert!(
        report.contains("Fix it before you start this daemon"),
        "{report}"
    );
    assert_eq!(machine.daemon(), corosync);
}

fn paths_that_the_unit_hides_are_found_before_a_takeover() {
    const WARNING: &str = "/var/log is neither in /var/log/corosync nor in its BindPaths=";
    let machine = Machine::boot(&[]);
    machine.run(
        r"cd /etc/corosync && mkdir /var/keys && cp -p authkey /var/keys/ &&
          sed -i '/version: 2/a keyfile: /var/keys/authkey' corosync.conf &&
          printf 'logging {\nto_logfile: yes\nlogfile: /var/log/corosync.log\n}\n' >>corosync.conf &&
          dpkg --install /opt/ours.deb",
    );
    machine.start_daemon();
    let report = machine.run("! corosyncctl takeover --check");
    assert!(report.contains("/var/keys/authkey"), "{report}");
    let allow = |setting: &str| {
        machine.run(&format!(
            "cd /etc/systemd/system && mkdir -p corosync.service.d &&
             echo '[Service]\n{setting}' >>corosync.service.d/paths.conf && systemctl daemon-reload"
        ));
    };
    allow("BindPaths=/var/keys");
    for command in ["corosync-rs -t", "corosyncctl takeover --check"] {
        let report = machine.run(command);
        assert!(report.contains(WARNING), "{command}: {report}");
    }

    // corosync must be able to open its log for the check, but not change the real one.
    machine.run("corosyncctl takeover && rm /var/log/corosync.log");
    machine.0.wait(1, "corosyncctl takeover --back --check");
    machine.run("! test -e /var/log/corosync.log");

    allow("BindPaths=/var/log");
    let report = machine.run("corosync-rs -t && systemctl restart corosync");
    assert!(!report.contains("BindPaths"), "{report}");
    machine.0.wait(1, "grep -q ring /var/log/corosync.log");
}

/// Each attack runs as a command of the unit, so in the daemon's sandbox, and then outside of it,
/// where it must work.
fn the_unit_keeps_a_compromised_daemon_from_running_commands_as_root() {
    const ATTACKS: &[&str] = &[
        "systemctl start systemd-journald",
        "busctl --address=unix:path=/run/dbus/system_bus_socket list",
        "test -S /run/docker.sock || test -S /var/run/docker.sock",
        "test -S /var/lib/incus/unix.socket",
        "test -n \"$(find /run /var -type s -writable ! -name notify ! -path '*/journal/socket' ! -name dev-log)\"",
        "ls /proc/*/root/run/systemd/private",
        "touch /var/lib/corosync-agent/planted",
        "touch /var/lib/corosync-agent/status/planted",
        "touch /usr/share/corosync-rs/planted",
        "echo >>/var/log/dpkg.log",
        "touch /etc/logrotate.d/planted",
        "touch /etc/corosync/uidgid.d/planted",
        "touch /etc/corosync/qdevice/pkcs11.txt",
        "mv /etc/corosync/qdevice /etc/corosync/moved",
        "ln -s /etc/shadow /etc/corosync/planted",
        "ln -s /etc/shadow /var/log/corosync/planted.log",
        "grep -q root /etc/shadow",
        "ln /etc/shadow /var/lib/corosync/planted",
        "cp /bin/sh /dev/shm/planted && chmod u+s /dev/shm/planted",
    ];
    let machine = Machine::boot(&[]);
    machine.0.install_daemon();
    machine.run(
        "mkdir -p /etc/corosync/qdevice /var/log/cluster /run/resolvconf && cd /etc &&
         printf 'logging {\nto_syslog: yes\nto_stderr: no\nto_logfile: yes\nlogfile: /var/log/cluster/corosync.log\n}\n' \\
             >>corosync/corosync.conf &&
         echo nameserver 127.0.0.1 >/run/resolvconf/resolv.conf && ln -sf /run/resolvconf/resolv.conf resolv.conf &&
         systemctl start dbus && systemd-run --service-type=exec --property CapabilityBoundingSet= sleep infinity &&
         for socket in /run/docker.sock /var/lib/incus/unix.socket /var/lib/sss/pipes/private/pam /run/NetworkManager/private-dhcp; do
             systemd-run --socket-property ListenStream=$socket true || exit
         done",
    );
    let mut script = String::from("grep -q nameserver /etc/resolv.conf || echo no name server\n");
    for (number, attack) in ATTACKS.iter().enumerate() {
        let _ = writeln!(
            script,
            "if {{ {attack}; }} >/dev/null 2>&1; then echo {number}; fi"
        );
    }
    machine.run(&format!(
        "cat >/opt/attack <<'END'\n{script}END\nmkdir /etc/systemd/system/corosync.service.d && cd /etc/systemd/system &&
         printf '[Service]\nExecStartPre=sh -c \"sh /opt/attack >/var/lib/corosync/worked\"\n' >corosync.service.d/attack.conf &&
         systemctl daemon-reload"
    ));

    // The daemon still reports that it is ready, logs, reloads, and replaces its files.
    machine.start_daemon();
    machine.run(
        "systemctl reload corosync && corosyncctl config set totem.token 2000 && corosyncctl key rotate",
    );
    machine
        .0
        .wait(1, "grep -q ring /var/log/cluster/corosync.log");
    // The agent is started again for as long as this exists.
    machine.run(
        "mkdir -p /var/lib/corosync/planted/inner && cd /var/lib/corosync && mv planted restart",
    );
    machine.0.wait(1, "! test -e /var/lib/corosync/restart");
    // Not by `_COMM`: for a while, journald may remember the name that the process had before
    // systemd executed the daemon.
    machine.0.wait(
        1,
        "journalctl _TRANSPORT=journal SYSLOG_IDENTIFIER=corosync | grep -q ring",
    );
    assert_eq!(
        machine.run("cat /var/lib/corosync/worked"),
        "",
        "of {ATTACKS:#?}"
    );
    assert_eq!(
        machine.run("sh /opt/attack | xargs"),
        (0..ATTACKS.len())
            .map(|n| n.to_string())
            .collect::<Vec<_>>()
            .join(" ")
    );
}

fn the_log_survives_a_restart_of_the_journals_socket() {
    let machine = Machine::boot(&[]);
    machine.0.install_daemon();
    machine.start_daemon();
    machine.run("systemctl restart systemd-journald.socket && systemctl start systemd-journald");
    machine.run("corosync-cfgtool -R");
    machine.0.wait(
        1,
        "journalctl -u corosync -p info..info -o cat | grep -i reloaded",
    );
}

fn root_is_not_misled_by_files_that_the_daemon_can_write() {
    let machine = Machine::boot(&[]);
    machine.0.install_daemon();
    machine.start_daemon();
    machine.run("echo restarting >/var/lib/corosync/restart");
    machine.0.wait(
        1,
        "! test -e /var/lib/corosync/restart && ! test -e /var/lib/corosync-agent/status/step",
    );
    machine.run("! systemctl is-active pacemaker && corosyncctl takeover --back --check");

    // corosync appends the error, with the invalid value, to its log file.
    machine.run(
        r"touch /opt/script && cd /etc/corosync && sed -i 's/version: 2/&\ntransport: udpu/' corosync.conf &&
          printf 'logging {\nto_logfile: yes\nlogfile: /opt/script\n}\n' >>corosync.conf",
    );
    machine.run("! corosyncctl takeover --back --check && ! test -s /opt/script");
    machine.run("! $(corosync-select --original) -t && test -s /opt/script");
}

fn a_key_that_was_copied_by_another_user_does_not_stop_the_start() {
    let machine = Machine::boot(&[]);
    machine.0.install_daemon();
    machine.run("chown 1000:1000 /etc/corosync/authkey");
    let report = machine.run("corosync -t");
    assert!(report.contains("belongs to user 1000"), "{report}");
    machine.start_daemon();
    assert_eq!(machine.run("stat --format %u /etc/corosync/authkey"), "0");
}

/// Debian's corosync starts first in each case, which shows that it accepts the key.
fn keys_that_corosync_accepts_do_not_stop_a_takeover() {
    let machine = Machine::boot(&[]);
    machine.run("dpkg --install /opt/ours.deb && cp -a /etc/corosync /root/good");
    let start_corosync_after = |change: &str| {
        machine.run(&format!(
            "systemctl stop corosync && systemctl reset-failed && corosync-select corosync &&
             rm -r /etc/corosync && cp -a /root/good /etc/corosync && cd /etc/corosync && {change}"
        ));
        machine.start_daemon();
    };
    for change in [
        "chmod 666 authkey",
        "chown -R 1000:1000 . && chmod -R go= .",
        "head -c 10000 /dev/urandom >authkey",
        "mv authkey /opt/key && chmod 644 /opt/key && ln -s /opt/key authkey",
    ] {
        start_corosync_after(change);
        machine.run("corosyncctl takeover && corosyncctl reload");
        let exposed = "find /etc/corosync/authkey* -type f -perm /o=r";
        assert_eq!(machine.run(exposed), "", "{change}");
    }

    start_corosync_after(
        r#"rm authkey && sed -i "s/^totem {/&\nkey: $(printf %0128d 7)/" corosync.conf"#,
    );
    machine.run("corosyncctl takeover && ! corosyncctl config get totem.key");
    machine.run("corosyncctl key rotate && corosync -t 2>&1 | grep 'totem.key is ignored'");

    start_corosync_after("mv authkey /root/key && ln -s /root/key authkey");
    let report = machine.run("corosync-rs -t && ! corosyncctl takeover && corosync-quorumtool -s");
    assert!(
        report.contains("cannot see the key file /root/key"),
        "{report}"
    );
}

/// A stand-in for the daemon exits once with the given status.
fn without_pacemaker_only_a_restored_snapshot_starts_the_daemon_again() {
    let machine = Machine::boot(&[]);
    machine.0.install_daemon();
    let exit_with = |status: u8| {
        machine.run(&format!(
            r"cd /usr/libexec/corosync-rs && mv -n corosync real; rm -f /var/lib/corosync/exited
              printf '#!/bin/sh\nif ! [ -e $STATE_DIRECTORY/exited ]; then : >$STATE_DIRECTORY/exited; exit {status}; fi\n' >corosync
              echo exec $PWD/real -f >>corosync && chmod +x corosync && ! systemctl start corosync"
        ));
    };
    for (runs, status) in (1..).zip([1, 33]) {
        exit_with(status);
        machine.0.wait(
            1,
            &format!("journalctl -u corosync-restart | grep -c Deactivated | grep -x {runs}"),
        );
        machine.run("systemctl is-failed corosync");
    }
    exit_with(32);
    machine.0.wait(1, "corosync-quorumtool -s");

    // Users of locks add a drop-in for crashes.
    machine.run(&format!(
        "cd /etc/systemd/system && mkdir corosync.service.d && cat >corosync.service.d/override.conf <<'END'\n{}\nEND
         systemctl daemon-reload && systemctl kill --kill-whom=main --signal=KILL corosync",
        example("restart")
    ));
    machine.0.wait(
        1,
        "systemctl show --property NRestarts corosync | grep =1 && corosync-quorumtool -s",
    );
}

fn a_report_of_crmsh_has_the_history_and_the_findings() {
    let machine = Machine::boot(&["crmsh"]);
    // The collector of crmsh 5.0 fails if the file names no log.
    machine.run(
        "printf '\\nlogging {\\nlogfile: /var/log/corosync/corosync.log\\n}\\n' >>/etc/corosync/corosync.conf",
    );
    machine.0.install_daemon();
    machine.start_daemon();
    machine.run("systemctl kill --kill-whom=main --signal=KILL corosync");
    machine.0.wait(1, "systemctl is-failed corosync");
    machine.run("systemctl start pacemaker");
    // Without a DC, the collector hangs in crmadmin.
    machine
        .0
        .wait(1, "journalctl -u pacemaker | grep -e '-> S_IDLE'");
    // The daemon goes on writing after the end of the period, as it does during a slow report.
    machine.run("touch /opt/end");
    machine.0.wait(
        1,
        "test /var/lib/corosync/.history/alive.fdata -nt /opt/end",
    );
    let report = machine.run(
        "cd /opt && crm report -S -d -n node1 -t \"$(date -r end '+%F %T')\" report && cat report/node1/fdata.txt",
    );
    let (history, findings) = report
        .split_once("# corosyncctl doctor")
        .expect("both parts");
    assert!(history.contains("crashed or was killed"), "{report}");
    assert!(findings.contains("fenc"), "{report}");
}

fn a_purge_of_the_only_daemon_leaves_the_key_and_nothing_else() {
    let machine = Machine::boot(&[]);
    machine.run("dpkg --purge --force-depends corosync && dpkg --install /opt/ours.deb");
    machine.configure();
    machine.start_daemon();
    // `corosyncctl` keeps the previous configuration.
    machine
        .run("cd /etc/corosync && cp corosync.conf corosync.conf.old && cp corosync.conf corosync.toml.old");
    // Other packages depend on it, and would have to go first.
    machine.run("systemctl stop corosync && dpkg --purge --force-depends corosync-rs");
    let left = machine.run(
        "find /etc /lib/systemd /usr/bin /usr/sbin /usr/libexec /var/lib /var/log -xdev -path /var/lib/dpkg -prune -o \
             -path '*corosync*' ! -path '*qdevice*' ! -path '*qnetd*' -print | sort",
    );
    assert_eq!(left, "/etc/corosync\n/etc/corosync/authkey");
}

fn the_arbiter_runs_without_privileges_keeps_its_clusters_and_is_purged() {
    let machine = Machine::boot(&[]);
    machine.run("dpkg --install /opt/ours.deb /opt/arbiter.deb && corosync-select corosync-rs");
    machine.start_daemon();
    machine.run(
        "corosyncctl arbiter add 127.0.0.1 | corosync-arbiter join && corosync-arbiter list | grep ' one$'",
    );
    let served = |count| {
        format!("journalctl -u corosync-arbiter | grep -c 'serving a cluster' | grep -x {count}")
    };
    machine.0.wait(1, &served(1));
    machine.run("dpkg --install /opt/arbiter.deb");
    machine.0.wait(1, &served(2));
    machine.0.wait(1, "corosyncctl arbiter list | grep ' ms '");
    machine.run(
        "cd /proc/$(systemctl show --property MainPID --value corosync-arbiter) &&
         grep -P '^Uid:\t[1-9]' status && grep -P '^CapBnd:\t0+$' status && grep -P '^Seccomp:\t2' status",
    );
    machine.run("dpkg --purge corosync-arbiter && ! systemctl is-active corosync-arbiter");
    assert_eq!(
        machine.run("find /var/lib -name 'corosync-arbiter*' -o -name '*.invitation'"),
        ""
    );
}

fn an_rpm_package_has_the_binaries_units_and_manual_pages_of_the_debian_one() {
    let names = |list: &str, package: &Path| {
        let script = format!(
            r"{list} | grep -E '/usr/(s?bin|libexec/corosync-rs)/[a-z]|\.(service|5|8)(\.gz)?$' | sed 's/.*\///; s/\.gz$//' | sort"
        );
        let output = Command::new("sh")
            .args(["-c", &script, "sh"])
            .arg(package)
            .output()
            .expect("run sh");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let expected = names(r#"dpkg-deb --fsys-tarfile "$1" | tar --list"#, package());
    assert!(
        expected.contains("corosync.service\n") && expected.contains("corosync-rs.8\n"),
        "{expected}"
    );
    let rpm = build_package("rpm");
    assert_eq!(
        names(r#"rpm --query --package --list "$1""#, &rpm),
        expected
    );
    assert_eq!(
        names(
            r#"rpm --query --package --list "${1%/*}"/corosync-arbiter-*.rpm"#,
            &rpm
        ),
        "corosync-arbiter\ncorosync-arbiter.8\ncorosync-arbiter.service\n"
    );
    let libevs = shell(
        r#"rpm --query --package --list --provides "${1%/*}"/libevs*.rpm"#,
        &rpm,
    );
    for name in [
        "/libevs.so.4\n",
        "/libevs.so\n",
        "/evs.h\n",
        "/libevs.pc\n",
        "/evs_overview.3",
        "libevs.so.4()",
    ] {
        assert!(libevs.contains(name), "{name}: {libevs}");
    }
}

fn the_example_of_the_manual_works_with_the_packages_of_libevs() {
    let script = r#"
        for name in libevs4 libevs-dev; do dpkg-deb --extract "${1%/*}/$name"_*_"${1##*_}" root; done
        zcat root/usr/share/man/man3/evs_overview.3.gz | sed -n '/^#include/,/^\.EE/{/^\.EE/q; s/\\e/\\/g; p}' >hello.c
        lib=$(echo "$PWD"/root/usr/lib/*)
        export PKG_CONFIG_SYSROOT_DIR=$PWD/root PKG_CONFIG_LIBDIR=$lib/pkgconfig
        cc -Wall -Wextra -Werror -o hello hello.c $(pkg-config --cflags --libs libevs)
        "$2" dev >&2 &
        "$2" dev wait >&2
        LD_LIBRARY_PATH=$lib COROSYNC_INSTANCE=dev2 timeout 60 ./hello || true
        "$2" dev quit"#;
    assert_eq!(shell(script, package()), "node 2 says hello\n");
}

/// Runs a script in the test's directory, with a package as `$1` and the daemon as `$2`.
fn shell(script: &str, package: &Path) -> String {
    let mut command = Command::new("sh");
    command
        .args(["-ec", script, "sh"])
        .arg(package)
        .arg(sandbox::program("corosync"));
    sandbox::run(command.current_dir(sandbox::root()))
}

/// The host has systemd-container, or it could not boot the machine.
fn a_machine_has_no_package_of_the_host_that_the_test_does_not_declare() {
    let machine = Machine::boot(&[]);
    machine.run("! dpkg-query --status systemd-container && ! command -v systemd-nspawn");
    machine
        .run("! systemctl cat systemd-machined.service && ! test -e /etc/systemd/system/*/machines.target");
    machine.run("apt-get check");
}

/// One machine with a configuration for a cluster of one node.
struct Machine(Containers);

impl Machine {
    fn boot(packages: &[&str]) -> Self {
        let machine = Self(Containers::boot(1, 1, packages));
        machine.configure();
        // As the installation of Debian's package does.
        machine.run("update-rc.d corosync defaults");
        machine.run("DPKG_MAINTSCRIPT_PACKAGE=corosync deb-systemd-helper enable corosync.service");
        machine
    }

    fn configure(&self) {
        self.run(&format!(
            "printf %s '{CONFIGURATION}' >/etc/corosync/corosync.conf"
        ));
        self.run(
            "head -c 256 /dev/urandom >/etc/corosync/authkey && chmod 400 /etc/corosync/authkey",
        );
    }

    fn run(&self, script: &str) -> String {
        self.0.run(1, script)
    }

    /// Starts the selected daemon, and returns [`Self::daemon`].
    fn start_daemon(&self) -> String {
        self.run("systemctl start corosync && corosync-quorumtool -s");
        self.daemon()
    }

    /// The process id and the version of the running daemon, whichever is selected.
    fn daemon(&self) -> String {
        self.run(
            "pid=$(systemctl show --property MainPID --value corosync) && echo $pid && /proc/$pid/exe -v",
        )
    }

    /// What an administrator may have changed, what a selection touches, and dpkg's diversions.
    fn files(&self) -> String {
        self.run(
            "mkdir -p /usr/local && find /etc/corosync /etc/default /etc/logrotate.d /etc/systemd /usr/sbin /usr/local /usr/lib/systemd /usr/share/man \
                 -path '*corosync*' ! -type d | sort | xargs sha256sum && dpkg-divert --list | sort",
        )
    }
}

fn is_ours(version: &str) -> bool {
    version.contains("corosync-rs")
}

/// Whether Debian's corosync has all its files, as they were installed. A minimal host has no
/// documentation, and the machines have their own configuration.
pub(super) const IS_INTACT: &str =
    "apt-get check && ! dpkg --verify corosync | grep -v -e ' c /etc/' -e '^missing */usr/share/'";

/// With the path that Debian gives to an ordinary user.
const USERS_FIND_THE_TOOL: &str = "setpriv --reuid nobody --regid nogroup --clear-groups \
    env PATH=/usr/local/bin:/usr/bin:/bin corosyncctl --version";

/// The paths that the package's units mount on.
const MOUNT_POINTS: &str = r"
    grep -hE '^\w*(Paths|FileSystem)=' /usr/share/corosync-rs/corosync.service /usr/lib/systemd/system/corosync-*.service |
        cut -d= -f2 | xargs -n 1 | sed 's/^-//; s/:ro$//; s/.*://' | LC_ALL=C sort | xargs";

/// The policy of CentOS Stream 9 lets systemd mount on each of these. It allows almost any
/// directory, but few other files: try a new path under that policy before you add it here.
const MOUNT_POINTS_UNDER_SELINUX: &str = "/etc/corosync /etc/corosync/qdevice /etc/corosync/qnetd \
    /etc/corosync/uidgid.d /etc/pacemaker /etc/ssh /etc/ssl/private /run /run/NetworkManager \
    /run/connman /run/corosync/ipc /run/netconfig /run/resolvconf /run/systemd/journal \
    /run/systemd/notify /run/systemd/resolve /var /var/lib/corosync-agent/status /var/lib/sss/mc \
    /var/lib/sss/pipes /var/lib/sss/pipes/private /var/log/cluster /var/log/corosync \
    /var/run/nscd /var/run/nslcd";

const RPM: &[&str] = &["rpm"];
const REPACK: &[&str] = &["dpkg-repack"];

const CONFIGURATION: &str = "\
totem {
    version: 2
    cluster_name: one
    crypto_cipher: aes256
    crypto_hash: sha256
}
nodelist {
    node {
        ring0_addr: 127.0.0.1
        nodeid: 1
    }
}
quorum {
    provider: corosync_votequorum
}
";

const HAS_NO_DEAD_LINKS: &str = r#"
    cd /usr/share/doc/corosync-rs && for page in *.md reference/*.md; do
        [ $page = CHANGELOG.md ] || for link in $(grep -oP '\]\(\K[^):# ]+(?=[)#])' $page); do
            [ -e "$(dirname $page)/$link" ] || { echo "$page: $link"; exit 1; }
        done
    done
"#;
