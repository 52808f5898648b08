//! Gives a task its Vault token: in the environment and a file before it starts, and in the file whenever the token is replaced.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Session;
use crate::tasks::templates::{ChangeAction, Places, TemplateError};
use crate::tasks::workload_tokens::{self, VAULT_FILE};
use pannier_model::workload_identity::OnRenewal;
use pannier_runtime::driver::EventSink;

pub struct TaskToken {
    session: Arc<Session>,
    places: Places,
    /// The token that the task has.
    delivered: Option<String>,
}

impl TaskToken {
    /// A task that runs already has the session's token, unless the session has none.
    pub fn new(session: Arc<Session>, places: Places) -> Self {
        Self { delivered: session.token(), session, places }
    }

    /// Waits for the login, writes the file, and returns the variables.
    pub async fn deliver(&mut self, events: &EventSink) -> Result<BTreeMap<String, String>, TemplateError> {
        let mut changes = self.session.owner.followed.changes();
        let mut reported = None;
        let token = loop {
            changes.mark_unchanged();
            if let Some(token) = self.session.token().filter(|_| self.session.is_checked()) {
                break token;
            }
            if let Some(problem) = self.session.token_problem().filter(|problem| Some(problem) != reported.as_ref()) {
                events.send(format!("Missing: the login at Vault ({problem})"));
                reported = Some(problem);
            }
            let _ = changes.changed().await;
        };
        self.write(&token)?;
        let mut env = BTreeMap::new();
        if self.session.owner.block.env {
            env.insert("VAULT_TOKEN".to_owned(), token);
            if !self.session.namespace().is_empty() {
                env.insert("VAULT_NAMESPACE".to_owned(), self.session.namespace().to_owned());
            }
        }
        Ok(env)
    }

    /// Keeps the file up to date until the future is dropped, and applies the block's `change_mode`.
    pub async fn watch(mut self, on_change: impl Fn(ChangeAction) + Send) {
        let mut changes = self.session.owner.followed.changes();
        loop {
            if let Some(token) = self.session.token().filter(|token| self.session.is_checked() && Some(token) != self.delivered.as_ref()) {
                if let Err(error) = self.write(&token) {
                    tracing::warn!(task = %self.session.owner.task, %error, "a new Vault token cannot be written");
                }
                match &self.session.owner.block.on_new_token {
                    OnRenewal::Nothing => {}
                    OnRenewal::Restart => on_change(ChangeAction::Restart),
                    OnRenewal::Signal(signal) => on_change(ChangeAction::Signal(signal.clone())),
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn write(&mut self, token: &str) -> Result<(), TemplateError> {
        self.delivered = Some(token.to_owned());
        if !self.session.owner.block.file {
            return Ok(());
        }
        workload_tokens::write_file(&self.places, &self.session.owner.task, &self.places.below(VAULT_FILE)?, token)
    }
}
