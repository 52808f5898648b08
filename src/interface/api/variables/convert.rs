//! Variables and their keys.

use pannier_model::variable::{Items, VariableKey};
use pannier_state::State;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::types::status::KeyState;
use pannier_wire::types::variable::{RootKey, Variable, VariableLock, VariableMetadata};

/// The variable with its items and the id of its lock, for callers with the operator's token.
pub fn full(row: &pannier_model::variable::Variable, items: Items, now: Timestamp) -> Variable {
    Variable {
        namespace: row.key.namespace.to_string(),
        path: row.key.path.to_string(),
        lock: row.lock.as_ref().filter(|lock| lock.is_held(now)).map(lock),
        create_index: row.create_index,
        create_time: row.create_time.0,
        modify_index: row.modify_index,
        modify_time: row.modify_time.0,
        items: Some(items),
    }
}

/// The form of a variable that does not exist.
pub fn missing(key: &VariableKey) -> Variable {
    Variable { namespace: key.namespace.to_string(), path: key.path.to_string(), ..Variable::default() }
}

fn lock(lock: &pannier_model::variable::VariableLock) -> VariableLock {
    VariableLock { id: lock.id.reveal(), ttl: go_duration::format(lock.ttl), lock_delay: go_duration::format(lock.delay) }
}

/// A row of a list. The id of a lock lets its holder write, so it is only for callers who `may_read` the variable.
pub fn metadata(row: &pannier_model::variable::Variable, may_read: bool, now: Timestamp) -> VariableMetadata {
    let held = row.lock.as_ref().filter(|lock| lock.is_held(now)).map(lock);
    VariableMetadata {
        namespace: row.key.namespace.to_string(),
        path: row.key.path.to_string(),
        lock: held.map(|lock| if may_read { lock } else { VariableLock { id: String::new(), ..lock } }),
        create_index: row.create_index,
        create_time: row.create_time.0,
        modify_index: row.modify_index,
        modify_time: row.modify_time.0,
    }
}

/// Sorted by age, the newest first.
pub fn root_keys(state: &State) -> Vec<RootKey> {
    let key = |(position, key): (usize, &std::sync::Arc<pannier_model::variable::RootKey>)| RootKey {
        key_id: key.id.to_string(),
        algorithm: "aes256-gcm".to_owned(),
        create_time: key.created.0,
        state: if position == 0 { KeyState::Active } else { KeyState::Inactive },
    };
    state.root_keys().rev().enumerate().map(key).collect()
}
