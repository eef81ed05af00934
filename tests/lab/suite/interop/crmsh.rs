//! Debian's unmodified `crmsh`, with SSH and csync2 between the machines. It runs on our daemon, or
//! with `DEBIAN_COROSYNC=1` in the environment on Debian's corosync, which checks the test itself.

use lab::{containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![
        [Machines(PACKAGES)] crmsh_makes_a_cluster_changes_it_and_removes_it,
    ]
}

fn crmsh_makes_a_cluster_changes_it_and_removes_it() {
    let machines = with_ssh();
    machines.run(1, "crm cluster init -y -n test -i eth0");
    machines.wait_ring(&[1]);

    // In version 4, Debian's `crm cluster join` expects the new node in the list already.
    // `expected_votes` is still 1; `join` corrects it when the node has started. Version 5 adds the
    // node itself, and does not write that key.
    let is_version_4 = machines
        .run(1, "dpkg-query --show --showformat '${Version}' crmsh")
        .starts_with("4.");
    if is_version_4 {
        machines.run(
            1,
            "crm corosync add-node node2 node2 && crm corosync reload",
        );
    } else {
        // It gives bash's arrays to `/bin/sh`.
        machines.run_on(&[1, 2], "ln -sf bash /usr/bin/sh");
    }
    let expects = |number, votes: &str| {
        machines.run(
            number,
            &format!("corosync-quorumtool -s | grep -x 'Expected votes: *{votes}'"),
        );
        if is_version_4 {
            assert_eq!(
                machines.key(number, "quorum.expected_votes"),
                votes,
                "node{number}"
            );
        }
    };
    machines.run(
        2,
        "PATH=/root/bin:$PATH crm cluster join -y -c node1 -i eth0",
    );
    machines.wait_ring(&[1, 2]);
    for number in [1, 2] {
        expects(number, "2");
    }

    machines.run(
        1,
        "crm corosync set totem.token 6000 && crm corosync push node2",
    );
    // All nodes ask at the same time. The exit status is 0 even if that fails.
    let text = machines.run(1, "crm cluster run 'crm corosync reload'");
    assert!(!text.contains("ERROR"), "{text}");
    for number in [1, 2] {
        assert_eq!(
            machines.key(number, "runtime.config.totem.token"),
            "6000",
            "node{number}"
        );
    }

    machines.run(1, "crm cluster stop node2");
    machines.wait_ring(&[1]);
    machines.run(1, "crm cluster start node2");
    machines.wait_ring(&[1, 2]);
    machines.run(
        1,
        r"until crm_mon -1 | grep -q 'Online: \[ node1 node2 \]'; do sleep 0.2; done",
    );

    machines.run(1, "crm cluster remove -y -c node2");
    machines.wait_ring(&[1]);
    expects(1, "1");
    machines.run(1, "crm cluster remove -F -y -c node1");
    machines.run_on(&[1, 2], "! pgrep -x corosync");
    assert!(!machines.has_file(1, CONFIG) && !machines.has_file(2, CONFIG));
}

/// Two machines on which root can log in from the other one.
fn with_ssh() -> Containers {
    let machines = Containers::boot(2, 1, PACKAGES);
    machines.install_daemon();
    let key = machines.run(
        1,
        "ssh-keygen -q -t rsa -b 2048 -N '' -f /root/key && cat /root/key",
    );
    machines.run_on(
        &[1, 2],
        &format!("{PREPARE}\ncat >/root/.ssh/id_rsa <<'END'\n{key}\nEND\n{ADMIT}"),
    );
    machines
}

const PACKAGES: &[&str] = &["crmsh", "csync2", "openssh-server", "openssl", "sudo"];
const CONFIG: &str = "/etc/corosync/corosync.conf";

/// What an administrator of Debian 12 has to prepare by hand for crmsh, with every daemon.
const PREPARE: &str = r#"
set -e
umask 077
# The user hacluster gets a key, too. It needs a shell and a directory for the key.
usermod -s /bin/bash hacluster
install -d -o hacluster -g haclient /var/lib/pacemaker/.ssh
# crmsh copies these files from a directory that Debian's csync2 does not have.
mkdir -p /etc/csync2 /root/.ssh /root/bin
ln -s ../csync2.cfg /etc/csync2/csync2.cfg
ln -s ../csync2.key_hagroup /etc/csync2/key_hagroup
# It names them as {a,b}, which only the older protocol of scp expands.
printf '#!/bin/sh\nexec /usr/bin/scp -O "$@"\n' >/root/bin/scp
chmod +x /root/bin/scp
# csync2 has no certificate, and accepts only those of one issuer.
openssl req -config /dev/null -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=csync2 \
    -keyout /etc/csync2_ssl_key.pem -out /etc/csync2_ssl_cert.pem
"#;

const ADMIT: &str = "
ssh-keygen -y -f /root/.ssh/id_rsa >/root/.ssh/id_rsa.pub
cp /root/.ssh/id_rsa.pub /root/.ssh/authorized_keys
ssh-keygen -A
systemctl start ssh
";
