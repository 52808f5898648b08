//! A cluster that applies [`Writes`], and starts all containers at once. It has no deployments, and its reverts leave variables alone.

use std::sync::Arc;
use std::time::Duration;

use super::{PROJECT, up};
use crate::{
    Change, Check, Container, ContainerState, Deployed, DeployedJob, Files, JobAction, Plan, Refusal, Route, StoredVariable, Submission,
    Writes,
};
use pannier_model::in_place::runs_alike;
use pannier_model::project_release::{ProjectRelease, ReleasePhase};
use pannier_model::release::Revert;
use pannier_model::{AllocId, Job, JobKey, TaskGroup};
use pannier_util::clock::Timestamp;

pub struct World {
    pub deployed: Deployed,
    pub now: Timestamp,
    index: u64,
    last_container: u128,
}

impl World {
    pub fn empty() -> Self {
        let deployed =
            Deployed { key: JobKey::new("default", PROJECT), jobs: Vec::new(), releases: Vec::new(), variables: Default::default() };
        Self { deployed, now: Timestamp(1), index: 0, last_container: 0 }
    }

    pub fn running(files: Files) -> Self {
        let mut world = Self::empty();
        world.release(up(files));
        world
    }

    pub fn try_plan(&self, submission: &Submission) -> Result<Plan, Refusal> {
        Ok(crate::draft(&self.deployed, submission, self.now)?.finish())
    }

    pub fn plan(&self, change: Change) -> Plan {
        self.try_plan(&Submission::new(change)).unwrap()
    }

    pub fn refusal(&self, change: Change) -> Option<Refusal> {
        self.try_plan(&Submission::new(change)).err()
    }

    /// Writes a release, and takes no step.
    pub fn submit(&mut self, change: Change) {
        let plan = self.plan(change);
        assert_eq!(plan.refusals, []);
        self.apply(plan.writes);
    }

    /// Takes a release to its success.
    pub fn release(&mut self, change: Change) {
        self.submit(change);
        assert_eq!(self.phase_after(10), ReleasePhase::Succeeded);
    }

    /// Lets time pass, and then takes steps until they write nothing.
    pub fn phase_after(&mut self, seconds: u64) -> ReleasePhase {
        self.now = self.now + Duration::from_secs(seconds);
        for _ in 0..10 {
            let writes = crate::step(&self.deployed, self.now).writes;
            if writes.is_empty() {
                return self.latest().phase;
            }
            self.apply(writes);
        }
        panic!("the steps do not end: {:?}", self.latest());
    }

    /// Lets a service crash for longer than the others are observed.
    pub fn phase_after_crashes(&mut self, service: &str) -> ReleasePhase {
        let last_start = self.now + Duration::from_secs(11);
        let container = self.container(service);
        let state = ContainerState::Restarting("exit code 1".into());
        *container = Container { state, failures: 3, is_healthy: false, last_start, ..container.clone() };
        self.phase_after(11)
    }

    pub fn latest(&self) -> &ProjectRelease {
        self.deployed.latest().unwrap()
    }

    /// Of all deployed services, sorted.
    pub fn images(&self) -> Vec<&str> {
        let mut images: Vec<&str> = self.deployed.running().flat_map(|running| running.job.images()).collect();
        images.sort_unstable();
        images
    }

    pub fn container(&mut self, service: &str) -> &mut Container {
        self.deployed.jobs.iter_mut().flat_map(|job| &mut job.containers).find(|container| *container.service == *service).unwrap()
    }

    /// Registers jobs without a release.
    pub fn register(&mut self, files: Files) {
        for submitted in files.jobs {
            self.index += 1;
            self.add_version(submitted.job);
        }
    }

    pub fn apply(&mut self, writes: Writes) {
        self.index += 1;
        self.deployed.releases.retain(|release| !writes.forgotten.contains(release));
        for release in writes.releases {
            let stored = self.deployed.release(release.number);
            assert_eq!(release.modify_index, stored.map_or(0, |stored| stored.modify_index));
            let create_index = stored.map_or(self.index, |stored| stored.create_index);
            self.deployed.releases.retain(|other| other.number != release.number);
            self.deployed.releases.push(Arc::new(ProjectRelease { create_index, modify_index: self.index, ..release }));
        }
        self.deployed.variables.retain(|path, _| !writes.deleted_variables.contains(path));
        for write in writes.variables {
            let former = self.deployed.variables.insert(write.path, StoredVariable { items: write.items, modify_index: self.index });
            assert_eq!(write.check_index, former.map_or(0, |former| former.modify_index));
        }
        for write in writes.jobs {
            let current = self.deployed.job(&write.id).map(|current| Job::clone(&current.job));
            assert_eq!(write.check_index, current.as_ref().map_or(0, |job| job.job_modify_index));
            let job = match write.action {
                JobAction::Register(submitted) => Job { release: None, ..submitted.job },
                JobAction::Revert(reversion) => reversion.job.restored(&current.unwrap(), Revert::default()),
                JobAction::Retry => current.unwrap(),
                JobAction::Stop => Job { stop: true, ..current.unwrap() },
            };
            self.add_version(Job { submitter: writes.submitter.clone(), ..job });
        }
    }

    fn add_version(&mut self, mut job: Job) {
        let former = self.deployed.job(&job.key.id).cloned();
        job.version = former.as_ref().map_or(0, |former| former.job.version + 1);
        job.create_index = former.as_ref().map_or(self.index, |former| former.job.create_index);
        job.job_modify_index = self.index;
        for group in job.groups.iter_mut().filter(|group| group.variable_mark() == Some(0)) {
            group.set_variable_mark(self.index);
        }
        let mut containers = Vec::new();
        for group in job.groups.iter().filter(|_| !job.stop && job.periodic.is_none()) {
            let alike =
                former.as_ref().filter(|former| former.job.group(&group.name).is_some_and(|old| runs_alike(&former.job, old, &job, group)));
            for index in 0..group.count {
                let kept = alike.and_then(|former| former.containers.iter().find(|old| old.service == group.name && old.index == index));
                containers.push(Container { version: job.version, ..kept.cloned().unwrap_or_else(|| self.start(group, index)) });
            }
        }
        let job = Arc::new(job);
        self.deployed.jobs.retain(|other| other.job.key != job.key);
        self.deployed.jobs.push(DeployedJob {
            versions: [Arc::clone(&job)].into_iter().chain(former.into_iter().flat_map(|former| former.versions)).collect(),
            job,
            containers,
            is_evaluated: true,
            awaits_scheduler: false,
            rollouts: Default::default(),
            succeeded_steps: Default::default(),
            failed_steps: Default::default(),
            undone_steps: Default::default(),
            unplaced: Default::default(),
            reverted_nodes: None,
        });
    }

    fn start(&mut self, group: &TaskGroup, index: u32) -> Container {
        self.last_container += 1;
        Container {
            id: AllocId(self.last_container),
            service: group.name.clone(),
            index,
            site: None,
            version: 0,
            created_at: self.now,
            is_wanted: true,
            is_live: true,
            is_canary: false,
            is_held: false,
            has_failed_deployment: false,
            state: ContainerState::Running(Check::None),
            is_healthy: true,
            failures: 0,
            started_at: Some(self.now),
            last_start: self.now,
            last_change: self.now,
            digest: None,
            causes: Vec::new(),
            route: Route::Works,
        }
    }
}
