//! The part of the route table that a site's box gets: the routes of the groups that run at its site, and their keys. Boxes get stolen.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::closed::closed_route;
use super::derive::hash_of;
use pannier_model::{Allocation, JobKey, NodeId, Text};
use pannier_rpc::ingress::{Certificate, Challenge, Route, TableVersion};
use pannier_rpc::route_change::{SharedRoutes, TableExtras, VersionedRoutes};
use pannier_state::State;

/// Which routes a node gets. An operator's assignment decides, because a node writes its own metadata.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Share {
    Everything,
    Site(Text),
    /// The box was replaced, or its site was closed.
    Nothing,
}

impl Share {
    pub fn of(state: &State, node: NodeId) -> Self {
        match state.security().sites.nodes.get(&node) {
            _ if state.is_retired(node) => Self::Nothing,
            Some(site) => Self::Site(site.clone()),
            None => Self::Everything,
        }
    }

    /// The part of `whole` for these nodes. It has the same index, and a hash of its own.
    pub fn select(&self, state: &State, whole: &VersionedRoutes) -> VersionedRoutes {
        let table = match self {
            Self::Everything => return whole.clone(),
            Self::Site(site) => of_site(state, site, &whole.1),
            Self::Nothing => SharedRoutes::default(),
        };
        (TableVersion { index: whole.0.index, hash: hash_of(&(&table.routes, &table.extras)) }, Arc::new(table))
    }
}

/// The routes of the groups that run at the site, or are constrained to it. The paths that other groups have on these hosts are refused.
fn of_site(state: &State, name: &Text, whole: &SharedRoutes) -> SharedRoutes {
    let boxes = state.security().sites.nodes.iter().filter(|(_, site)| *site == name);
    let rows = boxes.flat_map(|(node, _)| state.allocations_on_node(*node)).filter(|row| holds_routes(state, row));
    let groups: BTreeSet<(&JobKey, &Text)> = rows.map(|row| (&row.job.key, &row.group)).collect();
    let site = state.site(name);
    let is_own = |route: &Arc<Route>| {
        let is_required = || site.zip(state.job(&route.job)).is_some_and(|(site, job)| site.is_required_by(job, &route.group));
        groups.contains(&(&route.job, &route.group)) || is_required()
    };
    let (mut routes, others): (Vec<_>, Vec<_>) = whole.routes.iter().cloned().partition(is_own);
    let extras = Arc::new(extras_for(&routes, &whole.extras));
    let closed: Vec<Route> = others.iter().filter_map(|other| closed_route(other, &routes)).collect();
    routes.extend(closed.into_iter().map(Arc::new));
    SharedRoutes { routes, extras }
}

/// Whether the allocation's group still belongs to its site. While a group has no instances, it stays where it was: a request may wake it.
fn holds_routes(state: &State, row: &Allocation) -> bool {
    let has_no_instances =
        || state.job(&row.job.key).is_some_and(|job| job.stop || job.group(&row.group).is_some_and(|own| own.count == 0));
    !row.is_client_terminal() || row.is_current() || (row.history.next.is_none() && has_no_instances())
}

fn extras_for(routes: &[Arc<Route>], whole: &TableExtras) -> TableExtras {
    let hosts: BTreeSet<&str> = routes.iter().flat_map(|route| &route.block.hosts).map(|host| &**host).collect();
    let certified: BTreeSet<&str> = routes.iter().flat_map(|route| route.block.certified_hosts()).map(|host| &**host).collect();
    let is_own = |certificate: &Certificate| certificate.hosts.iter().all(|host| certified.contains(host.as_str()));
    let answers = |challenge: &&Challenge| match challenge {
        // Every ingress shows this answer to whoever asks.
        Challenge::Http01 { .. } => !certified.is_empty(),
        Challenge::TlsAlpn01(certificate) => is_own(certificate),
    };
    TableExtras {
        certificates: whole.certificates.iter().filter(|certificate| is_own(certificate)).cloned().collect(),
        challenges: whole.challenges.iter().filter(answers).cloned().collect(),
        addresses: whole.addresses.clone(),
        maintenance: whole.maintenance.iter().filter(|row| hosts.contains(&*row.host)).cloned().collect(),
        // Other ingresses may lack these routes, so a proxy without its agent cannot leave its visitors to them.
        ingresses: Vec::new(),
    }
}
