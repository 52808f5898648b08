//! A route that a table lacks leaves a closed one in its place. Its requests would otherwise reach a route with a shorter path or a
//! wildcard, without its checks.

use std::sync::Arc;

use pannier_model::Text;
use pannier_model::ingress::{Ingress, Protocol};
use pannier_model::route_tags::ANY_HOST;
use pannier_rpc::ingress::Route;

/// No client has this address.
const NOBODY: &str = "0.0.0.0/32";

/// The route that refuses the requests of `absent`. It has no instance and no secret. `None` if none of `served` could get them.
pub(super) fn closed_route(absent: &Route, served: &[Arc<Route>]) -> Option<Route> {
    let Ingress { hosts, path, protocol, tls, listener, tagged, .. } = &absent.block;
    let hosts: Vec<Text> = hosts.iter().filter(|host| protocol.is_http() && needs_closing(absent, host, served)).cloned().collect();
    if hosts.is_empty() {
        return None;
    }
    // A route from tags wins over those for fewer hosts only while it restricts access.
    let allow_from = if tagged.is_some() && absent.block.restricts() { vec![NOBODY.into()] } else { Vec::new() };
    let block = Ingress {
        hosts,
        path: path.clone(),
        protocol: Protocol::Http,
        tls: tls.clone(),
        listener: listener.clone(),
        tagged: tagged.clone(),
        allow_from,
        ..Ingress::default()
    };
    let id = format!("{}#closed", absent.id);
    Some(Route::without_instances(id, absent.job.clone(), absent.group.clone(), absent.service.clone(), block))
}

/// Whether the namespace of `absent` serves the host, but not the same path. A host that another namespace has taken is left alone.
fn needs_closing(absent: &Route, host: &Text, served: &[Arc<Route>]) -> bool {
    let is_exact = |block: &Ingress| block.tagged.as_ref().is_some_and(|tagged| tagged.is_exact);
    let mut is_served = false;
    for route in served {
        let block = &route.block;
        let shares_name = block.hosts.iter().any(|other| share_name(host, other));
        if route.job.namespace != absent.job.namespace {
            if shares_name && &**host != ANY_HOST {
                return false;
            }
        } else if block.protocol.is_http() && block.listener == absent.block.listener {
            if block.hosts.contains(host) && block.path == absent.block.path && (is_exact(&absent.block) || !is_exact(block)) {
                return false;
            }
            is_served |= shares_name || &**host == ANY_HOST || block.hosts.iter().any(|other| &**other == ANY_HOST);
        }
    }
    is_served
}

fn share_name(one: &str, other: &str) -> bool {
    let matches = |wildcard: &str, host: &str| {
        wildcard.strip_prefix("*.").is_some_and(|domain| host.split_once('.').is_some_and(|(_, parent)| parent == domain))
    };
    one == other || matches(one, other) || matches(other, one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::JobKey;

    fn route(namespace: &str, host: &str, path: &str) -> Route {
        let basic_auth = [("bob".into(), "hash".into())].into();
        let block = Ingress { hosts: vec![host.into()], path: path.into(), basic_auth, ..Ingress::default() };
        Route::without_instances("id".to_owned(), JobKey::new(namespace, "job"), "group".into(), "service".into(), block)
    }

    #[test]
    fn a_path_is_closed_while_another_route_of_its_namespace_could_get_its_requests() {
        let absent = route("own", "a.org", "/admin");
        for (served, is_closed) in [
            (vec![route("own", "a.org", "")], true),
            (vec![route("own", "*.org", "/admin")], true),
            (vec![route("own", "*", "")], true),
            (vec![route("own", "b.org", "")], false),
            (vec![route("own", "a.org", ""), route("own", "a.org", "/admin")], false),
            (vec![route("own", "*", ""), route("other", "a.org", "")], false),
        ] {
            let served: Vec<Arc<Route>> = served.into_iter().map(Arc::new).collect();
            let closed = closed_route(&absent, &served);
            assert_eq!(closed.is_some(), is_closed, "{served:?}");
            assert!(closed.is_none_or(|route| route.block.basic_auth.is_empty() && &*route.block.path == "/admin"));
        }
    }
}
