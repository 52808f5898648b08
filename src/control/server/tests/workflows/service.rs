//! Steps of service jobs, and their deployments.

use super::*;
use pannier_model::DeploymentStatus;
use pannier_model::policy::UpdateStrategy;
use pannier_model::task::{Lifecycle, LifecycleHook};

fn service(name: &str, depends_on: &[Dependency]) -> TaskGroup {
    TaskGroup { update: Some(UpdateStrategy::default()), ..step(name, 1, depends_on) }
}

fn shop() -> Job {
    let migrate = TaskGroup { run_once: true, ..step("migrate", 1, &[after("db", None)]) };
    job("shop", JobType::Service, vec![service("db", &[]), migrate, service("web", &[after("migrate", None)])])
}

fn deployment(world: &World, job: &Job) -> (DeploymentStatus, String) {
    let row = world.state.latest_deployment(&job.key).unwrap();
    (row.status, row.status_description.to_string())
}

fn deployed() -> (World, Job) {
    let (mut world, job) = (World::new(), shop());
    world.run(&job);
    assert_eq!(world.live(), "db[0]");
    world.become_healthy("db[0]");
    assert_eq!(world.live(), "db[0] migrate[0]");
    world.succeed("migrate[0]");
    world.become_healthy("web[0]");
    assert_eq!((deployment(&world, &job).0, world.status(&job).1), (DeploymentStatus::Successful, JobHealth::Running));
    (world, job)
}

#[test]
fn a_step_runs_once_for_each_version() {
    let (mut world, mut job) = deployed();
    world.collect_garbage();
    job.groups[2].count = 2;
    world.run(&job);
    assert_eq!(world.live(), "db[0] web[0] web[1]");
    world.stop(&job, false);
    world.run(&job);
    assert_eq!((&*world.live(), &*world.steps(&job)), ("db[0]", "Running Waiting Waiting"));
    world.become_healthy("db[0]");
    assert_eq!(world.live(), "db[0] web[0] web[1]");
    world.stop(&job, true);
    world.run(&job);
    world.become_healthy("db[0]");
    assert_eq!(world.live(), "db[0] migrate[0]");
}

#[test]
fn an_update_waits_for_its_step_longer_than_the_progress_deadline() {
    let (mut world, job) = deployed();
    let old = world.instance("web[0]").id;
    world.run(&changed(&job, 2));
    world.become_healthy("db[0]");
    world.pass(3600);
    world.become_healthy("migrate[0]");
    world.run(&changed(&job, 2));
    assert_eq!((deployment(&world, &job).0, world.instance("web[0]").id), (DeploymentStatus::Running, old));
    world.succeed("migrate[0]");
    assert_ne!(world.instance("web[0]").id, old);
    world.become_healthy("web[0]");
    assert_eq!(deployment(&world, &job).0, DeploymentStatus::Successful);
}

#[test]
fn a_failed_step_takes_the_job_back_and_the_old_step_is_not_repeated() {
    let (mut world, job) = deployed();
    let old = world.instance("web[0]").id;
    world.run(&changed(&job, 2));
    world.become_healthy("db[0]");
    world.fail("migrate[0]");
    let why = "Failed due to group \"migrate\", which has failed in 1 of 1 instances - rolling back to job version 0";
    assert!(world.state.deployments().any(|row| *row.status_description == *why));
    ["db[0]", "web[0]"].into_iter().for_each(|name| world.become_healthy(name));
    assert_eq!((&*world.live(), world.instance("web[0]").id, world.job(&job).version), ("db[0] web[0]", old, 2));
    assert_eq!((deployment(&world, &job).0, world.status(&job).1), (DeploymentStatus::Successful, JobHealth::Running));
}

#[test]
fn a_rollback_that_restores_the_variable_of_a_dependency_keeps_the_order_and_repeats_no_step() {
    let (mut world, mut job) = deployed();
    world.run(&changed(&job, 0));
    job.groups[0].tasks[0].meta.insert(pannier_model::workflow::VARIABLE_INDEX_KEY.into(), "9".into());
    world.run(&job);
    assert_eq!(world.steps(&job), "Running Waiting Waiting");
    world.become_healthy("db[0]");
    assert_eq!((&*world.live(), &*world.steps(&job)), ("db[0] web[0]", "Running Succeeded Running"));
}

#[test]
fn a_dependency_that_never_gets_healthy_fails_the_job() {
    let (mut world, job) = (World::new(), shop());
    world.run(&job);
    world.fail("db[0]");
    assert_eq!((&*world.live(), &*world.steps(&job)), ("", "Failed Skipped Skipped"));
    assert_eq!((deployment(&world, &job).0, world.status(&job).1), (DeploymentStatus::Failed, JobHealth::Failed));

    let app = super::job("app", JobType::Service, vec![service("api", &[Dependency { job: Some("shop".into()), ..after("db", None) }])]);
    world.run(&app);
    assert!(deployment(&world, &app).1.starts_with("Failed due to group \"api\", which was skipped: it waited for \"db\" of job \"shop\""));
}

#[test]
fn a_node_of_an_earlier_release_gets_no_step_that_it_would_run_as_a_service() {
    let mut world = World::new();
    for (version, expected) in [("0.6.0", "db[0]"), ("0.7.0", "db[0] migrate[0]")] {
        let mut node = fixtures::node(1);
        node.attributes.insert("pannier.version".into(), version.into());
        world.state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: world.now });
        world.run(&shop());
        world.become_healthy("db[0]");
        assert_eq!(world.live(), expected);
    }
}

#[test]
fn a_node_of_an_earlier_release_gets_no_group_of_only_sidecars() {
    let (mut world, mut group) = (World::new(), service("proxy", &[]));
    group.tasks[0].lifecycle = Some(Lifecycle { hook: LifecycleHook::Prestart, sidecar: true });
    let job = super::job("side", JobType::Service, vec![group]);
    for (version, expected) in [("0.7.0", ""), ("0.8.0", "proxy[0]")] {
        let mut node = fixtures::node(1);
        node.attributes.insert("pannier.version".into(), version.into());
        world.state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: world.now });
        world.run(&job);
        assert_eq!(world.live(), expected);
    }
}

#[test]
fn a_stopped_job_is_not_collected_after_its_step_has_succeeded() {
    let (mut world, job) = deployed();
    world.stop(&job, false);
    world.collect_garbage();
    world.run(&job);
    world.become_healthy("db[0]");
    assert_eq!(world.live(), "db[0] web[0]");

    let mut world = World::new();
    world.run(&job);
    world.stop(&job, false);
    world.collect_garbage();
    assert!(world.state.job(&job.key).is_none(), "its step has not run");
}

#[test]
fn a_dependency_that_fails_later_stops_nothing() {
    let (mut world, job) = deployed();
    world.fail("db[0]");
    assert_eq!((&*world.live(), &*world.steps(&job)), ("web[0]", "Running Succeeded Running"));
}

#[test]
fn canaries_are_promoted_group_by_group() {
    let mut job = job("shop", JobType::Service, vec![service("db", &[]), service("web", &[after("db", None)])]);
    job.groups.iter_mut().for_each(|group| group.update = Some(UpdateStrategy { canary: 1, auto_promote: true, ..Default::default() }));
    let mut world = World::new();
    world.run(&job);
    ["db[0]", "web[0]"].into_iter().for_each(|name| world.become_healthy(name));
    world.run(&changed(&changed(&job, 0), 1));
    assert_eq!(world.live(), "db[0] db[0] web[0]");
    world.become_healthy("db[0]");
    assert_eq!(world.live(), "db[0] web[0] web[0]");
    world.become_healthy("web[0]");
    assert_eq!((&*world.live(), deployment(&world, &job).0), ("db[0] web[0]", DeploymentStatus::Successful));
}
