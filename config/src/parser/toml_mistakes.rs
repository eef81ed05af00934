//! Names the cause of a syntax error in a line of TOML. The parser's own message says only what it
//! has expected, such as "invalid float" for an IP address without quotes.

use toml_parser::{
    Source,
    lexer::{Token, TokenKind},
};

use super::{conf_syntax, scalar};
use crate::{
    diagnostic::{Location, quoted},
    keys::{self, full_name},
    pasted,
};

/// The cause, if it is a common one. `header` is the line that begins the section, and `line` the one
/// with the error.
pub(super) fn explain(header: &str, line: &str, error: &Location) -> Option<String> {
    let column = error.column - 1;
    let mut tokens = Source::new(line).lex().into_vec();
    tokens.retain(|token| {
        !matches!(
            token.kind(),
            TokenKind::Whitespace | TokenKind::Comment | TokenKind::Eof
        )
    });
    let between = |first: &Token, last: &Token| &line[first.span().start()..last.span().end()];
    // Comments and closed strings may have any character.
    let is_closed = |text: &&str| text.starts_with(['"', '\'']) && text.ends_with(['"', '\'']);
    let texts = tokens.iter().map(|token| between(token, token));
    // The lexer skips a byte order mark, but only the first line may have one.
    let mark = (error.line > 1 && line.starts_with('\u{feff}')).then_some("\u{feff}");
    let mut texts = texts.filter(|text| !is_closed(text)).chain(mark);
    if let Some(character) = texts.find_map(pasted::find) {
        return Some(format!("this line has {character}: type it again"));
    }
    if conf_syntax::looks_like_it(line) {
        return Some(
            "this is the syntax of corosync.conf; corosync.toml uses `[section]` and `key = value`"
                .to_owned(),
        );
    }
    if let Some(message) = conf_syntax::foreign_line(line.trim_start()) {
        return Some(message.to_owned());
    }
    let equals = tokens
        .iter()
        .position(|it| it.kind() == TokenKind::Equals)?;
    let name = between(&tokens[0], tokens[..equals].last()?);
    let value = &tokens[equals + 1..];
    let column_after = |token: &Token| line[..token.span().end()].chars().count();
    if value.is_empty() {
        return Some(format!("{} has no value", quoted(name)));
    }
    if !(column_after(&tokens[equals])..=column_after(value.last()?)).contains(&column) {
        // The error is in a comment, or in the key, which may be there twice.
        return None;
    }
    match value {
        [first, ..] if matches!(first.kind(), TokenKind::Atom | TokenKind::Dot) => {
            let section = header.split('#').next()?.trim().trim_matches(['[', ']']);
            let name = full_name(section.trim(), name);
            let (_, key) = keys::all().find(|(known, _)| *known == name)?;
            Some(scalar::explain_bare(key, between(first, value.last()?)))
        }
        [first, next, ..] if first.kind().encoding().is_some() => Some(format!(
            "unexpected {} after the value",
            quoted(between(next, value.last()?))
        )),
        _ => None,
    }
}
