//! Characters that web pages and word processors put into text, and that a reader cannot tell from
//! the plain ones, or cannot see at all.

/// Names the first of them in a text, for example "a no-break space (U+00A0)".
pub(crate) fn find(text: &str) -> Option<String> {
    text.chars().find_map(|character| {
        let name = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
            '\u{2010}'..='\u{2015}' | '\u{2212}' => "a typographic dash",
            '\u{2018}'..='\u{201f}' | '«' | '»' => "a typographic quote",
            '\u{ff01}'..='\u{ff5e}' => "a full-width character",
            char::REPLACEMENT_CHARACTER => "a byte that is not UTF-8",
            _ if character != '\t' && is_hidden(character) => "an invisible character",
            _ => return None,
        };
        Some(format!("{name} (U+{:04X})", u32::from(character)))
    })
}

/// Whether a character looks like a plain space, or like nothing.
pub(crate) fn is_hidden(character: char) -> bool {
    api::is_unprintable(character)
        || character.is_whitespace() && character != ' '
        || matches!(
            character,
            '\u{ad}' | '\u{200b}'..='\u{200d}' | '\u{2060}'..='\u{2064}' | '\u{feff}'
        )
}
