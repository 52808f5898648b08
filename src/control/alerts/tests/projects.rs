//! Failed releases of Compose projects.

use super::*;
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::project::PROJECT_KEY;
use pannier_model::project_release::{Fault, ProjectRelease, ReleaseCause, ReleaseFailure, ReleasePhase, Rollback, ServiceFailure};
use pannier_model::source::{AppliedCommit, GitReference, Source, SourceJob, SourceJobState, SourceOwner, SourceSettings, SourceStatus};
use pannier_state::objects::Write;

/// A project whose job works, and a failed release of it that is not stored yet.
pub(super) fn project() -> (State, ProjectRelease) {
    let mut state = cluster(&[]);
    let meta = [(PROJECT_KEY.into(), "shop".into())].into();
    let job = state.register(Job { meta, ..fixtures::job("shop", JobType::Service, 1) }, at(0));
    place(&mut state, &job);
    recover(&mut state, "shop");
    let release = ProjectRelease {
        jobs: [("shop".into(), 0)].into(),
        phase: ReleasePhase::Failed,
        failure: Some(ReleaseFailure::Service(ServiceFailure { service: "web".into(), container: None, fault: Fault::Unhealthy })),
        ..ProjectRelease::new(key("shop"), 2, ReleaseCause::Image, at(0))
    };
    (state, release)
}

fn kinds_with(state: &mut State, release: &ProjectRelease, seconds: u64) -> Vec<String> {
    state.must(Write::put(release.clone()).into());
    kinds(state, &Observations::default(), seconds)
}

#[test]
fn a_rollback_is_listed_for_an_hour_without_a_failed_deployment() {
    let (mut state, mut release) = project();
    release.phase = ReleasePhase::RolledBack;
    release.rollback = Some(Rollback { jobs: release.jobs.clone(), spared: ["db".into()].into(), failure: None });
    assert_eq!(kinds_with(&mut state, &release, 60), ["rolled-back"]);
    let conditions = Conditions::list(&state, &Observations::default(), at(60));
    let told = conditions.iter().next().unwrap();
    assert_eq!(told.title, "Project shop was rolled back");
    assert_eq!(
        told.cause,
        concat!(
            r#"service "db" keeps its new image, which may have upgraded its data; release 2 failed: service "web" is unhealthy"#,
            "; this stays listed for an hour, or until the next release"
        )
    );
    assert_eq!(told.commands, ["pannier compose -p shop history"]);
    assert!(kinds_with(&mut state, &release, 3600).is_empty());

    let failure = release.failure.replace(ReleaseFailure::Cancelled);
    assert!(kinds_with(&mut state, &release, 60).is_empty());
    release.rollback.as_mut().unwrap().failure = failure;
    assert_eq!(kinds_with(&mut state, &release, 7200), ["deployment-failed"]);
}

#[test]
fn a_rollback_names_the_commands_for_its_failed_container() {
    let (mut state, mut release) = project();
    let id = state.allocations_of_job(&key("shop")).next().unwrap().id;
    release.phase = ReleasePhase::RolledBack;
    release.rollback = Some(Rollback { jobs: release.jobs.clone(), spared: Default::default(), failure: None });
    release.failure = Some(ReleaseFailure::Service(ServiceFailure { service: "web".into(), container: Some(id), fault: Fault::Unhealthy }));
    assert_eq!(kinds_with(&mut state, &release, 60), ["rolled-back"]);
    let conditions = Conditions::list(&state, &Observations::default(), at(60));
    let expected = [format!("pannier alloc status {}", id.short()), format!("pannier alloc logs -stderr {}", id.short())];
    assert_eq!(conditions.iter().next().unwrap().commands[..2], expected);
}

#[test]
fn a_failed_release_is_listed_until_the_next_one() {
    let (mut state, release) = project();
    assert_eq!(kinds_with(&mut state, &release, 7200), ["deployment-failed"]);
    let next = ProjectRelease::new(key("shop"), 3, ReleaseCause::Image, at(7200));
    assert!(kinds_with(&mut state, &next, 7200).is_empty());
}

/// The source `site`, which has applied this commit and has this record of the project's job.
fn source(commit: &str, state: SourceJobState, job_index: u64) -> Source {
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
    let applied = Some(AppliedCommit { id: commit.into(), subject: "".into(), author: "".into(), committed_at: at(0), applied_at: at(0) });
    let jobs = [("shop".into(), SourceJob { job_index, state, ..SourceJob::default() })].into();
    Source {
        name: "site".into(),
        namespace: "default".into(),
        settings,
        owner: SourceOwner::Root,
        creator: None,
        is_paused: false,
        status: SourceStatus { applied, jobs, ..SourceStatus::default() },
        create_index: 0,
        modify_index: 0,
    }
}

#[test]
fn a_rollback_ends_when_its_source_is_synced_at_another_commit() {
    use SourceJobState::{Reverted, Synced};
    let (mut state, mut release) = project();
    release.phase = ReleasePhase::RolledBack;
    release.rollback = Some(Rollback { jobs: release.jobs.clone(), spared: Default::default(), failure: None });
    release.author = Some(Actor { name: "site".into(), ..ActorKind::Source.into() }.into());
    release.commit = Some("bad".into());
    state.must(Write::put(release.clone()).into());
    let index = state.latest_release(&key("shop")).unwrap().create_index;
    let mut is_listed = |source: Source| {
        state.must(Write::put(source).into());
        kinds(&state, &Observations::default(), 60) == ["rolled-back"]
    };
    assert!(is_listed(source("unrelated", Synced, index)), "no poll has seen the rollback");
    assert!(is_listed(source("unrelated", Reverted, index + 1)));
    assert!(is_listed(source("bad", Synced, index + 1)));
    assert!(!is_listed(source("revert", Synced, index + 1)));

    release.author = None;
    assert_eq!(kinds_with(&mut state, &release, 60), ["rolled-back"], "the release is not the source's");
}
