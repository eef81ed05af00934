//! From text to typed values: the two syntaxes produce one [`tree`], and [`document`] assigns types
//! from the table of keys.

pub(crate) mod conf_syntax;
pub(crate) mod document;
pub(crate) mod file;
mod lines;
pub(crate) mod scalar;
pub(crate) mod setting;
mod toml_mistakes;
pub(crate) mod toml_syntax;
pub(crate) mod tree;
pub(crate) mod uidgid;
