//! Starts and cancels replacements for users, ends the wait of a box, and closes a site.

use super::{name_of, plan, write_of};
use crate::volumes::moves::{ATTEMPTS, cancellation, is_conflict};
use crate::volumes::restore_cancellation;
use crate::{Server, ServerError};
use pannier_model::site::Site;
use pannier_model::{NodeId, Volume};
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::requests::sites::{ChangeSite, ReplacementPlan, SiteAction, SiteChanged};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;

impl Server {
    pub(crate) async fn change_site(&self, request: ChangeSite) -> Result<SiteChanged, ServerError> {
        let mut attempt = 1;
        loop {
            match Box::pin(self.try_site_change(&request)).await {
                Err(ServerError::Rejected(rejection)) if is_conflict(&rejection) && attempt < ATTEMPTS => attempt += 1,
                result => return result,
            }
        }
    }

    async fn try_site_change(&self, request: &ChangeSite) -> Result<SiteChanged, ServerError> {
        self.raft().read_barrier(pannier_raft::Consistency::Lease).await?;
        let state = self.store().load();
        let now = Timestamp::now();
        let site = state.site(&request.site).ok_or(ServerError::NotFound("site not found".into()))?;
        if let Some(index) = self.written_before() {
            return Ok(SiteChanged { index, plan: remaining(&state, site) });
        }
        let (writes, plan) = match request.action {
            SiteAction::Progress => (Vec::new(), remaining(&state, site)),
            SiteAction::Check(boxes) => (Vec::new(), Some(plan::plan(&state, site, boxes).map_err(invalid)?)),
            SiteAction::Replace(boxes, consent) => {
                let plan = plan::plan(&state, site, boxes).map_err(invalid)?;
                let next = plan::start(&state, site, &plan, consent, now).map_err(invalid)?;
                (vec![write_of(next, now)], Some(plan))
            }
            SiteAction::Cancel => (cancel(&state, site, now)?, None),
            SiteAction::Close => (close(&state, site, now)?, None),
            SiteAction::Add { node, with_data } => (add(&state, site, node, with_data, now)?, None),
        };
        let index = if writes.is_empty() { state.index() } else { self.propose(Command::WriteObjects { writes }).await?.index };
        Ok(SiteChanged { index, plan })
    }
}

fn remaining(state: &State, site: &Site) -> Option<ReplacementPlan> {
    site.replacement.as_ref().map(|replacement| plan::between(state, site, replacement.old, replacement.new))
}

/// The old box works again, with the volumes that it still has. The new one goes on waiting.
pub(super) fn cancel(state: &State, site: &Site, now: Timestamp) -> Result<Vec<AnyWrite>, ServerError> {
    let replacement = site.replacement.as_ref().ok_or_else(|| invalid("no node of the site is being replaced"))?;
    let mut moves = Vec::new();
    let mut writes = Vec::new();
    for volume in state.data_of_site(&site.name).filter(|volume| volume.node == replacement.old) {
        moves.extend(state.moves_of_volume(volume.id).find(|row| row.is_active()).map(|row| row.number));
        writes.extend(restore_cancellation(state, volume, now));
    }
    moves.sort_unstable();
    moves.dedup();
    writes.extend(moves.into_iter().flat_map(|number| cancellation(state, number, now)));
    writes.push(write_of(state.without_replacement(site), now));
    Ok(writes)
}

pub(super) fn close(state: &State, site: &Site, now: Timestamp) -> Result<Vec<AnyWrite>, ServerError> {
    let name = quoted(&site.name);
    if site.replacement.is_some() {
        return Err(invalid(format!("a node is being replaced: wait for the end of that, or run `pannier site replace -cancel {name}`")));
    }
    let boxes = state.boxes_of_site(&site.name);
    if let Some(volume) = state.data_of_site(&site.name).find(|volume| !boxes.contains(&volume.node) && !state.is_retired(volume.node)) {
        return Err(invalid(format!(
            "{} has left the site with its volume {:?}: run `pannier node site -set {name} {}` first, or delete the volume",
            name_of(state, volume.node),
            volume.name,
            volume.node.short()
        )));
    }
    if boxes.is_empty() && site.retired.is_empty() {
        return Err(invalid("the site has no node and no data; it disappears when its deleted volumes are purged"));
    }
    let mut next = site.clone();
    for id in boxes {
        next.retire(id, now);
    }
    Ok(if next == *site { Vec::new() } else { vec![write_of(next, now)] })
}

pub(super) fn add(state: &State, site: &Site, id: NodeId, with_data: bool, now: Timestamp) -> Result<Vec<AnyWrite>, ServerError> {
    let node = state.node(id).ok_or(ServerError::NotFound("node not found".into()))?;
    let name = name_of(state, id);
    let site_name = quoted(&site.name);
    if node.site() != Some(&*site.name) || state.is_retired(id) {
        return Err(invalid(format!("{name} is not a node of the site: run `pannier node site -set {site_name} {}` first", id.short())));
    }
    if site.replacement.as_ref().is_some_and(|replacement| replacement.includes(id)) {
        return Err(invalid(format!(
            "{name} is part of a replacement: wait for its end, or run `pannier site replace -cancel {site_name}`"
        )));
    }
    let mut writes: Vec<AnyWrite> = Vec::new();
    for volume in state.volumes_of_node(id).filter(|volume| !volume.is_deleted() && volume.is_foreign_to(node)) {
        if !with_data {
            return Err(invalid(state.describe_site_wait(node).unwrap_or_default()));
        }
        let owned = Volume { site: Some(site.name.clone()), modify_time: now, ..Volume::clone(volume) };
        writes.push(Write::put(owned).if_index(Some(volume.modify_index)).into());
    }
    let mut next = site.clone();
    if next.waiting.remove(&id) {
        writes.push(write_of(next, now));
    }
    Ok(writes)
}

fn invalid(problem: impl std::fmt::Display) -> ServerError {
    ServerError::Invalid(vec![problem.to_string()])
}
