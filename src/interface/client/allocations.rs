//! Calls about allocations.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::allocation::{
    Allocation, AllocationControlRequest, AllocationListStub, AllocationRestartRequest, AllocationSignalRequest, AllocationStopResponse,
};
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::stats::AllocResourceUsage;

impl Client {
    pub async fn list_allocations(&self, rows: impl Into<Rows<'_>>) -> Result<Vec<AllocationListStub>, ClientError> {
        self.fetch_list(ApiRequest::get(&["allocations"]).rows(&rows.into())).await
    }

    pub async fn allocation(&self, id: &str) -> Result<Allocation, ClientError> {
        self.fetch(ApiRequest::get(&["allocation", id])).await
    }

    /// Waits at most `wait` for the allocation to change after `index`. Index 0 does not wait.
    pub async fn await_allocation(&self, id: &str, index: u64, wait: Duration) -> Result<Indexed<Allocation>, ClientError> {
        self.fetch_indexed(ApiRequest::get(&["allocation", id]).wait_beyond(index, wait)).await
    }

    pub async fn stop_allocation(&self, id: &str, no_shutdown_delay: bool) -> Result<AllocationStopResponse, ClientError> {
        let request = ApiRequest::new(Method::PUT, &["allocation", id, "stop"]).flag("no_shutdown_delay", no_shutdown_delay);
        self.put(request, &Value::Object(serde_json::Map::new())).await
    }

    pub async fn restart_allocation(&self, id: &str, body: &AllocationRestartRequest) -> Result<(), ClientError> {
        let request = ApiRequest::new(Method::PUT, &["client", "allocation", id, "restart"]);
        self.submit(request, body).await
    }

    pub async fn signal_allocation(&self, id: &str, body: &AllocationSignalRequest) -> Result<(), ClientError> {
        let request = ApiRequest::new(Method::PUT, &["client", "allocation", id, "signal"]);
        self.submit(request, body).await
    }

    pub async fn control_allocation(&self, id: &str, body: &AllocationControlRequest) -> Result<(), ClientError> {
        self.submit(ApiRequest::new(Method::PUT, &["client", "allocation", id, "control"]), body).await
    }

    /// The results of the allocation's health checks, by id.
    pub async fn allocation_checks(&self, id: &str) -> Result<BTreeMap<String, CheckResult>, ClientError> {
        self.fetch(ApiRequest::get(&["client", "allocation", id, "checks"])).await
    }

    pub async fn allocation_stats(&self, id: &str) -> Result<AllocResourceUsage, ClientError> {
        self.fetch(ApiRequest::get(&["client", "allocation", id, "stats"])).await
    }
}
