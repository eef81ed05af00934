//! Converts the configuration to cmap entries, with corosync's names and types.
//!
//! corosync copies every key of its file to cmap, with the section names as prefix. If a section
//! can occur more than once, the name also contains an index or a name: for a node its position in
//! the list, for a link its number, for a subsystem its name.

use std::collections::BTreeMap;

use api::{Right, SettingValue};

use crate::{
    keys::{self, Key, MapType, Shape, Support},
    parser::{document::Document, scalar::Value, setting::Found},
    settings::{Config, LogLevel, TypedValue},
};

/// Gives a new configuration its cmap entries.
pub(crate) fn fill(config: &mut Config, document: &Document) {
    let mut entries = Entries::default();
    for section in keys::ROOT.all() {
        // Users and groups come from other files as well, and names must be resolved: see `fixed`.
        if section.support == Support::Now && section.path != "uidgid" {
            for (index, found) in document.repeated(section.path).iter().enumerate() {
                entries.section(found, &prefix(found, index));
            }
        }
    }
    entries.fixed(config, document);
    config.entries = entries.map;
    update_runtime(config);
}

/// The keys that a reload has left unchanged, separated by commas.
const RESTART_NEEDED: &str = "config.restart_needed";

/// Writes the entries that tell the values in use. After a reload, they can differ from the file.
pub(crate) fn update_runtime(config: &mut Config) {
    for (name, key) in keys::all().filter(|(_, key)| key.in_runtime_map) {
        let number = match key.in_use.value(config) {
            Some(SettingValue::Number(number)) => u32::try_from(number),
            Some(SettingValue::Time(time)) => u32::try_from(time.as_millis()),
            _ => unreachable!("the table of keys has a number or a time for {name}"),
        };
        let name = format!("runtime.config.{name}");
        let value = TypedValue::U32(number.unwrap_or(u32::MAX));
        config.entries.insert(name, value);
    }
    let waiting: Vec<&str> = config.restart_needed().collect();
    if !waiting.is_empty() {
        let value = TypedValue::String(waiting.join(", "));
        config.entries.insert(RESTART_NEEDED.to_owned(), value);
    }
}

/// The prefix of all keys of a section.
fn prefix(found: &Found, index: usize) -> String {
    let path = found.section.path;
    match (path, found.section.shape) {
        ("", _) => String::new(),
        (_, Shape::Once) => format!("{path}."),
        ("logging.logger_subsys", _) => {
            format!("{path}.{}.", map_name(&found.text("subsys").value))
        }
        ("totem.interface", _) => format!("{path}.{}.", found.integer("linknumber").value),
        _ => format!("{path}.{index}."),
    }
}

/// Converts a name to a valid part of a cmap key: characters other than letters, digits and `-`
/// become `_`.
fn map_name(name: &str) -> String {
    name.chars()
        .map(|letter| {
            if letter.is_ascii_alphanumeric() || letter == '-' {
                letter
            } else {
                '_'
            }
        })
        .collect()
}

#[derive(Default)]
struct Entries {
    map: BTreeMap<String, TypedValue>,
}

impl Entries {
    /// Adds the keys of a section that the file contains.
    fn section(&mut self, found: &Found, prefix: &str) {
        for (key, _, value) in found.given() {
            if let Some(value) = typed(key, value) {
                self.map.insert(format!("{prefix}{}", key.name), value);
            }
        }
        if found.section.path == "logging.logger_subsys" && found.has("level") {
            self.text(
                &format!("{prefix}debug"),
                match found.text("level").value.as_str() {
                    "trace" => "trace",
                    "debug" => "on",
                    _ => "off",
                },
            );
        }
        for other in &found.others {
            self.text(&format!("{prefix}{}", other.name), &other.text);
        }
    }

    /// Adds entries that clients expect even if the file does not have them.
    fn fixed(&mut self, config: &Config, document: &Document) {
        let nodes = &config.cluster.nodes;
        if let Some(at) = nodes
            .iter()
            .position(|node| node.node == config.cluster.local.node)
        {
            self.number(
                "nodelist.local_node_pos",
                u32::try_from(at).unwrap_or(u32::MAX),
            );
        }
        for (index, node) in nodes.iter().enumerate() {
            // The file may leave it out.
            self.number(&format!("nodelist.node.{index}.nodeid"), node.node.get());
        }
        // corosync-qdevice would use its own default.
        if let Some(device) = config.qdevice()
            && device.timeout != votes::DeviceSettings::TIMEOUT
        {
            self.number(
                "quorum.device.timeout",
                u32::try_from(device.timeout.as_millis()).unwrap_or(u32::MAX),
            );
        }
        // pcs and crmsh write two_node for any pair, and sbd does not notice when the key is
        // deleted. As long as it believes in two_node, it resets the survivor of a failure.
        if !config.executive.arbiters.arbiters.is_empty() {
            self.map
                .insert("quorum.two_node".to_owned(), TypedValue::U8(0));
        }
        self.number("totem.version", 2);
        // Packets from machines that are not in the node list are always dropped.
        self.number("runtime.config.totem.block_unlisted_ips", 1);
        // The daemon does not keep it: it only enters the default of token_retransmit.
        let name = "token_retransmits_before_loss_const";
        let retransmits = document.once("totem").integer(name).narrow();
        self.number(&format!("runtime.config.totem.{name}"), retransmits);
        // Always `knet`, regardless of the file: clients then use the calls for the status of nodes
        // and links, which this daemon supports.
        self.text("totem.transport", "knet");
        for (link, address) in config.cluster.local.addresses.iter() {
            self.text(
                &format!("totem.interface.{link}.bindnetaddr"),
                &address.ip().to_string(),
            );
        }
        self.text(
            "logging.debug",
            match config.logging.level {
                LogLevel::Trace => "trace",
                LogLevel::Debug => "on",
                LogLevel::Info | LogLevel::Warn | LogLevel::Error => "off",
            },
        );
        self.text(
            "system.state_dir",
            &config.system.state_dir.to_string_lossy(),
        );
        for (kind, rights) in [("uid", &config.ipc.uids), ("gid", &config.ipc.gids)] {
            for (number, right) in rights {
                let value = match right {
                    // corosync's value; it has no other access level.
                    Right::Use => TypedValue::U8(1),
                    Right::Read | Right::Manage | Right::Own => {
                        TypedValue::String(right.name().to_owned())
                    }
                };
                self.map
                    .insert(format!("uidgid.config.{kind}.{number}"), value);
            }
        }
    }

    fn number(&mut self, name: &str, value: u32) {
        self.map.insert(name.to_owned(), TypedValue::U32(value));
    }

    fn text(&mut self, name: &str, value: &str) {
        self.map
            .insert(name.to_owned(), TypedValue::String(value.to_owned()));
    }
}

/// Converts a value to the cmap type of its key. `None` if the type cannot hold it; this occurs
/// only for keys without an effect.
fn typed(key: &Key, value: &Value) -> Option<TypedValue> {
    let text = value.to_conf(key);
    Some(match key.map_type {
        MapType::U8 => TypedValue::U8(text.parse().ok()?),
        MapType::U16 => TypedValue::U16(text.parse().ok()?),
        MapType::U32 => TypedValue::U32(text.parse().ok()?),
        MapType::U64 => TypedValue::U64(text.parse().ok()?),
        MapType::I32 => TypedValue::I32(text.parse().ok()?),
        MapType::Text | MapType::OnOff => TypedValue::String(text),
        MapType::Hidden => return None,
    })
}
