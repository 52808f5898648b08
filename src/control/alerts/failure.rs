//! Why a message was not delivered.

use std::time::Duration;

use pannier_model::Text;

/// The reason has no secret: it is stored, logged and shown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Failure {
    pub reason: String,
    /// How long the receiver asks to wait.
    pub retry_after: Option<Duration>,
    /// The recipients that a mail server has refused, while it has accepted the message for the others. The others may
    /// have got it in an earlier attempt.
    pub refused: Vec<Refusal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub recipient: Text,
    pub is_temporary: bool,
}

impl Failure {
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), retry_after: None, refused: Vec::new() }
    }

    /// Whether some recipients have got the message. They must not get it again.
    pub fn is_partial(&self) -> bool {
        !self.refused.is_empty()
    }

    /// The error of a test message that has ended with this failure.
    pub fn describe_test(&self) -> String {
        let outcome = if self.is_partial() { "has reached only some recipients" } else { "was not delivered" };
        format!("the test message {outcome}: {}", self.reason)
    }

    /// The recipients for which the mail server asks for another attempt.
    pub fn deferred(&self) -> Vec<Text> {
        self.refused.iter().filter(|refusal| refusal.is_temporary).map(|refusal| refusal.recipient.clone()).collect()
    }
}
