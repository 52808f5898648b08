//! Accepts connections despite temporary errors.

use std::io;
use std::time::Duration;

/// `accept` usually fails because no file descriptor is free, so an immediate retry would fail too.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Calls `accept` until it succeeds, and logs the first error. It is cancel safe if `accept` is.
pub async fn retrying<T, F: Future<Output = io::Result<T>>>(accept: impl Fn() -> F) -> T {
    let mut is_logged = false;
    loop {
        match accept().await {
            Ok(connection) => return connection,
            Err(_) if is_logged => {}
            Err(error) => tracing::warn!(%error, "a connection could not be accepted"),
        }
        is_logged = true;
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn errors_are_retried_after_a_delay() {
        let (calls, start) = (Cell::new(0), std::time::Instant::now());
        let accept = || async {
            calls.set(calls.get() + 1);
            if calls.get() < 3 { Err(io::Error::other("too many open files")) } else { Ok(calls.get()) }
        };
        assert_eq!(retrying(accept).await, 3);
        assert!(start.elapsed() >= 2 * RETRY_DELAY);
    }
}
