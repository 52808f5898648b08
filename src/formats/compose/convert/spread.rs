//! `spread` in `x-pannier`: replicas run on different nodes. All other services stay together on the project's node.
//!
//! Replicas that already run move one at a time.

use super::binds::Pin;
use super::graph::peek;
use super::{Context, Group};
use crate::field::{Field, Fields};
use crate::hcl::{Block, Expression};
use crate::project::StorageKind;

/// The setting of a service, or else that of the project.
pub fn is_asked_for(extension: &Fields<'_>, services: &[Field<'_>]) -> bool {
    let of_service = |service: &Field<'_>| peek(peek(*service, "x-pannier")?, "spread")?.flag();
    extension.is_true("spread") || services.iter().filter_map(of_service).any(|is_on| is_on)
}

/// Why a service cannot leave the project's node.
fn obstacle(group: &Group<'_>, lenders: &[String]) -> Option<&'static str> {
    let has_path = group.pin != Pin::None || group.storage.iter().any(|storage| matches!(storage.kind, StorageKind::Path(_)));
    [
        (group.role.is_global, "it is a global service"),
        (!group.volumes.is_empty(), "it mounts a volume, or a bind that it may write to"),
        (has_path, "it mounts a path of the node"),
        (group.is_only_writer, "it writes to a share without `shared: true`"),
        (
            !group.is_on_bridge || lenders.contains(&group.service.name),
            "its network is that of the node, or is shared with another service",
        ),
    ]
    .into_iter()
    .find_map(|(applies, reason)| applies.then_some(reason))
}

/// The key at the top level is for the services with replicas. One that is scaled down to a single container stays where it is.
pub fn choose(context: &Context<'_>, extension: &Fields<'_>, groups: &mut [Group<'_>]) {
    let lenders: Vec<String> = groups.iter().filter_map(|group| group.role.network_owner.clone()).collect();
    let of_project = extension.get("spread").filter(|field| field.flag() == Some(true));
    let has_replicas = |group: &Group<'_>| group.count > 1 || context.options.target.spread_services.contains(&group.service.name);
    if let Some(field) = of_project.filter(|_| context.options.one_off.is_none() && !groups.iter().any(has_replicas)) {
        field.warn("`spread` has no effect, because no service has replicas", "write `deploy: {replicas: 3}` in a service");
    }
    for group in groups.iter_mut().filter(|group| !group.is_command) {
        let own = group.spread.and_then(|field| Some((field, field.flag()?)));
        group.spreads_replicas = own.map_or(of_project.is_some(), |(_, is_on)| is_on) && obstacle(group, &lenders).is_none();
        let Some((field, true)) = own.or_else(|| Some((of_project?, has_replicas(group) && !group.role.is_global))) else { continue };
        if let Some(reason) = obstacle(group, &lenders) {
            let message = format!("the containers of {:?} stay on the project's node, because {reason}", group.service.name);
            let help =
                "keep shared files in the image, in a database or on a share; `spread: false` in the service's `x-pannier` accepts it";
            if own.is_some() {
                field.error(message, help);
            } else {
                field.warn(message, help);
            }
            continue;
        }
        group.service.is_spread = true;
        group.block.set_at("any_node", true, field.place);
        group
            .block
            .push(Block::new("spread").with("attribute", Expression::Line("\"${node.unique.id}\"".to_owned())).with("weight", 100_i64));
    }
}
