//! What a `corosync.conf` beside a `corosync.toml` means. The daemon reads only the latter.

use std::path::Path;

use api::Remedy;

use crate::{
    diagnostic::{Report, quoted},
    keys,
    parser::{
        conf_syntax,
        document::{Document, dialect_of},
        file::read_text,
        setting::{Found, Setting},
    },
};

/// The name of a configuration file in TOML.
pub const NATIVE: &str = "corosync.toml";
/// The name of a configuration file in corosync's syntax.
pub const CONF: &str = "corosync.conf";

/// Why this `corosync.toml` cannot be a conversion of the `corosync.conf` that it hides, and what
/// to do. `None` for any other file.
///
/// A typical one comes from `cat >>corosync.toml` on a node that has the other format.
pub fn stray(path: &Path) -> Option<String> {
    if path.file_name()? != NATIVE {
        return None;
    }
    let conf = path.with_file_name(CONF);
    let hidden = Summary::of(&conf, &cluster_text(&conf)?);
    let own = Summary::of(path, &read_text(path).ok()?);
    if hidden.nodes == 0 {
        return None;
    }
    let what = if own.nodes == 0 {
        "this stray file lists no nodes, and hides corosync.conf".to_owned()
    } else if !own.cluster_name.is_invalid() && own.cluster_name.value != hidden.cluster_name.value
    {
        let name = quoted(&hidden.cluster_name.value);
        format!("this may be a stray file: it hides the corosync.conf of the cluster {name}")
    } else if own.version.is_given() && own.version.value < hidden.version.value {
        let version = hidden.version.value;
        format!(
            "this may be a stray file: it hides a corosync.conf with the later version {version}"
        )
    } else {
        return None;
    };
    Some(format!(
        "{what}, because a start prefers corosync.toml; {}",
        Remedy::RemoveStrayFile
    ))
}

/// The text of a file, unless it is unreadable, has only comments, or is Debian's sample.
pub fn cluster_text(path: &Path) -> Option<String> {
    let text = read_text(path).ok()?;
    (!is_placeholder(path, &text)).then_some(text)
}

/// Whether a text has only comments, as `corosyncctl convert --pointer` leaves them, or is the
/// sample of Debian's corosync package: a cluster named "debian" whose only node is on loopback.
pub(crate) fn is_placeholder(path: &Path, text: &str) -> bool {
    let summary = Summary::of(path, text);
    conf_syntax::is_only_comments(text)
        || summary.cluster_name.value == "debian" && summary.addresses == ["127.0.0.1"]
}

/// Which cluster a text describes, as far as its errors allow to tell.
struct Summary {
    cluster_name: Setting<String>,
    version: Setting<u64>,
    nodes: usize,
    addresses: Vec<String>,
}

impl Summary {
    fn of(path: &Path, text: &str) -> Self {
        let dialect = dialect_of(path, text);
        let document = Document::read(text, dialect, "", &keys::ROOT, &mut Report::default());
        let nodes = document.repeated("nodelist.node");
        let addresses = nodes
            .iter()
            .flat_map(Found::given)
            .filter(|(key, ..)| key.name.ends_with("_addr"))
            .map(|(key, _, value)| value.to_conf(key));
        Self {
            cluster_name: document.once("totem").text("cluster_name"),
            version: document.once("totem").integer("config_version"),
            nodes: nodes.len(),
            addresses: addresses.collect(),
        }
    }
}

#[cfg(test)]
mod tests;
