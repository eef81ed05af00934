//! A parsed file, before names are interpreted: nested sections, names and values, each with its
//! position. Both file formats have this form. [`crate::parser::document`] interprets the names.

use std::borrow::Cow;

use toml::de::DeValue;

use crate::diagnostic::Location;

/// Maximum nesting depth of sections and lists. Valid files need four levels. Code that walks a
/// tree, or drops it, recurses.
pub(crate) const DEPTH_MAX: usize = 8;

/// Maximum length of the full name of a section, in bytes. Code that walks a tree copies it for
/// each entry.
pub(crate) const PATH_BYTES_MAX: usize = 512;

/// What a text that exceeds one of these limits is told.
pub(crate) fn excess(depth: usize, path_bytes: usize) -> Option<String> {
    if depth > DEPTH_MAX {
        return Some(format!(
            "sections are nested more than {DEPTH_MAX} levels deep"
        ));
    }
    (path_bytes > PATH_BYTES_MAX)
        .then(|| format!("this name has more than {PATH_BYTES_MAX} bytes with its sections"))
}

/// The syntax of a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Dialect {
    /// `corosync.toml`: values have types. A section that can occur more than once is a list.
    Toml,
    /// `corosync.conf`: all values are text. A section that occurs again continues the first one.
    Conf,
}

/// One occurrence of a section.
#[derive(Debug)]
pub(crate) struct Table<'t> {
    /// Position of its header.
    pub(crate) location: Location,
    /// Its entries, in the order of the file or sorted by name.
    pub(crate) items: Vec<Item<'t>>,
}

/// A named entry of a section: a key or a subsection.
#[derive(Debug)]
pub(crate) struct Item<'t> {
    /// Name without the path of the section.
    pub(crate) name: Cow<'t, str>,
    /// The name in the file, if that is an alias of `name`.
    pub(crate) alias: Option<&'static str>,
    /// Position of the name.
    pub(crate) location: Location,
    /// The value or the subsection.
    pub(crate) content: Content<'t>,
}

/// The content of an entry.
#[derive(Debug)]
pub(crate) enum Content<'t> {
    /// A value with its position.
    Scalar(Scalar<'t>, Location),
    /// A subsection.
    Table(Table<'t>),
    /// A list with its position, and its elements: sections, or the positions of elements that are
    /// not sections.
    List(Scalar<'t>, Location, Vec<Result<Table<'t>, Location>>),
    /// A value with a syntax error, which was reported.
    Broken,
}

impl<'t> Content<'t> {
    /// The section, or those of the list.
    pub(crate) fn sections(&self) -> Vec<&Table<'t>> {
        match self {
            Self::Table(inner) => vec![inner],
            Self::List(_, _, elements) => elements.iter().flatten().collect(),
            Self::Scalar(..) | Self::Broken => Vec::new(),
        }
    }

    /// Whether this is a section or a list of sections.
    pub(crate) fn is_section(&self) -> bool {
        match self {
            Self::Table(_) => true,
            Self::List(_, _, elements) => elements.iter().any(Result::is_ok),
            Self::Scalar(..) | Self::Broken => false,
        }
    }
}

/// A value as written in the file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scalar<'t> {
    /// A typed value of `corosync.toml`.
    Typed(&'t DeValue<'t>),
    /// The text after `key:` in `corosync.conf`.
    Text(&'t str),
}
