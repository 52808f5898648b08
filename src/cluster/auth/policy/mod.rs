//! Policies in Nomad's language, with additional rules for single jobs.
//!
//! | module | what |
//! |---|---|
//! | `parse` | the text of a policy to its rules |
//! | `vocabulary` | what the words of a rule grant |
//! | `rules` | rules by their labels, and the one that applies to a name |
//! | `rights` | the merged rules of a token, and the decision |

mod parse;
mod rights;
mod rules;
#[cfg(test)]
mod tests;
mod vocabulary;

pub use parse::{Policy, PolicyError};
pub use rights::{Explanation, Rights};
pub use rules::matches;
