//! Finds the secrets in a job, and hides them.
//!
//! Each field has a kind of content, which says where in it a secret can be. `fields` gives the kinds for the model, and
//! [`crate::driver_keys`] for the `config` of drivers. `kinds` finds the secrets in each kind.

mod fields;
mod kinds;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;

pub const REDACTED: &str = "<redacted>";

/// Stands for the secrets in a value that the earlier version did not have.
const CHANGED: &str = "<redacted, changed>";

/// A value that can contain secrets.
pub trait Redact: Clone {
    /// Passes each part that can contain a secret to `redactor`.
    fn redact(&mut self, redactor: &mut Redactor);

    /// The value with [`REDACTED`] in place of its secrets. It is borrowed if it has none.
    fn redacted(&self) -> Cow<'_, Self> {
        let mut redactor = Redactor::default();
        let mut copy = self.clone();
        copy.redact(&mut redactor);
        if redactor.has_hidden { Cow::Owned(copy) } else { Cow::Borrowed(self) }
    }

    /// Like [`Self::redacted`], but a comparison with the redacted `earlier` shows which values have changed. That confirms a guess, so
    /// the author of `self` must have the right to read the secrets of `earlier`.
    fn redacted_after(&self, earlier: Option<&Self>) -> Cow<'_, Self> {
        let Some(earlier) = earlier else { return self.redacted() };
        let mut first = Redactor::default();
        earlier.clone().redact(&mut first);
        let mut copy = self.clone();
        copy.redact(&mut Redactor { earlier: Some(first.values), ..Redactor::default() });
        Cow::Owned(copy)
    }

    /// Whether the value was read with its secrets hidden. It would not work.
    fn is_redacted(&self) -> bool {
        let mut redactor = Redactor::default();
        self.clone().redact(&mut redactor);
        redactor.has_met_placeholder
    }
}

/// One pass over a value.
#[derive(Default)]
pub struct Redactor {
    has_hidden: bool,
    has_met_placeholder: bool,
    /// Whether Compose has made the job. Its templates are then the files of the project.
    is_of_compose: bool,
    /// The values with secrets, and their names.
    values: BTreeSet<(String, String)>,
    /// The same for the version with which this one is compared.
    earlier: Option<BTreeSet<(String, String)>>,
}

impl Redactor {
    /// The text to show for a secret.
    fn hide<'a>(&mut self, secret: &'a str) -> &'a str {
        if secret.is_empty() || is_reference(secret) {
            return secret;
        }
        self.has_hidden = true;
        self.has_met_placeholder |= secret == REDACTED;
        REDACTED
    }

    fn blocks<'a, T: Redact + 'a>(&mut self, blocks: impl IntoIterator<Item = &'a mut T>) {
        for block in blocks {
            block.redact(self);
        }
    }
}

/// Whether the value only refers to a secret, as `${secret.registry.password}` and `Bearer ${TOKEN}` do.
fn is_reference(value: &str) -> bool {
    let reference = value.trim_start_matches("Bearer ").trim_start_matches("Basic ");
    reference.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')).is_some_and(|name| !name.contains('}'))
}
