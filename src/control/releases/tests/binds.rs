//! Data that moves between a directory of the node and a volume.

use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::{ContainerState, DataDestination, Neighbour, Refusal, Submission, blocked_rollback, data_moves, writable_binds};
use pannier_model::project::{DEFAULTS_KEY, Defaults};
use pannier_model::project_release::{ProjectRelease, ReleasePhase};

const BIND: &str = "/srv/data:/data";

fn text(value: &str) -> ConfigValue {
    ConfigValue::String(value.to_owned())
}

fn block<const N: usize>(fields: [(&str, ConfigValue); N]) -> ConfigValue {
    ConfigValue::Map(fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
}

fn with_setting(mut group: TaskGroup, key: &str, item: ConfigValue) -> TaskGroup {
    let ConfigValue::Map(config) = &mut group.tasks[0].config else { panic!("the config is no map") };
    config.insert(key.to_owned(), ConfigValue::List(vec![item]));
    group
}

fn bound(image: &str, bind: &str) -> TaskGroup {
    with_setting(service(image), "volumes", text(bind))
}

/// A service with the volume `name` at `/data`, and a setting for the volume at `target`.
fn with_volume_setting(image: &str, name: &str, target: &str, no_copy: bool) -> TaskGroup {
    let mut group = with_volume(service(image), &format!("shop_{name}"));
    group.volumes.values_mut().for_each(|request| request.name = name.into());
    with_setting(group, "volume_setting", block([("target", text(target)), ("no_copy", ConfigValue::Bool(no_copy))]))
}

/// A service whose volume at `/data` gets the files of a directory.
fn filled(image: &str) -> TaskGroup {
    with_volume_setting(image, "bind-data", "/data", true)
}

fn docker_files(services: impl IntoIterator<Item = TaskGroup>) -> Files {
    let mut files = files_of(services);
    for submitted in &mut files.jobs {
        submitted.job.meta.insert(DEFAULTS_KEY.into(), Defaults::Docker.name().into());
    }
    files
}

fn main_job(mut files: Files) -> Job {
    files.jobs.remove(0).job
}

fn registered(files: Files) -> World {
    let mut world = World::empty();
    world.register(files);
    world
}

/// The commands that the user must run before a directory can be copied.
fn needed_stops(refusals: &[Refusal]) -> String {
    let commands = refusals.iter().find_map(|refusal| match refusal {
        Refusal::DirectoryInUse(commands) => Some(commands.join(" ")),
        _ => None,
    });
    commands.unwrap_or_default()
}

fn stops_before(world: &World, services: impl IntoIterator<Item = TaskGroup>) -> String {
    needed_stops(&world.plan(up(docker_files(services))).refusals)
}

fn stop(world: &mut World, service: &str) {
    world.container(service).state = ContainerState::Stopped { code: Some(0), is_requested: true };
}

#[test]
fn moves_are_found_unless_the_project_keeps_the_legacy_defaults() {
    for (was_docker, is_docker, expected) in [(false, false, 0), (false, true, 1), (true, false, 1), (true, true, 1)] {
        let job = |docker: bool, group: TaskGroup| main_job(if docker { docker_files([group]) } else { files_of([group]) });
        let old = job(was_docker, bound("web:1", BIND));
        let new = job(is_docker, filled("web:1"));
        assert_eq!(data_moves(&old, &new).len(), expected, "{was_docker} {is_docker}");
    }
}

#[test]
fn only_the_volume_of_a_bind_that_skips_the_files_of_the_image_is_filled() {
    let mount = block([("type", text("bind")), ("source", text("/srv/data")), ("target", text("/data"))]);
    let old = main_job(docker_files([with_setting(service("web:1"), "mount", mount)]));
    for (name, target, no_copy, expected) in [
        ("bind-data", "/data", true, DataDestination::FilledVolume),
        ("bind_project", "/data", true, DataDestination::FilledVolume),
        ("data", "/data", true, DataDestination::Volume),
        ("bind-data", "/data", false, DataDestination::Volume),
        ("bind-data", "/other", true, DataDestination::Volume),
    ] {
        let new = main_job(docker_files([with_volume_setting("web:1", name, target, no_copy)]));
        let moves = data_moves(&old, &new);
        assert_eq!(moves[0].node_path, "/srv/data");
        assert!(moves[0].destination == expected, "{name} {target} {no_copy}");
    }
}

/// The second release has moved the data of `web` to the node, and has failed. The service `cache` is unchanged.
fn failed_after_move() -> World {
    let mut world = World::running(docker_files([service("cache:1"), filled("web:1")]));
    let change = up(docker_files([service("cache:1"), bound("web:1", BIND)]));
    let plan = world.try_plan(&Submission { switches_volumes: true, ..Submission::new(change) }).unwrap();
    world.apply(plan.writes);
    let release = Arc::make_mut(world.deployed.releases.last_mut().unwrap());
    release.phase = ReleasePhase::Failed;
    release.policy.goes_back = true;
    world
}

#[test]
fn a_rollback_is_blocked_once_a_container_has_started_on_the_moved_data() {
    let mut world = failed_after_move();
    let blocked = blocked_rollback(&world.deployed, world.latest()).unwrap();
    assert_eq!(blocked.target, Some(1));
    assert_eq!(blocked.moves.iter().map(|moved| moved.node_path).collect::<Vec<_>>(), ["/srv/data"]);
    assert!(crate::data_moves::have_outdated_data(&world.deployed, &world.latest().base.jobs));

    world.container("web").started_at = None;
    assert!(blocked_rollback(&world.deployed, world.latest()).is_none());
}

#[test]
fn only_the_latest_release_has_a_blocked_rollback_if_it_has_failed_and_would_go_back() {
    let world = failed_after_move();
    let failed = world.latest();
    let mut staying = failed.clone();
    staying.policy.goes_back = false;
    let succeeded = ProjectRelease { phase: ReleasePhase::Succeeded, ..failed.clone() };
    let earlier = ProjectRelease { number: 1, ..failed.clone() };
    for release in [staying, succeeded, earlier] {
        assert!(blocked_rollback(&world.deployed, &release).is_none(), "{release:?}");
    }
}

#[test]
fn a_directory_is_not_copied_until_its_writer_has_stopped() {
    let running = || registered(docker_files([bound("web:1", BIND)]));
    assert!(stops_before(&running(), [filled("web:1")]).contains("stop web"));
    assert_eq!(stops_before(&running(), [bound("web:2", BIND)]), "");

    let mut stopped = running();
    stop(&mut stopped, "web");
    assert_eq!(stops_before(&stopped, [filled("web:1")]), "");

    let mut ended = running();
    ended.container("web").is_live = false;
    assert_eq!(stops_before(&ended, [filled("web:1")]), "");
}

#[test]
fn a_writer_inside_or_above_a_copied_directory_must_stop_too() {
    for (bind, must_stop) in
        [("/srv/data:/x", true), ("/srv/data/logs:/x", true), ("/srv:/x", true), ("/srv/database:/x", false), ("/srv/data:/x:ro", false)]
    {
        let mut world = registered(docker_files([bound("web:1", BIND), bound("tool:1", bind)]));
        stop(&mut world, "web");
        let stops = stops_before(&world, [filled("web:1"), bound("tool:1", bind)]);
        assert_eq!(stops.contains("stop tool"), must_stop, "{bind}");
    }
}

#[test]
fn an_active_schedule_counts_as_a_writer_between_its_runs() {
    for (bind, count, is_enabled, is_stopped, must_stop) in [
        (BIND, 1, true, false, true),
        (BIND, 0, true, false, false),
        (BIND, 1, false, false, false),
        (BIND, 1, true, true, false),
        ("/srv/other:/data", 1, true, false, false),
    ] {
        let report = TaskGroup { count, ..bound("report:1", bind) };
        let mut files = docker_files([bound("web:1", BIND), report.clone()]);
        let scheduled = &mut files.jobs[1].job;
        scheduled.stop = is_stopped;
        scheduled.periodic.as_mut().unwrap().enabled = is_enabled;
        let mut world = registered(files);
        stop(&mut world, "web");
        let stops = stops_before(&world, [filled("web:1"), report]);
        assert_eq!(stops.contains("stop report"), must_stop, "{bind} {count} {is_enabled} {is_stopped}");
    }
}

#[test]
fn a_new_volume_of_a_renamed_service_may_copy_any_directory_that_the_files_give_up() {
    let world = registered(docker_files([bound("web:1", BIND)]));
    assert!(stops_before(&world, [filled("site:1")]).contains("stop web"));
    assert_eq!(stops_before(&world, [filled("site:1"), bound("web:1", BIND)]), "");
    assert_eq!(stops_before(&world, [service("web:1")]), "");
}

#[test]
fn another_job_that_writes_to_a_copied_directory_must_stop() {
    let mut world = registered(docker_files([bound("web:1", BIND)]));
    stop(&mut world, "web");
    let key = pannier_model::JobKey::new("default", "backup");
    let submission = Submission::new(up(docker_files([filled("web:1")])));
    for (bind, must_stop) in [(BIND, true), ("/srv/other:/data", false), ("/srv/data:/data:ro", false)] {
        let other = bound("backup:1", bind);
        let mut draft = crate::draft(&world.deployed, &submission, world.now).unwrap();
        draft.add_neighbours(|| vec![Neighbour { job: Some(&key), task: &other.tasks[0] }]);
        assert_eq!(needed_stops(&draft.finish().refusals).contains("backup"), must_stop, "{bind}");
    }
}

#[test]
fn writable_binds_omit_read_only_paths_and_named_volumes() {
    let jobs = [main_job(files_of([bound("web:1", BIND), bound("reader:1", "/srv/data:/data:ro"), bound("cache:1", "named:/data")]))];
    assert_eq!(writable_binds(&jobs), [(&"web".into(), Path::new("/srv/data"))].into());
}
