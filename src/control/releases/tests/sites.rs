//! Releases of projects with `sites`.

use std::sync::Arc;

use super::{World, files, service, up, with_volume};
use crate::{
    Change, Container, ContainerState, Files, Refusal, RollbackTarget, Rollout, Submission, cancel, is_cancelled_at_sites,
    rollback_misses_sites, rollback_refusal, wait_for_sites,
};
use pannier_model::fleet::StageState;
use pannier_model::project_release::{NewProject, ReleasePhase};
use pannier_model::{AllocId, DeploymentStatus, JobType};

fn at_sites(images: &[&str]) -> Files {
    let mut files = files(images);
    let job = &mut files.jobs[0].job;
    job.key.id = "shop-global".into();
    job.job_type = JobType::System;
    job.staging = Some(Default::default());
    files
}

fn add_site(world: &mut World, service: &str, state: ContainerState) {
    let container = Container { id: AllocId(99), state, is_healthy: false, ..world.container(service).clone() };
    world.deployed.jobs[0].containers.push(container);
}

pub(super) fn set_rollout(world: &mut World, status: DeploymentStatus) {
    let rollout = Rollout {
        short_id: "0a1b2c3d".into(),
        status,
        description: "".into(),
        modified_at: world.now,
        stage: Some(StageState::WaitingForWindow),
        downloading: Default::default(),
        without_room: Default::default(),
        incomplete: Default::default(),
    };
    let current = &mut world.deployed.jobs[0];
    current.rollouts.insert(current.job.version, rollout);
}

#[test]
fn a_release_waits_for_days_and_its_successor_goes_back_to_the_proved_one() {
    let mut world = World::running(at_sites(&["web:1"]));
    world.submit(up(at_sites(&["web:2"])));
    set_rollout(&mut world, DeploymentStatus::Running);
    assert_eq!(world.phase_after(7 * 86_400), ReleasePhase::RollingOut);
    assert!(wait_for_sites(&world.deployed, world.latest()).unwrap().contains("`pannier deployment skip-windows 0a1b2c3d`"));
    assert_eq!(world.phase_after_crashes("web"), ReleasePhase::RollingOut, "the stage counts the failures");

    world.submit(up(at_sites(&["web:3"])));
    set_rollout(&mut world, DeploymentStatus::Failed);
    assert_eq!(world.phase_after(1), ReleasePhase::RolledBack);
    assert_eq!(world.images(), ["web:1"]);
}

#[test]
fn a_release_outlasts_the_time_between_an_old_container_and_its_successor_but_not_the_lack_of_nodes() {
    let mut world = World::running(at_sites(&["web:1"]));
    world.submit(up(at_sites(&["web:2"])));
    world.deployed.jobs[0].containers.clear();
    set_rollout(&mut world, DeploymentStatus::Running);
    for rollout in world.deployed.jobs[0].rollouts.values_mut() {
        rollout.incomplete.insert("web".into());
    }
    assert_eq!(world.phase_after(3600), ReleasePhase::RollingOut);

    set_rollout(&mut world, DeploymentStatus::Running);
    assert_ne!(world.phase_after(1), ReleasePhase::RollingOut);
}

#[test]
fn no_rollback_brings_a_spared_service_to_further_sites() {
    let mut world = World::running(at_sites(&["db:1", "web:1"]));
    world.submit(up(at_sites(&["db:2", "web:2"])));
    set_rollout(&mut world, DeploymentStatus::Failed);
    assert_eq!(world.phase_after(1), ReleasePhase::Failed);
}

#[test]
fn a_failure_at_one_site_gives_no_old_image_to_the_data_of_the_others() {
    let mut world = World::running(at_sites(&["db:1"]));
    world.submit(up(at_sites(&["db:2"])));
    add_site(&mut world, "db", ContainerState::Failed("exit code 1".into()));
    set_rollout(&mut world, DeploymentStatus::Failed);
    assert_eq!(world.phase_after(1), ReleasePhase::Failed);
    assert_eq!(world.images(), ["db:2"]);
    let rollback = Change::Rollback { target: RollbackTarget::Previous, repeats_steps: false };
    assert!(matches!(world.refusal(rollback), Some(Refusal::Spared { .. })));
}

#[test]
fn a_plain_rollback_of_an_unfinished_release_gives_no_old_image_to_upgraded_data() {
    let mut world = World::running(at_sites(&["db:1", "web:1"]));
    world.submit(up(at_sites(&["db:2", "web:2"])));
    set_rollout(&mut world, DeploymentStatus::Running);
    let rollback = |target| Change::Rollback { target, repeats_steps: false };
    let refusal = Some(Refusal::Spared { service: "db".into(), release: 1 });
    assert_eq!(world.refusal(rollback(RollbackTarget::Previous)), refusal);
    assert_eq!(rollback_refusal(&world.deployed), refusal);
    assert_eq!(world.refusal(rollback(RollbackTarget::Release(1))), None);

    world.container("db").version = 0;
    assert_eq!(rollback_refusal(&world.deployed), None, "no site has got the new image");
}

#[test]
fn a_plain_rollback_guards_the_data_of_a_renamed_service() {
    let mut world = World::running(at_sites(&["db:1"]));
    let mut renamed = at_sites(&["store:2"]);
    renamed.jobs[0].job.groups[0] = with_volume(service("store:2"), "shop_data");
    world.submit(up(renamed));
    assert_eq!(rollback_refusal(&world.deployed), Some(Refusal::Spared { service: "store".into(), release: 1 }));
}

#[test]
fn a_plain_rollback_guards_the_data_of_a_moved_tag() {
    let mut world = World::running(at_sites(&["db:1", "web:1"]));
    world.submit(up(at_sites(&["db:1", "web:2"])));
    let earlier = Arc::make_mut(&mut world.deployed.jobs[0].versions[1]);
    let mut release = earlier.release_or_assumed();
    let task = earlier.group("db").unwrap().tasks[0].name.clone();
    release.digests.insert(("db".into(), task), "sha256:old".into());
    earlier.release = Some(release.into());

    world.container("db").digest = Some("sha256:old".into());
    assert_eq!(rollback_refusal(&world.deployed), None);
    world.container("db").digest = Some("sha256:new".into());
    assert_eq!(rollback_refusal(&world.deployed), Some(Refusal::Spared { service: "db".into(), release: 1 }));
}

#[test]
fn one_broken_site_does_not_stop_a_new_project() {
    let mut world = World::empty();
    let mut submission = Submission::new(up(at_sites(&["web:1"])));
    submission.policy.new_project = NewProject::StopsUnlessHealthy;
    let plan = world.try_plan(&submission).unwrap();
    world.apply(plan.writes);
    add_site(&mut world, "web", ContainerState::Failed("exit code 1".into()));
    set_rollout(&mut world, DeploymentStatus::Failed);
    assert_eq!(world.phase_after(1), ReleasePhase::Failed);
    assert_eq!(world.images(), ["web:1"]);
}

/// The only site is away, and runs this version.
fn set_away(world: &mut World, version: u64) {
    let container = world.container("web");
    container.state = ContainerState::Unreachable;
    container.version = version;
}

#[test]
fn a_cancellation_ends_without_the_sites_and_tells_whether_one_keeps_the_release() {
    for (version, keeps_release) in [(0, false), (1, true)] {
        let mut world = World::running(at_sites(&["web:1"]));
        world.submit(up(at_sites(&["web:2"])));
        set_away(&mut world, version);
        world.apply(cancel(&world.deployed, world.now));
        set_away(&mut world, version);
        assert_eq!(world.phase_after(1), ReleasePhase::RolledBack);
        assert_eq!(world.images(), ["web:1"]);
        assert_eq!(rollback_misses_sites(&world.deployed, world.latest()), keeps_release);
    }
}

#[test]
fn a_release_without_a_rollback_stays_cancelled_until_it_is_sent_again() {
    let mut world = World::running(at_sites(&["web:1"]));
    let mut submission = Submission::new(up(at_sites(&["web:2"])));
    submission.policy.goes_back = false;
    let plan = world.try_plan(&submission).unwrap();
    world.apply(plan.writes);
    set_away(&mut world, 0);
    world.apply(cancel(&world.deployed, world.now));
    assert_eq!(world.phase_after(86_400), ReleasePhase::Failed);
    let cancelled = world.latest().clone();
    assert!(is_cancelled_at_sites(&cancelled, &world.deployed.jobs[0].job));

    world.submit(up(at_sites(&["web:2"])));
    assert!(!is_cancelled_at_sites(&cancelled, &world.deployed.jobs[0].job));
}

#[test]
fn a_running_project_does_not_leave_its_sites() {
    let world = World::running(at_sites(&["web:1"]));
    assert_eq!(world.plan(up(files(&["web:1"]))).refusals, [Refusal::SitesChange]);
}
