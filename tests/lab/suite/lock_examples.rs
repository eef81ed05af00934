//! The examples in the documentation of locks, so that tests run what readers copy.

const PAGES: &str = concat!(
    include_str!("../../../docs/guide/locks.md"),
    include_str!("../../../docs/reference/sessions.md")
);

/// The code block that follows the comment with this name.
pub(crate) fn example(name: &str) -> &'static str {
    let (_, rest) = PAGES
        .split_once(&format!("<!-- example: {name} -->\n"))
        .expect("an example");
    let (_fence, rest) = rest.split_once('\n').expect("a code block");
    rest.split_once("\n```").expect("its end").0
}
