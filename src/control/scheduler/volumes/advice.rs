//! Tells users why an instance waits for a volume, and what they can do. No advice leads to an empty volume without saying so.

use std::sync::Arc;

use super::JobVolumes;
use super::check::{Obstacle, VolumeCheck};
use crate::feasibility::MISSING_VOLUMES;
use crate::packing::Fleet;
use crate::view::StateView;
use pannier_model::plan::{Missing, PlacementMetrics};
use pannier_model::volume::{RECOVERABLE_FOR, VolumeOperation};
use pannier_model::volume_access::{NamedVolumes, Refusal, VolumeUse};
use pannier_model::{NodeStatus, Text, Volume};
use pannier_util::shell::quoted;

/// Why an instance waits, whatever the other nodes are like.
struct Wait {
    reason: String,
    ways_out: Vec<String>,
}

impl Wait {
    fn record(self, metrics: &mut PlacementMetrics) {
        let reason = Text::from(self.reason);
        // `job run`, `job plan` and Nomad's clients show only these counts.
        if let Some(nodes) = metrics.constraint_filtered.remove(MISSING_VOLUMES) {
            metrics.constraint_filtered.insert(reason.clone(), nodes);
        }
        metrics.missing = vec![Missing { class: Text::default(), nodes: 1, what: reason }];
        metrics.changes = self.ways_out.into_iter().map(Text::from).collect();
    }
}

impl JobVolumes<'_> {
    /// Completes the metrics of an instance that found no place.
    pub fn explain(&self, fleet: &Fleet, check: &VolumeCheck<'_>, metrics: &mut PlacementMetrics) {
        let away = check.bound_volumes().find_map(|volume| wait_for_node(self.view, volume));
        if let Some(wait) = away.or_else(|| self.wait_on_suitable_node(fleet, check)) {
            wait.record(metrics);
        } else if let Some(volume) = check.bound_volumes().next() {
            let (name, node) = (&volume.name, node_name(self.view, volume));
            let advice = format!("it can only run on {node}, which has volume {name:?}: `pannier volume move {name} NODE` moves that");
            metrics.changes.push(advice.into());
        }
    }

    /// The wait on the first node that has the volumes or could make them, if no such node is free of obstacles.
    fn wait_on_suitable_node(&self, fleet: &Fleet, check: &VolumeCheck<'_>) -> Option<Wait> {
        let mut suitable = fleet.placeable().filter(|ord| !check.excludes(fleet.node(*ord))).map(|ord| check.obstacle(fleet, ord));
        let Some(first) = suitable.next() else {
            let mut uses = check.uses.iter().filter(|(_, named)| named.live().next().is_none());
            return uses.find_map(|(wanted, named)| {
                self.wait(wanted, named, &Refusal::Deleted(Arc::clone(named.volumes.iter().find(|volume| volume.is_recoverable())?)))
            });
        };
        match first.filter(|_| suitable.all(|obstacle| obstacle.is_some()))? {
            Obstacle::Refused(position, refusal) => self.wait(&check.uses[position].0, &check.uses[position].1, &refusal),
            Obstacle::Quota(reason) => Some(Wait { reason, ways_out: vec!["change the volume's `capacity`, or the quota".to_owned()] }),
            Obstacle::Disk(_) | Obstacle::Sharing | Obstacle::Awaited => None,
        }
    }

    fn wait(&self, wanted: &VolumeUse<'_>, named: &NamedVolumes, refusal: &Refusal) -> Option<Wait> {
        let name = &named.name;
        let ways_out = match refusal {
            Refusal::Absent | Refusal::ReadOnly | Refusal::Elsewhere(_) | Refusal::NoPlugin => return None,
            Refusal::Deleted(volume) => {
                let (id, until) = (volume.id.short(), (volume.deleted_at? + RECOVERABLE_FOR).rfc3339());
                let afterwards = if wanted.request.create { "; the job then starts with an empty volume" } else { "" };
                vec![
                    format!("get the data back, until {until}: `pannier volume recover {id}`"),
                    format!("remove the data for good: `pannier volume delete -purge {id}`{afterwards}"),
                ]
            }
            Refusal::Configured(node) => vec![
                format!("leave out `create`, to use the data on {node}"),
                "choose another `source`, to start with an empty volume".to_owned(),
            ],
            Refusal::Held(volume) if volume.conflict.is_some() => vec![format!("`pannier volume status {name}` lists its copies")],
            Refusal::Held(_) => vec![format!("wait: the instance starts afterwards; `pannier volume status {name}` shows the progress")],
            Refusal::Unavailable(volume) if volume.path().is_some() => {
                let repair = format!("bring the data back on {}", node_name(self.view, volume));
                [repair].into_iter().chain(recover(self.view, volume)).collect()
            }
            Refusal::Unavailable(volume) => {
                vec![format!("remove the cause, then `pannier volume delete {}`: the volume never had data", volume.id.short())]
            }
            Refusal::Mode(volume) => {
                let modes = volume.capabilities.iter().map(|offered| (offered.access_mode.name(), offered.attachment_mode.name()));
                modes.map(|(access, attachment)| format!("use access_mode = {access:?} and attachment_mode = {attachment:?}")).collect()
            }
            Refusal::InUse(writer) => vec![
                format!("wait until {writer} has ended"),
                "give all writers access_mode = \"single-node-multi-writer\", if they can share the files".to_owned(),
            ],
            Refusal::AwaitsSiteData | Refusal::OtherSite => vec!["`pannier status` names the node and the commands".to_owned()],
            Refusal::Claimed(_) => vec![
                format!("another volume named {name:?} on another node: `pannier volume create`"),
                "release the claim: `pannier volume claim list`, `pannier volume claim delete ID`".to_owned(),
            ],
        };
        Some(Wait { reason: problem(wanted, name, refusal), ways_out })
    }
}

impl VolumeCheck<'_> {
    /// The volumes for which the instance has no alternative.
    pub fn bound_volumes(&self) -> impl Iterator<Item = &Arc<Volume>> {
        self.uses.iter().filter(|(wanted, _)| !wanted.is_per_node()).filter_map(|(wanted, named)| {
            let only = named.live().next().filter(|_| named.live().nth(1).is_none());
            named.claimed_by(wanted).or(only).filter(|volume| !volume.is_deleted())
        })
    }
}

/// A refusal as text for users.
pub fn problem(wanted: &VolumeUse<'_>, name: &str, refusal: &Refusal) -> String {
    match refusal {
        Refusal::Absent | Refusal::ReadOnly | Refusal::Elsewhere(_) => format!("volume {name}"),
        Refusal::NoPlugin => format!("volume plugin {}", wanted.request.plugin()),
        Refusal::Deleted(_) => format!("volume {name:?} was deleted, and its data can still be recovered"),
        Refusal::Configured(node) => format!("volume {name:?} is not created, because the configuration of {node} has one of this name"),
        Refusal::Held(volume) => match &volume.conflict {
            // This text is stored with the evaluation. The copy to adopt may change with the next report of a node.
            Some(_) => format!("volume {name:?} is unavailable: the cluster's state does not match its copies"),
            None => format!("volume {name:?} is held for a {}", volume.operation.map_or("while", VolumeOperation::name)),
        },
        Refusal::Unavailable(volume) => {
            format!("volume {name:?} is unavailable: {}", volume.status.problem().map_or("", |problem| problem))
        }
        Refusal::Mode(_) => format!("volume {name:?} does not allow this access mode"),
        Refusal::InUse(writer) => format!("volume {name:?} allows one writer, and {writer} writes to it"),
        Refusal::AwaitsSiteData => format!("volume {name:?} is not created on a node that waits for the data of its site"),
        Refusal::OtherSite => format!("volume {name:?} has the data of another site"),
        Refusal::Claimed(instance) => format!("volume {name:?} is claimed by {}[{instance}]", wanted.group),
    }
}

/// Completes the metrics if the volume's node does not answer, and returns whether that is so. Such a volume cannot be moved.
pub fn explain_absent_node(view: &dyn StateView, volume: &Volume, metrics: &mut PlacementMetrics) -> bool {
    let is_absent = view.node(volume.node).is_none_or(|node| node.status != NodeStatus::Ready);
    let Some(wait) = wait_for_node(view, volume).filter(|_| is_absent) else { return false };
    wait.record(metrics);
    true
}

/// The wait for the volume's node, if that takes no allocations.
fn wait_for_node(view: &dyn StateView, volume: &Volume) -> Option<Wait> {
    let (name, node_name, id) = (&volume.name, node_name(view, volume), volume.node.short());
    let node = view.node(volume.node);
    if node.as_ref().is_some_and(|node| node.is_placeable()) {
        return None;
    }
    let moved = format!("move the data: `pannier volume move {name} NODE`");
    let (condition, ways_out) = match node {
        // The node of a volume that is being moved away does not matter.
        Some(node) if node.status == NodeStatus::Ready && volume.operation == Some(VolumeOperation::Move) => {
            ("is handing it over".to_owned(), vec![format!("wait: `pannier volume status {name}` shows the progress of the move")])
        }
        Some(node) if node.status == NodeStatus::Ready && view.is_retired(node.id) => ("is retired".to_owned(), vec![moved]),
        Some(node) if node.status == NodeStatus::Ready && node.drain.is_some() => {
            ("is being drained".to_owned(), vec![moved, format!("end the drain: `pannier node drain -disable {id}`")])
        }
        Some(node) if node.status == NodeStatus::Ready => {
            ("is ineligible".to_owned(), vec![moved, format!("make it eligible again: `pannier node eligibility -enable {id}`")])
        }
        node => {
            let is_dead = node.as_ref().is_none_or(|node| node.status == NodeStatus::Down);
            let status = node.map_or("gone", |node| node.status.name());
            (format!("is {status}"), ways_without_node(view, volume, is_dead))
        }
    };
    Some(Wait { reason: format!("volume {name:?} is on {node_name}, which {condition}"), ways_out })
}

/// The ways out while the volume's node does not answer, those that keep all data first.
fn ways_without_node(view: &dyn StateView, volume: &Volume, is_dead: bool) -> Vec<String> {
    let node = node_name(view, volume);
    let adoption = view.adoption_advice(volume);
    let may_be_lost = is_dead && adoption.is_none();
    let mut ways_out: Vec<String> = adoption.into_iter().collect();
    if !view.is_revoked(volume.node) {
        ways_out.push(format!("wait, or bring {node} back: the volume then keeps all its data"));
    } else if ways_out.is_empty() {
        ways_out
            .push(format!("{node} was revoked; to keep the data, run `pannier node reset-identity` there, then `pannier volume adopt`"));
    }
    if let Some(advice) = view.fallback_advice(volume).or_else(|| replace_box(view, volume)).or_else(|| restore(view, volume)) {
        ways_out.push(advice);
    } else if may_be_lost {
        ways_out.push(give_up(volume));
    }
    ways_out
}

/// The advice to use the newest data apart from the volume's own copy.
fn recover(view: &dyn StateView, volume: &Volume) -> Option<String> {
    view.fallback_advice(volume).or_else(|| restore(view, volume))
}

/// The advice for a site's volume whose box does not answer. One that an operator has moved out of its site is restored as any other.
fn replace_box(view: &dyn StateView, volume: &Volume) -> Option<String> {
    let is_there = volume.is_per_node() || view.node(volume.node).is_none_or(|node| node.site() == volume.site.as_deref());
    if !is_there {
        return None;
    }
    let site = quoted(volume.site.as_ref()?);
    let data = view.last_backup(volume.id).map_or_else(|| "no backup".to_owned(), |time| format!("a backup of {}", time.rfc3339()));
    Some(format!("if the node is lost, replace it; the volume has {data}: `pannier site replace {site}`"))
}

/// The advice to restore the newest backup, if there is one.
fn restore(view: &dyn StateView, volume: &Volume) -> Option<String> {
    let (time, name) = (view.last_backup(volume.id)?.rfc3339(), &volume.name);
    let site = volume.site.as_ref().map(|site| format!(" -site {}", quoted(site))).unwrap_or_default();
    Some(format!("restore the backup of {time}, without what was written since: `pannier volume restore{site} {name}`"))
}

/// The advice for a volume without a backup on a dead node.
fn give_up(volume: &Volume) -> String {
    format!(
        "the volume has no backup; if the machine is lost, give up its data for good: `pannier volume delete -force -purge {}`. \
         A Compose project, or a job with `create = true`, then starts with an empty volume",
        volume.id.short()
    )
}

fn node_name(view: &dyn StateView, volume: &Volume) -> String {
    view.node(volume.node).map_or_else(|| format!("node {}", volume.node.short()), |node| node.name.to_string())
}
