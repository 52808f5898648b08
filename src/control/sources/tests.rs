//! Tests the decisions of a sync, on a state whose jobs are changed as users and leaders do it.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::Failure;
use super::decision::{Facts, Planned, awaited_successor, next_failure};
use pannier_auth::Principal;
use pannier_gitops::directory::Skipped;
use pannier_gitops::plan::{Action, Kind, PlannedProject, Step};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::project_release::{ProjectRelease, ReleaseCause, ReleaseFailure, ReleasePhase, Rollback};
use pannier_model::source::SourceJobState::*;
use pannier_model::source::{
    GitReference, Source, SourceJobState, SourceOwner, SourceSettings, SourceStatus, SyncCause, SyncFailure, SyncOptions, SyncStage,
};
use pannier_model::{AllocClientStatus, Job, JobKey, JobType, NodeId, Text, fixtures};
use pannier_state::objects::Write;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// The id of a job, and its priority, which stands for its whole input.
type File = (&'static str, u8);

struct World {
    state: State,
    source: Source,
    principal: Principal,
    force: bool,
    skipped: Vec<Skipped>,
    /// The leader dies after its writes, before it stores the status.
    dies: bool,
}

impl World {
    fn new() -> Self {
        let settings = SourceSettings {
            url: "".into(),
            reference: GitReference::DefaultBranch,
            path: "".into(),
            variable_files: Vec::new(),
            interval: Duration::ZERO,
            credentials: None,
            allowed_signers: "".into(),
            corrects_drift: false,
            prunes: false,
            previews: None,
            preview: None,
        };
        let source = Source {
            name: "shop".into(),
            namespace: "default".into(),
            settings,
            owner: SourceOwner::Root,
            creator: None,
            is_paused: false,
            status: SourceStatus::default(),
            create_index: 0,
            modify_index: 0,
        };
        Self { state: State::default(), source, principal: Principal::Root, force: false, skipped: Vec::new(), dies: false }
    }

    fn register(&mut self, (id, priority): File, actor: Actor) -> Arc<Job> {
        let job = fixtures::job(id, if id == "batch" { JobType::Batch } else { JobType::Service }, 1);
        self.state.register(Job { priority, submitter: Some(Arc::new(actor)), ..job }, Timestamp(1))
    }

    fn stop(&mut self, id: &str, purge: bool) {
        let (key, at) = (JobKey::new("default", id), Timestamp(1));
        self.state.must(Command::DeregisterJob { key, purge, evaluation: None, no_shutdown_delay: false, at, submitter: None });
    }

    fn step(&self, (id, priority): File) -> Step {
        let job = self.state.job(&JobKey::new("default", id));
        let action = job.map_or(Action::Create, |job| if job.priority == priority && !job.stop { Action::None } else { Action::Update });
        let check_index = job.map_or(0, |job| job.job_modify_index);
        let (name, file) = (id.to_owned(), format!("{id}/job.yml"));
        Step { namespace: "default".to_owned(), name, file, action, check_index, diff: json!({}), ..Step::default() }
    }

    /// Returns the registered jobs, and the pruned ones with a minus sign; or the error.
    fn sync(&mut self, files: &[File]) -> String {
        let commit = Text::from(format!("{files:?}"));
        let steps: Vec<Step> = files.iter().map(|file| self.step(*file)).collect();
        let planned: Vec<Planned<'_>> = steps.iter().zip(files).map(|(step, file)| (step, [file.1; 32])).collect();
        let (state, source, principal) = (&self.state, &self.source, &self.principal);
        let options = SyncOptions { force: self.force, ..SyncOptions::default() };
        let facts = Facts { state, source, principal, commit: &commit, skipped: &self.skipped, options };
        let mut decision = match facts.decide(&planned) {
            Ok(decision) => decision,
            Err(failure) => return failure.message,
        };
        self.source.status = decision.status.clone();
        let mut done = Vec::new();
        for (step, digest) in decision.writes {
            let actor = Actor { name: self.source.name.clone(), commit: Some(commit.clone()), ..ActorKind::Source.into() };
            let job = self.register(*files.iter().find(|file| file.0 == step.name).unwrap(), actor);
            decision.status.jobs.get_mut(&job.key.id).unwrap().set_applied(digest, &commit, job.job_modify_index, Some(&job));
            done.push(step.name.clone());
        }
        for id in decision.prunes {
            self.stop(&id, false);
            decision.status.jobs.remove(&id);
            done.push(format!("-{id}"));
        }
        if !std::mem::take(&mut self.dies) {
            self.source.status = decision.status;
        }
        done.join(" ")
    }

    fn states(&self) -> Vec<SourceJobState> {
        self.source.status.jobs.values().map(|job| job.state).collect()
    }
}

#[test]
fn drift_is_shown_and_corrected_only_on_request() {
    let (mut world, files) = (World::new(), [("batch", 1), ("changed", 1), ("purged", 1), ("stopped", 1)]);
    assert_eq!(world.sync(&files), "batch changed purged stopped");
    let status = world.source.status.clone();
    assert_eq!((world.sync(&files).as_str(), &world.source.status), ("", &status));
    world.register(("changed", 9), ActorKind::Local.into());
    world.stop("batch", true);
    world.stop("purged", true);
    world.stop("stopped", false);
    assert_eq!((world.sync(&files).as_str(), world.states()), ("", vec![Synced, Drifted, Missing, Drifted]));
    assert_eq!(&*world.source.status.jobs["changed"].diff, "{}");
    world.source.settings.corrects_drift = true;
    assert_eq!((world.sync(&files).as_str(), world.states()), ("changed purged stopped", vec![Synced; 4]));
}

#[test]
fn a_revert_holds_until_the_input_changes_or_a_sync_is_forced() {
    for revert in [Actor::from(ActorKind::AutoRevert), Actor { is_revert: true, ..ActorKind::Local.into() }] {
        let mut world = World::new();
        world.source.settings.corrects_drift = true;
        world.sync(&[("web", 2)]);
        world.register(("web", 1), revert.clone());
        assert_eq!((world.sync(&[("web", 2), ("db", 1)]).as_str(), world.states()), ("db", vec![Synced, Reverted]));
        // The state forgets old versions.
        for priority in 10..20 {
            world.register(("web", priority), ActorKind::Local.into());
        }
        assert_eq!(world.sync(&[("web", 2), ("db", 1)]), "");
        assert_eq!(world.sync(&[("web", 3), ("db", 1)]), "web");

        world.register(("web", 1), revert.clone());
        world.force = true;
        assert_eq!(world.sync(&[("web", 3), ("db", 1)]), "web");
        world.force = false;

        // A revert to the version of the file ends the drift, and excuses no later one.
        world.register(("web", 9), ActorKind::Local.into());
        world.register(("web", 3), revert);
        assert_eq!(world.sync(&[("web", 3), ("db", 1)]), "");
        world.register(("web", 9), ActorKind::Local.into());
        assert_eq!(world.sync(&[("web", 3), ("db", 1)]), "web");
    }
}

#[test]
fn the_next_leader_finds_what_a_dead_one_has_registered() {
    let mut world = World::new();
    world.source.settings.prunes = true;
    world.sync(&[("web", 1)]);
    world.dies = true;
    assert_eq!(world.sync(&[("web", 2), ("new", 1)]), "web new");
    assert_eq!(world.sync(&[("web", 1)]), "web -new", "the commit was undone meanwhile");

    world.dies = true;
    assert_eq!(world.sync(&[("web", 3)]), "web");
    world.register(("web", 1), ActorKind::AutoRevert.into());
    assert_eq!((world.sync(&[("web", 3)]).as_str(), world.states()), ("", vec![Reverted]));

    world.dies = true;
    assert_eq!(world.sync(&[("web", 4)]), "web");
    world.register(("web", 1), ActorKind::AutoRevert.into());
    assert_eq!(world.sync(&[("web", 4), ("other", 1)]), "other", "the commit of another file does not end the revert");

    world.dies = true;
    assert_eq!(world.sync(&[("web", 5), ("other", 1)]), "web");
    world.register(("web", 1), ActorKind::AutoRevert.into());
    assert_eq!(world.sync(&[("web", 6), ("other", 1)]), "web");
}

#[test]
fn only_own_jobs_are_pruned_and_never_all() {
    let mut world = World::new();
    world.register(("foreign", 1), ActorKind::Local.into());
    world.sync(&[("a", 1), ("b", 1), ("c", 1), ("replaced", 1)]);
    world.stop("replaced", true);
    world.register(("replaced", 1), ActorKind::Local.into());
    assert_eq!((world.sync(&[("a", 1), ("b", 1)]).as_str(), world.states()), ("", vec![Synced, Synced, Orphaned]));
    world.source.settings.prunes = true;
    world.principal = Principal::with_rules("namespace \"default\" { capabilities = [\"register-job\"] }").unwrap();
    assert!(world.sync(&[("a", 2), ("b", 1)]).contains("needs deregister-job"));
    world.principal = Principal::Root;
    // The file is still there, or its directory has become a link.
    for (file, expected) in [("c/job.yml", "c/job.yml no longer gives"), ("c", "c no longer gives"), ("c/job.yml.old", "-c")] {
        world.skipped = vec![Skipped { file: file.to_owned(), reason: String::new() }];
        assert!(world.sync(&[("a", 1), ("b", 1)]).starts_with(expected), "{file}");
    }
    assert!(world.sync(&[("d", 1)]).contains("all 2 jobs"));
    world.force = true;
    assert!(world.sync(&[]).contains("never prunes all"));
    assert_eq!(world.sync(&[("d", 1)]), "d -a -b");
    world.force = false;
    assert_eq!(world.sync(&[("renamed", 1)]), "renamed -d");
}

#[test]
fn a_job_of_another_source_is_neither_registered_nor_pruned() {
    let mut world = World::new();
    world.sync(&[("a", 1), ("moved", 1)]);
    let other = Source { name: "other".into(), ..world.source.clone() };
    world.sync(&[("a", 1)]);
    world.state.must(Write::put(other).into());
    assert!(world.sync(&[("a", 2)]).contains("belongs to the source other"));
    world.source.settings.prunes = true;
    assert_eq!((world.sync(&[("b", 1)]).as_str(), world.states()), ("b", vec![Synced]));
}

#[test]
fn other_objects_drift_too_and_other_namespaces_are_refused() {
    let mut world = World::new();
    let pool = Step { kind: Kind::NodePool, name: "edge".to_owned(), action: Action::Update, ..Step::default() };
    world.source.status.objects.insert(pool.subject().into(), [1; 32]);
    let decide = |world: &World, step: &Step, digest| {
        let facts = Facts {
            state: &world.state,
            source: &world.source,
            principal: &world.principal,
            commit: &"".into(),
            skipped: &[],
            options: SyncOptions::default(),
        };
        facts.decide(&[(step, [digest; 32])]).map(|decision| (decision.writes.len(), decision.status.drifted_objects.len()))
    };
    assert_eq!([decide(&world, &pool, 1), decide(&world, &pool, 2)], [Ok((0, 1)), Ok((1, 0))]);
    world.source.settings.corrects_drift = true;
    assert_eq!(decide(&world, &pool, 1), Ok((1, 0)));
    world.state.must(Write::put(Source { name: "other".into(), ..world.source.clone() }).into());
    assert_eq!(decide(&world, &pool, 1), Ok((0, 1)), "two sources do not correct each other");
    let foreign = Step { namespace: "bank".to_owned(), ..world.step(("web", 1)) };
    assert!(decide(&world, &foreign, 1).unwrap_err().message.contains("not in the source's namespace"));
}

#[test]
fn a_stored_failure_gets_the_cause_that_an_older_leader_has_left_out() {
    let plain = Failure::new(SyncStage::Read, &"a value is missing");
    let stored = next_failure(None, &plain, None, Timestamp(1));
    let cause = Some(SyncCause::InvalidProject { project: "shop".into() });
    let next = next_failure(Some(&stored), &Failure { cause: cause.clone(), ..plain }, None, Timestamp(2));
    assert_eq!(next, SyncFailure { cause, ..stored });
}

#[test]
fn a_failure_that_repeats_is_the_same_record() {
    let failure = |message: &str| Failure::new(SyncStage::Fetch, &message);
    let first = next_failure(None, &failure("no route\u{1b} after 2 ms"), None, Timestamp(1));
    assert_eq!(&*first.message, "no route after 2 ms");
    assert_eq!(next_failure(Some(&first), &failure("no route after 31 ms"), None, Timestamp(2)), first);
    let other = next_failure(Some(&first), &failure(&"line\n".repeat(100)), None, Timestamp(3));
    assert_eq!((other.since, other.message.lines().count()), (Timestamp(1), 21));
}

#[test]
fn a_host_that_refuses_too_many_requests_is_never_asked_more_often() {
    let pause = |interval, polls| super::poller::throttled_pause(Duration::from_secs(interval), polls).as_secs();
    assert_eq!([pause(3, 1), pause(60, 2), pause(60, 3), pause(60, 100), pause(7200, 1)], [60, 120, 240, 1800, 7200]);
}

#[test]
fn the_next_leader_neither_repeats_a_rolled_back_release_nor_prunes_what_it_has_restored() {
    let mut world = World::new();
    (world.source.settings.prunes, world.source.settings.corrects_drift) = (true, true);
    world.sync(&[("shop", 1), ("shop-run-old", 1)]);
    // The dead leader has stored only its claim of the new schedule.
    world.source.status.jobs.insert("shop-run-new".into(), Default::default());
    let release = ProjectRelease {
        author: Some(Arc::new(Actor { name: "shop".into(), commit: Some("bad".into()), ..ActorKind::Source.into() })),
        phase: ReleasePhase::RolledBack,
        failure: Some(ReleaseFailure::Cancelled),
        rollback: Some(Rollback { jobs: Default::default(), spared: Default::default(), failure: None }),
        ..ProjectRelease::new(JobKey::new("default", "shop"), 1, ReleaseCause::Files(Default::default()), Timestamp(1))
    };
    world.state.must(Write::put(release).into());
    let decide = |world: &mut World, commit: &str, input: u8| {
        let (name, stopped_jobs) = ("shop".to_owned(), vec!["shop-run-old".to_owned()]);
        let project = PlannedProject { name, stopped_jobs, index: world.state.index(), ..PlannedProject::default() };
        let steps = [("shop-run-new", 2), ("shop", input)].map(|file| Step { project: Some(project.clone()), ..world.step(file) });
        let (state, source, principal) = (&world.state, &world.source, &world.principal);
        let facts = Facts { state, source, principal, commit: &commit.into(), skipped: &[], options: SyncOptions::default() };
        let decision = facts.decide(&[(&steps[0], [2; 32]), (&steps[1], [input; 32])]).unwrap();
        assert!(decision.prunes.is_empty());
        world.source.status = decision.status;
        (decision.writes.len(), decision.rollbacks.concat())
    };
    let waiting = (0, "Release 1 of the project \"shop\" was rolled back: the release was cancelled".to_owned());
    assert_eq!(decide(&mut world, "bad", 2), waiting);
    assert_eq!(world.states(), [Reverted; 3]);
    let status = world.source.status.clone();
    assert_eq!(decide(&mut world, "of another project", 2), waiting);
    assert_eq!(world.source.status, status);
    assert_eq!(decide(&mut world, "corrected", 3), (2, String::new()));
}

#[test]
fn a_renamed_job_runs_until_its_successor_is_healthy() {
    let start = |world: &mut World, id: &str, seed: u128| {
        let job = Arc::clone(world.state.job(&JobKey::new("default", id)).unwrap());
        world.state.execute(fixtures::placing(&job, NodeId(1), 0, 1, seed << 32));
        let row = world.state.allocations_of_job(&job.key).next().unwrap().id;
        world.state.report(row, AllocClientStatus::Running, Timestamp(1));
    };
    let awaited = |world: &World| {
        let found = awaited_successor(&world.state, &world.source.status, &JobKey::new("default", "blue"), Timestamp(1));
        found.map(|job| job.key.id.to_string())
    };
    let mut world = World::new();
    world.state.add_node(1, Timestamp(1));
    world.sync(&[("another", 1), ("blue", 1)]);
    start(&mut world, "blue", 1);
    world.sync(&[("another", 1)]);
    assert_eq!(awaited(&world), None, "an older job is no successor");
    world.sync(&[("another", 1), ("red", 1)]);
    assert_eq!(awaited(&world).as_deref(), Some("red"));
    start(&mut world, "red", 2);
    assert_eq!(awaited(&world), None);
}

#[test]
fn a_running_job_is_not_pruned_for_one_that_cannot_be_placed_and_a_swap_is_never_partial() {
    let decide = |world: &World, steps: &[(Step, u8)], force: bool| {
        let planned: Vec<Planned<'_>> = steps.iter().map(|(step, digest)| (step, [*digest; 32])).collect();
        let (state, source, principal) = (&world.state, &world.source, &world.principal);
        let options = SyncOptions { force, ..SyncOptions::default() };
        let outcome = Facts { state, source, principal, commit: &"".into(), skipped: &[], options }.decide(&planned);
        outcome.err().map(|failure| failure.message).unwrap_or_default()
    };
    let mut world = World::new();
    world.source.settings.prunes = true;
    world.state.add_node(1, Timestamp(1));
    world.sync(&[("blue", 1), ("db", 1)]);
    let renamed = [(Step { unplaced: json!({"g": {}}), ..world.step(("red", 1)) }, 1), (world.step(("db", 1)), 1)];
    assert_eq!(decide(&world, &renamed, false), "", "the old job has no instance");
    let blue = Arc::clone(world.state.job(&JobKey::new("default", "blue")).unwrap());
    world.state.execute(fixtures::placing(&blue, NodeId(1), 0, 1, 1 << 32));
    assert!(decide(&world, &renamed, false).contains("cannot be placed, so the job \"blue\" is not pruned"));
    assert_eq!(decide(&world, &renamed, true), "");

    world.register(("db", 9), ActorKind::Local.into());
    let swap = [("blue", 2), ("db", 1)].map(|file: File| (Step { swaps_routes: true, ..world.step(file) }, file.1));
    assert!(decide(&world, &swap, false).contains("\"db\" differs from its file"));
    assert_eq!(decide(&world, &swap, true), "");
}
