//! Makes the writes that a sync has decided on: a request for each object, and a release for each Compose project.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;

use super::decision::{Planned, differs};
use super::{Caller, Failure, Owners, ReleaseOrder, Released, Routes, WAITS_FOR_TURN, handover};
use pannier_gitops::apply;
use pannier_gitops::directory::Directory;
use pannier_gitops::plan::{Kind, Step};
use pannier_model::source::{Source, SourceJobState, SourceStatus, SyncOptions, SyncStage};
use pannier_model::{JobKey, Text};
use pannier_server::Server;
use pannier_util::clock::Timestamp;

/// The successors that are not ready, each with the time of its submission, by the jobs that they replace.
pub(super) type Unready = BTreeMap<String, (Text, Timestamp)>;

pub(super) struct Writer<'a> {
    pub server: &'a Server,
    pub owners: &'a dyn Owners,
    pub caller: &'a Caller<'a>,
    pub source: &'a Source,
    pub directory: &'a Directory,
    pub commit: &'a Text,
    pub options: SyncOptions,
}

impl Writer<'_> {
    /// Writes in order, and stops those of `prunes` whose routes are taken over. `status` gets each result.
    pub(super) async fn write_all(&self, writes: &[Planned<'_>], prunes: &[Text], status: &mut SourceStatus) -> Result<Unready, Failure> {
        let steps: Vec<Step> = writes.iter().map(|(step, _)| Step::clone(step)).collect();
        let mut units: Vec<Vec<Step>> = steps.chunk_by(Step::is_written_with).map(<[Step]>::to_vec).collect();
        let mut unready = Unready::new();
        let (mut has_begun_swap, mut has_begun_handover) = (false, false);
        while !units.is_empty() {
            if units[0][0].swaps_routes && !std::mem::replace(&mut has_begun_swap, true) {
                for other in &mut units[1..] {
                    if other[0].swaps_routes {
                        self.park(other).boxed().await?;
                    }
                }
            }
            let replaced = replaced_by(&units[0]);
            // Several jobs may replace one, which has to wait for all of them.
            if !replaced.is_empty() && !std::mem::replace(&mut has_begun_handover, true) {
                for other in &mut units {
                    self.begin_handover(other, &mut unready).boxed().await?;
                }
            }
            let unit = units.remove(0);
            if replaced.iter().any(|old| unready.contains_key(old)) {
                continue;
            }
            for job in prunes {
                if replaced.iter().any(|old| **old == **job) {
                    self.prune(job, status).boxed().await?;
                }
            }
            self.write(&unit, status).boxed().await?;
        }
        Ok(unready)
    }

    /// `-force` also confirms other things, so it only ends a wait that an earlier sync has begun.
    pub(super) fn is_forced_out(&self, job: &str) -> bool {
        self.options.force && self.source.status.jobs.get(job).is_some_and(|record| record.state == SourceJobState::Orphaned)
    }

    /// Stops and forgets a job, unless this sync has done so.
    pub(super) async fn prune(&self, job: &str, status: &mut SourceStatus) -> Result<(), Failure> {
        if status.jobs.contains_key(job) {
            let stopped = self.owners.prune(self.caller, job).await;
            stopped.map_err(|error| Failure::new(SyncStage::Apply, &format_args!("the job {job:?} was not pruned: {error}")))?;
            status.jobs.remove(job);
        }
        Ok(())
    }

    async fn begin_handover(&self, steps: &mut [Step], unready: &mut Unready) -> Result<(), Failure> {
        let replaced = replaced_by(steps);
        if !handover::starts_parked(&self.server.store().load(), steps) || replaced.iter().any(|job| self.is_forced_out(job)) {
            return Ok(());
        }
        self.park(steps).boxed().await?;
        let state = self.server.store().load();
        let mut successors = steps.iter().filter(|step| !step.replaces.is_empty()).filter_map(|step| state.job(&self.key(&step.name)));
        if let Some(new) = successors.find(|new| !handover::is_ready(&state, new, Timestamp::now())) {
            unready.extend(replaced.into_iter().map(|old| (old, (new.key.id.clone(), new.submit_time))));
        }
        Ok(())
    }

    /// Writes the jobs with parked routes. The steps become those that give them their routes.
    async fn park(&self, steps: &mut [Step]) -> Result<(), Failure> {
        let caller = Caller { source: self.source, actor: Arc::new(self.caller.actor.parking()) };
        let released = self.release(&caller, steps, Routes::Parked).boxed().await?;
        for step in steps {
            if let Some(response) = &released {
                step.check_index = response.jobs.iter().find(|(id, _)| **id == *step.name).map_or(step.check_index, |(_, index)| *index);
            } else if differs(step) {
                let parked = self.owners.write_parked(&caller, self.directory, step).await;
                *step = parked.map_err(|error| unwritten(step, &error))?;
            }
        }
        Ok(())
    }

    async fn write(&self, steps: &[Step], status: &mut SourceStatus) -> Result<(), Failure> {
        let released = self.release(self.caller, steps, Routes::Claimed).boxed().await?;
        for step in steps {
            let index = match &released {
                Some(response) => self.index_of(response, step),
                None if !differs(step) && !self.options.redeploys => step.check_index,
                None => {
                    self.owners.write(self.caller, self.directory, step).await.map_err(|error| unwritten(step, &error))?.job_modify_index
                }
            };
            let digest = self.directory.objects[step.object].digest;
            if step.kind != Kind::Job {
                status.objects.insert(step.subject().into(), digest);
            } else if let Some(record) = status.jobs.get_mut(step.name.as_str()) {
                let job = self.server.store().load().job(&self.key(&step.name)).cloned();
                record.set_applied(digest, self.commit, index, job.as_deref());
            }
        }
        let Some(project) = &steps[0].project else { return Ok(()) };
        for job in &project.stopped_jobs {
            if released.is_none() {
                self.prune(job, status).boxed().await?;
            }
            status.jobs.remove(job.as_str());
        }
        Ok(())
    }

    /// `None` if the steps have to be written one by one, because they are no Compose project.
    async fn release(&self, caller: &Caller<'_>, steps: &[Step], routes: Routes) -> Result<Option<Released>, Failure> {
        let Some(project) = &steps[0].project else { return Ok(None) };
        let parks = routes == Routes::Parked;
        let order = ReleaseOrder {
            directory: self.directory,
            steps,
            commit: self.commit,
            routes,
            keeps_failed: parks || !self.options.redeploys,
            // Each poll submits a parked release again, and going back to one would take the site offline.
            goes_back: !parks && !handover::is_parked(&self.server.store().load(), &self.key(&project.name)),
            switches_volumes: self.options.start_empty,
        };
        self.owners.release(caller, &order).await.map(Some).map_err(|error| {
            let message = format!("{}: project {:?}: {error}", steps[0].file, project.name);
            Failure { is_waiting: error.status == Some(WAITS_FOR_TURN), ..Failure::new(SyncStage::Apply, &message) }
        })
    }

    /// The index at which the release was stored. That of the response may already include its rollback.
    fn index_of(&self, released: &Released, step: &Step) -> u64 {
        let Some(project) = &step.project else { return released.index };
        let state = self.server.store().load();
        let stored = state.releases_of_project(&self.key(&project.name)).find(|stored| Some(stored.number) == released.number);
        stored.map_or(released.index, |stored| stored.create_index)
    }

    fn key(&self, id: &str) -> JobKey {
        JobKey::new(self.source.namespace.clone(), id)
    }
}

fn replaced_by(steps: &[Step]) -> Vec<String> {
    steps.iter().flat_map(|step| &step.replaces).cloned().collect()
}

fn unwritten(step: &Step, error: &apply::Failure) -> Failure {
    Failure::new(SyncStage::Apply, &format_args!("{}: {}: {error}", step.file, step.subject()))
}
