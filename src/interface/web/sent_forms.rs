//! Carries out a form once, however often it is sent.
//!
//! Each request of a form has a request id, so the API repeats no write, whichever server gets the form. But the first sending changes
//! the form's subject, and what its later steps read. So a server also remembers the outcome, and shows it again.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};

use crate::actions::Outcome;
use crate::page_context::RequestError;
use pannier_util::sync::lock;
use pannier_util::task::detach;

/// An outcome may show a secret.
const REMEMBERED: Duration = Duration::from_secs(60);

/// A hash of everything that was sent, including the random id of the form.
pub type FormDigest = [u8; 32];

type Sending = BoxFuture<'static, Result<Outcome, RequestError>>;

#[derive(Default)]
pub struct SentForms(Mutex<HashMap<FormDigest, Shared<Sending>>>);

impl SentForms {
    /// `work` goes on if the browser disconnects, as it does at the second click. A refusal is not remembered.
    pub async fn once(self: &Arc<Self>, digest: FormDigest, work: Sending) -> Result<Outcome, RequestError> {
        let sending = lock(&self.0).entry(digest).or_insert_with(|| self.start(digest, work)).clone();
        sending.await
    }

    fn start(self: &Arc<Self>, digest: FormDigest, work: Sending) -> Shared<Sending> {
        let forms = Arc::clone(self);
        let running = detach(async move {
            let outcome = detach(work).await.unwrap_or_else(|error| Err(interrupted(&error)));
            if outcome.is_ok() {
                detach(forms.forget_later(digest));
            } else {
                lock(&forms.0).remove(&digest);
            }
            outcome
        });
        running.map(|ended| ended.unwrap_or_else(|error| Err(interrupted(&error)))).boxed().shared()
    }

    async fn forget_later(self: Arc<Self>, digest: FormDigest) {
        tokio::time::sleep(REMEMBERED).await;
        lock(&self.0).remove(&digest);
    }
}

fn interrupted(error: &tokio::task::JoinError) -> RequestError {
    RequestError { status: StatusCode::INTERNAL_SERVER_ERROR, message: format!("the request was interrupted: {error}") }
}
