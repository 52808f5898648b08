//! Calls about node pools.

use hyper::Method;

use super::{ApiRequest, Client, ClientError, Indexed, Rows};
use crate::types::job::JobListStub;
use crate::types::node::{NodeListStub, NodePool};

impl Client {
    pub async fn list_node_pools(&self, rows: Rows<'_>) -> Result<Indexed<Vec<NodePool>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["node", "pools"]).rows(&rows)).await
    }

    pub async fn node_pool(&self, name: &str) -> Result<NodePool, ClientError> {
        self.fetch(ApiRequest::get(&["node", "pool", name])).await
    }

    pub async fn write_node_pool(&self, pool: &NodePool) -> Result<(), ClientError> {
        self.submit(ApiRequest::new(Method::PUT, &["node", "pools"]), pool).await
    }

    pub async fn delete_node_pool(&self, name: &str) -> Result<(), ClientError> {
        self.execute(ApiRequest::new(Method::DELETE, &["node", "pool", name])).await
    }

    pub async fn node_pool_nodes(&self, name: &str, rows: Rows<'_>) -> Result<Indexed<Vec<NodeListStub>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["node", "pool", name, "nodes"]).rows(&rows)).await
    }

    pub async fn node_pool_jobs(&self, name: &str, rows: Rows<'_>) -> Result<Indexed<Vec<JobListStub>>, ClientError> {
        self.fetch_indexed_list(ApiRequest::get(&["node", "pool", name, "jobs"]).rows(&rows)).await
    }
}
