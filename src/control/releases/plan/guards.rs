//! Refuses changes that endanger data, or that could never finish.

use std::collections::BTreeSet;
use std::fmt;

use super::{Draft, Refusal};
use crate::data_moves::{DataDestination, data_moves, mounts};
use crate::{Change, DeployedJob, SubmittedJob};
use pannier_model::project::Defaults;
use pannier_model::volume::Generation;
use pannier_model::{Job, TaskGroup, Text};

/// A fixed port that one service gives up and another one takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortMove {
    pub port: u16,
    pub from: Text,
    pub to: Text,
}

impl fmt::Display for PortMove {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "  {} from {} to {}", self.port, self.from, self.to)
    }
}

impl Draft<'_> {
    /// The services would get another job, so all their containers would stop at once and leave their data behind.
    fn moves_to_or_from_sites(&self) -> bool {
        let old = self.deployed.running().map(|running| &*running.job);
        let all: Vec<&Job> = old.chain(self.jobs.iter().map(|submitted| &submitted.job)).collect();
        all.iter().any(|job| job.is_project_at_sites()) && all.iter().any(|job| job.key == self.deployed.key)
    }

    pub(super) fn refusals(&self) -> Vec<Refusal> {
        let mut refusals = Vec::from_iter(self.live_copy());
        if self.moves_to_or_from_sites() {
            refusals.push(Refusal::SitesChange);
        }
        for SubmittedJob { job, .. } in &self.jobs {
            let Some(current) = self.deployed.job(&job.key.id) else { continue };
            if !self.submission.switches_volumes {
                refusals.extend(other_volumes(&current.job, job));
                refusals.extend(moved_binds(&current.job, job, &self.submission.change));
            }
            let blocked = blocked_moves(current, job);
            if !blocked.is_empty() {
                refusals.push(Refusal::PortCycle(blocked));
            }
            if let Change::Files(files) = &self.submission.change
                && files.only_adds
                && !current.job.stop
            {
                refusals.extend(affected_service(&current.job, job, files.removes_orphans).map(Refusal::NotOnlyAdditions));
            }
        }
        refusals
    }
}

/// The paths at which a service writes to one volume now, and would get another.
fn other_volumes(old: &Job, new: &Job) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    for (former, group) in old.groups.iter().filter_map(|former| Some((former, new.group(&former.name)?))) {
        for (path, old) in mounts(former).filter(|(_, request)| request.writes()) {
            let is_other = |source: &str| *source != *old.source && !Generation::of(source).is_renewal_of(Generation::of(&old.source));
            if let Some((_, new)) = mounts(group).find(|(other, new)| *other == path && is_other(&new.source)) {
                let service = group.name.clone();
                refusals.push(Refusal::OtherVolume { service, path: path.clone(), old: old.source.clone(), new: new.source.clone() });
            }
        }
    }
    refusals
}

/// The moves between a volume and a path of the node that leave the data behind.
fn moved_binds(old: &Job, new: &Job, change: &Change) -> Vec<Refusal> {
    // A rollback sends the files as they were at that time.
    let sends_present_files = matches!(change, Change::Files(_)) && Defaults::of_job(old) == Defaults::of_job(new);
    let mut refusals = Vec::new();
    for moved in data_moves(old, new) {
        let (from, to) = match moved.destination {
            DataDestination::FilledVolume if sends_present_files => continue,
            DataDestination::FilledVolume | DataDestination::Volume => (Text::from(moved.node_path), moved.volume.clone()),
            DataDestination::NodePath => (moved.volume.clone(), Text::from(moved.node_path)),
        };
        refusals.push(Refusal::OtherVolume { service: moved.service.clone(), path: moved.target.clone(), old: from, new: to });
    }
    refusals
}

/// A deployed service that `new` removes, or gives another place, schedule or `meta`. Its group itself is copied as it is.
fn affected_service(old: &Job, new: &Job, removes_orphans: bool) -> Option<Text> {
    // The first bind of a directory ties the project to the node on which it runs.
    let has_binds = new.groups.iter().flat_map(|group| &group.tasks).any(|task| !task.node_mounts().is_empty());
    let is_tied = has_binds && old.constraints.iter().all(|constraint| new.constraints.contains(constraint));
    let keeps_place = (is_tied || old.constraints == new.constraints) && old.datacenters == new.datacenters;
    let stays = keeps_place && old.periodic == new.periodic && old.instance_meta().eq(new.instance_meta());
    let is_removed = |group: &TaskGroup| !removes_orphans && new.group(&group.name).is_none();
    old.groups.iter().find(|group| !group.run_once && (!stays || is_removed(group))).map(|group| group.name.clone())
}

/// The moves whose services would wait for each other. An old container stops only when its replacement has a place, and that needs its
/// ports and the new versions of its dependencies.
fn blocked_moves(current: &DeployedJob, new: &Job) -> Vec<PortMove> {
    let moves = port_moves(current, new);
    let is_blocked = |PortMove { from, to, .. }: &&PortMove| {
        let mut awaited = BTreeSet::new();
        let mut open = vec![from];
        while let Some(service) = open.pop() {
            let dependencies = new.group(service).into_iter().flat_map(|group| &group.depends_on).map(|needed| &needed.group);
            let holders = moves.iter().filter(|other| other.to == *service).map(|other| &other.from);
            open.extend(dependencies.chain(holders).filter(|next| awaited.insert(*next)));
        }
        awaited.contains(to)
    };
    moves.iter().filter(is_blocked).cloned().collect()
}

fn port_moves(current: &DeployedJob, new: &Job) -> Vec<PortMove> {
    // Replicas that spread may find the port free on another node.
    let groups = || new.groups.iter().filter(|group| !group.any_node && group.count > 0);
    let former_ports = |group: &TaskGroup| current.job.group(&group.name).map(fixed_ports).unwrap_or_default();
    let live = || current.containers.iter().filter(|container| container.is_live && container.version == current.job.version);
    let mut moves = Vec::new();
    for holder in groups().filter(|group| live().any(|container| container.service == group.name)) {
        for port in &former_ports(holder) - &fixed_ports(holder) {
            let takes = |group: &&TaskGroup| fixed_ports(group).contains(&port) && !former_ports(group).contains(&port);
            moves.extend(groups().filter(takes).map(|taker| PortMove { port, from: holder.name.clone(), to: taker.name.clone() }));
        }
    }
    moves
}

pub(super) fn fixed_ports(group: &TaskGroup) -> BTreeSet<u16> {
    group.ports().filter_map(|port| port.static_port).collect()
}
