//! Decides which counts a job keeps when its file is applied again.

use pannier_model::scaling::{ScalingEvent, TRACKED_EVENTS};
use pannier_model::{Job, TaskGroup};
use pannier_state::State;

/// The count that replaces the one in the file, if any.
pub fn kept(state: &State, current: &Job, group: &TaskGroup) -> Option<u32> {
    let running = current.group(&group.name).filter(|_| !current.stop && !group.scales_on_requests())?.count;
    let events = state.scaling_events(&current.key).and_then(|events| events.get(&group.name)).map(Vec::as_slice).unwrap_or_default();
    let is_kept = group.policy_scaling().is_some() || was_scaled_from(group.count, running, events);
    let count = group.scaling.as_ref().map_or(running, |scaling| running.min(scaling.max).max(scaling.min));
    (is_kept && count != group.count).then_some(count)
}

/// Whether only scaling has led from `written` to `running`. If not, the file or a registration has changed the count since.
/// `events` begin with the newest.
fn was_scaled_from(written: u32, running: u32, events: &[ScalingEvent]) -> bool {
    let mut earlier = running;
    for event in events.iter().filter(|event| event.count.is_some()) {
        if event.count != Some(earlier) {
            return earlier == written;
        }
        earlier = event.previous_count;
    }
    // The first event may have been dropped.
    earlier == written || events.len() >= TRACKED_EVENTS && events.iter().any(|event| event.count.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::ConfigValue;
    use pannier_util::clock::Timestamp;

    fn event((previous_count, count): (u32, u32)) -> ScalingEvent {
        let (message, meta) = ("".into(), ConfigValue::Null);
        ScalingEvent { at: Timestamp(1), count: Some(count), previous_count, error: false, message, meta, eval_id: None, create_index: 1 }
    }

    #[test]
    fn a_scaled_count_stays_until_the_file_changes_it() {
        let twice = [(5, 7), (2, 5)].map(event);
        assert!(was_scaled_from(2, 7, &twice));
        assert!(!was_scaled_from(3, 7, &twice) && !was_scaled_from(5, 7, &twice));
        // A registration has set 4 after the scaling.
        assert!(!was_scaled_from(2, 4, &twice) && !was_scaled_from(2, 4, &[]));
        assert!(was_scaled_from(4, 6, &[(4, 6), (5, 7), (2, 5)].map(event)));
        let many: Vec<_> = (10..30).rev().map(|count| event((count, count + 1))).collect();
        assert!(was_scaled_from(2, 30, &many));
    }
}
