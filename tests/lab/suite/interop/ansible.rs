//! The playbook of docs/guide/unattended.md, run by Debian's Ansible on a fourth machine.

use std::fs;

use lab::{containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![
        [Machines(PACKAGES)] the_second_run_of_the_playbook_changes_nothing,
        [Machines(PACKAGES)] the_playbook_completes_an_interrupted_run,
    ]
}

const PAGE: &str = include_str!("../../../../docs/guide/unattended.md");
const PACKAGES: &[&str] = &[
    "ansible-core",
    "openssh-client",
    "openssh-server",
    "python3-apt",
];
const CONTROLLER: u8 = 4;

fn the_second_run_of_the_playbook_changes_nothing() {
    let machines = boot();
    assert_eq!(play(&machines), [7, 2, 2]);
    assert_three_votes(&machines);

    let before = machines.run_on(&[1, 2, 3], STATE);
    assert_eq!(play(&machines), [0, 0, 0]);
    for (number, line) in [
        (1, "corosyncctl init shop 10.77.0.1"),
        (2, "corosyncctl init shop"),
        (
            4,
            "ssh node1 corosyncctl node add alpha | ssh node1 corosync-rs join",
        ),
        (
            4,
            "ssh node1 corosyncctl node add beta | ssh node2 corosync-rs join",
        ),
        (
            4,
            "ssh node1 corosyncctl arbiter add node3 | ssh node3 corosync-arbiter join",
        ),
    ] {
        let said = machines.run(number, line);
        assert!(said.contains("Nothing has changed."), "{line}: {said}");
    }
    assert_eq!(machines.run_on(&[1, 2, 3], STATE), before);

    // The page tells templates to take the value from here.
    let value = machines.run(1, "corosyncctl config get quorum.arbiters");
    let line = format!("arbiters = \"{value}\"");
    assert!(machines.run(2, "corosyncctl config show").contains(&line));
}

fn the_playbook_completes_an_interrupted_run() {
    let machines = boot();
    machines.run_on(&[1, 2], "dpkg --install /opt/ours.deb");
    // These commands write their files, and fail to start the daemon.
    let failing = "mkdir /tmp/bin; printf '#!/bin/sh\\nexit 1\\n' >/tmp/bin/systemctl; \
                   chmod +x /tmp/bin/systemctl; PATH=/tmp/bin:$PATH";
    let init = "corosyncctl init shop 10.77.0.1 --node-name alpha --json";
    let said = machines.run(1, &format!("{failing}; ! {init}"));
    assert!(said.contains("the files were written"), "{said}");
    assert!(machines.run(1, init).contains(r#""started": true"#));
    machines.run(1, "corosyncctl node add beta 10.77.0.2 >/shared/line");
    let said = machines.run(2, &format!("{failing}; ! corosync-rs join </shared/line"));
    assert!(said.contains("the files were written"), "{said}");
    // This invitation never arrives.
    machines.run(1, "corosyncctl arbiter add 10.77.0.3");

    play(&machines);
    assert_three_votes(&machines);

    // A cluster of the original corosync is not taken over in passing.
    let said = machines.run(
        2,
        "systemctl stop corosync; corosync-select --force corosync; ! corosyncctl init shop",
    );
    assert!(said.contains("the original corosync is selected"), "{said}");
    assert_eq!(machines.run(2, "corosync-select"), "corosync");
}

/// What a second run must leave alone: the processes, and the files with their times.
const STATE: &str = "systemctl show --property MainPID corosync corosync-arbiter; \
    find /etc/corosync /var/lib/corosync-arbiter/ -type f ! -name '*.record' -printf '%p %i %T@\\n' | sort";

/// Three fresh machines, and one with the page's files that can log in to them.
fn boot() -> Containers {
    let machines = Containers::boot(CONTROLLER, 1, PACKAGES);
    for (language, name) in [("ini", "inventory.ini"), ("yaml", "cluster.yml")] {
        let (_, rest) = PAGE
            .split_once(&format!("```{language}\n"))
            .expect("a block");
        let (text, _) = rest.split_once("```").expect("its end");
        let text = text.replace("192.0.2.", "10.77.0.");
        fs::write(machines.shared().join(name), text).expect("write a file");
    }
    machines.run(
        CONTROLLER,
        "set -e; cd /root; mkdir -p .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
         cp .ssh/id_ed25519.pub /shared/key; echo StrictHostKeyChecking accept-new >.ssh/config
         cp /shared/inventory.ini /shared/cluster.yml .
         ln -s /opt/ours.deb corosync-rs.deb; ln -s /opt/arbiter.deb corosync-arbiter.deb",
    );
    machines.run_on(
        &[1, 2, 3],
        "install -D -m 600 /shared/key /root/.ssh/authorized_keys &&
         ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key && systemctl start ssh",
    );
    machines
}

/// Runs the playbook. Returns how many tasks have changed something, in the order of the hosts.
fn play(machines: &Containers) -> Vec<u32> {
    let command = "ansible-playbook --inventory inventory.ini cluster.yml";
    assert!(PAGE.contains(command));
    // On a busy host, it takes longer than the lab allows for one command.
    let mut ansible = machines.background(CONTROLLER, &format!("cd /root; timeout 1200 {command}"));
    let output = ansible.output().expect("run nsenter");
    let said = String::from_utf8_lossy(&output.stdout);
    println!("{said}");
    assert!(output.status.success(), "{}", output.status);
    let (_, recap) = said.split_once("PLAY RECAP").expect("a summary");
    let words = recap.split_whitespace();
    words
        .filter_map(|word| word.strip_prefix("changed=")?.parse().ok())
        .collect()
}

/// At once, because the playbook has waited for that.
fn assert_three_votes(machines: &Containers) {
    for status in machines.run_on(&[1, 2], "corosyncctl status") {
        assert!(status.contains("3 present, 3 expected"), "{status}");
    }
}
