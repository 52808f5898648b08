//! The keys of a container's `config` that concern more than its driver: the scheduler, the node's networks and the task's lifecycle.

use std::net::Ipv4Addr;

use crate::container_addresses::Addresses;
use crate::pushed_image::pinned_id;
use crate::{ConfigValue, Job, Task, TaskGroup};

/// The key in a job's `meta` that names the job beside which it runs one command, as `compose run` does.
pub const ONE_OFF_KEY: &str = "compose_one_off";

/// The values of `type` in the options of a volume that a container mounts from a server.
pub const REMOTE_FILE_SYSTEMS: [&str; 4] = ["nfs", "nfs4", "cifs", "smb3"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortProtocol {
    Tcp,
    Udp,
}

/// A `network` block. Containers reach each other if they have such a network in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerNetwork<'a> {
    pub name: &'a str,
    pub address: Option<Ipv4Addr>,
    /// It gives no access to the outside.
    pub is_internal: bool,
    /// Of the outside, its members reach no private address.
    pub is_public_only: bool,
    /// Aliases of the group that are unknown in its networks that do not list them.
    pub aliases: Vec<&'a str>,
    /// Empty if they are invalid, which the driver reports.
    pub addresses: Addresses,
    pub has_node_route: bool,
}

impl ConfigValue {
    /// The blocks below a key: the items of a list, or a single value.
    pub fn blocks(&self, key: &str) -> &[Self] {
        match self.get(key) {
            None | Some(Self::Null) => &[],
            Some(Self::List(items)) => items,
            Some(single) => std::slice::from_ref(single),
        }
    }
}

impl Task {
    /// Whether its anonymous volumes pass to the allocation that replaces it.
    pub fn keeps_volumes(&self) -> bool {
        self.config.is_true("keep_volumes")
    }

    /// Whether it stays stopped after exit code 0, while its allocation goes on.
    pub fn stops_on_success(&self) -> bool {
        self.config.is_true("stop_on_success")
    }

    /// The group of the same job whose network the container uses.
    pub fn network_group(&self) -> Option<&str> {
        self.config.text("network_mode").strip_prefix("group:")
    }

    /// The pushed images from which the container gets files.
    pub fn file_images(&self) -> impl Iterator<Item = &str> {
        let mounted = self.config.blocks("image_mount").iter().map(|block| block.text("image"));
        let synced = self.config.blocks("volume_setting").iter().flat_map(|block| block.texts("sync_from"));
        mounted.chain(synced).filter(|source| pinned_id(source).is_some())
    }
}

impl TaskGroup {
    /// Whether others rely on reaching it, so that its end is a failure even with exit code 0.
    pub fn is_server(&self) -> bool {
        let mut checks = self.tasks.iter().flat_map(|task| task.config.blocks("healthcheck"));
        self.ports().next().is_some() || checks.any(|check| check.texts("test").next() != Some("NONE"))
    }

    /// Whether names, `ping` and a shared network behave as in Docker.
    pub fn has_docker_network(&self) -> bool {
        self.tasks.iter().any(|task| task.config.is_true("docker_network"))
    }

    /// Those of all its tasks, which share one network namespace.
    pub fn container_networks(&self) -> impl Iterator<Item = ContainerNetwork<'_>> {
        self.tasks.iter().flat_map(|task| task.config.blocks("network")).map(|block| ContainerNetwork {
            name: block.text("name"),
            address: block.text("address").parse().ok(),
            is_internal: block.is_true("internal"),
            is_public_only: block.is_true("public_only"),
            aliases: block.texts("aliases").collect(),
            addresses: Addresses::read(|key| block.text(key)).unwrap_or_default(),
            has_node_route: block.is_true("node_route"),
        })
    }

    /// `None`: the port is published for both protocols.
    pub fn port_protocol(&self, label: &str) -> Option<PortProtocol> {
        let lists = |key| self.tasks.iter().any(|task| task.config.texts(key).any(|listed| listed == label));
        match (lists("tcp_ports"), lists("udp_ports")) {
            (true, false) => Some(PortProtocol::Tcp),
            (false, true) => Some(PortProtocol::Udp),
            _ => None,
        }
    }
}

impl Job {
    /// Whether a container of another group uses the network of this one.
    pub fn lends_network(&self, group: &str) -> bool {
        self.groups.iter().flat_map(|other| &other.tasks).any(|task| task.network_group() == Some(group))
    }

    /// The job beside which this one runs a command. It resolves that job's aliases, and may write to a volume beside its single writer.
    pub fn one_off_of(&self) -> Option<&str> {
        self.meta
            .get(ONE_OFF_KEY)
            .map(|id| &**id)
            .filter(|id| self.job_type.is_batch() && self.key.id.starts_with(&Self::one_off_prefix(id)))
    }

    /// The beginning of the ids of a job's one-off jobs. A policy for job names thereby decides who may start them.
    pub fn one_off_prefix(id: &str) -> String {
        format!("{id}-run-")
    }
}
