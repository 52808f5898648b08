//! Calls about evaluations.

use std::time::Duration;

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::allocation::AllocationListStub;
use pannier_wire::types::evaluation::{EvalCount, EvalDeleteRequest, Evaluation};

impl Client {
    pub async fn list_evaluations(&self, rows: impl Into<Rows<'_>>) -> Result<Indexed<Vec<Evaluation>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["evaluations"]).rows(&rows.into())).await
    }

    pub async fn evaluation(&self, id: &str) -> Result<Evaluation, ClientError> {
        self.fetch(ApiRequest::get(&["evaluation", id])).await
    }

    pub async fn delete_evaluations(&self, request: &EvalDeleteRequest) -> Result<EvalCount, ClientError> {
        self.put(ApiRequest::new(Method::DELETE, &["evaluations"]), request).await
    }

    /// Waits at most `wait` for the evaluation to change after `index`. Index 0 does not wait.
    pub async fn await_evaluation(&self, id: &str, index: u64, wait: Duration) -> Result<Indexed<Evaluation>, ClientError> {
        self.fetch_indexed(ApiRequest::get(&["evaluation", id]).wait_beyond(index, wait)).await
    }

    pub async fn evaluation_allocations(&self, id: &str) -> Result<Vec<AllocationListStub>, ClientError> {
        self.fetch_list(ApiRequest::get(&["evaluation", id, "allocations"])).await
    }

    /// Waits at most `wait` for the evaluation's allocations to change after `index`. Index 0 does not wait.
    pub async fn await_evaluation_allocations(
        &self,
        id: &str,
        index: u64,
        wait: Duration,
    ) -> Result<Indexed<Vec<AllocationListStub>>, ClientError> {
        let request = ApiRequest::get(&["evaluation", id, "allocations"]).wait_beyond(index, wait);
        self.fetch_indexed_list(request).await
    }
}
