//! `order: start-first`: the new container of an update runs beside the old one, unless only one of them can have a port or the data.

use pannier_model::shared_data::is_shared;

use super::volumes::VolumeUse;
use super::{Context, Group};

/// Adds the `update` blocks, now that all writers of each volume are known.
pub fn finish_updates(context: &Context<'_>, groups: &mut [Group<'_>]) {
    for position in 0..groups.len() {
        let obstacle = groups[position].start_first.and_then(|_| obstacle(&groups[position], groups));
        let group = &mut groups[position];
        let Some(mut block) = group.update.take() else { continue };
        match (group.start_first, obstacle) {
            (Some(_), None) => {
                block.set("canary", 1_i64);
                block.set("auto_promote", true);
            }
            (Some(order), Some(reason)) if group.is_selected => context.sources.warn(order.place, "`order` has no effect", reason),
            _ => {}
        }
        group.block.push(block);
    }
}

fn obstacle(group: &Group<'_>, all: &[Group<'_>]) -> Option<String> {
    let advice = "if two versions may use it at once, give it `x-pannier: {shared: true}` in the top-level `volumes`";
    if group.mac_address.is_some() {
        Some("the old container must first give up its MAC address".to_owned())
    } else if group.role.is_global {
        Some("a node runs one container of a global service".to_owned())
    } else if group.service.ports.iter().any(|port| port.published.is_some()) {
        Some("the old container must first give up its fixed ports; `hosts` in `x-pannier` needs none".to_owned())
    } else if let Some(used) = group.volumes.iter().find(|used| !allows_two_versions(used, group, all)) {
        let naming = if used.origin.is_empty() { "" } else { "; only a named volume can be shared" };
        Some(format!("the old container must first give up the volume at {}{naming}; {advice}", used.target))
    } else {
        (group.is_only_writer && group.count == 1).then(|| format!("the old container must first give up its share; {advice}"))
    }
}

fn allows_two_versions(used: &VolumeUse<'_>, group: &Group<'_>, all: &[Group<'_>]) -> bool {
    // The node rewrites the files of a filled volume for the new container.
    if used.is_anonymous || used.is_filled {
        return false;
    }
    let has_image = |other: &&Group<'_>| {
        other.service.image == group.service.image || (other.service.build.is_some() && other.service.build == group.service.build)
    };
    let writes = |other: &&Group<'_>| other.volumes.iter().any(|own| own.declaration.name == used.declaration.name && !own.is_read_only);
    let lasting = all.iter().filter(|other| !other.service.runs_once && !other.is_command);
    let writers = lasting.filter(has_image).filter(writes).map(|writer| writer.count).fold(0, u32::saturating_add);
    is_shared(used.declaration.is_shared, writers)
}
