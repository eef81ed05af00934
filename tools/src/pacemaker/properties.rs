//! Which value of a cluster property is in effect, by Pacemaker's precedence.
//!
//! 1. A property's new name comes before its old one, in a version that knows the new name.
//! 2. The set `cib-bootstrap-options` comes first, and the others follow by their score.
//!
//! Some of that cannot be known here: a set with a rule may or may not apply, versions order equal
//! scores differently, and the nodes may run different versions. So the answer is every value that
//! can be in effect, and the caller judges the least safe one.

use std::{cmp::Reverse, collections::BTreeSet, time::Duration};

use config::sbd::parse_time;
use jiff::SignedDuration;
use roxmltree::{Document, Node};

use super::xml::value;

/// The cluster properties of one CIB.
#[derive(Debug)]
pub(super) struct Properties<'a> {
    root: Node<'a, 'a>,
    /// Those of all nodes.
    vocabularies: BTreeSet<Vocabulary>,
}

/// The names of a property.
#[derive(Clone, Copy, Debug)]
pub(super) struct Property {
    /// All versions know it.
    old: &'static str,
    /// Since Pacemaker 3.0.2. Earlier versions store it, and ignore it.
    new: Option<&'static str>,
}

pub(super) const FENCE_REACTION: Property = Property {
    old: "fence-reaction",
    new: Some("fencing-reaction"),
};
pub(super) const FENCING_ACTION: Property = Property {
    old: "stonith-action",
    new: Some("fencing-action"),
};
pub(super) const WATCHDOG_TIMEOUT: Property = Property {
    old: "stonith-watchdog-timeout",
    new: Some("fencing-watchdog-timeout"),
};
pub(super) const TRANSITION_DELAY: Property = Property {
    old: "transition-delay",
    new: None,
};

/// A value that can be in effect.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Setting {
    /// The options with which `crm_attribute` changes it.
    pub(super) selector: String,
    /// `None` for Pacemaker's default.
    pub(super) value: Option<String>,
}

/// The names that a version of Pacemaker knows.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Vocabulary {
    Old,
    New,
}

/// An `nvpair` of a property set.
#[derive(Clone, Copy, Debug)]
struct Assignment<'a> {
    pair: Node<'a, 'a>,
    /// The lowest comes first.
    rank: Reverse<(bool, i64)>,
    has_rule: bool,
}

impl<'a> Properties<'a> {
    pub(super) fn of(cib: &'a Document<'a>) -> Self {
        let root = cib.root_element();
        // The root has the version of the designated controller, which is the oldest node.
        let of_nodes = pairs_named(root, "#feature-set").map(|pair| value(pair, "value"));
        let vocabularies = of_nodes
            .chain([value(root, "crm_feature_set")])
            .flat_map(Vocabulary::of)
            .copied()
            .collect();
        Self { root, vocabularies }
    }

    /// What the controller and the scheduler can be using.
    pub(super) fn in_effect(&self, property: Property) -> BTreeSet<Setting> {
        self.resolve(property, |name| {
            let all = self.assignments(name);
            // This value removes those of all sets before it.
            let is_reset =
                |it: &Assignment<'_>| value(it.pair, "value").eq_ignore_ascii_case("#default");
            let certain = all.iter().filter(|it| !it.has_rule).map(|it| it.rank).min();
            let last = if all.iter().any(is_reset) {
                None
            } else {
                certain
            };
            let possible = all
                .iter()
                .filter(|it| last.is_none_or(|last| it.rank <= last));
            (possible.map(|it| it.pair).collect(), last.is_some())
        })
    }

    /// What the fencer can be using. It knows no sets and no rules: it searches the whole CIB for the
    /// name, and accepts only a single match. Several matches count here all the same, because the
    /// controller uses one of them.
    pub(super) fn for_fencer(&self, property: Property) -> BTreeSet<Setting> {
        self.resolve(property, |name| {
            let pairs = Vec::from_iter(pairs_named(self.root, name));
            let is_final = pairs.len() == 1;
            (pairs, is_final)
        })
    }

    /// A name that the fencer ignores, because the CIB has it more than once.
    pub(super) fn repeated_name(&self, property: Property) -> Option<&'static str> {
        for vocabulary in &self.vocabularies {
            for name in vocabulary.names(property) {
                match pairs_named(self.root, name).count() {
                    0 => {}
                    1 => break,
                    _ => return Some(name),
                }
            }
        }
        None
    }

    /// `look_up` returns the pairs of one name that can be in effect, and whether one of them
    /// certainly is.
    fn resolve(
        &self,
        property: Property,
        look_up: impl Fn(&'static str) -> (Vec<Node<'a, 'a>>, bool),
    ) -> BTreeSet<Setting> {
        let mut settings = BTreeSet::new();
        'versions: for vocabulary in &self.vocabularies {
            for name in vocabulary.names(property) {
                let (pairs, is_final) = look_up(name);
                settings.extend(pairs.into_iter().map(|pair| self.setting(name, pair)));
                if is_final {
                    continue 'versions;
                }
            }
            settings.insert(self.default_setting(property));
        }
        settings
    }

    fn assignments(&self, name: &str) -> Vec<Assignment<'a>> {
        let mut assignments = Vec::new();
        for set in self.root.descendants() {
            // A set that only refers to another one adds nothing to it.
            if !set.has_tag_name("cluster_property_set") {
                continue;
            }
            let rank = Reverse((value(set, "id") == FIRST_SET, score(set)));
            let has_rule = set.children().any(|it| it.has_tag_name("rule"));
            for child in set.children().filter(|it| it.has_tag_name("nvpair")) {
                let pair = self.referent(child).unwrap_or(child);
                if child.attribute("name").or(pair.attribute("name")) == Some(name)
                    && pair.has_attribute("value")
                {
                    assignments.push(Assignment {
                        pair,
                        rank,
                        has_rule,
                    });
                }
            }
        }
        assignments
    }

    fn referent(&self, pair: Node<'_, '_>) -> Option<Node<'a, 'a>> {
        let id = pair.attribute("id-ref")?;
        self.root
            .descendants()
            .find(|it| it.has_tag_name("nvpair") && value(*it, "id") == id)
    }

    fn setting(&self, name: &str, pair: Node<'_, '_>) -> Setting {
        // crm_attribute refuses a name that matches more than once.
        let selector = if pairs_named(self.root, name).count() > 1 {
            format!("--name {name} --id {}", value(pair, "id"))
        } else {
            format!("--name {name}")
        };
        Setting {
            selector,
            value: pair.attribute("value").map(str::to_owned),
        }
    }

    fn default_setting(&self, property: Property) -> Setting {
        let name = match property.new {
            Some(new) if !self.vocabularies.contains(&Vocabulary::Old) => new,
            _ => property.old,
        };
        // crm_attribute would change a pair that exists, although its rule may not apply.
        let selector = if pairs_named(self.root, name).next().is_some() {
            format!("--name {name} --set-name {FIRST_SET}")
        } else {
            format!("--name {name}")
        };
        Setting {
            selector,
            value: None,
        }
    }
}

impl Vocabulary {
    /// Both for a feature set that is not that of a release.
    fn of(feature_set: &str) -> &'static [Self] {
        let numbers: Result<Vec<u32>, _> = feature_set.split('.').map(str::parse).collect();
        match numbers.as_deref() {
            Ok(numbers) if numbers <= FEATURES_OF_3_0_1 => &[Self::Old],
            Ok(numbers) if numbers >= FEATURES_OF_3_0_2 => &[Self::New],
            _ => &[Self::Old, Self::New],
        }
    }

    /// In the order of their precedence.
    fn names(self, property: Property) -> impl Iterator<Item = &'static str> {
        let new = match self {
            Self::Old => None,
            Self::New => property.new,
        };
        new.into_iter().chain([property.old])
    }
}

/// All pairs of this name below an element.
pub(super) fn pairs_named<'a>(
    element: Node<'a, 'a>,
    name: &str,
) -> impl Iterator<Item = Node<'a, 'a>> {
    element
        .descendants()
        .filter(move |it| it.has_tag_name("nvpair") && value(*it, "name") == name)
}

/// Most of Pacemaker's times can also be written as in ISO 8601, such as `PT2M`.
pub(super) fn parse_interval(text: &str) -> Option<Duration> {
    if text.starts_with('P') {
        return text.parse::<SignedDuration>().ok()?.try_into().ok();
    }
    parse_time(text)
}

fn score(set: Node<'_, '_>) -> i64 {
    const INFINITY: i64 = 1_000_000;
    match value(set, "score") {
        "INFINITY" | "+INFINITY" => INFINITY,
        "-INFINITY" => -INFINITY,
        number => number.parse().unwrap_or(0).clamp(-INFINITY, INFINITY),
    }
}

const FIRST_SET: &str = "cib-bootstrap-options";
const FEATURES_OF_3_0_1: &[u32] = &[3, 20, 1];
const FEATURES_OF_3_0_2: &[u32] = &[3, 20, 5];

#[cfg(test)]
mod tests;
