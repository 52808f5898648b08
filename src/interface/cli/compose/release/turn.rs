//! Repeats a request while the leader answers that the release has to wait for its turn.

use std::time::{Duration, Instant};

use anyhow::bail;

use crate::output::note;
use crate::style::printable;
use pannier_client::ClientError;

const MIN_PAUSE: Duration = Duration::from_millis(200);

/// The leader keeps the place of a release for a few times as long.
const MAX_PAUSE: Duration = Duration::from_secs(3);

pub(crate) struct Turn {
    began: Instant,
    timeout: Option<Duration>,
    /// The last reason that was printed.
    reason: String,
}

impl Turn {
    pub fn new(timeout: Option<Duration>) -> Self {
        Self { began: Instant::now(), timeout, reason: String::new() }
    }

    /// `None`: the request has to be sent again after [`Self::pause`].
    pub fn check<T>(&mut self, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let Some(reason) = error.downcast_ref::<ClientError>().and_then(ClientError::reason_to_wait).map(printable) else {
            return Err(error);
        };
        if let Some(timeout) = self.timeout.filter(|timeout| self.began.elapsed() >= *timeout) {
            bail!("nothing was deployed within {} s: {reason}", timeout.as_secs());
        }
        if self.reason != reason {
            note(&format!("Not deployed yet: {reason}."));
            self.reason = reason;
        }
        Ok(None)
    }

    /// The pauses grow, because each attempt costs the leader a plan.
    pub async fn pause(&self) {
        tokio::time::sleep((self.began.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

/// Calls `send` until the release has had its turn.
pub(crate) async fn in_turn<T, E, F>(send: impl Fn() -> F) -> anyhow::Result<T>
where
    E: Into<anyhow::Error>,
    F: Future<Output = Result<T, E>>,
{
    let mut turn = Turn::new(None);
    loop {
        if let Some(value) = turn.check(Box::pin(send()).await.map_err(Into::into))? {
            return Ok(value);
        }
        turn.pause().await;
    }
}
