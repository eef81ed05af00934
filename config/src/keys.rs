//! The table of all keys of the configuration file.
//!
//! One row says all about a key. The parser, the reload, the comparison between nodes, cmap and
//! the manual page all walk this table, and have no list of their own.
//!
//! # Where does a new key go?
//!
//! Into the file of its section, for example `keys/totem.rs`. The doc comment becomes its
//! description in the manual.
//!
//! ```text
//! /// Interval between heartbeats to each other node.
//! milliseconds("heartbeat", 10, 1000)                 // name, type and range
//!     .or("100")                                      // default
//!     .ours()                                         // corosync does not have it
//!     .reloads()
//!     .common(|it| it.links.heartbeat.to_value()),
//! ```
//!
//! The end of the row says what a reload does, and names the field that holds the value:
//!
//! | the key                                | the row ends with                                 |
//! |----------------------------------------|---------------------------------------------------|
//! | changes at once; nodes may differ      | `.reloads().in_use(getter)`                       |
//! | changes at once; equal on all nodes    | `.reloads().common(getter)`                       |
//! | changes when the node restarts         | `.at_restart(field!(system.sched_rr))`            |
//! | cannot change while the cluster runs   | `.never_reloads(SPLITS_CLUSTER).common(getter)`   |
//!
//! The rest is the code that uses the value: add that field, and fill it where the compiler then
//! asks, in `check`, with `totem.integer("heartbeat").duration()`. Rules that involve several keys
//! go there, too. `cargo test -p config` fails if the row does not match what the key does, and
//! `UPDATE=1 cargo test -p generated` rewrites the manual page.
//!
//! The previous release does not know a new key. So the getter of a new `common` key returns `None`
//! for the default value; otherwise a cluster would refuse all reloads during a rolling upgrade.
//! The example is an old key, and does not do that.
//!
//! Any member can change a key, unless it is free text. `.local()` and `.shared()` override that.

mod build;
mod in_use;
mod logging_system;
mod nodelist;
mod quorum;
mod row;
mod totem;

pub use self::row::{
    ChangedBy, Fallback, Key, Kind, MapType, Origin, Reloadable, Section, Shape, Support, Unit,
};
use self::{
    build::{OLD, moot, no_effect},
    logging_system::{LOGGING, SYSTEM},
    nodelist::{NODELIST, UIDGID},
    quorum::QUORUM,
    totem::TOTEM,
};
pub(crate) use self::{
    in_use::{Common, InUse},
    logging_system::FACILITIES,
    row::IDENTIFIES_NODE,
};

/// All keys in the order of the table, each with its full name, for example `totem.token`.
pub(crate) fn all() -> impl Iterator<Item = (String, &'static Key)> {
    ROOT.all().into_iter().flat_map(|section| {
        section
            .keys
            .iter()
            .map(|key| (full_name(section.path, key.name), key))
    })
}

/// The section with this full name.
pub(crate) fn find_section(path: &str) -> Option<&'static Section> {
    ROOT.all().into_iter().find(|section| section.path == path)
}

/// The same for a name that is a constant of the code, and does not come from a user.
pub(crate) fn section(path: &str) -> &'static Section {
    find_section(path).expect("the table of keys has every section that is asked for")
}

/// The full name of a key or section inside the section `path`.
pub(crate) fn full_name(path: &str, name: &str) -> String {
    if path.is_empty() {
        name.to_owned()
    } else {
        format!("{path}.{name}")
    }
}

/// The top level of the configuration file.
pub static ROOT: Section = Section {
    keys: &[no_effect("compatibility", OLD)],
    sections: &[
        &TOTEM, &NODELIST, &QUORUM, &UIDGID, &LOGGING, &SYSTEM, &RESOURCES, &NOZZLE, &PLOAD,
        &SERVICE, &AISEXEC, &AMF,
    ],
    ..Section::once("")
};

/// The top level of the files in the directory `uidgid.d`.
pub static UIDGID_ROOT: Section = Section {
    sections: &[&UIDGID],
    ..Section::once("")
};

static RESOURCES: Section = moot(
    "resources",
    Support::Missing(
        "watchdog devices and load monitoring are not supported; systemd can monitor the daemon \
         (WatchdogSec= in the unit file)",
    ),
);
static NOZZLE: Section = moot(
    "nozzle",
    Support::Missing("nozzle network devices are not supported"),
);
static PLOAD: Section = moot("pload", Support::Moot("there is no load generator"));

static SERVICE: Section = moot("service", Support::Moot(OLD));
static AISEXEC: Section = moot("aisexec", Support::Moot(OLD));
static AMF: Section = moot("amf", Support::Moot(OLD));

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_everything_supported_is_explained() {
        for section in ROOT.all() {
            let mut names = BTreeSet::new();
            for key in section.keys {
                assert!(
                    names.insert(key.name),
                    "{}.{} is there twice",
                    section.path,
                    key.name
                );
                if key.support == Support::Now {
                    assert!(
                        key.doc.ends_with('.'),
                        "{}.{} has no sentence",
                        section.path,
                        key.name
                    );
                    assert!(
                        !key.example().is_empty(),
                        "{}.{} has no example",
                        section.path,
                        key.name
                    );
                }
            }
            for inner in section.sections {
                assert!(names.insert(inner.name()), "{} is there twice", inner.path);
            }
        }
    }
}
