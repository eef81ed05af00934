//! All nodes get a new file and reload at the same moment, as under a configuration management
//! tool. This runs on our daemon, or with `DEBIAN_COROSYNC=1` in the environment on Debian's
//! corosync, which checks the test itself.

use std::{env, time::Duration};

use lab::{NodeNumber, containers::Containers, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    system_tests![
        [Machines(&[])] a_hundred_changes_that_all_nodes_ask_for_at_once_are_applied_everywhere,
    ]
}

/// `RELOAD_CHANGES` sets the number of changes.
fn a_hundred_changes_that_all_nodes_ask_for_at_once_are_applied_everywhere() {
    let changes =
        env::var("RELOAD_CHANGES").map_or(100, |text| text.parse().expect("a number of changes"));
    let mut machines = Containers::boot(3, 1, &[]);
    machines.install_daemon();
    machines.delay_names(Duration::from_millis(40));
    machines.run_on(
        &ALL,
        &format!("{}\n{KEY}\nsystemctl start corosync", write_config(1)),
    );
    let ring = machines.wait_ring(&ALL);
    for version in 2..changes + 2 {
        machines.run_on(&ALL, &write_config(version));
        machines.run_on(&ALL, "corosync-cfgtool -R");
        let applied = machines.run_on(&ALL, "corosync-cmapctl -g totem.config_version totem.token");
        let expected = format!(
            "totem.config_version (u64) = {version}\ntotem.token (u32) = {}",
            token_ms(version)
        );
        assert_eq!(applied, [expected.as_str(); 3]);
    }
    assert_eq!(machines.wait_ring(&ALL), ring);
}

/// A command line that writes a version of the configuration.
///
/// Every second version lists a fourth node, which never starts.
fn write_config(version: u32) -> String {
    let mut nodes = String::new();
    for id in 1..=4 - version % 2 {
        nodes.push_str(&format!(
            "  node {{\n    name: node{id}\n    nodeid: {id}\n    quorum_votes: 1\n"
        ));
        nodes.push_str(&format!("    ring0_addr: node{id}\n  }}\n"));
    }
    let token = token_ms(version);
    format!(
        "cat >/etc/corosync/new <<'END'
logging {{
  debug: off
  to_syslog: yes
}}

nodelist {{
{nodes}}}

quorum {{
  provider: corosync_votequorum
}}

totem {{
  cluster_name: test
  config_version: {version}
  interface {{
    linknumber: 0
  }}
  ip_version: ipv4-6
  link_mode: passive
  secauth: on
  token: {token}
  version: 2
}}
END
mv /etc/corosync/new /etc/corosync/corosync.conf"
    )
}

fn token_ms(version: u32) -> u32 {
    3000 + version
}

const ALL: [NodeNumber; 3] = [1, 2, 3];

/// The same key on every node. It protects nothing secret.
const KEY: &str = "printf %0256d 7 >/etc/corosync/authkey; chmod 400 /etc/corosync/authkey";
