//! Finds the rows that refer to a namespace by its name. A new table with such rows needs a line here.

use std::collections::BTreeSet;

use crate::garbage::collector::MAX_COLLECTED;
use pannier_model::acl::AclPolicy;
use pannier_model::alert::{AlertChannel, AlertTarget, Silence};
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::job_keys::JobKeys;
use pannier_model::log_settings::LogSettings;
use pannier_model::namespace::Namespace;
use pannier_model::project::ProjectRecord;
use pannier_model::project_release::ProjectRelease;
use pannier_model::pushed_image::PushedImage;
use pannier_model::restart::Restart;
use pannier_model::run_archive::StoredInput;
use pannier_model::source::Source;
use pannier_model::volume_copy::NodeCopies;
use pannier_model::volume_move::VolumeMove;
use pannier_model::{JobKey, JobStatus, Text};
use pannier_state::command::Collected;
use pannier_state::objects::{AnyWrite, Listed, Object as _, Write};
use pannier_state::volume_copies::ListedCopy;
use pannier_state::{Command, Rejection, State};
use pannier_util::clock::Timestamp;

/// Limits the size of a log entry.
const MAX_WRITES: usize = 1000;

/// Refuses while the namespace has data or settings, which only a person may delete.
pub(super) fn check_deletion(state: &State, name: &Text) -> Result<(), Rejection> {
    // The state answers for a missing namespace, because it recognizes a repeated request.
    let Some(namespace) = state.namespace(name) else { return Ok(()) };
    namespace.check_delete(state)?;
    let found = [idle_jobs(state, name), sources(state, name), settings(state, name), volume_copies(state, name)].concat();
    if found.is_empty() { Ok(()) } else { Err(Rejection::NamespaceInUse { name: name.clone(), what: found.join(", ").into() }) }
}

/// Refuses while an earlier namespace has left something that [`removals`] does not remove at once. Settings do not count, because they
/// can be made in advance. Neither do copies of volumes: after the loss of the state, their adoption needs the namespace.
pub(super) fn check_creation(state: &State, name: &Text) -> Result<(), Rejection> {
    if state.has_namespace(name) {
        return Ok(());
    }
    let mut found = sources(state, name);
    found.extend(idle_jobs(state, name));
    found.extend(live_content(state, name));
    if state.objects::<PushedImage>().any(|image| image.namespace == *name) {
        found.push("pushed images (try again when their nodes have removed them)".to_owned());
    }
    if found.is_empty() {
        return Ok(());
    }
    Err(Rejection::ObjectCheckFailed(format!("the deleted namespace {name:?} still has {}", found.join(", ")).into()))
}

/// What still runs in a deleted namespace, or was written to it during its deletion.
fn live_content(state: &State, name: &Text) -> Option<String> {
    let deleted = Namespace { name: name.clone(), ..Namespace::default() };
    if let Err(Rejection::NamespaceInUse { what, .. }) = deleted.check_delete(state) {
        return Some(format!("{what} (remove them first)"));
    }
    let running = state.allocations().find(|row| row.job.key.namespace == *name && row.occupies())?;
    Some(format!("the allocation {} (try again when it has stopped)", running.id.short()))
}

fn with_command(noun: &str, name: &str, command: &str) -> String {
    format!("the {noun} {name:?} (`pannier {command} {name}` removes it)")
}

/// Services without instances count as dead. They are not history, because nobody has stopped them.
fn idle_jobs(state: &State, name: &Text) -> Vec<String> {
    let command = format!("job stop -namespace {name}");
    let dead = state.jobs().filter(|job| job.key.namespace == *name && job.status == JobStatus::Dead);
    dead.filter(|job| !job.stop && !job.job_type.is_batch()).map(|job| with_command("job", &job.key.id, &command)).collect()
}

fn sources(state: &State, name: &Text) -> Vec<String> {
    let command = format!("source delete -namespace {name}");
    let own = state.objects::<Source>().filter(|source| source.namespace == *name);
    own.map(|source| with_command("source", &source.name, &command)).collect()
}

/// The settings that would give permissions to the jobs of a new namespace, or send its alerts and logs to the former team.
fn settings(state: &State, name: &Text) -> Vec<String> {
    let mut found = Vec::new();
    for policy in state.objects::<AclPolicy>() {
        if policy.workloads.as_ref().is_some_and(|workloads| workloads.namespace == *name) {
            found.push(with_command("attached policy", &policy.name, "acl policy delete"));
        }
    }
    for channel in state.objects::<AlertChannel>() {
        if channel.filter.namespace == *name || matches!(&channel.target, AlertTarget::Job(job) if job.namespace == *name) {
            found.push(with_command("alert channel", &channel.name, "alert channel remove"));
        }
    }
    for silence in state.objects::<Silence>().filter(|silence| silence.filter.namespace == *name) {
        found.push(with_command("silence", &silence.id, "alert silence remove"));
    }
    for sink in state.objects::<LogSettings>().flat_map(|row| &row.sinks).filter(|sink| sink.namespace == *name) {
        found.push(with_command("log sink", &sink.name, "log sink remove"));
    }
    found
}

/// The data on nodes that a new namespace could adopt or export.
fn volume_copies(state: &State, name: &Text) -> Vec<String> {
    let mut found = Vec::new();
    for list in state.objects::<NodeCopies>() {
        for listed in ListedCopy::all_of(list) {
            if !listed.is_discarded() && listed.copy.recorded().is_some_and(|volume| volume.namespace == *name) {
                found.push(format!("a copy of a volume on {} (`{}` removes it)", list.node_name, listed.command("discard")));
            }
        }
    }
    found
}

/// The commands that remove the history of a deleted namespace. There are none if the namespace exists.
pub(super) fn removals(state: &State, name: &Text) -> Vec<Command> {
    let mut commands = Vec::new();
    if state.has_namespace(name) {
        return commands;
    }
    // The holders remove an image that has no name and no user.
    let images = state.objects::<PushedImage>().filter(|image| image.namespace == *name);
    let mut writes: Vec<AnyWrite> = Vec::new();
    for image in images {
        let unwanted = PushedImage { names: Vec::new(), kept_until: Timestamp(0), ..PushedImage::clone(image) };
        writes.push(Write::put(unwanted).if_index(Some(image.modify_index)).into());
    }
    let collected = history_of_jobs(state, name);
    if collected != Collected::default() {
        commands.extend(collected.into_parts(MAX_COLLECTED).into_iter().map(|collected| Command::CollectGarbage { collected }));
    }
    let batches = state.batches().filter(|batch| batch.parent.namespace == *name);
    let keys: Vec<(Text, Text)> = batches.map(|batch| (name.clone(), batch.id.clone())).collect();
    commands.extend(keys.chunks(MAX_WRITES).map(|keys| Command::ForgetBatches { keys: keys.to_vec() }));
    writes.extend(deletions(state, |row: &ProjectRelease| row.project.namespace == *name));
    writes.extend(deletions(state, |row: &ProjectRecord| row.project.namespace == *name));
    writes.extend(deletions(state, |row: &Restart| row.job.namespace == *name));
    writes.extend(deletions(state, |row: &JobKeys| row.job.namespace == *name));
    writes.extend(deletions(state, |row: &HostMaintenance| row.namespace == *name));
    writes.extend(deletions(state, |row: &StoredInput| row.namespace == *name));
    writes.extend(deletions(state, |row: &VolumeMove| row.namespace == *name && !row.is_active() && row.is_cleaned_up));
    commands.extend(writes.chunks(MAX_WRITES).map(|writes| Command::WriteObjects { writes: writes.to_vec() }));
    commands
}

/// The rows of the namespace's jobs. A job that has not ended keeps all of its rows.
fn history_of_jobs(state: &State, name: &Text) -> Collected {
    let running = state.allocations().filter(|row| row.job.key.namespace == *name && row.occupies()).map(|row| &row.job.key);
    let live = state.jobs().filter(|job| job.key.namespace == *name && job.status != JobStatus::Dead).map(|job| &job.key);
    let kept: BTreeSet<&JobKey> = running.chain(live).collect();
    let is_removed = |key: &JobKey| key.namespace == *name && !kept.contains(key);
    Collected {
        jobs: state.jobs().filter(|job| is_removed(&job.key)).map(|job| job.key.clone()).collect(),
        evaluations: state.evaluations().filter(|row| is_removed(&row.job)).map(|row| row.id).collect(),
        allocations: state.allocations().filter(|row| is_removed(&row.job.key)).map(|row| row.id).collect(),
        deployments: state.deployments().filter(|row| is_removed(&row.job.key)).map(|row| row.id).collect(),
        ..Collected::default()
    }
}

fn deletions<T: Listed>(state: &State, is_removed: impl Fn(&T) -> bool) -> Vec<AnyWrite> {
    let mut writes = Vec::new();
    for row in state.objects::<T>() {
        if is_removed(row) {
            let (_, modify_index) = row.indexes();
            writes.push(Write::<T>::delete(row.key()).if_index(Some(modify_index)).into());
        }
    }
    writes
}
