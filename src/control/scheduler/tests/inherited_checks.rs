//! The check of an image that has passed counts for later instances with the same command.

use super::*;
use pannier_model::event_kind::{CHECK, HEALTH_CHECK_CODE, IGNORED_DETAIL};
use pannier_model::task_event::EventBody;
use pannier_model::{ConfigValue, TaskEvent, TaskState, Text};

fn container(image: &str, command: &str) -> Job {
    let mut wanted = job("shop", 1);
    let config = [("image", image), ("command", command)].map(|(key, value)| (key.to_owned(), ConfigValue::String(value.to_owned())));
    wanted.groups[0].tasks[0].config = ConfigValue::Map(config.into());
    wanted
}

/// The proven checks of the instance that replaces one whose image's check has had this status.
fn inherited(status: &str, next: Job) -> Vec<Text> {
    let mut state = FakeState::new(1);
    let shop = state.register(container("app:1", "serve"));
    run(&mut state, &shop);
    let details = [("check", HEALTH_CHECK_CODE), ("status", status), (IGNORED_DETAIL, "true")];
    let details = details.map(|(key, value)| (key.into(), value.into())).into();
    let body = Arc::new(EventBody { kind: CHECK.into(), message: "".into(), details, fails_task: false });
    let task = TaskState { events: vec![TaskEvent { time: NOW, body }], ..TaskState::default() };
    let name = shop.groups[0].tasks[0].name.clone();
    state.edit(first(&state, &shop).id, |instance| instance.task_states = [(name, task)].into_iter().collect());
    let shop = state.register(next);
    run(&mut state, &shop).placements[0].proven_checks.clone()
}

#[test]
fn a_new_image_with_the_same_command_has_to_pass_its_check() {
    let next = container("app:2", "serve");
    let task = next.groups[0].tasks[0].name.clone();
    assert_eq!(inherited("passing", next), [task]);
}

#[test]
fn a_check_that_never_passed_or_another_command_proves_nothing() {
    assert!(inherited("critical", container("app:2", "serve")).is_empty());
    assert!(inherited("passing", container("app:1", "work")).is_empty());
}
