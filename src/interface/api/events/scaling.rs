//! Events for the changes of counts, and for the messages of autoscalers.

use super::event::Event;
use pannier_state::State;
use pannier_state::changes::Change;

/// The scaling events that the entry at `index` has added to a job. `state` may be newer.
pub fn events(state: &State, index: u64, change: &Change) -> Vec<Event> {
    let Change::Job { key, before: Some(before), .. } = change else { return Vec::new() };
    // One entry can write a job twice.
    let Some(groups) = state.scaling_events(key).filter(|_| before.modify_index != index) else { return Vec::new() };
    let all = groups.iter().flat_map(|(group, rows)| rows.iter().map(move |row| (group, row)));
    let added = all.filter(|(_, row)| row.create_index == index);
    added.map(|(group, row)| Event::Scaling { job: key.clone(), group: group.clone(), row: Box::new(row.clone()) }).collect()
}
