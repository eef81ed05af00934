//! The ways out of a file without encryption. `takeover --check` prints them while corosync runs,
//! so both daemons have to work with the result.

use std::fs;

use corosync_client::admin::Remedy;
use lab::{
    Cluster, Crypto, Flavour, HANG, NodeNumber, Spec, eventually,
    sandbox::{self, Need::DebianCorosync},
    system_tests,
};

use crate::{remedies::follow, system::operations::nodes::run_script};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [DebianCorosync] an_unencrypted_cluster_gets_a_key,
        [DebianCorosync] an_unencrypted_cluster_is_allowed_to_stay_so,
    ]
}

pub(crate) fn an_unencrypted_cluster_gets_a_key() {
    on_both_daemons(|cluster, daemon| {
        follow(
            daemon,
            &errors(cluster, 1),
            &Remedy::RemoveCryptoNone,
            |_| {
                edit(cluster, "  crypto_cipher: none\n  crypto_hash: none\n", "");
                edit(cluster, "  secauth: on\n", "");
            },
        );
        let key = |node| cluster.node(node).directory().join("authkey");
        for node in PAIR {
            let path = key(node).display().to_string();
            follow(
                daemon,
                &errors(cluster, node),
                &Remedy::ProvideKeyFile { path },
                |script| {
                    if key(1).exists() {
                        fs::copy(key(1), key(node)).expect("copy a key");
                    } else if daemon == Flavour::Debian {
                        run_script(cluster, node, &format!("/usr/sbin/{script}"));
                    } else {
                        run_script(cluster, node, script);
                    }
                },
            );
        }
    });
}

pub(crate) fn an_unencrypted_cluster_is_allowed_to_stay_so() {
    on_both_daemons(|cluster, daemon| {
        follow(daemon, &errors(cluster, 1), &Remedy::AllowCleartext, |_| {
            edit(cluster, "totem {", "totem {\n  insecure_cleartext: yes");
        });
    });
}

/// corosync runs during the repair. Our daemon can start only after it.
fn on_both_daemons(repair: fn(&Cluster, Flavour)) {
    for flavour in [Flavour::Debian, Flavour::Ours] {
        let mut cluster = Cluster::new(Spec {
            flavour,
            nodes: 2,
            hosts: true,
            crypto: Crypto::Off,
            ..Spec::default()
        });
        for node in PAIR {
            fs::remove_file(cluster.node(node).directory().join("authkey")).expect("remove a key");
        }
        edit(&cluster, "totem {\n", "totem {\n  secauth: on\n");
        if flavour == Flavour::Debian {
            start(&mut cluster, &PAIR);
            repair(&cluster, flavour);
            // A node with the new file still gets along with one that runs with the old file.
            cluster.node_mut(2).terminate();
            cluster.node_mut(2).wait_end();
            start(&mut cluster, &[2]);
        } else {
            repair(&cluster, flavour);
            start(&mut cluster, &PAIR);
        }
        run_script(&cluster, 1, "/usr/sbin/corosync-cfgtool -R");
        for node in PAIR {
            run_script(&cluster, node, CHECK);
        }
        wait_quorum(&cluster);
    }
}

fn errors(cluster: &Cluster, node: NodeNumber) -> String {
    run_script(cluster, node, &format!("! {CHECK}"))
}

fn edit(cluster: &Cluster, from: &str, to: &str) {
    for node in PAIR {
        cluster
            .node(node)
            .edit_config(|text| text.replace(from, to));
    }
}

fn start(cluster: &mut Cluster, nodes: &[NodeNumber]) {
    for &node in nodes {
        cluster.start_node(node);
    }
    wait_quorum(cluster);
}

fn wait_quorum(cluster: &Cluster) {
    for node in PAIR {
        let has_quorum = eventually(HANG, || {
            let output = cluster.run_on(node, "/usr/sbin/corosync-quorumtool", ["-s"]);
            output.status.success().then_some(())
        });
        assert!(has_quorum.is_some(), "{}", cluster.node(node).log());
    }
}

const PAIR: [NodeNumber; 2] = [1, 2];

/// Our daemon's check of the file.
const CHECK: &str = "corosync -t -c $PWD/corosync.conf 2>&1";
