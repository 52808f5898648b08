//! Converts HCL's JSON syntax (`{"job": {"web": {...}}}`) to native HCL, which is then parsed as usual.
//!
//! The JSON does not distinguish blocks from attributes, so the tables of the stanzas are used for that. Each generated part refers to the
//! original JSON, so that messages show the author's text.

mod template;
mod write;

#[cfg(test)]
mod tests;

use pannier_config::diagnostic::{Diagnostic, Origin, Severity, Source};
use pannier_config::json;
use pannier_config::tree::Wrong;

/// Converts a jobspec to native HCL. Also returns the origin of each part.
///
/// # Errors
/// The text is not valid JSON, or contains something that HCL cannot express.
pub fn to_native(text: &str, file: &str) -> Result<(String, Origin), Box<Diagnostic>> {
    let wrong = |(span, message): Wrong| Box::new(Source::new(file, text).diagnostic(Severity::Error, "syntax", Some(span), message));
    let node = json::parse(text).map_err(wrong)?;
    let (made, parts) = write::jobspec(text, &node).map_err(wrong)?;
    Ok((made, Origin { text: text.to_owned(), parts }))
}
