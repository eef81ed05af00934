//! Functions that build the entries of the table.

use std::time::Duration;

use super::{
    in_use::{Common, InUse},
    row::{ChangedBy, Fallback, Key, Kind, MapType, Origin, Reloadable, Section, Support, Unit},
};

/// The keys of a section. The doc comment of a row becomes its [`Key::doc`].
macro_rules! rows {
    (&[$($(#[doc = $line:literal])* $($function:ident $arguments:tt).+),+ $(,)?]) => {
        &[$($($function $arguments).+.doc(concat!($($line),*).trim_ascii_start())),+]
    };
}
pub(super) use rows;

pub(super) const fn key(name: &'static str, kind: Kind) -> Key {
    Key {
        name,
        kind,
        fallback: Fallback::Absent("", ""),
        origin: Origin::Corosync,
        doc: "",
        map_type: match kind {
            Kind::Integer { .. } => MapType::U32,
            _ => MapType::Text,
        },
        elsewhere: None,
        when_fast: None,
        support: Support::Now,
        reload: Reloadable::AtRestart,
        changed_by: match kind {
            Kind::Path | Kind::Account | Kind::Text { .. } | Kind::Any => ChangedBy::Root,
            _ => ChangedBy::Member,
        },
        common: Common::No,
        any_number: false,
        in_use: InUse::Indirect,
        in_runtime_map: false,
    }
}

pub(super) const fn integer(name: &'static str, min: u64, max: u64, unit: Unit) -> Key {
    key(name, Kind::Integer { min, max, unit })
}

pub(super) const fn milliseconds(name: &'static str, min: u64, max: u64) -> Key {
    integer(name, min, max, Unit::Milliseconds)
}

/// Converts a constant duration to milliseconds.
pub(super) const fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}

pub(super) const fn boolean(name: &'static str) -> Key {
    key(name, Kind::Boolean)
}

pub(super) const fn choice(name: &'static str, choices: &'static [&'static str]) -> Key {
    key(name, Kind::Choice(choices))
}

pub(super) const fn text(name: &'static str, bytes_max: usize) -> Key {
    key(name, Kind::Text { bytes_max })
}

pub(super) const fn path(name: &'static str) -> Key {
    key(name, Kind::Path)
}

pub(super) const fn dscp(name: &'static str) -> Key {
    key(name, Kind::Dscp)
}

pub(super) const fn address(name: &'static str) -> Key {
    key(name, Kind::Address)
}

/// A key for the address of a node on an additional link.
pub(super) const fn link_address(name: &'static str, example: &'static str) -> Key {
    address(name)
        .absent("the node does not have this link", example)
        .reloads()
        .common_indirectly()
}

/// A key for the address of this machine that a node uses on a link, if the others reach it at another one.
pub(super) const fn local_address(name: &'static str, example: &'static str) -> Key {
    address(name)
        .absent("the node binds to the address that the others use", example)
        .ours()
        .reloads()
}

pub(super) const fn account(name: &'static str) -> Key {
    key(name, Kind::Account)
}

/// A key that only other programs read. A boolean becomes `on` or `off`.
pub(super) const fn passed_on(name: &'static str) -> Key {
    key(name, Kind::Any).map(MapType::OnOff).reloads()
}

pub(super) const fn tie_breaker(name: &'static str) -> Key {
    key(name, Kind::TieBreaker)
}

/// A corosync key that this daemon does not need, and that no other program reads.
pub(super) const fn no_effect(name: &'static str, reason: &'static str) -> Key {
    Key {
        support: Support::Moot(reason),
        ..key(name, Kind::Any).shared()
    }
}

/// A corosync key that this daemon does not need, but another program does.
pub(super) const fn foreign(name: &'static str, reader: &'static str) -> Key {
    Key {
        support: Support::Foreign(reader),
        ..key(name, Kind::Any)
    }
}

/// A section without effect. Its content is not checked.
pub(super) const fn moot(path: &'static str, support: Support) -> Section {
    Section {
        support,
        changed_by: ChangedBy::Root,
        ..Section::once(path)
    }
}

pub(super) const OLD: &str = "corosync removed it in version 2";
