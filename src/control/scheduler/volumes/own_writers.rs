//! An old instance must not keep its volume from a step of its own job, for which its update waits.

use std::collections::BTreeSet;

use crate::decision::Reconciled;
use crate::reconcile::Context;
use pannier_model::AllocId;
use pannier_model::volume_access::is_exclusive;

/// Sets `displaces` for each group whose new instances need such a volume. The old instance stops first, because it allows no other writer.
pub fn displace_own_writers(context: &Context<'_>, groups: &mut [Reconciled<'_>]) {
    let waiting = groups.iter().filter(|other| other.changes.holds_deployment && !context.job.runs_to_end(other.group));
    let old = waiting.flat_map(|other| &other.changes.keep).filter(|old| old.job != context.reference && context.has_turn(old));
    let old: BTreeSet<AllocId> = old.map(|allocation| allocation.id).collect();
    if old.is_empty() || context.awaits_downloads {
        return;
    }
    for Reconciled { group, changes, .. } in groups {
        let Some(first) = changes.places.iter().find(|place| place.spec.is_none() && !place.canary) else { continue };
        let mut displaced = BTreeSet::new();
        for request in group.volumes.values().filter(|request| request.writes()) {
            let named = context.view.named_volumes(&context.job.key.namespace, &request.source_of(first.index));
            let [volume] = named.live().collect::<Vec<_>>()[..] else { continue };
            let rivals = named.writers.iter().filter(|writer| writer.is_exclusive || is_exclusive(request, volume));
            displaced.extend(rivals.map(|writer| writer.allocation).filter(|writer| old.contains(writer)));
        }
        changes.displaces = displaced.into_iter().filter(|writer| changes.keep.iter().all(|own| own.id != *writer)).collect();
    }
}
