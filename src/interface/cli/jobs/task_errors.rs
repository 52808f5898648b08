//! Finds the error of an allocation in the events of its tasks.

use std::collections::BTreeMap;

use pannier_model::event_kind::is_routine;
use pannier_wire::types::task::TaskState;

/// The newest event that explains the failure, such as `task "web": Terminated: Exit Code: 1`.
pub fn newest(states: &BTreeMap<String, TaskState>) -> Option<String> {
    let candidates = states.iter().filter_map(|(name, state)| {
        let event = state.events.iter().rfind(|event| !is_routine(&event.r#type))?;
        Some((name, state, event))
    });
    let (name, _, event) = candidates.max_by_key(|(_, state, event)| (state.failed, state.restarts, event.time))?;
    let message = if event.display_message.is_empty() { &event.message } else { &event.display_message };
    Some(format!("task {name:?}: {}: {message}", event.r#type))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_reported_not_its_consequences() {
        let states: BTreeMap<String, TaskState> = serde_json::from_value(serde_json::json!({
            "proxy": {"State": "dead", "Events": [
                {"Type": "Sibling Task Failed", "Time": 4}, {"Type": "Terminated", "Time": 5, "DisplayMessage": "Exit Code: 0"}, {"Type": "Killed", "Time": 6},
            ]},
            "web": {"State": "dead", "Failed": true, "Events": [
                {"Type": "Started", "Time": 1}, {"Type": "Terminated", "Time": 2, "DisplayMessage": "Exit Code: 3"},
                {"Type": "Not Restarting", "Time": 3, "DisplayMessage": "Exceeded allowed attempts"},
            ]},
        }))
        .unwrap();
        assert_eq!(newest(&states).unwrap(), "task \"web\": Terminated: Exit Code: 3");
        assert_eq!(newest(&BTreeMap::new()), None);
    }
}
