//! Which releases wait for a running step.

use super::*;
use crate::{Check, ContainerState, Note, RollbackTarget};

fn with_migration(version: u32) -> Files {
    files_of([TaskGroup { run_once: true, ..service("migrate:1") }, service(&format!("web:{version}"))])
}

fn migrating() -> World {
    let mut world = World::running(files(&["web:0"]));
    world.submit(up(with_migration(1)));
    world
}

fn waits(world: &World, change: Change) -> bool {
    world.plan(change).notes.iter().any(|note| matches!(note, Note::Waits(_)))
}

#[test]
fn only_a_release_that_would_stop_the_step_waits() {
    let world = migrating();
    let image = Box::new(with_migration(2).jobs.remove(0).job);
    assert!(waits(&world, up(with_migration(2))));
    assert!(waits(&world, Change::Image(image)));
    assert!(waits(&world, Change::Rollback { target: RollbackTarget::Release(1), repeats_steps: false }));
    assert!(waits(&world, Change::Remove(["web".into()].into())));
    assert!(!waits(&world, up(with_migration(1))));
    assert!(!waits(&world, scale("web", 2)));
    assert!(!crate::cancel(&world.deployed, world.now).need_turn(&world.deployed));
}

#[test]
fn a_step_that_does_no_work_delays_nobody() {
    for (state, expected) in [
        (ContainerState::Starting("".into()), true),
        (ContainerState::Running(Check::None), true),
        (ContainerState::Unreachable, true),
        (ContainerState::CannotStart("no such image".into()), false),
        (ContainerState::Restarting("exit code 1".into()), false),
        (ContainerState::Stopped { code: Some(137), is_requested: true }, false),
        (ContainerState::Completed(Some(0)), false),
    ] {
        let mut world = migrating();
        world.container("migrate").state = state.clone();
        assert_eq!(waits(&world, up(with_migration(2))), expected, "{state}");
    }
}
