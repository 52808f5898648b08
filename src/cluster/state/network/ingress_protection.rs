//! Instances of an earlier version of a job rely on the checks of that version. So a route keeps them while it leads to such instances.

use crate::State;
use crate::network::ingress::{RoutedInstance, has_same_address, own_block};
use pannier_model::Job;
use pannier_model::ingress::{Ingress, RoutedService};

impl State {
    /// The block of `route` with the checks that its `instances` still need. After it come the blocks with checks that the job has dropped,
    /// and whose requests `route` would get.
    pub fn protected_blocks(&self, job: &Job, route: RoutedService<'_>, instances: &[RoutedInstance<'_>]) -> Vec<Ingress> {
        let new = route.ingress;
        let mut blocks = vec![new.clone()];
        let mut seen = Vec::new();
        for allocation in instances.iter().map(|instance| instance.allocation).filter(|row| row.job != job.reference()) {
            let kind = (&allocation.job, allocation.is_canary());
            if seen.contains(&kind) {
                continue;
            }
            seen.push(kind);
            let Some(version) = self.specification(&allocation.job) else { continue };
            let Some(own) = own_block(version, &allocation.group, route) else { continue };
            let applies = |old: &&Ingress| old.tagged.as_ref().is_none_or(|tagged| tagged.audience.includes(allocation.is_canary()));
            let of_service = own.service.ingress.iter().filter(|old| old.disabled().is_none()).filter(applies);
            if let Some(old) = of_service.max_by_key(|old| likeness(old, new)) {
                keep_checks(&mut blocks[0], old);
            }
            for old in own.group.ingresses().map(|routed| routed.ingress).filter(applies).filter(|old| old.restricts()) {
                let is_inside = old.protocol.is_http() && old.listener == new.listener && covers(new, old) && !covers(old, new);
                let hosts = old.hosts.iter().filter(|host| new.hosts.contains(host)).cloned().collect();
                let dropped = Ingress { hosts, protocol: new.protocol, canary: new.canary.clone(), ..old.clone() };
                let is_replaced =
                    || job.ingresses().any(|routed| has_same_address(routed.ingress, &dropped) && covers(routed.ingress, old));
                if is_inside && new.protocol.is_http() && !dropped.hosts.is_empty() && !is_replaced() && !blocks.contains(&dropped) {
                    blocks.push(dropped);
                }
            }
        }
        blocks
    }
}

/// Whether `wide` matches all paths of `narrow`.
fn covers(wide: &Ingress, narrow: &Ingress) -> bool {
    let is_exact = |block: &Ingress| block.tagged.as_ref().is_some_and(|tagged| tagged.is_exact);
    match narrow.path.strip_prefix(&*wide.path) {
        Some(rest) if is_exact(wide) => rest.is_empty() && is_exact(narrow),
        Some(rest) => wide.tagged.is_some() || rest.is_empty() || rest.starts_with('/'),
        None => false,
    }
}

/// The highest value belongs to the old block that got the requests of `new`. Among equals, one without checks shows that none are needed.
pub(crate) fn likeness(old: &Ingress, new: &Ingress) -> (bool, Option<usize>, bool, bool) {
    let claims = new.claims();
    let has_host = old.listener == new.listener && old.claims().iter().any(|claim| claims.contains(claim));
    (has_host, covers(old, new).then(|| old.path.len()), old.ends_tls() == new.ends_tls(), !old.restricts())
}

/// A check that has only changed applies in its new form.
fn keep_checks(block: &mut Ingress, old: &Ingress) {
    if block.allow_from.is_empty() {
        block.allow_from.clone_from(&old.allow_from);
    }
    if block.protocol.is_http() && block.basic_auth.is_empty() {
        block.basic_auth.clone_from(&old.basic_auth);
    }
    if block.protocol.is_http() && block.forward_auth.is_none() {
        block.forward_auth.clone_from(&old.forward_auth);
    }
}
