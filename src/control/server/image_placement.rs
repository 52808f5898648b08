//! Decides which machines may hold the copies of a pushed image.
//!
//! In a cluster with edge sites, the servers hold them, so that no site uploads for the others. Otherwise nodes do.
//!
//! The files that are sent with a release often have secrets. They stay on servers and on the nodes that need them. But a project must
//! survive the death of any one machine, so the choice widens until it has two nodes:
//!
//! 1. the nodes of servers
//! 2. the nodes that run a group with the files
//! 3. the nodes to which such a group could move
//! 4. all nodes, unless the only server has a copy: its death needs the cluster's backup in any case, and that has the files

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use crate::Server;
use pannier_model::pushed_image::{COPIES, PushedImage, Targets, can_hold_images, pinned_id};
use pannier_model::security::Identity;
use pannier_model::{Eligibility, Job, Node, NodeId, Task, TaskGroup};
use pannier_scheduler::suitable_nodes;
use pannier_state::State;
use pannier_state::nodes::image_holders::{ImageHolders, ImageServer, holder_id};

/// The groups that have the files of each image, by its namespace and id.
type Users<'a> = BTreeMap<(&'a str, &'a str), Vec<(&'a Job, &'a TaskGroup)>>;

pub struct ImagePlacement<'a> {
    state: &'a State,
    /// The ready and eligible nodes that can hold images.
    nodes: Vec<&'a Node>,
    /// Those of `nodes` that belong to a server.
    servers: BTreeSet<NodeId>,
    has_one_server: bool,
    /// The reachable servers, if servers hold the images.
    holding_servers: Option<BTreeSet<NodeId>>,
    users: OnceLock<Users<'a>>,
}

impl Server {
    pub fn image_holders<'a>(&self, state: &'a State) -> ImageHolders<'a> {
        let servers = self.raft().members().into_iter().map(|member| ImageServer {
            id: holder_id(member.id),
            is_reachable: member.alive != Some(false),
            is_local: member.id == self.raft().id(),
            name: member.name,
        });
        ImageHolders { state, servers: servers.collect() }
    }

    /// Selects the holder to which an image is sent first.
    pub fn image_receiver(&self, state: &State, image: &PushedImage) -> Option<NodeId> {
        let targets = ImagePlacement::for_new_copies(self, state).targets(image);
        self.image_holders(state).best_for(image, &targets)
    }
}

impl<'a> ImagePlacement<'a> {
    /// The placement that is in effect.
    pub fn of(server: &Server, state: &'a State) -> Self {
        let holders = server.image_holders(state);
        let names: Vec<String> = holders.servers.iter().map(|server| server.name.clone()).collect();
        let mut placement = Self::new(state, &names);
        if has_edge_sites(state) && holders.servers.iter().any(|server| holders.count_images(server.id) > 0) {
            placement.use_servers(&holders.servers);
        }
        placement
    }

    /// Like [`Self::of`], but lets the servers begin to hold images.
    pub fn for_new_copies(server: &Server, state: &'a State) -> Self {
        let mut placement = Self::of(server, state);
        if placement.holding_servers.is_none() && has_edge_sites(state) {
            placement.use_servers(&server.image_holders(state).servers);
        }
        placement
    }

    fn use_servers(&mut self, servers: &[ImageServer]) {
        self.holding_servers = Some(servers.iter().filter(|server| server.is_reachable).map(|server| server.id).collect());
    }

    fn new(state: &'a State, server_names: &[String]) -> Self {
        let is_usable = |node: &Node| can_hold_images(node) && node.eligibility == Eligibility::Eligible;
        let nodes: Vec<&Node> = state.nodes().map(|node| &**node).filter(|node| is_usable(node)).collect();
        // A node chooses its own name, but the node of a server has not joined as a client.
        let is_server = |node: &Node| {
            server_names.iter().any(|name| **name == *node.name) && !state.security().members.contains_key(&Identity::client(node.id))
        };
        let servers = nodes.iter().filter(|node| is_server(node)).map(|node| node.id).collect();
        Self { state, nodes, servers, has_one_server: server_names.len() == 1, holding_servers: None, users: OnceLock::new() }
    }

    pub fn targets(&self, image: &PushedImage) -> Targets {
        if let Some(servers) = &self.holding_servers {
            let mut chosen = servers.clone();
            if self.has_one_server && !image.is_content() {
                let central = self.nodes.iter().filter(|node| !is_at_edge(node) && !self.servers.contains(&node.id));
                chosen.extend(central.map(|node| node.id));
            }
            return Targets::Only(chosen);
        }
        if !image.is_content() || self.nodes.len() < COPIES {
            return Targets::All(self.nodes.len());
        }
        let mut chosen = self.servers.clone();
        if chosen.len() < COPIES {
            self.add_users(image, &mut chosen);
        }
        let is_on_only_server = self.has_one_server && !self.servers.is_empty();
        if chosen.len() >= COPIES || is_on_only_server { Targets::Only(chosen) } else { Targets::All(self.nodes.len()) }
    }

    fn add_users(&self, image: &PushedImage, chosen: &mut BTreeSet<NodeId>) {
        let users = self.users.get_or_init(|| users(self.state));
        let Some(groups) = users.get(&(&*image.namespace, &*image.id)) else { return };
        let unmetered = || self.nodes.iter().copied().filter(|node| !node.is_metered);
        let mut running = BTreeSet::new();
        for (job, group) in groups {
            let allocations = self.state.allocations_of_job(&job.key).filter(|row| row.group == group.name && !row.is_terminal());
            running.extend(allocations.map(|row| row.node_id));
        }
        chosen.extend(unmetered().map(|node| node.id).filter(|id| running.contains(id)));
        if chosen.len() < COPIES {
            for (job, group) in groups {
                chosen.extend(suitable_nodes(job, group, &mut unmetered()));
            }
        }
    }
}

fn is_at_edge(node: &Node) -> bool {
    node.site().is_some() || node.is_metered
}

/// The node of a server does not count, whatever its site is.
fn has_edge_sites(state: &State) -> bool {
    state.nodes().any(|node| is_at_edge(node) && state.security().members.contains_key(&Identity::client(node.id)))
}

fn users(state: &State) -> Users<'_> {
    let mut users = Users::new();
    for job in state.sampled_job_versions() {
        for group in job.groups.iter() {
            for id in group.tasks.iter().flat_map(Task::file_images).filter_map(pinned_id) {
                users.entry((&*job.key.namespace, id)).or_default().push((&**job, group));
            }
        }
    }
    users
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use pannier_model::pushed_image::ATTRIBUTE;
    use pannier_model::{ConfigValue, JobType, fixtures};
    use pannier_state::Command;
    use pannier_util::clock::Timestamp;

    fn files() -> PushedImage {
        PushedImage { namespace: "default".into(), id: "sha256:01".into(), platform: "linux/".into(), ..PushedImage::default() }
    }

    /// The nodes 1 and 2 are in `dc1`, 3 is in `core` and 4 in `edge`.
    fn cluster() -> State {
        let mut state = State::default();
        for (number, datacenter) in [(1, "dc1"), (2, "dc1"), (3, "core"), (4, "edge")] {
            let mut node = Node { datacenter: datacenter.into(), version: env!("CARGO_PKG_VERSION").into(), ..fixtures::node(number) };
            node.attributes.insert(ATTRIBUTE.into(), "1".into());
            state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: Timestamp(0) });
        }
        state
    }

    fn deploy(state: &mut State, datacenter: &str) -> Arc<Job> {
        let mut job = Job { datacenters: vec![datacenter.into()], ..fixtures::job("shop", JobType::Service, 1) };
        let mount = ConfigValue::Map([("image".to_owned(), ConfigValue::String(files().pinned_name("files:1")))].into());
        job.groups[0].tasks[0].config = ConfigValue::Map([("image_mount".to_owned(), ConfigValue::List(vec![mount]))].into());
        state.register(job, Timestamp(0))
    }

    fn targets(state: &State, servers: &[&str]) -> Targets {
        let names: Vec<String> = servers.iter().map(|name| (*name).to_owned()).collect();
        let placement = ImagePlacement::new(state, &names);
        placement.targets(&files())
    }

    fn only(nodes: &[u128]) -> Targets {
        Targets::Only(nodes.iter().copied().map(NodeId).collect())
    }

    #[test]
    fn sent_files_stay_on_servers_and_on_nodes_that_need_them() {
        let mut state = cluster();
        assert_eq!(targets(&state, &["node-3"]), only(&[3]));
        let job = deploy(&mut state, "dc1");
        assert_eq!(targets(&state, &["node-3"]), only(&[1, 2, 3]));
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
        assert_eq!(targets(&state, &["node-3"]), only(&[1, 3]));
        assert_eq!(targets(&state, &["node-2", "node-3", "c"]), only(&[2, 3]));
        assert_eq!(targets(&state, &["a", "b", "c"]), only(&[1, 2]));
    }

    #[test]
    fn sent_files_get_a_second_copy_when_only_one_node_needs_them() {
        let mut state = cluster();
        deploy(&mut state, "core");
        assert_eq!(targets(&state, &["a"]).wanted_copies(), 2);
        assert_eq!(targets(&state, &["a", "b", "node-3"]).wanted_copies(), 2);
    }
}
