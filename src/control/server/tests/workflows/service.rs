//! Steps of service jobs, and their deployments.

use super::*;
use pannier_model::fleet::Hold;
use pannier_model::group::VolumeRequest;
use pannier_model::policy::UpdateStrategy;
use pannier_model::volume::{MKDIR_PLUGIN, plugin_attribute};
use pannier_model::{DeploymentStatus, NodeId};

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
fn an_outdated_node_gets_no_work_until_it_is_upgraded() {
    let mut world = World::new();
    for (version, expected) in [("0.17.0", ""), ("0.18.0", "db[0]")] {
        let mut node = fixtures::node(1);
        node.attributes.insert("pannier.version".into(), version.into());
        world.state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: world.now });
        world.run(&shop());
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

fn set_hold(world: &mut World, job: &Job, is_held: bool) {
    let hold = Hold { start_index: Some(world.state.index()), ..Hold::new("sale".into(), world.now + Duration::from_secs(3600)) };
    let evaluations = vec![evaluation_of(job, EvalTrigger::NodeUpdate, world.now)];
    world.state.must(Command::SetNodeHold { node: NodeId(1), hold: is_held.then(|| Box::new(hold)), evaluations });
    world.schedule();
}

#[test]
fn a_held_node_gets_neither_a_migration_nor_a_new_group() {
    let (mut world, job) = deployed();
    set_hold(&mut world, &job, true);
    let mut release = changed(&changed(&job, 1), 2);
    release.groups.push(service("cache", &[]));
    world.run(&release);
    assert_eq!(world.live(), "db[0] web[0]");
    set_hold(&mut world, &job, false);
    world.become_healthy("db[0]");
    assert_eq!(world.live(), "cache[0] db[0] migrate[0] web[0]");
}

#[test]
fn a_further_instance_on_a_held_node_runs_the_version_of_that_node() {
    let mut world = World::new();
    let job = job("shop", JobType::Service, vec![service("web", &[])]);
    world.run(&job);
    world.become_healthy("web[0]");
    set_hold(&mut world, &job, true);
    let mut release = changed(&job, 0);
    release.groups[0].count = 2;
    world.run(&release);
    assert_eq!(world.instance("web[1]").job.version, 0);
}

#[test]
fn an_old_instance_gives_its_volume_to_the_step_that_its_update_waits_for() {
    let mut world = World::new();
    let mut node = fixtures::node(1);
    node.attributes.insert(plugin_attribute(MKDIR_PLUGIN).into(), "1".into());
    world.state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: world.now });
    let request =
        VolumeRequest { name: "data".into(), kind: "host".into(), source: "data".into(), create: true, ..VolumeRequest::default() };
    let with_volume = |group| TaskGroup { volumes: [("data".into(), request.clone())].into(), ..group };
    world.run(&job("shop", JobType::Service, vec![with_volume(service("web", &[]))]));
    world.become_healthy("web[0]");
    let migrate = TaskGroup { run_once: true, ..step("migrate", 1, &[]) };
    world.run(&job("shop", JobType::Service, vec![with_volume(migrate), with_volume(service("web", &[after("migrate", None)]))]));
    assert_eq!(world.live(), "migrate[0]");
    world.succeed("migrate[0]");
    assert_eq!(world.live(), "web[0]");
}

/// A job with `auto_revert`, whose first release is stable.
fn reverting() -> (World, Job) {
    let update = Some(UpdateStrategy { auto_revert: true, progress_deadline: Duration::ZERO, ..UpdateStrategy::default() });
    let mut job = job("shop", JobType::Service, vec![TaskGroup { update, ..service("web", &[]) }]);
    job.submitter = Some(Arc::new(pannier_model::actor::ActorKind::Anonymous.into()));
    let mut world = World::new();
    world.run(&job);
    world.become_healthy("web[0]");
    (world, job)
}

#[test]
fn the_way_back_outlasts_any_number_of_failed_releases() {
    let (mut world, stable) = reverting();
    for attempt in 0..6 {
        world.run(&changed(&stable, 0));
        world.collect_garbage();
        world.fail("web[0]");
        assert!(world.job(&stable).same_specification(&stable), "attempt {attempt}");
    }
}

#[test]
fn a_revert_that_fails_does_not_return_to_the_version_that_it_has_left() {
    let (mut world, first) = reverting();
    world.run(&changed(&first, 0));
    world.state.must(Command::SetJobStability { key: first.key.clone(), version: 1, stable: true });
    world.fail("web[0]");
    world.fail("web[0]");
    assert_eq!(world.job(&first).version, 2);
}

#[test]
fn a_postponed_release_gets_its_deployment_when_the_held_instance_leaves() {
    let mut world = World::new();
    let released = |group| Job { release: Some(Arc::default()), ..job("shop", JobType::Service, vec![service(group, &[])]) };
    world.run(&released("web"));
    world.become_healthy("web[0]");
    world.state.add_node(2, world.now);
    set_hold(&mut world, &released("web"), true);
    world.run(&released("www"));
    assert_eq!(world.live(), "web[0]");
    let (transitions, evaluations) = crate::drains::migration(&world.state, &[world.instance("web[0]").id], world.now);
    world.state.must(Command::SetDesiredTransitions { transitions, evaluations, at: world.now });
    world.schedule();
    assert_eq!(world.instance("www[0]").node_id, NodeId(2));
    assert!(world.instance("www[0]").deployment.is_some());
}
