//! Checks a cluster after its faults.

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest as _, Sha256};

use super::{Cluster, ClusterAgent};

impl Cluster {
    /// The index and SHA-256 of each server's own state. `None`: the server does not respond.
    pub fn state_digests(&self) -> Vec<Option<(u64, [u8; 32])>> {
        let servers = self.names().into_iter().filter(|name| name.starts_with('s'));
        servers.map(|name| state_digest(self.agent(&name))).collect()
    }

    /// Whether the states of all servers are identical.
    pub fn servers_agree(&self) -> bool {
        let digests = self.state_digests();
        digests.iter().all(Option::is_some) && digests.windows(2).all(|pair| pair[0] == pair[1])
    }

    /// Checks the cluster after all faults have ended: acknowledged writes exist, each of `jobs` has the right number of instances, none of
    /// them runs twice (in the state and on the nodes), and the states of all servers are identical.
    pub fn verify(&mut self, acknowledged: &[String], jobs: &[(&str, usize)]) {
        self.wait("every acknowledged write to be there", |cluster| {
            let jobs = cluster.get("/v1/jobs");
            let there: BTreeSet<&str> = jobs.as_array().into_iter().flatten().filter_map(|job| job["ID"].as_str()).collect();
            acknowledged.iter().all(|name| there.contains(name.as_str()))
        });
        for (job, count) in jobs {
            self.wait(&format!("{job} to run {count} times"), |cluster| {
                let running = cluster.running(job);
                let names: BTreeSet<String> = running.iter().map(|row| row["Name"].to_string()).collect();
                running.len() == *count && names.len() == *count
            });
        }
        let wanted: usize = jobs.iter().map(|(_, count)| count).sum();
        self.wait(&format!("{wanted} tasks to run on the nodes"), |cluster| {
            cluster.names().iter().map(|name| cluster.agent(name).task_pids().len()).sum::<usize>() == wanted
        });
        self.verify_capacity();
        self.wait("all servers to have the same state", |cluster| cluster.servers_agree());
    }

    /// Checks that no node runs more allocations than fit on it.
    fn verify_capacity(&self) {
        const DIMENSIONS: [(&str, &str); 2] = [("Cpu", "CpuShares"), ("Memory", "MemoryMB")];
        let mut free: BTreeMap<String, [i64; 2]> = BTreeMap::new();
        let nodes = self.get("/v1/nodes?resources=true");
        for node in nodes.as_array().into_iter().flatten() {
            let of = |(dimension, unit)| node["NodeResources"][dimension][unit].as_i64().expect("what the node has");
            free.insert(node["ID"].to_string(), DIMENSIONS.map(of));
        }
        let rows = self.get("/v1/allocations?resources=true");
        for row in rows.as_array().into_iter().flatten().filter(|row| row["ClientStatus"] == "running") {
            let tasks = row["AllocatedResources"]["Tasks"].as_object().expect("an allocation's resources");
            let free = free.get_mut(&row["NodeID"].to_string()).expect("its node");
            for ((dimension, unit), free) in DIMENSIONS.into_iter().zip(free) {
                let taken: i64 = tasks.values().map(|task| task[dimension][unit].as_i64().expect("what the task has")).sum();
                *free -= taken;
                assert!(taken > 0 && *free >= 0, "{} has too little {dimension}", row["NodeName"]);
            }
        }
    }
}

/// Reads a server's own state, whether or not there is a leader.
fn state_digest(agent: &ClusterAgent) -> Option<(u64, [u8; 32])> {
    if !agent.is_on() {
        return None;
    }
    let url = "http://127.0.0.1:4646/v1/operator/snapshot?stale=true";
    let mut command = agent.within("curl");
    // The first release has no such socket, and needs no token.
    let socket = agent.data_dir().join("api.sock");
    if socket.exists() {
        command.arg("--unix-socket").arg(socket);
    }
    let output = command.args(["-s", "-f", "-m", "20", url]).output().ok()?;
    let (meta, state) = pannier_api::archive::unpack(&output.stdout).ok()?;
    Some((meta.index, Sha256::digest(state).into()))
}
