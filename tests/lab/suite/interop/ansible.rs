//! The playbook of docs/guide/unattended.md, run by Debian's Ansible on a fourth machine.

use std::fs;

use lab::{NodeNumber, containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![
        [Machines(PACKAGES)] the_second_run_of_the_playbook_changes_nothing,
        [Machines(PACKAGES)] the_playbook_completes_an_interrupted_run,
        [Machines(PACKAGES)] the_playbook_brings_back_each_reinstalled_machine,
        [Machines(PACKAGES)] the_playbook_founds_no_cluster_while_a_node_is_out_of_reach,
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
    assert_eq!(play(&machines, ""), [7, 2, 2]);
    assert_three_votes(&machines);

    let before = machines.run_on(&[1, 2, 3], STATE);
    assert_eq!(play(&machines, ""), [0, 0, 0]);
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

    play(&machines, "");
    assert_three_votes(&machines);

    // A cluster of the original corosync is not taken over in passing.
    let said = machines.run(
        2,
        "systemctl stop corosync; corosync-select --force corosync; ! corosyncctl init shop",
    );
    assert!(said.contains("the original corosync is selected"), "{said}");
    assert_eq!(machines.run(2, "corosync-select"), "corosync");
}

fn the_playbook_brings_back_each_reinstalled_machine() {
    let mut machines = boot();
    play(&machines, "");
    for (number, options) in [(1, ""), (2, ""), (3, ""), (1, "--limit alpha")] {
        let survivor = if number == 1 { 2 } else { 1 };
        let pid = "systemctl show --property MainPID corosync";
        let before = machines.run(survivor, pid);
        reinstall(&mut machines, number);
        machines.wait(
            survivor,
            "corosyncctl status | grep '2 present, 3 expected'",
        );
        play(&machines, options);
        assert_three_votes(&machines);
        assert_eq!(machines.run(survivor, pid), before, "machine {number}");
    }
}

fn the_playbook_founds_no_cluster_while_a_node_is_out_of_reach() {
    let mut machines = boot();
    play(&machines, "");
    reinstall(&mut machines, 1);
    machines.run(2, "systemctl stop ssh corosync");
    for options in ["", "--limit alpha"] {
        let (has_succeeded, said) = try_to_play(&machines, options);
        assert!(!has_succeeded && said.contains("10.77.0.2 port 22"));
        assert!(!machines.has_file(1, "/etc/corosync/authkey"), "{options}");
    }
    // A node counts by its files, also if its daemon is down. A key alone makes none.
    machines.run(2, "systemctl start ssh");
    machines.run(1, "corosync-keygen");
    try_to_play(&machines, "");
    machines.wait(2, "systemctl is-active corosync");
    machines.run(1, "! corosyncctl status | grep '1 present, 1 expected'");
}

fn reinstall(machines: &mut Containers, number: NodeNumber) {
    machines.cut_power(number);
    machines.reinstall(number);
    machines.power_on(&[number]);
    machines.run(number, START_SSH);
    // The machine has a new host key, and Ansible's shared connections to it are dead.
    machines.run(CONTROLLER, "rm -r /root/.ssh/known_hosts /root/.ansible/cp");
}

const START_SSH: &str = "install -D -m 600 /shared/key /root/.ssh/authorized_keys &&
    ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key && systemctl start ssh";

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
    machines.run_on(&[1, 2, 3], START_SSH);
    machines
}

/// Runs the playbook. Returns how many tasks have changed something, in the order of the hosts.
fn play(machines: &Containers, options: &str) -> Vec<u32> {
    let (has_succeeded, said) = try_to_play(machines, options);
    assert!(has_succeeded);
    let (_, recap) = said.split_once("PLAY RECAP").expect("a summary");
    let words = recap.split_whitespace();
    words
        .filter_map(|word| word.strip_prefix("changed=")?.parse().ok())
        .collect()
}

/// Returns whether it has succeeded, and its output.
fn try_to_play(machines: &Containers, options: &str) -> (bool, String) {
    let command = "ansible-playbook --inventory inventory.ini cluster.yml";
    assert!(PAGE.contains(command));
    // On a busy host, it takes longer than the lab allows for one command.
    let script = format!("cd /root; timeout 1200 {command} {options}");
    let output = machines.background(CONTROLLER, &script).output();
    let output = output.expect("run nsenter");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    println!("{said}");
    (output.status.success(), said)
}

/// At once, because the playbook has waited for that.
fn assert_three_votes(machines: &Containers) {
    for status in machines.run_on(&[1, 2], "corosyncctl status") {
        assert!(status.contains("3 present, 3 expected"), "{status}");
    }
}
