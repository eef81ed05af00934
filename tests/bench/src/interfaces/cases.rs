//! The rows of the table, each with one size and one user.

use std::{collections::BTreeSet, fmt, ptr};

use super::{
    rows::{Peer, Row, Section},
    table::SECTIONS,
};

/// One line of the report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) section: &'static Section,
    pub(super) row: &'static Row,
    pub(super) size: u32,
    pub(super) user: User,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum User {
    Root,
    /// A user with the permission `use`.
    Ordinary,
}

/// The cases that have all words of one filter, or all cases without a filter. Those with the same
/// load follow each other, and the small size comes first.
pub(super) fn chosen(filters: &[String]) -> Vec<Case> {
    let mut cases = Vec::new();
    for section in &SECTIONS {
        let sizes = section.sizes.into_iter().chain(section.user_max);
        for size in sizes.collect::<BTreeSet<_>>() {
            for row in section.rows {
                cases.extend([User::Root, User::Ordinary].map(|user| Case {
                    section,
                    row,
                    size,
                    user,
                }));
            }
        }
    }
    cases.retain(|case| {
        let text = case.to_string();
        let matches = |filter: &String| words(filter).is_subset(&words(&text));
        case.exists() && (filters.is_empty() || filters.iter().any(matches))
    });
    cases
}

fn words(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric());
    words.filter(|word| !word.is_empty()).collect()
}

impl Case {
    fn exists(&self) -> bool {
        let [small, large] = self.section.sizes;
        let large = match self.user {
            User::Root => large,
            User::Ordinary if self.row.needs_root => return false,
            User::Ordinary => self.section.user_max.unwrap_or(large),
        };
        self.size == small || self.size == large
    }

    pub(super) fn shares_load(&self, other: &Self) -> bool {
        ptr::eq(self.section, other.section) && self.size == other.size
    }

    /// Whether this is the same as `other`, with a larger input.
    pub(super) fn enlarges(&self, other: &Self) -> bool {
        ptr::eq(self.section, other.section)
            && self.row.name == other.row.name
            && self.user == other.user
            && self.size > other.size
    }

    pub(super) fn peer(&self) -> Option<Peer> {
        self.row.peer.map(|(peer, _)| peer)
    }

    pub(super) fn user_name(&self) -> &'static str {
        match self.user {
            User::Root if self.row.needs_root => "root only",
            User::Root => "root",
            User::Ordinary => "user",
        }
    }
}

/// Three cells of a Markdown table.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, unit) = (self.row.name, self.section.unit);
        write!(f, "{name} | {} {unit} | {}", self.size, self.user_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_case_has_its_own_name_and_one_other_size() {
        let cases = chosen(&[]);
        let names: BTreeSet<_> = cases.iter().map(Case::to_string).collect();
        assert_eq!(names.len(), cases.len());
        for case in &cases {
            let is_other = |other: &&Case| case.enlarges(other) || other.enlarges(case);
            assert_eq!(cases.iter().filter(is_other).count(), 1, "{case}");
        }
    }

    #[test]
    fn a_case_needs_all_words_of_one_filter() {
        let cases = chosen(&["join members user", "tracked 1"].map(str::to_owned));
        assert_eq!(
            cases.iter().map(Case::to_string).collect::<Vec<_>>(),
            [
                "cmap: set a tracked key | 1 trackers | root only",
                "cpg: join | 0 members | user",
                "cpg: join | 60 members | user",
            ]
        );
    }
}
