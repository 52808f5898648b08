//! Chooses the boxes of a replacement and the source of each volume, and turns that into the site's next row.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{is_assigned, may_retire, name_of};
use pannier_model::site::{Replacement, Site};
use pannier_model::volume::{MKDIR_PLUGIN, VolumeStatus};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{NodeId, Text, Volume, VolumeId};
use pannier_state::State;
use pannier_state::requests::sites::{Boxes, Consent, DataSource, ReplacementPlan};
use pannier_util::clock::Timestamp;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the site has no node to replace")]
    NoOldBox,
    #[error("several nodes could be the old one: {0}. Name it with -old, and the one that takes its place with -new")]
    SeveralOld(String),
    #[error("several nodes wait for the site's data: {0}. Name the new one with -new")]
    SeveralNew(String),
    #[error("{0} is not a node of the site, and has none of its data")]
    NotInSite(String),
    #[error("the old and the new node must differ")]
    SameBox,
    #[error("there is no node {0}")]
    UnknownNode(String),
    #[error("{0} is retired; `pannier node site -set` brings it back into use")]
    Retired(String),
    #[error("{node} belongs to the site {site}, or has its data; take it out of that site first")]
    OtherSite { node: String, site: Text },
    #[error("the replacement of {0} with other nodes is in progress; wait for its end, or cancel it with -cancel")]
    InProgress(String),
    #[error("volume {0:?} can come neither from the old node nor from a backup. Bring that node back, or start without the data: -empty")]
    NeedsEmpty(Text),
    #[error("volume {0:?} can only come from a backup, which lacks what was written since. Repeat the command, or set AcceptBackups")]
    NeedsBackups(Text),
    #[error("the new node has a volume {0:?} of its own, which would be deleted. Repeat the command, or set AcceptDeletion")]
    NeedsDeletion(Text),
    #[error(
        "a node may have newer data of volume {0:?} than the cluster knows, as after a recovery. `pannier status` shows how to adopt it"
    )]
    UnknownCopy(Text),
}

pub(super) fn plan(state: &State, site: &Site, asked: Boxes) -> Result<ReplacementPlan, Refusal> {
    let mut boxes = asked;
    if let Some(running) = &site.replacement {
        let kept_new = running.new.filter(|new| state.node(*new).is_some());
        boxes = Boxes { old: asked.old.or(Some(running.old)), new: asked.new.or(kept_new) };
        if boxes.old != Some(running.old) || (kept_new.is_some() && boxes.new != kept_new) {
            return Err(Refusal::InProgress(name_of(state, running.old)));
        }
    }
    if let Some(volume) = state.data_of_site(&site.name).find(|volume| volume.conflict.is_some()) {
        return Err(Refusal::UnknownCopy(volume.name.clone()));
    }
    let old = old_box(state, site, boxes)?;
    let new = new_box(state, site, old, boxes.new)?;
    Ok(between(state, site, old, new))
}

pub(super) fn between(state: &State, site: &Site, old: NodeId, new: Option<NodeId>) -> ReplacementPlan {
    let on_old = state.data_of_site(&site.name).filter(|volume| volume.node == old);
    let mut volumes: Vec<_> = on_old.map(|volume| (Arc::clone(volume), source_of(state, volume))).collect();
    volumes.sort_by_key(|(volume, _)| (volume.namespace.clone(), volume.name.clone()));
    let is_in_the_way = |own: &&Arc<Volume>| {
        let mut arriving = volumes.iter().filter(|(_, source)| *source != DataSource::Nothing);
        !own.is_deleted() && arriving.any(|(volume, _)| volume.namespace == own.namespace && volume.name == own.name)
    };
    let displaced = new.into_iter().flat_map(|new| state.volumes_of_node(new)).filter(is_in_the_way).cloned().collect();
    ReplacementPlan { old, new, retires_old: may_retire(state, old, site), volumes, displaced }
}

/// The newest data that can be had now.
fn source_of(state: &State, volume: &Volume) -> DataSource {
    if *volume.plugin != *MKDIR_PLUGIN {
        return DataSource::Nothing;
    }
    if state.is_box_ready(volume.node) && matches!(volume.status, VolumeStatus::Ready { .. }) {
        return DataSource::OldBox;
    }
    let backups = state.object::<Backups>(&BackupSubject::Volume(volume.id)).filter(|row| row.policy.is_some());
    backups.and_then(|row| row.newest()).map_or(DataSource::Nothing, |newest| DataSource::Backup(newest.time))
}

/// Boxes with data go before the other members, and of either kind those that do not serve the site.
fn old_box(state: &State, site: &Site, boxes: Boxes) -> Result<NodeId, Refusal> {
    let holders = state.boxes_with_data(&site.name);
    let members = state.nodes().filter(|node| node.site() == Some(&*site.name) && !state.is_retired(node.id));
    let members: BTreeSet<NodeId> = members.map(|node| node.id).collect();
    if let Some(old) = boxes.old {
        let is_known = holders.contains(&old) || members.contains(&old) || site.replacement.is_some();
        return if is_known { Ok(old) } else { Err(Refusal::NotInSite(name_of(state, old))) };
    }
    let mut candidates: Vec<NodeId> = holders.into_iter().filter(|id| Some(*id) != boxes.new).collect();
    if candidates.is_empty() {
        candidates = members.into_iter().filter(|id| Some(*id) != boxes.new && !site.waiting.contains(id)).collect();
    }
    if candidates.iter().any(|id| !state.serves_site(*id, &site.name)) {
        candidates.retain(|id| !state.serves_site(*id, &site.name));
    }
    match candidates[..] {
        [] => Err(Refusal::NoOldBox),
        [only] => Ok(only),
        _ => Err(Refusal::SeveralOld(list(state, &candidates))),
    }
}

/// Only a box that waits is chosen. One that works may be a second till.
fn new_box(state: &State, site: &Site, old: NodeId, asked: Option<NodeId>) -> Result<Option<NodeId>, Refusal> {
    let waiting: Vec<NodeId> = site.waiting.iter().copied().filter(|id| *id != old).collect();
    let new = match (asked, &waiting[..]) {
        (Some(new), _) | (None, &[new]) => new,
        (None, []) => return Ok(None),
        (None, _) => return Err(Refusal::SeveralNew(list(state, &waiting))),
    };
    let node = state.node(new).ok_or_else(|| Refusal::UnknownNode(new.to_string()))?;
    if new == old {
        return Err(Refusal::SameBox);
    }
    if state.is_retired(new) {
        return Err(Refusal::Retired(name_of(state, new)));
    }
    let own_volumes = state.volumes_of_node(new).filter(|volume| volume.is_per_node() && !volume.is_deleted());
    let mut sites = own_volumes.filter_map(|volume| volume.site.as_deref()).chain(node.site());
    match sites.find(|other| **other != *site.name) {
        Some(other) => Err(Refusal::OtherSite { node: name_of(state, new), site: other.into() }),
        None => Ok(Some(new)),
    }
}

fn list(state: &State, nodes: &[NodeId]) -> String {
    nodes.iter().map(|id| name_of(state, *id)).collect::<Vec<_>>().join(", ")
}

/// The row that starts the replacement. The old box goes on until its volumes have left, also if it is offline now.
pub(super) fn start(state: &State, site: &Site, plan: &ReplacementPlan, consent: Consent, now: Timestamp) -> Result<Site, Refusal> {
    let mut from_backups = BTreeSet::<VolumeId>::new();
    let mut given_up = BTreeSet::<VolumeId>::new();
    for (volume, source) in &plan.volumes {
        match source {
            DataSource::OldBox => {}
            DataSource::Backup(_) if consent.backups => _ = from_backups.insert(volume.id),
            DataSource::Backup(_) => return Err(Refusal::NeedsBackups(volume.name.clone())),
            DataSource::Nothing if consent.empty => _ = given_up.insert(volume.id),
            DataSource::Nothing => return Err(Refusal::NeedsEmpty(volume.name.clone())),
        }
    }
    if let Some(volume) = plan.displaced.first()
        && !consent.deletion
    {
        return Err(Refusal::NeedsDeletion(volume.name.clone()));
    }
    let displaced = plan.displaced.iter().map(|volume| volume.id).collect();
    let was_assigned = is_assigned(state, plan.old, site) || site.replacement.as_ref().is_some_and(|running| running.was_assigned);
    let replacement = Replacement { new: plan.new, from_backups, given_up, displaced, was_assigned, ..Replacement::new(plan.old, now) };
    let mut next = Site { replacement: Some(replacement), ..site.clone() };
    next.waiting.extend(plan.new);
    Ok(next)
}
