//! The command that changes the releases, variables and jobs of a project together.

use std::sync::Arc;

use super::*;
use crate::jobs::projects::{JobChange, NextVersion, ProjectChange, VersionName};
use crate::objects::{AgreedLevel, Object as _, Write};
use pannier_model::node_revert::NodeRevert;
use pannier_model::project::PROJECT_KEY;
use pannier_model::project_release::{ProjectRelease, ReleaseCause, Rollback};
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{SealedItems, VariableChange};
use pannier_model::volume::{VolumeClaim, VolumeCreator};
use pannier_model::workflow::VARIABLE_INDEX_KEY;
use pannier_model::{JobKey, JobType, NodeId, Volume, VolumeId, fixtures};
use pannier_util::clock::Timestamp;

const PATH: &str = "nomad/jobs/shop/web";

fn key() -> JobKey {
    JobKey::new("default", "shop")
}

fn secret(version: u64, check_index: Option<u64>) -> VariableChange {
    VariableChange::Write { items: SealedItems { key: KeyId(1), bytes: vec![version as u8] }, check_index, lock: None }
}

/// The next release, with a new secret and a new version of the job.
fn next_release(state: &State) -> ProjectChange {
    let (version, check_index) = state.job(&key()).map_or((0, 0), |job| (job.version + 1, job.job_modify_index));
    let mut job = fixtures::job("shop", JobType::Service, 1);
    job.meta.insert(PROJECT_KEY.into(), "shop".into());
    job.groups[0].tasks[0].meta.insert(VARIABLE_INDEX_KEY.into(), "0".into());
    job.release = Some(Arc::default());
    let at = Timestamp(1);
    let release =
        ProjectRelease { jobs: [("shop".into(), version)].into(), ..ProjectRelease::new(key(), version + 1, ReleaseCause::Image, at) };
    let specification = NextVersion::Specification(Arc::new(job), None);
    ProjectChange {
        project: key(),
        releases: vec![Write::put(release).if_index(Some(0)).into()],
        variables: vec![(PATH.into(), secret(version, None))],
        jobs: vec![JobChange { id: "shop".into(), check_index, failed_since: None, version: specification, evaluation: None }],
        submitter: None,
        at,
        steps_checked_at: None,
    }
}

fn command(change: ProjectChange) -> Command {
    Command::ChangeProject { change: Box::new(change) }
}

#[test]
fn the_volumes_of_a_collected_project_keep_it_legacy() {
    let volume = |id, name: &str, job: Option<&str>| {
        let creator = job.map(|job| VolumeCreator { job: job.into(), group: "db".into(), is_per_node: false });
        Command::from(Write::put(Volume { creator, ..Volume::new(VolumeId(id), "default".into(), name.into(), NodeId(1), Timestamp(0)) }))
    };
    let mut state = State::default();
    state.add_node(1, Timestamp(0));
    state.must(volume(1, "wiki_data", None));
    state.must(volume(2, "posts", Some("blog-run-1")));
    state.must(Write::put(AgreedLevel::OF_THIS_BUILD).into());
    state.must(volume(3, "shop_data", None));
    state.must(volume(4, "shop_cache", Some("shop-run-1")));
    let has_traces = |name: &str| state.has_traces_of_project(&JobKey::new("default", name));
    assert_eq!(["wiki", "blog", "shop"].map(has_traces), [true, true, false]);

    state.must(Write::put(VolumeClaim { job: key(), volume: VolumeId(3), ..VolumeClaim::sample() }).into());
    assert_eq!(state.project_defaults(&key()), pannier_model::project::Defaults::Legacy);
}

#[test]
fn a_rollback_runs_the_release_that_it_restores_unless_it_spares_a_service() {
    let mut state = State::default();
    state.must(command(next_release(&state)));
    state.must(command(next_release(&state)));
    let mut undone = ProjectRelease::clone(state.latest_release(&key()).unwrap());
    undone.base.release = Some(1);
    for (spared, expected) in [(None, VersionName::Release(1)), (Some("db".into()), VersionName::RollbackOf(2))] {
        undone.rollback = Some(Rollback { jobs: [("shop".into(), 2)].into(), spared: spared.into_iter().collect(), failure: None });
        state.must(Write::put(undone.clone()).into());
        assert_eq!(state.content_name(&key(), 2), expected);
        assert_eq!(state.content_name(&key(), 1), VersionName::Release(2));
    }
}

#[test]
fn a_node_that_goes_back_in_a_project_names_releases() {
    let mut state = State::default();
    state.must(command(next_release(&state)));
    let restored = Arc::clone(state.job(&key()).unwrap());
    state.must(command(next_release(&state)));
    let failed = Arc::clone(state.job(&key()).unwrap());
    let revert = NodeRevert { failed, restored, groups: Default::default(), leaving: Default::default() };
    assert_eq!(state.revert_detail(&revert), "release 2 failed; back to release 1");
}

#[test]
fn all_parts_are_written_or_none() {
    let mut state = State::default();
    state.must(command(next_release(&state)));
    let written_at = state.index();
    let conflicts: [fn(&mut ProjectChange); 3] = [
        |change| change.jobs[0].check_index = 99,
        |change| change.releases.push(Write::<ProjectRelease>::delete((key(), 1)).if_index(Some(99)).into()),
        |change| change.variables.push(("nomad/jobs/shop/db".into(), secret(0, Some(99)))),
    ];
    for add_conflict in conflicts {
        let mut change = next_release(&state);
        add_conflict(&mut change);
        let (outcome, changes) = apply(&mut state, command(change));
        assert!(outcome.is_err() && changes.changes.is_empty());
        assert_eq!(state.latest_release(&key()).unwrap().modify_index, written_at);
        assert_eq!(state.variable("default", PATH).unwrap().modify_index, written_at);
        assert_eq!(state.job(&key()).unwrap().groups[0].variable_mark(), Some(written_at));
    }
}

#[test]
fn a_change_is_rejected_if_a_step_was_placed_after_the_leader_looked() {
    let mut state = State::default();
    state.add_node(1, Timestamp(0));
    let mut job = fixtures::job("shop", JobType::Service, 1);
    job.meta.insert(PROJECT_KEY.into(), "shop".into());
    job.groups[0].run_once = true;
    let job = state.register(job, Timestamp(1));
    let change = ProjectChange { steps_checked_at: Some(state.index()), ..next_release(&state) };
    state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 7));
    let (outcome, _) = apply(&mut state, command(change.clone()));
    assert!(matches!(outcome, Err(Rejection::ObjectConflict { .. })), "{outcome:?}");
    state.must(command(ProjectChange { steps_checked_at: Some(state.index()), ..change }));
}

#[test]
fn versions_stay_with_their_secrets_while_a_release_names_them() {
    let mut state = State::default();
    for _ in 0..10 {
        state.must(command(next_release(&state)));
    }
    let mut change = next_release(&state);
    change.releases.push(Write::<ProjectRelease>::delete((key(), 2)).into());
    state.must(command(change));
    let versions = state.job_versions(&key());
    assert_eq!(versions.iter().map(|job| job.version).collect::<Vec<_>>(), [10, 9, 8, 7, 6, 5, 4, 3, 2, 0]);
    for job in versions {
        assert_eq!(job.own_variable("web").unwrap().last_items().bytes, [job.version as u8]);
    }
}
