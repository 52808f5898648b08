//! How a release is judged, and what its rollback restores.

use super::*;
use crate::{Check, ContainerState, Route};
use pannier_model::project_release::ReleasePhase::{Abandoned, Failed, GoingBack, Observing, RolledBack, Succeeded};
use pannier_model::project_release::{Fault, ReleaseFailure, Rollback, ServiceFailure};
use pannier_model::workflow::Dependency;

/// A project whose second release has just started.
fn observing(old: &[&str], new: &[&str]) -> World {
    let mut world = World::running(files(old));
    world.submit(up(files(new)));
    assert_eq!(world.phase_after(0), Observing);
    world
}

fn rollback(world: &World) -> &Rollback {
    world.latest().rollback.as_ref().unwrap()
}

fn set_check(world: &mut World, service: &str, check: Check) {
    let now = world.now;
    let container = world.container(service);
    container.state = ContainerState::Running(check);
    container.is_healthy = check == Check::Passing;
    container.last_change = now;
}

#[test]
fn only_a_service_without_a_check_is_observed_for_ten_seconds() {
    let mut world = observing(&["web:1"], &["web:2"]);
    assert_eq!(world.phase_after(9), Observing);
    assert_eq!(world.phase_after(1), Succeeded);
    world.submit(up(files(&["web:3"])));
    set_check(&mut world, "web", Check::Passing);
    assert_eq!(world.phase_after(0), Succeeded);
}

#[test]
fn a_crash_undoes_changed_added_and_removed_schedules() {
    let cases: [[&[&str]; 2]; 3] =
        [[&["report:1", "web:1"], &["report:2", "web:2"]], [&["web:1"], &["report:2", "web:2"]], [&["report:1", "web:1"], &["web:2"]]];
    for [old, new] in cases {
        let mut world = observing(old, new);
        assert_eq!(world.phase_after_crashes("web"), GoingBack);
        assert_eq!(world.phase_after(2), RolledBack);
        assert_eq!(world.images(), old);
    }
}

#[test]
fn crashes_count_only_after_the_other_services_are_ready() {
    let mut world = observing(&["db:1", "web:1"], &["db:2", "web:2"]);
    set_check(&mut world, "db", Check::Starting);
    assert_eq!(world.phase_after_crashes("web"), Observing);
    assert_eq!(world.phase_after(1), Observing);
    set_check(&mut world, "db", Check::Passing);
    assert_eq!(world.phase_after(1), Observing);
    assert_eq!(world.phase_after_crashes("web"), GoingBack);
}

#[test]
fn a_new_image_on_data_is_spared_until_it_fails_itself() {
    let mut world = observing(&["cache:1", "db:1", "web:1"], &["cache:2", "db:2", "web:2"]);
    let database = world.container("db").id;
    assert_eq!(world.phase_after_crashes("web"), GoingBack);
    assert_eq!(world.images(), ["cache:1", "db:2", "web:1"]);
    assert_eq!(world.container("db").id, database);
    assert!(rollback(&world).spared.contains("db"));
    assert_eq!(crate::rollback_refusal(&world.deployed), Some(crate::Refusal::Spared { service: "db".into(), release: 1 }));

    assert_eq!(world.phase_after_crashes("db"), GoingBack);
    assert_eq!(world.phase_after(2), RolledBack);
    assert_eq!(world.images(), ["cache:1", "db:1", "web:1"]);
    assert!(rollback(&world).spared.is_empty());
}

#[test]
fn a_spared_service_goes_back_only_if_it_has_not_become_healthy_in_the_rollback() {
    for (has_failed_deployment, database) in [(false, "db:2"), (true, "db:1")] {
        let mut world = observing(&["db:1", "web:1"], &["db:2", "web:2"]);
        assert_eq!(world.phase_after_crashes("web"), GoingBack);
        set_check(&mut world, "db", Check::Starting);
        world.container("db").has_failed_deployment = has_failed_deployment;
        sites::set_rollout(&mut world, pannier_model::DeploymentStatus::Failed);
        world.phase_after(1);
        assert_eq!(world.images(), [database, "web:1"]);
    }
}

#[test]
fn a_quick_second_release_lets_no_bad_one_pass() {
    let mut world = observing(&["cache:1", "web:1"], &["cache:1", "web:2"]);
    world.submit(up(files(&["cache:3", "web:2"])));
    assert_eq!(world.phase_after_crashes("web"), GoingBack);
    assert_eq!(world.images(), ["cache:1", "web:1"]);
    assert_eq!(world.deployed.current().unwrap().number, 1);
}

#[test]
fn a_second_rollback_also_restores_the_schedules() {
    let cases: [[&[&str]; 2]; 2] = [[&["web:1"], &["web:3"]], [&["report:1", "web:1"], &["report:2", "web:3"]]];
    for [first, third] in cases {
        let mut world = observing(first, &["report:2", "web:2"]);
        world.submit(up(files(third)));
        assert_eq!(world.phase_after_crashes("web"), GoingBack);
        assert_eq!(world.images(), ["report:2", "web:2"]);
        assert_eq!(world.phase_after_crashes("web"), GoingBack);
        assert_eq!(world.images(), first);
    }
}

#[test]
fn a_release_that_interrupts_a_rollback_keeps_the_way_back() {
    let mut world = observing(&["web:1"], &["web:2"]);
    world.submit(up(files(&["web:3"])));
    assert_eq!(world.phase_after_crashes("web"), GoingBack);
    world.submit(scale("web", 2));
    world.phase_after_crashes("web");
    world.phase_after_crashes("web");
    assert_eq!(world.images(), ["web:1"]);
}

#[test]
fn the_change_of_someone_else_is_not_undone() {
    let mut world = World::running(files(&["web:1"]));
    world.submit(up(files(&["web:2"])));
    world.register(files(&["web:3"]));
    assert_eq!(world.phase_after_crashes("web"), Abandoned);
    assert_eq!(world.images(), ["web:3"]);
}

#[test]
fn a_broken_route_fails_a_healthy_service() {
    let mut world = observing(&["web:1"], &["web:2"]);
    set_check(&mut world, "web", Check::Passing);
    world.container("web").route = Route::Broken("connection refused".into());
    assert_eq!(world.phase_after(14), Observing);
    assert_eq!(world.phase_after(1), GoingBack);
    assert!(matches!(world.latest().failure, Some(ReleaseFailure::Service(ServiceFailure { fault: Fault::BrokenRoute(_), .. }))));
}

#[test]
fn a_first_release_with_a_broken_route_fails_until_the_route_works() {
    let mut world = World::empty();
    let mut submission = crate::Submission::new(up(files(&["web:1"])));
    submission.policy.new_project = pannier_model::project_release::NewProject::StopsUnlessHealthy;
    world.apply(world.try_plan(&submission).unwrap().writes);
    set_check(&mut world, "web", Check::Passing);
    world.container("web").route = Route::Broken("connection refused".into());
    assert_eq!(world.phase_after(14), Observing);
    assert_eq!(world.phase_after(1), Failed);
    assert_eq!(world.images(), ["web:1"]);

    world.submit(up(files(&["db:1", "web:1"])));
    assert_eq!(world.phase_after(15), Failed, "another change repairs nothing");
    world.container("web").route = Route::Works;
    assert_eq!(world.phase_after(1), Succeeded);
}

#[test]
fn a_route_that_was_broken_before_fails_the_release_without_a_rollback() {
    let mut world = observing(&["web:1"], &["web:2"]);
    set_check(&mut world, "web", Check::Passing);
    world.container("web").route = Route::StillBroken("connection refused".into());
    assert_eq!(world.phase_after(14), Observing);
    assert_eq!(world.phase_after(1), Failed);
    assert_eq!(world.images(), ["web:2"]);
}

#[test]
fn a_rollback_that_fails_ends_and_notices_a_recovery() {
    let mut world = observing(&["web:1"], &["web:2"]);
    world.apply(crate::cancel(&world.deployed, world.now));
    assert!(crate::cancel(&world.deployed, world.now).is_empty());
    let versions = world.deployed.versions();
    assert_eq!(world.phase_after_crashes("web"), RolledBack);
    assert!(rollback(&world).failure.is_some());
    set_check(&mut world, "web", Check::Passing);
    assert_eq!(world.phase_after(1), RolledBack);
    assert!(!crate::needs_steps(world.latest()));
    assert_eq!(world.deployed.versions(), versions);
}

#[test]
fn a_new_project_keeps_trying() {
    let mut world = World::empty();
    world.submit(up(files(&["web:1"])));
    assert_eq!(world.phase_after_crashes("web"), Failed);
    set_check(&mut world, "web", Check::Passing);
    assert_eq!(world.phase_after(1), Succeeded);
}

#[test]
fn a_spared_service_keeps_its_new_dependency() {
    let mut world = World::running(files(&["db:1", "web:1"]));
    let mut next = files(&["cache:2", "db:2", "web:2"]);
    let groups = next.jobs.iter_mut().flat_map(|submitted| submitted.job.groups.iter_mut());
    for database in groups.filter(|group| &*group.name == "db") {
        database.depends_on.push(Dependency { group: "cache".into(), job: None, condition: None, timeout: None, is_optional: false });
    }
    world.submit(up(next));
    assert_eq!(world.phase_after_crashes("web"), GoingBack);
    assert_eq!(world.images(), ["cache:2", "db:2", "web:1"]);
}

#[test]
fn the_image_of_an_interrupted_release_is_spared() {
    let mut world = World::running(files(&["db:1", "web:1"]));
    world.submit(up(files(&["db:2", "web:2"])));
    let upgraded = world.container("db").clone();
    world.submit(up(files(&["db:3", "web:2"])));
    *world.container("db") = upgraded;
    world.apply(crate::cancel(&world.deployed, world.now));
    assert_eq!(world.images(), ["db:2", "web:1"]);
}

#[test]
fn neither_a_stop_nor_another_change_makes_a_broken_service_a_success() {
    let mut world = World::empty();
    world.submit(up(files(&["cache:1", "web:1"])));
    assert_eq!(world.phase_after_crashes("web"), Failed);
    world.container("web").state = ContainerState::Stopped { code: Some(1), is_requested: true };
    assert_eq!(world.phase_after(1), Failed);

    assert_eq!(world.phase_after_crashes("web"), Failed);
    world.submit(up(files(&["cache:2", "web:1"])));
    assert_eq!(world.phase_after_crashes("web"), Failed);
}

#[test]
fn a_dependency_without_a_check_has_two_minutes_to_answer() {
    let version = |database: &str, web: &str| {
        let needed = Dependency { group: "db".into(), job: None, condition: None, timeout: None, is_optional: false };
        files_of([service(database), TaskGroup { depends_on: vec![needed], ..service(web) }])
    };
    let mut world = World::running(version("db:1", "web:1"));
    world.submit(up(version("db:2", "web:2")));
    assert_eq!(world.phase_after_crashes("web"), Observing);
    assert_eq!(world.phase_after(100), Observing);
    assert_eq!(world.phase_after_crashes("web"), GoingBack);
}

#[test]
fn services_of_one_image_on_one_volume_go_back_together() {
    let version = |image: &str| {
        let web = with_volume(service(image), "shop_uploads");
        files_of([TaskGroup { name: "worker".into(), ..web.clone() }, web])
    };
    let mut world = World::running(version("web:1"));
    world.submit(up(version("web:2")));
    assert_eq!(world.phase_after_crashes("web"), GoingBack);
    assert_eq!(world.images(), ["web:1", "web:1"]);
}
