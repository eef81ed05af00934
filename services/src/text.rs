//! Texts that must fit into a message.

/// The start of a text: at most `bytes_max` bytes, cut at a character boundary.
#[must_use]
pub fn cut(text: &str, bytes_max: usize) -> &str {
    // `str::floor_char_boundary` needs Rust 1.91.
    (0..=bytes_max.min(text.len()))
        .rev()
        .find_map(|end| text.get(..end))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_character_is_kept_whole_or_not_at_all() {
        let cuts = [0, 1, 2, 3, 4, usize::MAX].map(|bytes_max| cut("a€", bytes_max));
        assert_eq!(cuts, ["", "a", "a", "a", "a€", "a€"]);
    }
}
