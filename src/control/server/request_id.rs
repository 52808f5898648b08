//! The id of the current API request. The ids of its proposals and evaluations are derived from it. If the client sends the same request
//! again to a new leader, it is carried out once and gets the same ids as a response.

use std::cell::Cell;
use std::future::Future;

use pannier_model::variable::LockId;
use pannier_model::{EvalId, JobKey};
use pannier_util::random::{derive_u128, random_u128, split_mix};

tokio::task_local! {
    static CURRENT: Scope;
}

struct Scope {
    id: u128,
    /// Number of proposals so far. A request makes them in the same order each time.
    proposals: Cell<u64>,
}

/// Separates the ids of evaluations from those of proposals.
const EVALUATION_STREAM: u128 = 0x6576_616c_7561_7469_6f6e_735f_6f66_5f31;

/// Separates the ids of locks from both.
const LOCK_STREAM: u128 = 0x6c6f_636b_735f_6f66_5f76_6172_6961_626c;

/// Runs `work` with this request id.
pub async fn scope<F: Future>(id: u128, work: F) -> F::Output {
    CURRENT.scope(Scope { id, proposals: Cell::new(0) }, work).await
}

/// Wraps `work` so that it keeps the current request id when it runs in another task.
pub fn carried<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let id = CURRENT.try_with(|scope| scope.id).ok();
    async move {
        match id {
            Some(id) => scope(id, work).await,
            None => work.await,
        }
    }
}

/// The id of the request's next proposal. `None` outside of a request: internal code checks the state before it tries again, so it needs no
/// deduplication.
pub(super) fn next_proposal() -> Option<u128> {
    let next = |scope: &Scope| {
        scope.proposals.set(scope.proposals.get() + 1);
        derive_u128(scope.id, scope.proposals.get())
    };
    CURRENT.try_with(next).ok()
}

/// The id of this request's first proposal, which is the same in every attempt.
pub(super) fn first_proposal() -> Option<u128> {
    CURRENT.try_with(|scope| derive_u128(scope.id, 1)).ok()
}

/// The id of the request's evaluation of this job; random outside of a request. It is derived from the job key, not from a counter: a retry
/// may evaluate a different set of jobs, because allocations may have ended in between.
pub(super) fn evaluation_of(job: &JobKey) -> EvalId {
    let digest = job.to_string().bytes().fold(0, |digest, byte| split_mix(digest ^ u64::from(byte)));
    CURRENT.try_with(|scope| EvalId::derive(scope.id ^ EVALUATION_STREAM, digest)).unwrap_or_else(|_| EvalId::random())
}

/// The id of the lock that the request acquires.
pub(super) fn lock() -> LockId {
    LockId::new(CURRENT.try_with(|scope| derive_u128(scope.id ^ LOCK_STREAM, 0)).unwrap_or_else(|_| random_u128()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_sent_again_draws_the_same_ids() {
        let [web, db] = ["web", "db"].map(|id| JobKey::new("default", id));
        let draw = || async { (evaluation_of(&web), next_proposal(), next_proposal()) };
        let first = scope(7, draw()).await;
        assert_eq!(scope(7, draw()).await, first);
        assert_ne!(scope(8, draw()).await, first);
        assert_ne!(first.1, first.2);
        assert_eq!(scope(7, async { first_proposal() }).await, first.1);
        assert_ne!(draw().await, draw().await);
        let with_another_job = async { (evaluation_of(&db), draw().await) };
        let (other, again) = scope(7, with_another_job).await;
        assert_eq!(again, first);
        assert_ne!(other, first.0);
    }
}
