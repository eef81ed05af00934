//! A node's configuration file, and its rank among the files of other nodes.

use std::hash::Hasher as _;

use bytes::Bytes;
use fnv::FnvHasher;
use protocol::{NodeId, RingId, mutant};
use serde::{Deserialize, Serialize};

/// The configuration file on a node's disk.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct InstalledFile {
    /// Its text. Empty for the file of another node.
    #[serde(skip)]
    pub text: Bytes,
    /// A hash of the settings that the nodes share. Their texts may differ in comments and local
    /// settings.
    pub digest: u64,
    /// `totem.config_version`; 0 without one.
    pub version: u64,
    /// The nodes that it lists.
    pub nodes: Vec<NodeId>,
    /// `None`: no quorate ring has agreed on this text, as far as the node knows. No other node
    /// gets it then.
    pub agreement: Option<Agreement>,
}

/// The quorate ring that has agreed on a file. Two quorate rings share a node, so the later one has
/// the higher sequence.
///
/// The default is below all others: the members have agreed on the version and the settings, but
/// not on the text.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct Agreement {
    /// How often quorum had been forced. A forced ring shares no node with earlier ones, and may
    /// have missed their files.
    pub forced: u32,
    /// The ring's sequence, raised above those in its members' agreements.
    pub seq: u64,
    /// Its representative. It breaks the tie if two sides have quorum, as with `two_node`.
    pub rep: u32,
    /// The reload of that ring that has distributed the file, counted from 1. 0: the members had
    /// the file already.
    pub round: u32,
    /// If that command has skipped versions: the lowest `config_version` that it was to replace.
    /// The members' reports leave it out, and config sync sends it separately.
    #[serde(skip)]
    pub skipped_from: Option<u64>,
}

impl InstalledFile {
    /// A file without an agreement. `digest` covers all of `text`, so the daemon passes only the
    /// shared settings here.
    pub fn new(text: Bytes, version: u64, nodes: Vec<NodeId>) -> Self {
        let mut hasher = FnvHasher::default();
        hasher.write(&text);
        Self {
            text,
            digest: hasher.finish(),
            version,
            nodes,
            agreement: None,
        }
    }

    /// Whether an agreed file of this rank replaces this one. With equal versions, only a file that
    /// a command has distributed is replaced: any other may be an administrator's edit that has not
    /// reached all nodes yet.
    pub fn yields_to(&self, version: u64, agreement: Agreement) -> bool {
        // Tools such as Puppet write no version. They would restore their file at each run, and
        // restart the daemon.
        if self.version == 0 {
            return false;
        }
        // Suppose that alpha was forced to have quorum while beta was off, and its file was changed
        // then. beta may return with a higher version or ring sequence, and must not undo that.
        if let Some(own) = self
            .agreement
            .filter(|own| own.forced != agreement.forced && agreement.max(*own).round > 0)
        {
            // The file with more forces behind it wins, but only if a command has distributed it
            // (`round > 0`). Otherwise the versions decide.
            return own < agreement;
        }
        if self.is_overtaken_by(version, agreement) {
            return true;
        }
        if self
            .agreement
            .is_some_and(|own| agreement.is_overtaken(version, self.version, own))
        {
            return false;
        }
        if version != self.version {
            return version > self.version;
        }
        if mutant!(EqualVersionsStay) {
            return false;
        }
        if mutant!(EarlierRingWins) {
            return self.distribution().is_some_and(|own| own > agreement);
        }
        self.distribution().is_some_and(|own| own < agreement)
    }

    /// Whether an agreed file with this lower version is a later change.
    pub(crate) fn is_overtaken_by(&self, version: u64, agreement: Agreement) -> bool {
        self.agreement
            .is_some_and(|own| own.is_overtaken(self.version, version, agreement))
    }

    /// The agreement, if a command has distributed the file.
    pub(crate) fn distribution(&self) -> Option<Agreement> {
        self.agreement.filter(|agreement| agreement.round > 0)
    }
}

impl Agreement {
    pub(crate) fn new(forced: u32, ring: RingId, round: u32) -> Self {
        Self {
            forced,
            seq: ring.seq.0,
            rep: ring.rep.get(),
            round,
            skipped_from: None,
        }
    }

    /// Whether a later ring has agreed on a version that the command for `own_version` has skipped.
    /// For example, alpha alone has got a change from 5 to 10, and the others have gone on to 7.
    ///
    /// The later ring alone would not prove that: sequences start again if all state directories
    /// are lost, and an absent node's version 5 would then replace 10.
    fn is_overtaken(self, own_version: u64, version: u64, other: Self) -> bool {
        let is_skipped = |from| from < version && version < own_version;
        self.skipped_from.is_some_and(is_skipped) && self < other
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_version_is_never_replaced() {
        let after_force = Agreement {
            forced: 1,
            round: 1,
            ..Agreement::default()
        };
        for agreement in [None, Some(Agreement::default())] {
            let file = InstalledFile {
                agreement,
                ..InstalledFile::default()
            };
            assert!(!file.yields_to(7, after_force));
        }
    }

    #[test]
    fn a_change_that_skips_versions_yields_only_to_later_ones_among_them() {
        let file = |version, seq, round, skipped_from| InstalledFile {
            version,
            agreement: Some(Agreement {
                seq,
                round,
                skipped_from,
                ..Agreement::default()
            }),
            ..InstalledFile::default()
        };
        let yields = |own: &InstalledFile, to: &InstalledFile| {
            own.yields_to(to.version, to.agreement.expect("agreed"))
        };
        let skipping = file(10, 8, 1, Some(5));
        for (why, other, wins) in [
            ("a later command", file(6, 12, 1, None), true),
            (
                "a later command that skips, too",
                file(9, 12, 1, Some(5)),
                true,
            ),
            ("a later edit by hand", file(7, 12, 0, None), true),
            ("an earlier interrupted command", file(6, 4, 1, None), false),
            ("the old file, agreed late", file(5, 12, 0, None), false),
        ] {
            assert_eq!(yields(&skipping, &other), wins, "{why}");
            assert_eq!(yields(&other, &skipping), !wins, "{why}");
        }
    }

    #[test]
    fn a_command_after_force_outranks_higher_versions_of_the_nodes_that_were_off() {
        let file = |version, forced, round| InstalledFile {
            version,
            agreement: Some(Agreement {
                forced,
                seq: 4,
                rep: 1,
                round,
                skipped_from: None,
            }),
            ..InstalledFile::default()
        };
        let yields = |own: &InstalledFile, to: &InstalledFile| {
            own.yields_to(to.version, to.agreement.expect("agreed"))
        };
        let (missed, forced) = (file(3, 0, 1), file(2, 1, 1));
        assert!(yields(&missed, &forced) && !yields(&forced, &missed));
        let unchanged = file(1, 1, 0);
        assert!(
            yields(&unchanged, &missed) && !yields(&missed, &unchanged),
            "without a command, nothing is lost"
        );
    }
}
