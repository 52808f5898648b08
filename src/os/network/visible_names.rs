//! The names that a member of named networks resolves.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::netlink::Peer;
use crate::remote_groups::{self, LocalName, RemoteGroup};
use crate::segments::{Endpoint, Segment};

/// How the names of one instance differ from the aliases of its group. All are in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceNames {
    /// The first one is its host name.
    pub own: Vec<String>,
    /// An alias of the group that stands for another instance.
    pub excluded: Option<String>,
}

/// The addresses of an instance that does not have the address of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnView {
    pub named: Ipv4Addr,
    pub own: Ipv4Addr,
}

impl OwnView {
    /// An instance resolves its own names to its own address, because a server may bind to them.
    pub fn resolve(view: Option<Self>, address: Ipv4Addr) -> Ipv4Addr {
        view.filter(|view| view.named == address).map_or(address, |view| view.own)
    }
}

/// All names that the node knows.
pub struct Directory<'a> {
    pub local: Vec<LocalName<'a>>,
    pub endpoints: BTreeMap<Ipv4Addr, Endpoint<'a>>,
    pub remote: &'a [RemoteGroup],
    pub bridge: Option<Ipv4Net>,
}

impl Directory<'_> {
    /// The lines of the file for `asker`, which is an instance of `group`.
    pub fn text(&self, asker: &Endpoint<'_>, group: &str, view: Option<OwnView>, peers: &[Peer]) -> String {
        let known_as: BTreeMap<Ipv4Addr, Ipv4Addr> = peers.iter().map(|peer| (peer.address, peer.fixed.unwrap_or(peer.address))).collect();
        let mut visible = Vec::new();
        let mut ipv6 = BTreeMap::new();
        for name in &self.local {
            let instance = name.instance.unwrap_or(name.address);
            let Some(owner) = self.endpoints.get(&instance).filter(|owner| known_as.contains_key(&owner.address)) else { continue };
            let named = OwnView::resolve(view, name.address);
            let address = *known_as.get(&named).unwrap_or(&named);
            let networks: Vec<&str> = owner.segments.iter().map(|segment| segment.name.as_str()).collect();
            let listing = owner.segments.iter().filter(|segment| segment.aliases.iter().any(|alias| alias == name.alias));
            let scopes: Vec<&str> = listing.map(|segment| segment.name.as_str()).collect();
            for form in forms(name.alias, asker.segments, &networks, &scopes) {
                visible.push((form, address, name));
            }
            ipv6.entry(address).or_insert_with(|| asker.ipv6_of(self.endpoints.get(&named).unwrap_or(owner), self.bridge));
        }
        let local = visible.iter().map(|(form, address, name)| LocalName {
            job: name.job,
            alias: form.as_str(),
            address: *address,
            instance: name.instance,
        });
        let reachable = self.remote.iter().filter(|other| other.is_peer_of(asker.job, asker.segments));
        let remote: Vec<RemoteGroup> = reachable.map(|other| as_seen_from(other, asker.segments)).collect();
        let mut text = String::new();
        for (name, address) in remote_groups::names(asker.job, group, local.collect(), remote.iter()) {
            let _ = writeln!(text, "{address} {name}");
            for second in ipv6.get(&address).into_iter().flatten() {
                let _ = writeln!(text, "{second} {name}");
            }
        }
        text
    }
}

fn as_seen_from(group: &RemoteGroup, asker: &[Segment]) -> RemoteGroup {
    let networks: Vec<&str> = group.segments.iter().map(String::as_str).collect();
    let mut aliases = Vec::new();
    for alias in &group.aliases {
        let scopes: Vec<&str> = group.scopes.iter().filter(|(scoped, _)| scoped == alias).map(|(_, network)| network.as_str()).collect();
        aliases.extend(forms(alias, asker, &networks, &scopes));
    }
    RemoteGroup { aliases, ..group.clone() }
}

/// The forms in which `asker` resolves an alias of a peer. The alias applies in `scopes`, or else in all of the peer's `networks`.
fn forms(alias: &str, asker: &[Segment], networks: &[&str], scopes: &[&str]) -> Vec<String> {
    let valid_in = if scopes.is_empty() { networks } else { scopes };
    let common: Vec<&Segment> = asker.iter().filter(|own| valid_in.iter().any(|name| name.eq_ignore_ascii_case(&own.name))).collect();
    if common.is_empty() && !scopes.is_empty() {
        return Vec::new();
    }
    let mut names = vec![alias.to_owned()];
    for segment in common.into_iter().filter(|segment| segment.is_like_docker) {
        if let Some((_namespace, network)) = segment.name.split_once('/') {
            names.push(format!("{alias}.{}", network.to_ascii_lowercase()));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_is_known_only_in_its_networks() {
        let asker = [Segment { name: "default/Front".to_owned(), is_like_docker: true, ..Segment::default() }];
        let networks = ["default/front", "default/back"];
        assert_eq!(forms("db", &asker, &networks, &[]), ["db", "db.front"]);
        assert_eq!(forms("db", &asker, &networks, &["default/front"]), ["db", "db.front"]);
        assert!(forms("db", &asker, &networks, &["default/back"]).is_empty());
    }
}
