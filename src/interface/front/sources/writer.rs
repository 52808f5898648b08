//! Makes the writes that a sync has decided on: a request for each object, and a release for each Compose project.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use futures_util::FutureExt as _;

use super::decision::{Planned, differs};
use super::owner::OwnerApi;
use super::{Failure, handover};
use pannier_gitops::apply::{self, Api as _, Method};
use pannier_gitops::directory::Directory;
use pannier_gitops::plan::{Kind, Step};
use pannier_gitops::release::{Release, ReleaseJob};
use pannier_model::source::{Source, SourceJobState, SourceStatus, SyncOptions, SyncStage};
use pannier_model::{JobKey, Text};
use pannier_server::Server;
use pannier_util::clock::Timestamp;
use pannier_util::percent;
use pannier_wire::types::project::{ConvertedJob, ConvertedProject, ReleaseRequest, ReleaseResponse};

/// The successors that are not ready, each with the time of its submission, by the jobs that they replace.
pub(super) type Unready = BTreeMap<String, (Text, Timestamp)>;

pub(super) struct Writer<'a> {
    pub server: &'a Server,
    pub api: &'a OwnerApi<'a>,
    pub source: &'a Source,
    pub directory: &'a Directory,
    pub commit: &'a Text,
    pub options: SyncOptions,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Routes {
    Claimed,
    Parked,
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
            let target = format!("/v1/job/{}?namespace={}", percent::encode(job), percent::encode(&self.source.namespace));
            let stopped = self.api.send(apply::Request { method: Method::Delete, target, body: Vec::new() }).await;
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
        let api = self.api.without_commit();
        let released = self.release(&api, steps, Routes::Parked).boxed().await?;
        for step in steps {
            if let Some(response) = &released {
                step.check_index =
                    response.jobs.iter().find(|job| job.id == step.name).map_or(step.check_index, |job| job.job_modify_index);
            } else if differs(step) {
                let parked = apply::write_parked(&api, self.directory, step).boxed().await;
                *step = parked.map_err(|error| unwritten(step, &error))?;
            }
        }
        Ok(())
    }

    async fn write(&self, steps: &[Step], status: &mut SourceStatus) -> Result<(), Failure> {
        let released = self.release(self.api, steps, Routes::Claimed).boxed().await?;
        for step in steps {
            let index = match &released {
                Some(response) => self.index_of(response),
                None if !differs(step) && !self.options.redeploys => step.check_index,
                None => {
                    apply::write(self.api, self.directory, step).boxed().await.map_err(|error| unwritten(step, &error))?.job_modify_index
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

    /// `None` if the steps have to be written one by one: they are no Compose project, or a server cannot store releases yet.
    async fn release(&self, api: &OwnerApi<'_>, steps: &[Step], routes: Routes) -> Result<Option<ReleaseResponse>, Failure> {
        let Some(release) = Release::of(self.directory, steps) else { return Ok(None) };
        if !self.server.can_release().boxed().await {
            return Ok(None);
        }
        let subject = format!("{}: project {:?}", steps[0].file, release.project.name);
        let target =
            format!("/v1/project/{}/releases?namespace={}", percent::encode(&release.project.name), percent::encode(release.namespace));
        let failure = |cause: String| Failure::new(SyncStage::Apply, &format_args!("{subject}: {cause}"));
        let body = self.request_body(release, routes).map_err(|error| failure(error.to_string()))?;
        let refused =
            |error: apply::Failure| Failure { is_waiting: error.status == Some(StatusCode::LOCKED.as_u16()), ..failure(error.message) };
        let response = api.send(apply::Request { method: Method::Put, target, body }).await.map_err(refused)?;
        serde_json::from_slice(&response).map(Some).map_err(|error| failure(error.to_string()))
    }

    fn request_body(&self, mut release: Release<'_>, routes: Routes) -> serde_json::Result<Vec<u8>> {
        let parks = routes == Routes::Parked;
        if parks {
            release.park_routes();
        }
        let mut converted = ConvertedProject {
            variables: release.variables,
            inactive: release.project.kept_services.clone(),
            remove_orphans: true,
            keep_stopped: true,
            keep_failed: parks || !self.options.redeploys,
            ..ConvertedProject::of_definition(release.definition)
        };
        for ReleaseJob { job, submission, check_index } in release.jobs {
            converted.jobs.push(ConvertedJob {
                job,
                submission: serde_json::from_value(submission.clone())?,
                check_index: Some(check_index),
            });
        }
        serde_json::to_vec(&ReleaseRequest {
            converted: Some(converted),
            // Each poll submits a parked release again, and going back to one would take the site offline.
            no_rollback: parks || handover::is_parked(&self.server.store().load(), &self.key(&release.project.name)),
            switch_volumes: self.options.start_empty,
            commit: self.commit.to_string(),
            ..ReleaseRequest::default()
        })
    }

    /// The index at which the release was stored. That of the response may already include its rollback.
    fn index_of(&self, response: &ReleaseResponse) -> u64 {
        let Some(release) = &response.release else { return response.index };
        let state = self.server.store().load();
        let stored = state.releases_of_project(&self.key(&release.project)).find(|stored| stored.number == release.number);
        stored.map_or(response.index, |stored| stored.create_index)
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
