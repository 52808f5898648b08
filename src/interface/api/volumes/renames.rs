//! Finds jobs that would start on an empty volume while their data stays in another one.
//!
//! A rename arrives as a removal and an addition, so an empty volume is reported if the same change leaves a volume with data. The
//! volumes of jobs outside of the change never count.
//!
//! A change leaves a volume when a file no longer names it, or when a source loses the file. A job that is added without such a removal is
//! a second installation, and gets its own empty volumes. `pannier apply` removes no job, so it stops for a lost file only if the directory
//! has another job of the source.

use std::collections::{BTreeMap, BTreeSet};

use crate::call::Call;
use pannier_auth::{Capability, Resource, authorize};
use pannier_gitops::plan::PROJECT_KEY;
use pannier_model::group::VolumeRequest;
use pannier_model::volume::Generation;
use pannier_model::{Job, JobKey, Text, Volume, VolumeId};
use pannier_state::State;

/// Jobs that are registered or removed together.
pub struct Change<'a> {
    call: &'a Call,
    before: &'a State,
    /// It also has the volumes that the change creates from files.
    after: &'a State,
    /// The volumes to which the registered jobs write.
    kept: BTreeSet<VolumeId>,
    /// The other volumes to which the jobs have written so far.
    left: BTreeMap<VolumeId, OldVolume<'a>>,
}

/// An empty volume of a change that leaves one with data.
pub struct Replacement {
    /// The name of the empty volume.
    pub volume: Text,
    /// It says how to keep the data.
    pub message: String,
}

/// A `volume` block.
#[derive(Clone, Copy)]
struct Use<'a> {
    job: &'a Job,
    request: &'a VolumeRequest,
}

#[derive(Clone, Copy)]
struct OldVolume<'a> {
    volume: &'a Volume,
    /// `None` if the job has been purged.
    writer: Option<Use<'a>>,
}

/// The warnings for a job that is submitted alone.
pub fn warnings(call: &Call, state: &State, job: &Job) -> BTreeSet<String> {
    let change = Change::new(call, state, state, &[job]);
    change.warnings(job, &change.replacements(job))
}

impl<'a> Change<'a> {
    pub fn new(call: &'a Call, before: &'a State, after: &'a State, jobs: &[&Job]) -> Self {
        let kept = jobs.iter().flat_map(|job| written_by(before, job)).map(|old| old.volume.id).collect();
        let mut change = Self { call, before, after, kept, left: BTreeMap::new() };
        for current in jobs.iter().filter_map(|job| before.job(&job.key)) {
            change.remove(current);
        }
        change
    }

    /// Notes that this version of a job ends. Returns the names of the volumes that it leaves.
    pub fn remove(&mut self, job: &'a Job) -> Vec<String> {
        let mut names = BTreeSet::new();
        for old in written_by(self.before, job).filter(|old| !self.kept.contains(&old.volume.id)) {
            names.insert(old.volume.name.to_string());
            self.left.insert(old.volume.id, old);
        }
        names.into_iter().collect()
    }

    pub fn replacements(&self, job: &Job) -> Vec<Replacement> {
        let mut seen = BTreeSet::new();
        uses(job)
            .filter(|new| self.starts_empty(*new) && seen.insert(&new.request.source))
            .filter_map(|new| self.replacement(new))
            .collect()
    }

    /// Without replacements, they name the volumes that the job just leaves, as when it goes back to an earlier one.
    pub fn warnings(&self, job: &Job, replacements: &[Replacement]) -> BTreeSet<String> {
        if !replacements.is_empty() {
            return replacements.iter().map(|found| found.message.clone()).collect();
        }
        let left = self.left.values().filter(|old| old.writer.is_some_and(|writer| writer.job.key == job.key));
        left.map(|old| format!("the job no longer writes to the volume {}, which keeps its data", old.volume.name)).collect()
    }

    fn starts_empty(&self, Use { job, request }: Use<'_>) -> bool {
        let is_same = |old: Use<'_>| (&old.request.source, old.request.per_alloc) == (&request.source, request.per_alloc);
        if self.before.job(&job.key).is_some_and(|current| !current.stop && uses(current).any(is_same)) {
            return false;
        }
        // A file may have made the volume in an earlier commit.
        let is_untouched = |volume: &Volume| {
            volume.creator.is_none()
                && self.call.api.server.volume_usage(volume.id) == Some(0)
                && self.before.jobs_of_volume(volume).is_empty()
        };
        let is_empty = |volume: &Volume| {
            volume.registered_path.is_none() && self.before.volume(volume.id).is_none_or(|known| !has_data(known) || is_untouched(known))
        };
        let mut volumes = self.after.volumes_for(&job.key.namespace, request).filter(|volume| !volume.is_deleted()).peekable();
        (request.create || volumes.peek().is_some()) && volumes.all(|volume| is_empty(volume))
    }

    fn replacement(&self, new: Use<'_>) -> Option<Replacement> {
        let mut candidates = self.candidates(new.job);
        // A renewal asks for an empty volume.
        candidates
            .retain(|old| uses(new.job).all(|own| !Generation::of(&own.request.source).is_renewal_of(Generation::of(&old.volume.name))));
        let names: BTreeSet<&str> = candidates.iter().map(|old| &*old.volume.name).collect();
        let fate = match names.len() {
            0 => return None,
            1 => "is no longer used",
            _ => "are no longer used",
        };
        let names = Vec::from_iter(names).join(", ");
        let settings: BTreeSet<String> = candidates.iter().map(|old| old.setting(new)).collect();
        let settings = Vec::from_iter(settings).join(" or ");
        let advice = if new.job.meta.contains_key(PROJECT_KEY) { "declare the volume under `volumes` with" } else { "write" };
        let VolumeRequest { name, source, create, .. } = new.request;
        let verb = if *create { "creates" } else { "uses" };
        let mut message =
            format!("volume {name:?}: {verb} the empty volume {source}; {names} {fate}. To go on with that data, {advice} {settings}");
        let mut writers = candidates.iter().filter_map(|old| old.writer).map(|writer| writer.job);
        if let Some(removed) = writers.find(|job| job.key != new.job.key && !job.stop) {
            message += &format!("; the job {} has to give it up first", removed.key.id);
        }
        Some(Replacement { volume: source.clone(), message })
    }

    /// The volumes that `job` itself leaves. If there are none, those that the rest of the change leaves in its namespace.
    fn candidates(&self, job: &Job) -> Vec<OldVolume<'a>> {
        let left = self.left.values().copied().filter(|old| old.volume.namespace == job.key.namespace);
        let (mut own, others): (Vec<_>, Vec<_>) = left.partition(|old| old.writer.is_some_and(|writer| writer.job.key == job.key));
        if self.before.job(&job.key).is_none() {
            own.extend(self.left_by_purged(&job.key));
        }
        if own.is_empty() { others } else { own }
    }

    /// The volumes with data that a purged job has created, and that no job names now.
    fn left_by_purged(&self, key: &JobKey) -> Vec<OldVolume<'a>> {
        let is_own =
            |volume: &Volume| volume.namespace == key.namespace && volume.creator.as_ref().is_some_and(|creator| creator.job == key.id);
        let is_unused = |volume: &Volume| !self.kept.contains(&volume.id) && self.before.jobs_of_volume(volume).is_empty();
        let volumes = self.before.volumes().filter(|volume| is_own(volume) && has_data(volume) && is_unused(volume));
        volumes.map(|volume| OldVolume { volume, writer: None }).collect()
    }
}

impl<'a> OldVolume<'a> {
    /// The `source` that names it, and whether that needs `per_alloc`.
    fn source(&self) -> (&'a str, bool) {
        let name = &*self.volume.name;
        let by_name = name.rsplit_once('[').map_or((name, false), |(source, _)| (source, true));
        self.writer.map_or(by_name, |writer| (&writer.request.source, writer.request.per_alloc))
    }

    /// What the file of `new` needs in order to use this volume.
    fn setting(&self, new: Use<'_>) -> String {
        let (source, per_alloc) = self.source();
        if new.job.meta.contains_key(PROJECT_KEY) {
            format!("`name: {source}`")
        } else if per_alloc == new.request.per_alloc {
            format!("`source = {source:?}`")
        } else {
            format!("`source = {source:?}` and `per_alloc = {per_alloc}`")
        }
    }
}

pub fn may_see(call: &Call, job: &JobKey) -> bool {
    [Capability::ReadJob, Capability::PlanJob].into_iter().any(|capability| authorize(&call.principal, capability, Resource::Job(job)))
}

/// Whether two jobs have the same images and commands.
pub fn run_the_same(one: &Job, other: &Job) -> bool {
    one.runs_the_same_as(other)
}

/// The measured usage may be outdated, so each volume that was ever ready counts.
fn has_data(volume: &Volume) -> bool {
    !volume.is_deleted() && volume.path().is_some()
}

fn uses(job: &Job) -> impl Iterator<Item = Use<'_>> {
    job.groups.iter().flat_map(move |group| group.volumes.values().map(move |request| Use { job, request }))
}

fn written_by<'a>(state: &'a State, job: &'a Job) -> impl Iterator<Item = OldVolume<'a>> {
    uses(job).filter(|block| block.request.writes()).flat_map(move |writer| {
        let volumes = state.volumes_for(&job.key.namespace, writer.request).filter(|volume| has_data(volume));
        volumes.map(move |volume| OldVolume { volume, writer: Some(writer) })
    })
}
