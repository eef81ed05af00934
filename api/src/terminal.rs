//! Text from files and from other nodes that an administrator reads in a terminal, or pastes into one.

use std::borrow::Cow;

/// Whether a character would control the display: it could send a command to the terminal, break
/// the line, or reverse the order in which the rest of the line is shown.
pub fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Writes the characters that `is_special` selects as Rust does, such as `\n` and `\u{1b}`.
pub fn escape(text: &str, is_special: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_special) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if is_special(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// A path or a name as one word of a shell command.
pub fn shell_word(text: &str) -> Cow<'_, str> {
    // Only a text with a NUL cannot be quoted, and no path or name has one.
    shlex::try_quote(text).unwrap_or_default()
}
