//! Tests of the cmap entries.

use super::{NODES, good};
use crate::{
    Config,
    TypedValue::{self, I32, String as Text, U8, U16, U32, U64},
};

fn get(config: &Config, name: &str) -> Option<TypedValue> {
    config
        .cmap_entries()
        .find(|(key, _)| *key == name)
        .map(|(_, value)| value.clone())
}

fn text(value: &str) -> Option<TypedValue> {
    Some(Text(value.to_owned()))
}

#[test]
fn the_map_has_corosyncs_names_and_types() {
    let config = good(
        "[totem]\ncluster_name = \"c\"\ntoken = 2000\nconfig_version = 7\nsecauth = true\nknet_compression_level = -1\n\
         threads = 2\ncrypto_cipher = \"aes256\"\n\
         [[totem.interface]]\nmcastport = 5500\nlinknumber = 0\nttl = 3\nknet_ping_interval = 100\n\
         [quorum]\nprovider = \"corosync_votequorum\"\nexpected_votes = 2\ntwo_node = true\nauto_tie_breaker_node = [2, 1]\n\
         [logging]\nto_stderr = false\nfileline = true\n[system]\nsched_rr = false\n",
    );
    for (name, value) in [
        ("totem.token", U32(2000)),
        ("totem.version", U32(2)),
        ("totem.config_version", U64(7)),
        ("totem.knet_compression_level", I32(-1)),
        ("totem.threads", U32(2)),
        ("totem.interface.0.mcastport", U16(5500)),
        ("totem.interface.0.linknumber", U8(0)),
        ("totem.interface.0.ttl", U8(3)),
        ("totem.interface.0.knet_ping_interval", U32(100)),
        ("quorum.expected_votes", U32(2)),
        ("quorum.two_node", U8(1)),
        ("nodelist.local_node_pos", U32(0)),
        ("nodelist.node.0.nodeid", U32(1)),
        ("nodelist.node.1.nodeid", U32(2)),
        ("runtime.config.totem.token", U32(2000)),
        ("runtime.config.totem.consensus", U32(2400)),
    ] {
        assert_eq!(get(&config, name), Some(value), "{name}");
    }
    for (name, value) in [
        ("totem.cluster_name", "c"),
        ("totem.secauth", "yes"),
        ("totem.crypto_cipher", "aes256"),
        ("totem.transport", "knet"),
        ("totem.interface.0.bindnetaddr", "192.0.2.1"),
        ("quorum.provider", "corosync_votequorum"),
        ("quorum.auto_tie_breaker_node", "2 1"),
        ("nodelist.node.1.name", "beta"),
        ("nodelist.node.1.ring0_addr", "192.0.2.2"),
        ("logging.to_stderr", "no"),
        ("logging.debug", "off"),
        ("logging.fileline", "on"),
        ("system.sched_rr", "no"),
        ("system.state_dir", "/var/lib/corosync"),
    ] {
        assert_eq!(get(&config, name), text(value), "{name}");
    }
    assert_eq!(get(&config, "totem.join"), None, "only what the file says");
}

#[test]
fn entries_are_sorted_and_unique_and_a_key_has_one_type() {
    let config = good("[quorum]\nprovider = \"corosync_votequorum\"\n");
    let names: Vec<&str> = config.cmap_entries().map(|(name, _)| name).collect();
    assert!(names.is_sorted_by(|a, b| a < b), "{names:?}");
}

#[test]
fn what_a_device_needs_is_text_whatever_its_type_in_the_file() {
    let config = good(
        "[quorum]\nprovider = \"corosync_votequorum\"\n[quorum.device]\nmodel = \"net\"\nvotes = 1\nmaster_wins = false\n\
         timeout = 9000\n[quorum.device.net]\nhost = \"q\"\nport = 5403\ntls = false\nown_key = true\n\
         [quorum.device.heuristics]\nmode = \"sync\"\ntimeout = 4000\nexec_ping = \"/bin/ping -c 1 q\"\n",
    );
    assert_eq!(get(&config, "quorum.device.model"), text("net"));
    assert_eq!(get(&config, "quorum.device.votes"), Some(U32(1)));
    assert_eq!(get(&config, "quorum.device.timeout"), Some(U32(9000)));
    assert_eq!(get(&config, "quorum.device.master_wins"), Some(U8(0)));
    assert_eq!(get(&config, "quorum.device.net.port"), text("5403"));
    assert_eq!(get(&config, "quorum.device.net.tls"), text("off"));
    assert_eq!(get(&config, "quorum.device.net.own_key"), text("on"));
    assert_eq!(
        get(&config, "quorum.device.heuristics.timeout"),
        text("4000")
    );
    assert_eq!(
        get(&config, "quorum.device.heuristics.exec_ping"),
        text("/bin/ping -c 1 q")
    );
}

#[test]
fn a_part_of_the_log_stands_there_by_its_name() {
    let config = good(
        "[[logging.logger_subsys]]\nsubsys = \"QDEVICE\"\ndebug = true\n\
         [[logging.logger_subsys]]\nsubsys = \"CPG\"\nlevel = \"trace\"\nto_syslog = true\n",
    );
    assert_eq!(
        get(&config, "logging.logger_subsys.QDEVICE.debug"),
        text("on")
    );
    assert_eq!(
        get(&config, "logging.logger_subsys.QDEVICE.subsys"),
        text("QDEVICE")
    );
    assert_eq!(
        get(&config, "logging.logger_subsys.CPG.debug"),
        text("trace")
    );
    assert_eq!(
        get(&config, "logging.logger_subsys.CPG.to_syslog"),
        text("yes")
    );
}

#[test]
fn users_stand_there_by_number() {
    let config = good(
        "[[uidgid]]\nuid = \"hacluster\"\n[[uidgid]]\ngid = 190\n[logging]\nlevel = \"trace\"\n",
    );
    assert_eq!(get(&config, "uidgid.config.uid.189"), Some(U8(1)));
    assert_eq!(get(&config, "uidgid.config.gid.190"), Some(U8(1)));
    assert_eq!(get(&config, "logging.debug"), text("trace"));
}

#[test]
fn the_location_of_this_node_is_the_one_in_the_list() {
    let text = format!("[[nodelist.node]]\nnodeid = 9\nring0_addr = \"192.0.2.9\"\n{NODES}");
    let config = super::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(get(&config, "nodelist.local_node_pos"), Some(U32(1)));
}
