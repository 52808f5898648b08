//! During an update, a route leads to instances of several versions of its job. Each one is reached as its own version describes.

use crate::State;
use crate::network::ingress::{RoutedInstance, blocks_of_port, has_same_address, own_block};
use crate::network::ingress_protection::likeness;
use pannier_model::ingress::{Delivery, Ingress, Protocol, RoutedService};
use pannier_model::{AllocId, Allocation};

impl State {
    /// Those of `instances` that need other settings than `block` has. `block` is one of [`Self::protected_blocks`] for `route`.
    pub fn deliveries(&self, route: RoutedService<'_>, block: &Ingress, instances: &[RoutedInstance<'_>]) -> Vec<(Delivery, Vec<AllocId>)> {
        let mut kinds: Vec<(&Allocation, Vec<AllocId>)> = Vec::new();
        for instance in instances {
            let row: &Allocation = instance.allocation;
            match kinds.iter_mut().find(|(first, _)| first.job == row.job && first.is_canary() == row.is_canary()) {
                Some((_, ids)) => ids.push(row.id),
                None => kinds.push((row, vec![row.id])),
            }
        }
        let of_version = |row: &Allocation| {
            let own = own_block(self.specification(&row.job)?, &row.group, route)?;
            let applies = |own: &&Ingress| own.tagged.as_ref().is_none_or(|tagged| tagged.audience.includes(row.is_canary()));
            other_delivery(blocks_of_port(own).filter(applies), block)
        };
        kinds.into_iter().filter_map(|(row, ids)| Some((of_version(row)?, ids))).collect()
    }
}

/// Whether the ingress can pass what arrives for `route` to an instance with the block `own`.
pub(crate) fn can_serve(own: &Ingress, route: &Ingress) -> bool {
    match (own.protocol, route.protocol) {
        (Protocol::Udp, Protocol::Udp) => true,
        (Protocol::Udp, _) | (_, Protocol::Udp) | (Protocol::Http | Protocol::H2c, Protocol::Passthrough) => false,
        _ => true,
    }
}

/// The settings for an instance with these blocks. `None` if they are those of `route`.
fn other_delivery<'a>(blocks: impl Iterator<Item = &'a Ingress>, route: &Ingress) -> Option<Delivery> {
    let usual = delivery(route, route);
    let matching = |block: &Ingress| (block.ends_tls(), block.tagged.as_ref().is_some_and(|tagged| tagged.is_exact));
    // The protocol of a block that redirects says nothing about the instance.
    let blocks = blocks.filter(|own| own.redirect.is_none() && route.redirect.is_none() && can_serve(own, route));
    let (_, found) = blocks.map(|own| (own, delivery(own, route))).max_by_key(|(own, found)| {
        let has_address = has_same_address(own, route);
        let connects_alike = own.protocol == route.protocol && own.proxy_protocol == route.proxy_protocol;
        (has_address, has_address && matching(own) == matching(route), connects_alike, *found == usual, likeness(own, route))
    })?;
    (found != usual).then_some(found)
}

/// How the requests of `route` reach an instance with the block `own`.
fn delivery(own: &Ingress, route: &Ingress) -> Delivery {
    let are_http = own.protocol.is_http() && route.protocol.is_http();
    let protocol = match own.protocol {
        protocol if are_http => protocol,
        Protocol::Passthrough if route.protocol.is_http() => Protocol::Https,
        _ => route.protocol,
    };
    // Changes of the path and of headers are written for the requests of one address.
    let edits = if are_http && has_same_address(own, route) { own } else { route };
    Delivery {
        protocol,
        proxy_protocol: own.proxy_protocol,
        server_names: if protocol == Protocol::Https { own.hosts.clone() } else { Vec::new() },
        strip_path: edits.strip_path,
        strip: edits.tagged.as_ref().map(|tagged| tagged.strip.clone()).unwrap_or_default(),
        replace: edits.tagged.as_ref().and_then(|tagged| tagged.replace.clone()),
        request_headers: edits.request_headers.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::route_tags::Tagged;

    fn block(path: &str, protocol: Protocol) -> Ingress {
        Ingress { hosts: vec!["a.org".into()], path: path.into(), protocol, ..Ingress::default() }
    }

    #[test]
    fn an_instance_keeps_the_protocol_of_the_block_that_got_the_requests() {
        let protocol = |own: &[Ingress], route: Ingress| other_delivery(own.iter(), &route).map(|found| found.protocol);
        let own = [block("", Protocol::Http), block("/grpc", Protocol::H2c)];
        assert_eq!(protocol(&own, block("", Protocol::Http)), None);
        assert_eq!(protocol(&own, block("", Protocol::H2c)), Some(Protocol::Http));
        assert_eq!(protocol(&own, block("/grpc", Protocol::Https)), Some(Protocol::H2c));
        assert_eq!(protocol(&own, block("/other", Protocol::H2c)), None);
        assert_eq!(protocol(&[block("", Protocol::Passthrough)], block("", Protocol::Http)), Some(Protocol::Https));
        assert_eq!(protocol(&[block("", Protocol::Https)], block("", Protocol::Passthrough)), None);
        assert!(!can_serve(&own[0], &block("", Protocol::Passthrough)));
    }

    #[test]
    fn an_instance_keeps_its_changes_of_the_path_only_at_the_same_address() {
        let tagged = Some(Tagged { strip: vec!["/api".into()], ..Tagged::default() });
        let own = [Ingress { tagged, proxy_protocol: true, ..block("/api", Protocol::Https) }];
        let same = other_delivery(own.iter(), &block("/api", Protocol::Http)).unwrap();
        assert!(same.proxy_protocol && same.strip.len() == 1 && same.server_names == own[0].hosts);
        let moved = other_delivery(own.iter(), &Ingress { strip_path: true, ..block("/v2", Protocol::Http) }).unwrap();
        assert!(moved.proxy_protocol && moved.strip.is_empty() && moved.strip_path);
    }
}
