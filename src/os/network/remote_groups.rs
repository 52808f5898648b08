//! The groups that containers reach through the cluster network. Their aliases lead to one address, which the node balances.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::segments::Segment;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteGroup {
    /// As in [`crate::Member`].
    pub job: String,
    pub name: String,
    /// The names of its [`Segment`]s, in any case.
    pub segments: Vec<String>,
    pub aliases: Vec<String>,
    /// Pairs of an alias and a segment; see [`Segment::aliases`].
    pub scopes: Vec<(String, String)>,
    pub address: Option<Ipv4Addr>,
    pub instances: Vec<Ipv4Addr>,
    pub has_instance_elsewhere: bool,
    pub runs_on_any_node: bool,
    /// Its job runs on several nodes, so even the job's own containers use `address`.
    pub is_of_spread_job: bool,
}

/// An alias of an instance on this node.
pub struct LocalName<'a> {
    pub job: &'a str,
    pub alias: &'a str,
    pub address: Ipv4Addr,
    /// The address of the instance itself. `None`: the address is only reserved, and an instance may never start on this node.
    pub instance: Option<Ipv4Addr>,
}

impl RemoteGroup {
    /// Whether it and an instance of `job` in these networks reach each other.
    pub(crate) fn is_peer_of(&self, job: &str, segments: &[Segment]) -> bool {
        segments.iter().any(|own| self.segments.iter().any(|name| name.eq_ignore_ascii_case(&own.name)))
            || (self.job == job && (segments.is_empty() || self.segments.is_empty()))
    }
}

/// The names for an instance of the group `own` of `job`. Instances on this node go first, because they need no server. A job on several
/// nodes uses the addresses of its groups, but a server may still bind to its own name.
pub fn names<'a>(
    job: &str,
    own: &str,
    mut local: Vec<LocalName<'a>>,
    peers: impl Iterator<Item = &'a RemoteGroup>,
) -> Vec<(String, Ipv4Addr)> {
    let mut remote = Vec::new();
    for group in peers {
        let Some(address) = group.address else { continue };
        for alias in &group.aliases {
            let is_same = |name: &LocalName<'_>| name.job == group.job && name.alias == alias;
            let leads_to_group = |name: &LocalName<'_>| is_same(name) && !(name.instance.is_none() && group.has_instance_elsewhere);
            let is_own = group.job == job && group.name == own && !group.runs_on_any_node;
            if (group.is_of_spread_job && !is_own) || !local.iter().any(leads_to_group) {
                local.retain(|name| !is_same(name));
                remote.push((alias.clone(), address));
            }
        }
    }
    // An instance and its successor have the same name and address.
    let mut listed = BTreeSet::new();
    local.retain(|name| listed.insert((name.alias, name.address)));
    local.into_iter().map(|name| (name.alias.to_owned(), name.address)).chain(remote).collect()
}
