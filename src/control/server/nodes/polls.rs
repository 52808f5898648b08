//! Runs the recurring requests of a controller to outside sources, each at its own time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

/// A request that takes longer gives up its slot and goes on. So sources that hang do not hold up the others.
const SLOT_TIME: Duration = Duration::from_millis(500);

pub(crate) struct Polls<T> {
    tasks: JoinSet<T>,
    slots: Arc<Semaphore>,
}

/// A request that waits or runs. Dropping this cancels it.
pub(crate) struct Poll(AbortHandle);

impl Drop for Poll {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<T: Send + 'static> Polls<T> {
    /// `slots` limits the requests that start together.
    pub(crate) fn new(slots: usize) -> Self {
        Self { tasks: JoinSet::new(), slots: Arc::new(Semaphore::new(slots)) }
    }

    pub(crate) fn start(&mut self, due: Instant, mut request: BoxFuture<'static, T>) -> Poll {
        let slots = Arc::clone(&self.slots);
        Poll(self.tasks.spawn(async move {
            sleep_until(due).await;
            let slot = slots.acquire().await;
            let early = timeout(SLOT_TIME, &mut request).await;
            drop(slot);
            match early {
                Ok(result) => result,
                Err(_) => request.await,
            }
        }))
    }

    /// The result of the next request that ends. It does not resolve while there is none.
    pub(crate) async fn next(&mut self) -> T {
        loop {
            match self.tasks.join_next().await {
                Some(Ok(result)) => return result,
                Some(Err(error)) if error.is_cancelled() => {}
                Some(Err(error)) => tracing::error!(%error, "a request of a controller has failed"),
                None => std::future::pending().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_that_hang_delay_the_others_only_briefly() {
        let (mut polls, begun) = (Polls::new(64), Instant::now());
        let _hanging: Vec<Poll> = (0..64).map(|_| polls.start(begun, Box::pin(std::future::pending()))).collect();
        let due = begun + Duration::from_millis(10);
        drop(polls.start(due, Box::pin(async { "cancelled" })));
        let _quick = polls.start(due, Box::pin(async { "quick" }));
        assert_eq!(timeout(2 * SLOT_TIME, polls.next()).await, Ok("quick"));
        assert!(begun.elapsed() >= SLOT_TIME, "it has waited for a slot");
    }
}
