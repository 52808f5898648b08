//! Repeats the requests of a wait while the agent restarts or the servers elect a leader.

use std::time::Duration;

use tokio::time::Instant;

use crate::output::note;
use pannier_client::ClientError;

/// A machine can reboot in this time.
const MAX_OUTAGE: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_millis(500);

/// Sends `request`, which must change nothing, until it has a response.
///
/// # Errors
/// An error that is not transient, or the last error after [`MAX_OUTAGE`].
pub async fn retry<T, Response>(request: impl Fn() -> Response) -> Result<T, ClientError>
where
    Response: Future<Output = Result<T, ClientError>>,
{
    let mut first_failure: Option<Instant> = None;
    loop {
        match request().await {
            Err(error) if error.is_transient() && first_failure.is_none_or(|at| at.elapsed() < MAX_OUTAGE) => {
                if first_failure.is_none() {
                    note(&format!("Still waiting, and trying again for up to {} minutes: {error}", MAX_OUTAGE.as_secs() / 60));
                    first_failure = Some(Instant::now());
                }
                tokio::time::sleep(PAUSE).await;
            }
            response => return response,
        }
    }
}
