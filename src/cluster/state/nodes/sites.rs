//! Queries about sites, their boxes and their volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::{Change, State};
use pannier_model::security::Identity;
use pannier_model::site::Site;
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{Allocation, TaskRunState};
use pannier_model::{Job, Node, NodeId, NodeStatus, Text, Volume, VolumeId};
use pannier_util::shell::quoted;

/// The backup that a box makes after its site was closed and its tasks have stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FinalBackup {
    AwaitsBox,
    AwaitsStop,
    /// It starts now, or is in progress.
    Due,
    /// It is repeated.
    Failed,
    Saved,
}

/// It is updated together with the rows, and no snapshot contains it.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct SiteIndex {
    volumes: OrdSet<(Text, VolumeId)>,
    /// With the site that has retired the box. A node may change its label, but that does not bring it back.
    retired: OrdMap<NodeId, Text>,
    pub(crate) waiting: OrdSet<NodeId>,
}

impl SiteIndex {
    pub(crate) fn of(state: &State) -> Self {
        let mut index = Self::default();
        state.volumes().for_each(|volume| index.add_volume(volume));
        state.objects::<Site>().for_each(|site| index.add_site(site));
        index
    }

    pub(crate) fn note(&mut self, change: &Change) {
        if let Some(change) = change.of_object::<Volume>() {
            if let Some(volume) = change.before
                && let Some(site) = &volume.site
            {
                self.volumes.remove(&(site.clone(), volume.id));
            }
            change.after.into_iter().for_each(|volume| self.add_volume(volume));
        }
        if let Some(change) = change.of_object::<Site>() {
            if let Some(site) = change.before {
                site.retired.keys().for_each(|node| _ = self.retired.remove(node));
                site.waiting.iter().for_each(|node| _ = self.waiting.remove(node));
            }
            change.after.into_iter().for_each(|site| self.add_site(site));
        }
    }

    fn add_volume(&mut self, volume: &Volume) {
        self.volumes.extend(volume.site.clone().map(|site| (site, volume.id)));
    }

    fn add_site(&mut self, site: &Site) {
        self.retired.extend(site.retired.keys().map(|node| (*node, site.name.clone())));
        self.waiting.extend(site.waiting.iter().copied());
    }
}

impl State {
    pub fn site(&self, name: &str) -> Option<&Arc<Site>> {
        self.named::<Site>(name)
    }

    /// Whether the node was replaced, or its site closed. It runs nothing, and keeps its data.
    pub fn is_retired(&self, node: NodeId) -> bool {
        self.volume_index.sites.retired.contains_key(&node)
    }

    pub fn site_that_retired(&self, node: NodeId) -> Option<&Arc<Site>> {
        self.site(self.volume_index.sites.retired.get(&node)?)
    }

    /// The nodes with the site's label or an assignment to it, without the retired ones. An assigned node may have no row.
    pub fn boxes_of_site(&self, site: &str) -> BTreeSet<NodeId> {
        let labelled = self.nodes().filter(|node| node.site() == Some(site)).map(|node| node.id);
        let assigned = self.security().sites.nodes.iter().filter(|(_, its)| ***its == *site).map(|(id, _)| *id);
        labelled.chain(assigned).filter(|id| !self.is_retired(*id)).collect()
    }

    /// Whether all boxes of the site are retired, those with its data included, and no other one is awaited.
    pub fn is_site_closed(&self, name: &str) -> bool {
        let Some(site) = self.site(name) else { return false };
        !site.retired.is_empty()
            && site.replacement.is_none()
            && self.data_of_site(name).all(|volume| self.is_retired(volume.node))
            && self.boxes_of_site(name).is_empty()
    }

    /// The backup that ends the service of a volume. `None` unless its site is closed, and it has a schedule of backups.
    pub fn final_backup(&self, volume: &Volume) -> Option<FinalBackup> {
        let site = self.site_that_retired(volume.node)?;
        let row = self.object::<Backups>(&BackupSubject::Volume(volume.id)).filter(|row| row.is_scheduled)?;
        if volume.is_deleted() || volume.path().is_none() || !self.is_site_closed(&site.name) {
            return None;
        }
        let closed_at = *site.retired.get(&volume.node)?;
        let was_tried = row.last_run.as_ref().is_some_and(|last| last.started_at >= closed_at);
        // A box that was offline at the closure still runs its tasks when it returns, although their allocations count as lost.
        let has_running_task = |row: &Allocation| row.task_states.values().any(|task| task.state == TaskRunState::Running);
        let is_written =
            || self.allocations_on_node(volume.node).any(|row| has_running_task(row) && self.requests_for(row, volume).next().is_some());
        Some(if was_tried && row.has_saved() {
            FinalBackup::Saved
        } else if !self.is_box_ready(volume.node) {
            FinalBackup::AwaitsBox
        } else if !self.volume_users(volume).is_empty() || is_written() {
            FinalBackup::AwaitsStop
        } else if was_tried {
            FinalBackup::Failed
        } else {
            FinalBackup::Due
        })
    }

    /// Whether a retired box may save the volume, because that is its final backup.
    pub fn is_final_backup_due(&self, volume: &Volume) -> bool {
        matches!(self.final_backup(volume), Some(FinalBackup::Due | FinalBackup::Failed))
    }

    /// Whether the volume needs no backups, because its site is closed, or its box has left the site and cannot run its jobs.
    pub fn is_out_of_service(&self, volume: &Volume) -> bool {
        if let Some(site) = self.site_that_retired(volume.node) {
            return self.is_site_closed(&site.name) && !self.is_final_backup_due(volume);
        }
        let has_left = volume.site.is_some() && volume.is_per_node() && self.node(volume.node).is_some_and(|node| node.site().is_none());
        has_left && self.jobs_of_volume(volume).into_iter().all(|job| job.is_project_at_sites())
    }

    /// The site whose replacement in progress has the node as its old box.
    pub(crate) fn site_that_replaces(&self, node: NodeId) -> Option<&Arc<Site>> {
        self.objects::<Site>().find(|site| site.replacement.as_ref().is_some_and(|replacement| replacement.old == node))
    }

    /// The node's volumes that a site other than `site` owns, without the deleted ones.
    pub(crate) fn volumes_of_other_sites<'a>(&'a self, node: NodeId, site: &'a str) -> impl Iterator<Item = &'a Arc<Volume>> {
        self.volumes_of_node(node).filter(move |volume| !volume.is_deleted() && volume.site.as_deref().is_some_and(|owner| owner != site))
    }

    /// Why the box cannot take its volumes along to the site `name`. It can if it is all that its former site has, and `name` has no data.
    pub(crate) fn obstacle_to_renaming(&self, id: NodeId, name: &str) -> Option<String> {
        let is_replacing = |site: &str| self.site(site).is_some_and(|row| row.replacement.is_some());
        if is_replacing(name) || self.data_of_site(name).next().is_some() {
            return Some(format!("the site {name} has data of its own"));
        }
        let has_other_box = |site: &&str| {
            let mut boxes = self.boxes_of_site(site).into_iter().chain(self.boxes_with_data(site));
            is_replacing(site) || boxes.any(|other| other != id)
        };
        let former: BTreeSet<&str> = self.volumes_of_other_sites(id, name).filter_map(|volume| volume.site.as_deref()).collect();
        former.into_iter().find(has_other_box).map(|site| format!("the site {site} has another node"))
    }

    /// Why an operator must not assign the node to the site `name` now, with the ways out.
    pub fn obstacle_to_assignment(&self, id: NodeId, name: &str) -> Option<String> {
        if let Some(site) = self.site_that_replaces(id) {
            let site = quoted(&site.name);
            return Some(format!("the node is being replaced: wait for the end of that, or run `pannier site replace -cancel {site}`"));
        }
        let would_stop = |volume: &&Arc<Volume>| volume.is_per_node() && self.volume_users(volume).iter().any(|user| !user.is_terminal());
        let volume = self.volumes_of_other_sites(id, name).find(would_stop)?;
        let obstacle = self.obstacle_to_renaming(id, name)?;
        Some(format!(
            "the tasks that use the volume {:?} would stop: it cannot go along with the node, because {obstacle}. Give the data to another \
             node first with `pannier site replace -old {node} {}`. Or stop these tasks, assign the node, and then keep the data with \
             `pannier site add -with-data {} {node}`, or delete the volume",
            volume.name,
            quoted(volume.site.as_deref().unwrap_or_default()),
            quoted(name),
            node = id.short()
        ))
    }

    /// Whether no empty volume is made on the node, because its site has data on another box.
    pub fn is_waiting_for_data(&self, node: NodeId) -> bool {
        self.volume_index.sites.waiting.contains(&node)
    }

    /// The volumes that a site owns, deleted ones included.
    pub fn volumes_of_site(&self, site: &str) -> impl Iterator<Item = &Arc<Volume>> + use<'_> {
        let site = Text::from(site);
        let rows = self.volume_index.sites.volumes.range((site.clone(), VolumeId(0))..=(site, VolumeId(u128::MAX)));
        rows.filter_map(|(_, id)| self.volume(*id))
    }

    /// The site's volumes that have data. One with a unique name no longer counts once an operator has moved it out of the site.
    pub fn data_of_site(&self, site: &str) -> impl Iterator<Item = &Arc<Volume>> + use<'_> {
        self.volumes_of_site(site).filter(|volume| {
            let is_there = volume.is_per_node() || self.node(volume.node).is_none_or(|node| node.site() == volume.site.as_deref());
            is_there && !volume.is_deleted() && volume.path().is_some()
        })
    }

    pub fn boxes_with_data(&self, site: &str) -> BTreeSet<NodeId> {
        self.data_of_site(site).map(|volume| volume.node).collect()
    }

    /// Whether the cluster knows the node's key, so that the node can return without a token. The node of a server has none.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.security().members.contains_key(&Identity::client(node))
    }

    pub fn is_node_revoked(&self, node: NodeId) -> bool {
        !self.security().admits(&Identity::client(node))
    }

    /// Whether the node is known to work. A box that has just died is only suspect, and one that was just revoked still has its status.
    pub fn is_box_ready(&self, node: NodeId) -> bool {
        !self.is_node_revoked(node)
            && self.node(node).is_some_and(|node| node.status == NodeStatus::Ready && !node.is_suspect && !node.is_awaited())
    }

    /// Whether the box works, and works for this site.
    pub fn serves_site(&self, node: NodeId, site: &str) -> bool {
        self.is_box_ready(node) && !self.is_retired(node) && self.node(node).is_some_and(|node| node.site() == Some(site))
    }

    /// The row after its replacement was broken off. The old box makes no empty volumes in the place of those that have left it.
    pub fn without_replacement(&self, site: &Site) -> Site {
        let mut next = site.clone();
        let Some(replacement) = next.replacement.take() else { return next };
        next.retired.remove(&replacement.old);
        let is_member = self.node(replacement.old).is_some_and(|node| node.site() == Some(&*site.name));
        if is_member && replacement.new.is_some_and(|new| self.boxes_with_data(&site.name).contains(&new)) {
            next.waiting.insert(replacement.old);
        }
        next
    }

    /// Whether the job cannot run on the node, because a volume of the node's site is not there, or belongs to another site.
    pub fn lacks_site_data(&self, job: &Job, node: &Node) -> bool {
        let mut requests = job.groups.iter().flat_map(|group| group.volumes.values()).filter(|request| request.create);
        requests.any(|request| {
            let mut local = self.volumes_of_node(node.id).filter(|volume| !volume.is_deleted() && volume.namespace == job.key.namespace);
            match local.find(|volume| request.names(&volume.name)) {
                Some(volume) => volume.is_foreign_to(node),
                None => self.is_waiting_for_data(node.id),
            }
        })
    }

    /// Why the node runs no work with the volumes of its site, and what an operator can do. `None` if nothing keeps it from that.
    pub fn describe_site_wait(&self, node: &Node) -> Option<String> {
        let name = node.site()?;
        let site = quoted(name);
        let id = node.id.short();
        let mut volumes = self.volumes_of_node(node.id).filter(|volume| !volume.is_deleted());
        if let Some(volume) = volumes.find(|volume| volume.is_foreign_to(node))
            && !self.is_retired(node.id)
        {
            let owner = volume.site.as_deref().unwrap_or_default();
            return Some(format!(
                "{} is in the site {name}, but its volume {:?} has the data of the site {owner}. Give that to another node with `pannier \
                 site replace {}`, delete it with `pannier volume delete -purge {}`, or use it here with `pannier site add -with-data \
                 {site} {id}`",
                node.name,
                volume.name,
                quoted(owner),
                volume.id.short()
            ));
        }
        let row = self.site(name).filter(|row| row.waiting.contains(&node.id))?;
        Some(match row.replacement.as_ref().filter(|replacement| replacement.includes(node.id)) {
            Some(replacement) => {
                let problem = replacement.problem.as_ref().map(|problem| format!(": {problem}")).unwrap_or_default();
                format!("{} waits for the replacement of a node of the site {name}{problem}. See `pannier site status {site}`", node.name)
            }
            None => format!(
                "{} waits for the data of the site {name}, which is on another node. `pannier site replace {site}` brings it there; \
                 `pannier site add {site} {id}` starts the node with empty volumes",
                node.name
            ),
        })
    }
}
