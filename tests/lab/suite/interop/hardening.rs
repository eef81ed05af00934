//! The hardening of the daemon's unit, and of its clients' units, takes nothing from other programs.

use std::{path::Path, process::Command};

use lab::{
    EvsLibrary,
    containers::Containers,
    sandbox::{self, Need, Test},
    system_tests,
};

pub(crate) fn tests() -> Vec<Test> {
    use Need::{CCompiler, Machines, PythonPackage};
    system_tests![
        [Machines(&[]), CCompiler] clients_connect_from_hardened_units_and_containers,
        [Machines(PYTHON), PythonPackage] python_connects_from_hardened_units_and_containers,
        [Machines(&[])] errors_about_shared_memory_name_the_path,
        [Machines(&[])] a_change_keeps_the_readers_of_the_configuration_and_the_key,
        [Machines(&[])] a_change_is_refused_while_the_daemon_cannot_read_its_file,
        [Machines(&[])] a_daemon_that_is_out_of_reach_is_not_said_to_have_crashed,
        [Machines(&[])] a_start_keeps_the_readers_of_the_logs,
    ]
}

fn clients_connect_from_hardened_units_and_containers() {
    let machine = boot(&[]);
    let evs = EvsLibrary::installed().compile_static("evs_hello");
    install(&machine, &evs, "evs");
    install(&machine, &sandbox::example("evs"), "rust");
    machine.run(1, "systemctl start corosync");
    let failures = [
        failures_of(&machine, &WRITERS, LIBQB, "Quorate:"),
        failures_of(&machine, &READERS, LIBQB, "Quorate:"),
        failures_of(&machine, &WRITERS, "/opt/evs", "node 1 says hello"),
        failures_of(&machine, &WRITERS, "/opt/rust", "node 1 says hello"),
        // A lock needs a user with an account.
        failures_of(
            &machine,
            &WRITERS[..4],
            "corosyncctl lock job -- echo held",
            "held",
        ),
    ]
    .concat();
    assert!(failures.is_empty(), "{failures:#?}");
}

fn python_connects_from_hardened_units_and_containers() {
    let machine = boot(PYTHON);
    // The machine has the host's interpreter, but not its virtual environment.
    let copy = "import corosync, shutil, sys; shutil.copytree(corosync.__path__[0], sys.argv[1])";
    let mut python = Command::new(sandbox::python().expect("the test needs the package"));
    sandbox::run(
        python
            .args(["-c", copy])
            .arg(machine.shared().join("corosync")),
    );
    machine.run(
        1,
        "cp -r /shared/corosync /opt && chmod -R a+rX /opt && systemctl start corosync && cat >/opt/client.py <<END
from corosync import quorum
with quorum.Client() as client:
    print('quorate:', client.quorate().wait())
END",
    );
    let failures = failures_of(
        &machine,
        &WRITERS,
        "python3 /opt/client.py",
        "quorate: True",
    );
    assert!(failures.is_empty(), "{failures:#?}");
}

fn errors_about_shared_memory_name_the_path() {
    let machine = boot(&[]);
    install(&machine, &sandbox::example("evs"), "rust");
    machine.run(1, "systemctl start corosync");
    let is_logged =
        |text: &str| machine.wait(1, &format!("journalctl -u corosync | grep '{text}'"));

    // The C libraries return only a code, so the daemon has to say it.
    machine.run(1, &format!("! /opt/container own 0 {LIBQB}"));
    is_logged("left before it used its shared memory.*/dev/shm/corosync-0/0");
    for (launcher, cause) in [
        ("/opt/container own 0", "No such file"),
        (&format!("{UNIT} -p ReadOnlyPaths=/dev/shm"), "Read-only"),
    ] {
        let error = machine.run(1, &format!("! {launcher} /opt/rust"));
        let has_path = error.contains("/dev/shm/corosync-0/0/qb-");
        assert!(has_path && error.contains(cause), "{error}");
    }

    machine.run(1, "mount -o remount,size=1m /dev/shm");
    let error = machine.run(1, "! corosync-cpgtool");
    is_logged("cannot create shared memory in /dev/shm.*No space left");
    assert!(error.contains("/dev/shm"), "{error}");
    machine.run(
        1,
        "corosyncctl lock backup -- true && corosyncctl status | grep node1",
    );
}

/// The daemon has the group `daemon`, and cannot give a file to most others.
fn a_change_keeps_the_readers_of_the_configuration_and_the_key() {
    let machine = boot(&[]);
    machine.run(
        1,
        r"mkdir -p /etc/systemd/system/corosync.service.d && cd /etc/systemd/system/corosync.service.d &&
          printf '[Service]\nSupplementaryGroups=haclient\n' >readers.conf &&
          systemctl daemon-reload && systemctl start corosync",
    );
    for (token, (owner, mode, expected)) in (2000..).step_by(2).zip([
        ("root:haclient", "640", "hacluster:haclient"),
        ("root:root", "640", "nobody:root"),
        ("root:daemon", "640", "daemon:daemon"),
        ("root:haclient", "600", ""),
        // The daemon is not in that group.
        ("root:games", "640", ""),
    ]) {
        machine.run(
            1,
            &format!(
                "cd /etc/corosync && rm -f corosync.conf.agreed && for file in corosync.conf authkey; do
                     cat $file >copy && chown {owner} copy && chmod {mode} copy && mv copy $file
                 done"
            ),
        );
        // The second change starts from the files that the first has written.
        for token in [token, token + 1] {
            machine.run(
                1,
                &format!("corosyncctl config set totem.token {token} && corosyncctl key rotate"),
            );
            for file in [
                "corosync.conf",
                "corosync.conf.old",
                "corosync.conf.agreed",
                "authkey",
            ] {
                let path = format!("/etc/corosync/{file}");
                machine.wait(1, &format!("test -e {path}"));
                assert_eq!(readers(&machine, &path), expected, "{file}, {owner} {mode}");
            }
        }
        // The guide's backup and restore.
        machine.run(
            1,
            "tar -czf /tmp/backup -C /etc corosync && tar -xzf /tmp/backup -C /etc",
        );
        assert_eq!(readers(&machine, "/etc/corosync/authkey"), expected);
    }
}

fn a_change_is_refused_while_the_daemon_cannot_read_its_file() {
    const FILE: &str = "/etc/corosync/corosync.conf";
    const CHANGE: &str = "corosyncctl config set totem.token 2000";
    let machine = boot(&[]);
    machine.run(
        1,
        &format!("systemctl start corosync && chown games {FILE} && chmod 600 {FILE}"),
    );
    let error = machine.run(1, &format!("! {CHANGE}"));
    let cause = format!("{FILE}: cannot read the file: Permission denied");
    assert!(error.contains(&cause), "{error}");
    machine.run(1, &format!("chown root {FILE} && {CHANGE}"));
}

fn a_daemon_that_is_out_of_reach_is_not_said_to_have_crashed() {
    let machine = boot(&[]);
    machine.run(1, "systemctl start corosync");
    let [doctor, history] = ["doctor", "history"].map(|command| {
        let script = format!("{UNIT} -p PrivateNetwork=yes corosyncctl {command} || true");
        machine.run(1, &script)
    });
    assert!(doctor.contains("PrivateNetwork=yes"), "{doctor}");
    for text in [doctor, history] {
        assert!(
            !text.contains("crash") && !text.contains("not running"),
            "{text}"
        );
    }
}

fn a_start_keeps_the_readers_of_the_logs() {
    const LOG: &str = "/var/log/corosync/corosync.log";
    let machine = boot(&[]);
    machine.run(
        1,
        &format!(
            r"printf 'logging {{\nto_logfile: yes\nlogfile: {LOG}\n}}\n' >>/etc/corosync/corosync.conf &&
              install -g haclient -m 640 /dev/null {LOG} && systemctl start corosync"
        ),
    );
    machine.wait(1, &format!("grep -q ring {LOG}"));
    assert_eq!(readers(&machine, LOG), "hacluster:haclient");
}

/// A machine with the package, whose daemon has not started yet. The group `games` and the user
/// 4711 may use it. The group `mail` and the user 4712 may read.
fn boot(packages: &[&str]) -> Containers {
    let machine = Containers::boot(1, 1, packages);
    machine.install_daemon();
    let container = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/suite/interop/hardening/container"
    );
    install(&machine, container.as_ref(), "container");
    machine.run(
        1,
        &format!(
            "cd /etc/corosync && corosync-keygen && cat >corosync.conf <<END\n{CONFIGURATION}END"
        ),
    );
    machine
}

fn install(machine: &Containers, program: &Path, name: &str) {
    machine.copy(program, 1, &format!("/opt/{name}"));
    machine.run(1, &format!("chmod 755 /opt/{name}"));
}

/// Runs a client in each of these places. Returns those in which it does not print `expected`.
fn failures_of(machine: &Containers, places: &[&str], client: &str, expected: &str) -> Vec<String> {
    let failure = |place: &&str| {
        let launcher = match place.strip_prefix("container ") {
            Some(user) => format!("/opt/container shared {user}"),
            None => format!("{UNIT} {}", place.replace("STRICTEST", STRICTEST)),
        };
        let output = machine.run(1, &format!("{launcher} {client} || true"));
        (!output.contains(expected)).then(|| format!("{client} in {place}: {output}"))
    };
    places.iter().filter_map(failure).collect()
}

/// Which of some users can read a file, each as `user:group`.
fn readers(machine: &Containers, path: &str) -> String {
    machine.run(
        1,
        &format!(
            "for who in hacluster:haclient daemon:daemon nobody:root nobody:nogroup; do
                 ! setpriv --reuid ${{who%:*}} --regid ${{who#*:}} --clear-groups cat {path} >/dev/null 2>&1 || echo $who
             done"
        ),
    )
}

/// Options of `systemd-run`, or a container with a user id.
const WRITERS: [&str; 8] = [
    "-p ProtectSystem=strict",
    "-p ProtectSystem=strict -p User=games",
    "-p ProtectSystem=strict -p PrivateDevices=yes",
    "-p DynamicUser=yes -p User=games",
    "-p DynamicUser=yes -p Group=games",
    "STRICTEST -p User=games",
    "container 0",
    "container 4711",
];
/// Users who may only read get the socket transport.
const READERS: [&str; 2] = ["STRICTEST -p User=mail", "container 4712"];

/// What `systemd-analyze security` asks for, except a network namespace.
const STRICTEST: &str = "-p ProtectSystem=strict -p ProtectHome=yes -p TemporaryFileSystem=/run:ro \
    -p PrivateTmp=yes -p PrivateDevices=yes -p PrivateIPC=yes -p PrivateUsers=yes -p RemoveIPC=yes \
    -p ProtectProc=invisible -p ProcSubset=pid -p CapabilityBoundingSet= -p NoNewPrivileges=yes \
    -p RestrictAddressFamilies=AF_UNIX -p RestrictNamespaces=yes -p RestrictRealtime=yes \
    -p MemoryDenyWriteExecute=yes -p LockPersonality=yes -p UMask=0077 \
    -p SystemCallFilter=@system-service -p 'SystemCallFilter=~@privileged @resources'";

const UNIT: &str = "systemd-run --quiet --wait --pipe --collect";
/// Debian's tool, which uses libcfg, libcmap, libquorum and libvotequorum.
const LIBQB: &str = "/usr/sbin/corosync-quorumtool.distrib -s";
const PYTHON: &[&str] = &["python3"];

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
        name: node1
        nodeid: 1
    }
}
quorum {
    provider: corosync_votequorum
}
uidgid {
    gid: games
    uid: 4711
}
uidgid {
    gid: mail
    uid: 4712
    may: read
}
";
