//! Converts offsets in a text to lines and columns.

use std::sync::Arc;

use crate::diagnostic::Location;

/// A text with the offsets of its lines.
#[derive(Debug)]
pub(crate) struct Lines<'t> {
    file: Arc<str>,
    pub(crate) text: &'t str,
    starts: Vec<usize>,
}

impl<'t> Lines<'t> {
    /// Finds the lines of a text.
    pub(crate) fn new(text: &'t str, file: &str) -> Self {
        let ends = text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n');
        let starts = std::iter::once(0)
            .chain(ends.map(|(offset, _)| offset + 1))
            .collect();
        Self {
            file: file.into(),
            text,
            starts,
        }
    }

    /// The position of the character at this offset. An offset beyond the text gives its end.
    pub(crate) fn location(&self, offset: usize) -> Location {
        let line = self.starts.partition_point(|start| *start <= offset).max(1);
        let start = self.starts.get(line - 1).copied().unwrap_or(0);
        let before = self
            .text
            .get(start..offset.min(self.text.len()))
            .unwrap_or_default();
        Location::after(&self.file, line, before)
    }

    /// The text of a line, without the line break.
    pub(crate) fn line(&self, line: usize) -> &'t str {
        let start = self
            .starts
            .get(line.saturating_sub(1))
            .copied()
            .unwrap_or(self.text.len());
        let end = self.starts.get(line).copied().unwrap_or(self.text.len());
        self.text
            .get(start..end)
            .unwrap_or_default()
            .trim_end_matches(['\r', '\n'])
    }
}
