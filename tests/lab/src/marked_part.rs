//! A part of a document that a program measures and writes: all between two marks. The rest is written by hand.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The mark before the figures of `ring-bench`.
pub(crate) const BENCH: &str = "<!-- begin of the figures: `ring-bench --page` replaces them -->";
/// The mark before the figures of `ring-trials`.
pub(crate) const TRIALS: &str = "<!-- begin of the figures: `ring-trials figures --page` replaces them -->";
/// The mark after each part.
const END: &str = "<!-- end of the figures -->";

/// One part of a page.
#[derive(Debug)]
pub(crate) struct MarkedPart {
    page: PathBuf,
    begin: &'static str,
}

impl MarkedPart {
    /// The part of a page that starts with this mark.
    ///
    /// # Panics
    /// If the page cannot be read or has no such part. So this is known before anything is measured.
    pub(crate) fn new(page: &Path, begin: &'static str) -> Self {
        let part = Self { page: page.to_path_buf(), begin };
        part.with("");
        part
    }

    /// Replaces the text of this part.
    ///
    /// # Panics
    /// If the page cannot be read or written, or has lost its marks.
    pub(crate) fn replace(&self, text: &str) {
        fs::write(&self.page, self.with(text)).expect("write the page");
    }

    /// The page as it is now, but with this text in this part.
    fn with(&self, text: &str) -> String {
        let (file, begin) = (self.page.display(), self.begin);
        let page = fs::read_to_string(&self.page).unwrap_or_else(|error| panic!("{file}: {error}"));
        replaced(&page, begin, text).unwrap_or_else(|| panic!("{file} has no lines {begin} and {END}"))
    }
}

/// The page with this text after the mark `begin`. `None` if it does not have both marks.
fn replaced(page: &str, begin: &str, text: &str) -> Option<String> {
    let start = page.find(begin)? + begin.len();
    let end = start + page[start..].find(END)?;
    Some(format!("{}\n\n{text}\n{}", &page[..start], &page[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_the_page_is_replaced_and_all_else_stays() {
        let page = include_str!("../../../docs/reference/performance.md");
        let text = "New figures.\n";
        let renewed = [BENCH, TRIALS].map(|begin| replaced(page, begin, text).expect("a marked part"));
        for (begin, renewed) in [BENCH, TRIALS].into_iter().zip(&renewed) {
            let (before, after) = renewed.split_once(text).expect("the text is there");
            assert!(before.ends_with(&format!("{begin}\n\n")) && page.starts_with(before.trim_end()));
            assert!(after.starts_with(&format!("\n{END}")) && page.ends_with(after));
        }
        assert_ne!(renewed[0], renewed[1]);
    }
}
