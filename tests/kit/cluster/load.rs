//! Writes to the cluster's state during a fault.

use std::time::Duration;

use super::Remote;
use crate::client::Client;

/// Clients get a response within 5 s. The rest is for a machine that runs several clusters on two cores.
pub const RESPONSE_LIMIT: Duration = Duration::from_secs(8);

/// Registers empty jobs one after the other, at each of the servers in turn.
pub struct Load(Client);

impl Load {
    /// Registers the jobs `prefix-0`, `prefix-1` and so on.
    pub fn start(prefix: &str, servers: Vec<Remote>) -> Self {
        let mut servers = servers.into_iter().cycle();
        Self(Client::start(prefix, move |name| servers.next().expect("a server").register(name, 0)))
    }

    /// Returns the acknowledged jobs. Each response must have arrived within [`RESPONSE_LIMIT`], and be a success or a failure that allows
    /// a retry.
    pub fn stop(self) -> Vec<String> {
        let record = self.0.stop();
        for request in record.acknowledged.iter().chain(&record.failed) {
            let response = &request.response;
            let allows_retry = response.status == 503 && response.retry_after.is_some();
            assert!(response.took < RESPONSE_LIMIT && (response.status == 200 || allows_retry), "{request:?}");
        }
        eprintln!("load: {} acknowledged, {} refused", record.acknowledged.len(), record.failed.len());
        record.acknowledged.into_iter().map(|request| request.value).collect()
    }
}
