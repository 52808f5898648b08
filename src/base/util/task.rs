//! Owners for background tasks. `clippy.toml` bans the bare `tokio::spawn`, whose task outlives the code that needed it.
//!
//! | owner of the task                                 | use           |
//! | ------------------------------------------------- | ------------- |
//! | one value or function                             | [`OwnedTask`] |
//! | a loop that waits for the results of many tasks   | [`JoinSet`]   |
//! | a value that starts many tasks                    | [`TaskSet`]   |
//! | the process, because the work must not be cut off | [`detach`]    |

use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use crate::sync::lock;
use tokio::task::{JoinError, JoinHandle, JoinSet};

/// A task that is cancelled when this value is dropped. Awaiting it returns the task's result.
#[derive(Debug)]
#[must_use = "the task is cancelled when this value is dropped"]
pub struct OwnedTask<T = ()>(JoinHandle<T>);

impl<T: Send + 'static> OwnedTask<T> {
    pub fn spawn(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self(detach(work))
    }

    /// Cancels the task at its next await point.
    pub fn abort(&self) {
        self.0.abort();
    }

    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T> Future for OwnedTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context)
    }
}

impl<T> Drop for OwnedTask<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Tasks whose results nobody waits for. They are cancelled when this value is dropped.
#[derive(Debug, Default)]
pub struct TaskSet(Mutex<JoinSet<()>>);

impl TaskSet {
    /// Starts a task, and frees the memory of those that have ended.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = lock(&self.0);
        while tasks.try_join_next().is_some() {}
        tasks.spawn(erased(work));
    }
}

/// Starts a task that belongs to the process. The work must end by itself, and the caller's comment says why nothing may cancel it.
#[allow(clippy::disallowed_methods, reason = "all other tasks are started through this function")]
pub fn detach<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(erased(work))
}

/// tokio's code for a task is copied for each type of future, which would add a megabyte to the program.
fn erased<T>(work: impl Future<Output = T> + Send + 'static) -> Pin<Box<dyn Future<Output = T> + Send>> {
    Box::pin(work)
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    /// Work that never ends, and a receiver that fails when the work is dropped.
    fn endless() -> (impl Future<Output = ()>, oneshot::Receiver<()>) {
        let (sender, dropped) = oneshot::channel();
        let work = async move {
            let _sender = sender;
            std::future::pending::<()>().await;
        };
        (work, dropped)
    }

    #[tokio::test]
    async fn an_owned_task_returns_its_result_or_ends_with_its_owner() {
        assert_eq!(OwnedTask::spawn(async { 7 }).await.unwrap(), 7);
        let (work, dropped) = endless();
        drop(OwnedTask::spawn(work));
        assert!(dropped.await.is_err());
    }

    #[tokio::test]
    async fn a_set_forgets_ended_tasks_and_cancels_the_others() {
        let tasks = TaskSet::default();
        tasks.spawn(async {});
        tokio::task::yield_now().await;
        let (work, dropped) = endless();
        tasks.spawn(work);
        assert_eq!(tasks.0.lock().unwrap().len(), 1);
        drop(tasks);
        assert!(dropped.await.is_err());
    }
}
