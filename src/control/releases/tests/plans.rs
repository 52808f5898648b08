//! What a submission changes, and what is refused.

use std::sync::Arc;

use super::*;
use crate::{ContainerState, Note, Plan, Refusal, Submission};
use pannier_model::backup_policy::{BackupPolicy, BackupTarget};
use pannier_model::in_place::runs_alike;
use pannier_model::project::{DEFAULTS_KEY, Defaults, value_item, values_path};
use pannier_model::project_release::ServiceChange::{self, Removed, Replaced, Scaled};
use pannier_model::release::Release;
use pannier_model::variable::Items;
use pannier_model::workflow::Dependency;
use pannier_model::{Network, Port};

const WEB_VARIABLE: &str = "nomad/jobs/shop/web";

/// An image, a fixed port and a dependency.
type Published<'a> = (&'a str, u16, Option<&'a str>);

fn changes(plan: &Plan) -> Vec<(&str, ServiceChange)> {
    plan.changes.iter().map(|(service, change)| (&**service, *change)).collect()
}

fn with_password(password: &str) -> Files {
    let items = Items::from([(value_item("PASSWORD"), password.to_owned())]);
    Files { variables: [(WEB_VARIABLE.into(), items)].into(), ..files(&["db:1", "report:1", "web:1"]) }
}

fn published(services: &[Published<'_>]) -> Files {
    files_of(services.iter().map(|(image, port, needed)| {
        let port =
            Port { label: "main".into(), static_port: Some(*port), to: 80, host_network: "".into(), ignore_collision: false, range: None };
        let dependency =
            needed.map(|name| Dependency { group: name.into(), job: None, condition: None, timeout: None, is_optional: false });
        TaskGroup {
            networks: vec![Network { ports: vec![port], ..Network::default() }],
            depends_on: Vec::from_iter(dependency),
            ..service(image)
        }
    }))
}

fn blocked_ports(world: &World, services: &[Published<'_>]) -> Vec<u16> {
    match &world.plan(up(published(services))).refusals[..] {
        [] => Vec::new(),
        [Refusal::PortCycle(moves)] => moves.iter().map(|blocked| blocked.port).collect(),
        others => panic!("{others:?}"),
    }
}

fn with_range(image: &str, range: &str) -> Files {
    let range = pannier_model::network::PortRange::parse(range);
    let port = Port { label: "main".into(), static_port: None, to: 80, host_network: "".into(), ignore_collision: false, range };
    files_of([TaskGroup { networks: vec![Network { ports: vec![port], ..Network::default() }], ..service(image) }])
}

#[test]
fn service_gets_its_range_when_it_is_replaced_and_cannot_outgrow_it() {
    let world = World::running(with_range("web:1", ""));
    let plan = world.plan(up(with_range("web:1", "9001-9002")));
    assert!(plan.changes.is_empty());
    assert_eq!(plan.notes, [Note::KeepsPort("web".into())]);
    assert!(world.plan(up(with_range("web:2", "9001-9002"))).jobs[0].groups[0].ports().all(|port| port.range.is_some()));
    let world = World::running(with_range("web:1", "9001-9002"));
    let refusals = |count: u32| world.plan(crate::Change::Scale([("web".into(), count)].into())).refusals;
    assert!(refusals(2).is_empty());
    assert!(matches!(refusals(3)[..], [Refusal::ShortRange { replicas: 3, .. }]));
}

#[test]
fn unchanged_files_write_nothing_even_while_their_release_is_open() {
    let mut world = World::running(with_password("old"));
    assert!(world.plan(up(with_password("old"))).writes.is_empty());
    let plan = world.plan(up(with_password("new")));
    assert_eq!(changes(&plan), [("web", Replaced)]);
    assert_eq!((plan.writes.jobs.len(), plan.writes.variables.len()), (1, 1));
    world.apply(plan.writes);
    assert!(world.plan(up(with_password("new"))).writes.is_empty());
}

#[test]
fn orphans_are_named_and_only_removed_on_request() {
    let mut world = World::running(files(&["db:1", "report:1", "web:1"]));
    let plan = world.plan(up(Files { removes_orphans: false, ..files(&["web:2"]) }));
    assert_eq!(changes(&plan), [("web", Replaced)]);
    assert_eq!(plan.notes, [Note::Orphans([("db".into(), false), (REPORT.into(), true)].into())]);
    let plan = world.plan(up(files(&["web:1"])));
    assert_eq!(changes(&plan), [("db", Removed), (REPORT, Removed)]);
    world.apply(plan.writes);
    assert_eq!(world.images(), ["web:1"]);
}

#[test]
fn a_named_service_leaves_the_others_as_they_are_deployed() {
    let mut world = World::running(files(&["db:2", "report:2", "web:2"]));
    world.release(up(Files { named: ["web".into()].into(), ..files(&["db:1", "report:1", "web:3"]) }));
    assert_eq!(world.images(), ["db:2", "report:2", "web:3"]);
}

#[test]
fn only_port_moves_in_a_cycle_are_refused() {
    let mut world = World::running(published(&[("a:1", 1, None), ("b:1", 2, None), ("c:1", 3, None)]));
    assert_eq!(blocked_ports(&world, &[("a:1", 2, None), ("b:1", 3, None), ("c:1", 1, None)]), [1, 2, 3]);
    assert_eq!(blocked_ports(&world, &[("a:1", 9, Some("b")), ("b:1", 1, None), ("c:1", 2, None)]), [1]);
    assert_eq!(blocked_ports(&world, &[("a:1", 9, Some("b")), ("b:1", 2, Some("c")), ("c:1", 1, None)]), [1]);
    assert!(blocked_ports(&world, &[("a:1", 9, None), ("b:1", 1, Some("a")), ("c:1", 2, Some("b"))]).is_empty());
    assert!(blocked_ports(&world, &[("b:1", 1, None), ("c:1", 2, None)]).is_empty());
    world.container("b").is_live = false;
    assert!(blocked_ports(&world, &[("a:1", 2, None), ("b:1", 1, None)]).is_empty());
}

#[test]
fn another_volume_under_a_service_needs_consent() {
    let world = World::running(files(&["db:1"]));
    let change = up(files_of([with_volume(service("db:1"), "shop_other")]));
    let plan = world.plan(change.clone());
    assert_eq!(
        plan.refusals,
        [Refusal::OtherVolume { service: "db".into(), path: "/data".into(), old: "shop_data".into(), new: "shop_other".into() }]
    );
    assert!(plan.writes.is_empty());
    assert!(world.try_plan(&Submission { switches_volumes: true, ..Submission::new(change) }).unwrap().release().is_some());
}

/// The files of a service that writes to `/data`: in a directory of the node, or in a volume that the files fill.
fn with_bound_data(is_volume: bool) -> Files {
    let text = |text: &str| ConfigValue::String(text.to_owned());
    let mut web = service("web:1");
    let (key, item) = if is_volume {
        web = with_volume(web, "shop_bind-data");
        web.volumes.values_mut().for_each(|request| request.name = "bind-data".into());
        let setting = [("target".to_owned(), text("/data")), ("no_copy".to_owned(), ConfigValue::Bool(true))];
        ("volume_setting", ConfigValue::Map(setting.into()))
    } else {
        ("volumes", text("/srv/shop/data:/data"))
    };
    web.tasks[0].config = ConfigValue::Map([("image".to_owned(), text("web:1")), (key.to_owned(), ConfigValue::List(vec![item]))].into());
    let mut files = files_of([web]);
    files.jobs[0].job.meta.insert(DEFAULTS_KEY.into(), Defaults::Docker.name().into());
    files
}

#[test]
fn only_the_present_files_may_take_the_place_of_a_directory_of_the_node() {
    let mut world = World::running(with_bound_data(true));
    let to_directory = Submission { switches_volumes: true, ..Submission::new(up(with_bound_data(false))) };
    world.apply(world.try_plan(&to_directory).unwrap().writes);
    let leaves_data = |change: Change| world.plan(change).refusals.iter().any(|refusal| matches!(refusal, Refusal::OtherVolume { .. }));
    assert!(!leaves_data(up(with_bound_data(true))));
    assert!(leaves_data(Change::Rollback { target: crate::RollbackTarget::Release(1), repeats_steps: false }));
}

#[test]
fn scaling_changes_only_a_count() {
    let world = World::running(files(&["db:1", "web:1"]));
    assert_eq!(changes(&world.plan(scale("web", 3))), [("web", Scaled(3))]);
    assert!(world.plan(scale("web", 1)).writes.is_empty());
    assert_eq!(world.refusal(scale("shop", 2)), Some(Refusal::UnknownService("shop".into())));
    let with_port = World::running(published(&[("web:1", 80, None)]));
    assert_eq!(with_port.refusal(scale("web", 2)), Some(Refusal::SharedPort { service: "web".into(), port: 80 }));
}

#[test]
fn a_value_replaces_its_users_unless_one_is_stopped() {
    let mut world = World::running(with_password("old"));
    let set = |value: &str| Change::Values(Items::from([("PASSWORD".to_owned(), value.to_owned())]));
    assert_eq!(changes(&world.plan(set("new"))), [("web", Replaced)]);
    world.release(set("new"));

    world.container("web").state = ContainerState::Stopped { code: Some(0), is_requested: true };
    let plan = world.plan(set("newer"));
    assert_eq!(plan.notes, [Note::StaysStopped("web".into())]);
    assert!(plan.release().is_none());
    world.apply(plan.writes);
    assert_eq!(world.deployed.variables[WEB_VARIABLE].items[&value_item("PASSWORD")], "new");
    assert_eq!(world.deployed.variables[values_path(PROJECT).as_str()].items["PASSWORD"], "newer");
}

#[test]
fn a_service_that_takes_the_data_of_an_orphan_needs_its_removal() {
    let world = World::running(files(&["db:1"]));
    let renamed = files_of([with_volume(service("postgres:1"), "shop_data")]);
    assert_eq!(changes(&world.plan(up(renamed.clone()))), [("db", Removed), ("postgres", ServiceChange::Added)]);
    let refusal = Refusal::OrphanInTheWay { orphan: "db".into(), service: "postgres".into() };
    assert_eq!(world.plan(up(Files { removes_orphans: false, ..renamed })).refusals, [refusal]);
}

#[test]
fn files_with_only_a_selection_change_nothing_else() {
    let world = World::running(files(&["cache:1", "db:1", "web:1"]));
    let selection = Files { named: ["web".into()].into(), inactive: ["cache".into(), "db".into()].into(), ..files(&["web:1"]) };
    assert!(world.plan(up(selection)).writes.jobs.is_empty());
}

#[test]
fn a_command_about_another_service_neither_repeats_nor_removes_a_step() {
    let version = |tool: &str| files_of([TaskGroup { run_once: true, ..service("migrate:1") }, service("web:1"), service(tool)]);
    let mut world = World::empty();
    world.register(version("tool:1"));
    world.deployed.jobs[0].succeeded_steps.insert("migrate".into());
    let named = up(Files { named: ["tool".into()].into(), ..version("tool:2") });
    for (change, expected) in [(named, Replaced), (Change::Remove(["tool".into()].into()), Removed)] {
        let plan = world.plan(change);
        assert_eq!(changes(&plan), [("tool", expected)]);
        assert_eq!(plan.writes.kept_steps, ["migrate".into()].into());
    }
    assert_eq!(changes(&world.plan(up(version("tool:2")))), [("migrate", ServiceChange::Repeated), ("tool", Replaced)]);
}

#[test]
fn a_finished_step_runs_again_at_an_explicit_up_if_it_has_a_bind() {
    for has_bind in [false, true] {
        let mut step = TaskGroup { run_once: true, ..service("migrate:1") };
        let ConfigValue::Map(config) = &mut step.tasks[0].config else { panic!("the config is no map") };
        let binds = has_bind.then(|| ConfigValue::String("/srv/shop:/app".to_owned()));
        config.insert("volumes".to_owned(), ConfigValue::List(Vec::from_iter(binds)));
        let files = files_of([step]);
        let mut world = World::empty();
        world.register(files.clone());
        world.deployed.jobs[0].succeeded_steps.insert("migrate".into());
        let plan = world.plan(up(files.clone()));
        assert_eq!(changes(&plan) == [("migrate", ServiceChange::Repeated)], has_bind);
        assert_eq!(plan.notes == [Note::StepFinished("migrate".into())], !has_bind);
        assert_eq!(changes(&world.plan(up(Files { keeps_stopped: true, ..files }))), []);
    }
}

fn migrated_shop() -> Files {
    let step = TaskGroup { run_once: true, ..service("migrate:1") };
    files_of([service("db:1"), with_volume(step, "shop_files")])
}

/// A stopped project whose migration is superseded. Its volume is shared, although it has only one writer.
fn down_with_superseded_step() -> World {
    let mut files = migrated_shop();
    files.jobs[0].job.groups[1].volumes.get_mut("data").unwrap().access_mode = "single-node-multi-writer".into();
    let mut world = World::empty();
    world.register(files);
    let known = &mut world.deployed.jobs[0];
    let release = Release { superseded_steps: ["migrate".into()].into(), ..Release::default() };
    known.job = Arc::new(Job { stop: true, release: Some(Arc::new(release)), ..Job::clone(&known.job) });
    world
}

/// Whether the files change the superseded migration, which makes the state run it.
fn repeats_superseded_step(world: &World, files: Files) -> bool {
    let stopped = &world.deployed.jobs[0].job;
    let plan = world.plan(up(files));
    let job = &plan.jobs[0];
    !runs_alike(stopped, stopped.group("migrate").unwrap(), job, job.group("migrate").unwrap())
}

#[test]
fn after_down_a_superseded_step_keeps_its_formerly_shared_volume() {
    assert!(!repeats_superseded_step(&down_with_superseded_step(), migrated_shop()));
}

#[test]
fn a_source_repeats_a_superseded_step_whose_data_was_restored_after_down() {
    let of_source = || Files { keeps_failed: true, ..migrated_shop() };
    let mut world = down_with_superseded_step();
    assert!(!repeats_superseded_step(&world, of_source()));
    world.deployed.jobs[0].undone_steps.insert("migrate".into());
    assert!(repeats_superseded_step(&world, of_source()));
}

#[test]
fn release_of_one_service_changes_the_backup_of_its_volume_for_all() {
    let backup = |target: &str| Some(Arc::new(BackupPolicy::new(BackupTarget::of(target))));
    let backed_up = |target: &str| {
        files_of(["db:1", "report:1", "web:1"].map(|image| {
            let mut group = with_volume(service(image), "shop_data");
            group.volumes.values_mut().for_each(|request| request.backup = backup(target));
            group
        }))
    };
    let world = World::running(backed_up("/old"));
    let plan = world.plan(up(Files { named: ["web".into()].into(), ..backed_up("/new") }));
    let requests = plan.jobs.iter().flat_map(|job| &job.groups).flat_map(|group| group.volumes.values());
    assert_eq!(requests.map(|request| request.backup.clone()).collect::<Vec<_>>(), vec![backup("/new"); 3]);
    assert!(plan.changes.values().all(|change| *change == ServiceChange::Updated), "{:?}", plan.changes);
}

#[test]
fn ports_may_be_swapped_with_a_service_that_spreads_or_has_no_containers() {
    let world = World::running(published(&[("a:1", 1, None), ("b:1", 2, None)]));
    for (any_node, count) in [(true, 1), (false, 0)] {
        let mut swapped = published(&[("a:1", 2, None), ("b:1", 1, None)]);
        let group = &mut swapped.jobs[0].job.groups[0];
        group.any_node = any_node;
        group.count = count;
        assert_eq!(world.plan(up(swapped)).refusals, [], "{any_node} {count}");
    }
}
