//! The canonical layout of HCL, the same as that of `nomad fmt`: two spaces per level, one space around operators, and aligned `=` and
//! comments on consecutive lines. Only white space between tokens changes. Texts, heredocs, comments and blank lines are kept.

mod layout;
pub mod lexer;

#[cfg(test)]
mod tests;

use super::syntax;
use pannier_config::diagnostic::{Diagnostic, Source};

/// Formats `text`. Does not change a text that is already formatted.
///
/// # Errors
/// The text is not valid HCL.
pub fn format(text: &str, file: &str) -> Result<String, Vec<Diagnostic>> {
    syntax::parse(&Source::new(file, text))?;
    Ok(layout::lay_out(&lexer::lines(text)))
}
