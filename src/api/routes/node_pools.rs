//! The routes of node pools.

use crate::node_pools;

routes! {
    Get "/v1/node/pools" NodePoolList Server [blocking list] -> Vec<NodePool> = node_pools::list => "List node pools";
    Put "/v1/node/pools" NodePoolWrite Leader (NodePool) node_pools::write => "Create or update a node pool";
    Get "/v1/node/pool/{name}" NodePoolRead Server [blocking] -> NodePool = node_pools::read => "Read a node pool";
    Put "/v1/node/pool/{name}" NodePoolWrite Leader (NodePool) node_pools::write => "Create or update a node pool";
    Delete "/v1/node/pool/{name}" NodePoolDelete Leader node_pools::delete => "Delete a node pool without nodes and jobs";
    Get "/v1/node/pool/{name}/jobs" NodePoolRead Server [blocking namespace list meta] -> Vec<JobListStub> = node_pools::jobs => "List the jobs of a pool";
    Get "/v1/node/pool/{name}/nodes" NodePoolRead Server [blocking list os resources] -> Vec<NodeListStub> = node_pools::nodes => "List the nodes of a pool";
}
