//! Gives a task its Vault token: in the environment and a file before it starts, and in the file whenever the token is replaced.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Session;
use crate::tasks::templates::{ChangeAction, Freshness, Places, TemplateError};
use crate::tasks::workload_tokens::{self, VAULT_FILE};
use pannier_model::event_kind::TEMPLATE;
use pannier_model::workload_identity::{OnRenewal, TokenName};
use pannier_runtime::driver::EventSink;

/// It exists while its task starts or runs.
pub struct TaskToken {
    session: Arc<Session>,
    places: Places,
}

impl Drop for TaskToken {
    fn drop(&mut self) {
        self.session.leave();
    }
}

impl TaskToken {
    pub fn new(session: Arc<Session>, places: Places) -> Self {
        session.enter();
        Self { session, places }
    }

    /// Waits for the login, writes the file, and returns the variables.
    pub async fn deliver(&self, events: &EventSink) -> Result<BTreeMap<String, String>, TemplateError> {
        let mut changes = self.session.owner.followed.changes();
        let mut reported = None;
        let token = loop {
            changes.mark_unchanged();
            let (token, problem) = {
                let state = self.session.state();
                (state.token().filter(|_| state.is_checked()), state.token_problem.clone())
            };
            if let Some(token) = token {
                break token;
            }
            if let Some(problem) = problem.filter(|problem| Some(problem) != reported.as_ref()) {
                events.send(format!("Missing: the login at Vault ({problem})"));
                reported = Some(problem);
            }
            let _ = changes.changed().await;
        };
        self.write(&token)?;
        self.session.change(|state| state.delivered_token = Some(token.clone()));
        let mut env = BTreeMap::new();
        if self.session.owner.block.env {
            env.insert("VAULT_TOKEN".to_owned(), token);
            if !self.session.namespace().is_empty() {
                env.insert("VAULT_NAMESPACE".to_owned(), self.session.namespace().to_owned());
            }
        }
        Ok(env)
    }

    /// Keeps the file up to date until the future is dropped, and applies the block's `change_mode`. A restart waits for the
    /// allocation's turn, like that for a template.
    pub async fn watch(self, on_change: impl Fn(ChangeAction) + Send, on_outdated: impl Fn(Freshness) + Send, events: EventSink) {
        let mut changes = self.session.owner.followed.changes();
        let mut known = self.session.state().delivered_token.clone();
        // The task has started before its node used Vault. Its secrets may not be there yet, so a restart could end it for good.
        let has_variables = self.session.owner.cache.get().is_some_and(|cached| cached.tokens.contains_key(&TokenName::Vault));
        if known.is_none() && has_variables {
            return std::future::pending().await;
        }
        let mut had_problem = false;
        loop {
            let (current, problem) = {
                let state = self.session.state();
                (state.token().filter(|_| state.is_checked()), state.token_problem.as_ref().or(state.problems.values().next()).cloned())
            };
            match (std::mem::replace(&mut had_problem, problem.is_some()), problem) {
                (false, Some(problem)) => {
                    events.warn(TEMPLATE, &format!("the secrets from Vault are not renewed, and may expire: {problem}"));
                }
                (true, None) => events.send_as(TEMPLATE, "The secrets from Vault are up to date again".to_owned()),
                _ => {}
            }
            if let Some(token) = current.filter(|token| Some(token) != known.as_ref()) {
                if let Err(error) = self.write(&token) {
                    tracing::warn!(task = %self.session.owner.task, %error, "a new Vault token cannot be written");
                }
                known = Some(token);
                match &self.session.owner.block.on_new_token {
                    OnRenewal::Nothing => {}
                    OnRenewal::Restart => on_outdated(Freshness::Expired),
                    OnRenewal::Signal(signal) => {
                        self.session.change(|state| state.delivered_token.clone_from(&known));
                        on_change(ChangeAction::Signal(signal.clone()));
                    }
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn write(&self, token: &str) -> Result<(), TemplateError> {
        if !self.session.owner.block.file {
            return Ok(());
        }
        workload_tokens::write_file(&self.places, &self.session.owner.task, &self.places.below(VAULT_FILE)?, token)
    }
}
