//! Requests about the members of node pools.

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use pannier_wire::types::job::JobListStub;
use pannier_wire::types::node::NodeListStub;

impl Client {
    pub async fn node_pool_nodes(&self, name: &str, rows: Rows<'_>) -> Result<Indexed<Vec<NodeListStub>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["node", "pool", name, "nodes"]).rows(&rows)).await
    }

    pub async fn node_pool_jobs(&self, name: &str, rows: Rows<'_>) -> Result<Indexed<Vec<JobListStub>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["node", "pool", name, "jobs"]).rows(&rows)).await
    }
}
