//! The id of the current API request. The ids of its proposals and evaluations are derived from it, so that a second attempt continues an
//! interrupted one. The state skips every proposal whose id it knows. Two different requests must therefore never have the same id, and a
//! client's own text is not used as one: see [`crate::requests::records`].

use std::cell::Cell;
use std::future::Future;

use pannier_model::{EvalId, JobKey};
use pannier_util::random::{derive_u128, random_u128, split_mix};

tokio::task_local! {
    static CURRENT: Scope;
}

struct Scope {
    id: u128,
    /// Number of ids that belong to earlier items of a batch.
    offset: u64,
    /// Number of proposals so far. A request makes them in the same order each time.
    proposals: Cell<u64>,
}

impl Scope {
    fn last_proposal(&self) -> u128 {
        derive_u128(self.id, self.offset + self.proposals.get())
    }
}

/// Separates the ids of evaluations from those of proposals.
const EVALUATION_STREAM: u128 = 0x6576_616c_7561_7469_6f6e_735f_6f66_5f31;

/// Separates the ids of new objects from both.
const OBJECT_STREAM: u128 = 0x6c6f_636b_735f_6f66_5f76_6172_6961_626c;

/// Runs `work` with this request id.
pub async fn scope<F: Future>(id: u128, work: F) -> F::Output {
    CURRENT.scope(Scope { id, offset: 0, proposals: Cell::new(0) }, work).await
}

/// Runs an item of a batch, which makes at most one proposal. The id of that proposal depends only on the item's position, and not on
/// which other items need one in this attempt.
pub async fn item<F: Future>(position: u64, work: F) -> F::Output {
    let id = CURRENT.try_with(|scope| scope.id).unwrap_or_else(|_| random_u128());
    CURRENT.scope(Scope { id, offset: position, proposals: Cell::new(0) }, work).await
}

/// The id of the proposal of the [`item`] at this position.
pub fn proposal_of_item(position: u64) -> Option<u128> {
    CURRENT.try_with(|scope| derive_u128(scope.id, position + 1)).ok()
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
pub fn next_proposal() -> Option<u128> {
    let next = |scope: &Scope| {
        scope.proposals.set(scope.proposals.get() + 1);
        scope.last_proposal()
    };
    CURRENT.try_with(next).ok()
}

/// Gives the id of a proposal that met a conflict to the next one. A write then has the same id in every attempt, however many conflicts
/// each attempt meets.
pub fn reuse_proposal(id: u128) {
    // Outside of a request, proposals have no ids.
    let _ = CURRENT.try_with(|scope| {
        if scope.last_proposal() == id {
            scope.proposals.set(scope.proposals.get() - 1);
        }
    });
}

/// The id of this request's first proposal, which is the same in every attempt.
pub fn first_proposal() -> Option<u128> {
    CURRENT.try_with(|scope| derive_u128(scope.id, scope.offset + 1)).ok()
}

/// The id of the first proposal of the request with this id.
pub fn first_proposal_of(id: u128) -> u128 {
    derive_u128(id, 1)
}

/// The id of the request's evaluation of this job; random outside of a request. It is derived from the job key, not from a counter: a retry
/// may evaluate a different set of jobs, because allocations may have ended in between.
pub fn evaluation_of(job: &JobKey) -> EvalId {
    let digest = job.to_string().bytes().fold(0, |digest, byte| split_mix(digest ^ u64::from(byte)));
    CURRENT.try_with(|scope| EvalId::derive(scope.id ^ EVALUATION_STREAM, digest)).unwrap_or_else(|_| EvalId::random())
}

/// The id of the one object that the request creates, such as a lock. It is the same in every attempt, and random outside of a request.
pub fn new_object() -> u128 {
    CURRENT.try_with(|scope| derive_u128(scope.id ^ OBJECT_STREAM, 0)).unwrap_or_else(|_| random_u128())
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

    #[tokio::test]
    async fn a_write_keeps_its_id_after_a_conflict() {
        let after_conflict = async {
            reuse_proposal(next_proposal().unwrap());
            next_proposal()
        };
        assert_eq!(scope(7, after_conflict).await, scope(7, async { next_proposal() }).await);
    }
}
