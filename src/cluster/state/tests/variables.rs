//! Variables: index checks and locks.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::Table;
use pannier_model::release::Revert;
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{LockId, RootKey, RootKeyChange, SealedItems, VariableChange, VariableKey};
use pannier_model::workflow::VARIABLE_INDEX_KEY;
use pannier_model::{Job, JobType, fixtures};
use pannier_util::clock::Timestamp;

const SECOND: Duration = Duration::from_secs(1);

fn items(byte: u8) -> SealedItems {
    SealedItems { key: KeyId(1), bytes: vec![byte] }
}

fn change(state: &mut State, change: VariableChange, second: i64) -> Result<(), Rejection> {
    let key = VariableKey { namespace: "default".into(), path: "app/db".into() };
    let at = Timestamp(second * 1_000_000_000);
    apply(state, Command::ChangeVariable { key, change: Box::new(change), at }).0.map(drop)
}

fn write(byte: u8, check_index: Option<u64>, lock: Option<u128>) -> VariableChange {
    VariableChange::Write { items: items(byte), check_index, lock: lock.map(LockId) }
}

#[test]
fn an_index_is_checked_before_anything_changes() {
    let mut state = State::default();
    assert_eq!(change(&mut state, write(1, Some(7), None), 1), Err(Rejection::VariableConflict));
    change(&mut state, write(1, Some(0), None), 1).unwrap();
    assert_eq!(change(&mut state, write(2, Some(0), None), 2), Err(Rejection::VariableConflict));
    let first = state.variable("default", "app/db").unwrap().clone();
    change(&mut state, write(2, Some(first.modify_index), None), 2).unwrap();
    let second = state.variable("default", "app/db").unwrap().clone();
    assert_eq!((second.create_index, second.create_time), (first.create_index, first.create_time));
    assert_eq!((second.modify_index, state.table_index(Table::Variables)), (state.index(), state.index()));
    assert_eq!(state.variables("app/").count(), 1);
    assert_eq!(state.variables("db").count(), 0);

    let delete = |check_index| VariableChange::Delete { check_index, lock: None };
    assert_eq!(change(&mut state, delete(Some(first.modify_index)), 3), Err(Rejection::VariableConflict));
    change(&mut state, delete(None), 3).unwrap();
    change(&mut state, delete(None), 3).unwrap();
    assert!(state.variable("default", "app/db").is_none());
}

#[test]
fn a_lock_keeps_others_out_until_it_is_released_or_runs_out() {
    let mut state = State::default();
    let lock = |id, items| VariableChange::Lock { id: LockId(id), ttl: SECOND * 10, delay: SECOND * 5, items, empty: items_of_none() };
    change(&mut state, lock(1, None), 100).unwrap();
    assert_eq!(state.variable("default", "app/db").unwrap().items, items_of_none());
    assert_eq!(change(&mut state, lock(2, None), 101), Err(Rejection::VariableConflict));
    assert_eq!(change(&mut state, write(1, None, None), 101), Err(Rejection::VariableLocked));
    assert_eq!(change(&mut state, write(1, None, Some(2)), 101), Err(Rejection::VariableLocked));
    change(&mut state, write(1, None, Some(1)), 101).unwrap();
    assert_eq!(change(&mut state, VariableChange::Renew(LockId(2)), 105), Err(Rejection::VariableLocked));
    let before = state.variable("default", "app/db").unwrap().modify_index;
    change(&mut state, VariableChange::Renew(LockId(1)), 105).unwrap();
    assert_eq!(state.variable("default", "app/db").unwrap().modify_index, before, "nobody is woken by it");
    assert_eq!(change(&mut state, write(2, None, None), 114), Err(Rejection::VariableLocked));

    // The lock has expired: everybody may write, but nobody may lock yet.
    assert_eq!(change(&mut state, VariableChange::Renew(LockId(1)), 115), Err(Rejection::VariableNotLocked));
    assert_eq!(change(&mut state, write(2, None, Some(1)), 115), Err(Rejection::VariableNotLocked));
    change(&mut state, write(2, None, None), 115).unwrap();
    assert_eq!(change(&mut state, lock(2, None), 119), Err(Rejection::VariableConflict));
    change(&mut state, lock(2, Some(items(3))), 120).unwrap();
    change(&mut state, VariableChange::Release(LockId(2)), 121).unwrap();
    let row = state.variable("default", "app/db").unwrap();
    assert_eq!((&row.items, &row.lock), (&items(3), &None));
    // After a release others do not have to wait.
    change(&mut state, lock(3, None), 121).unwrap();
}

fn items_of_none() -> SealedItems {
    items(0)
}

#[test]
fn keys_stay_as_long_as_they_are_needed() {
    let mut state = State::default();
    let key = |id, sealed| RootKey { id: KeyId(id), sealed: vec![sealed], created: Timestamp(1) };
    let keys = |state: &mut State, change| apply(state, Command::ChangeRootKeys { change: Box::new(change) }).0.map(drop);
    let remove = |id| RootKeyChange::Remove(KeyId(id));
    keys(&mut state, RootKeyChange::Add(key(1, 1))).unwrap();
    change(&mut state, write(1, None, None), 1).unwrap();
    assert_eq!(keys(&mut state, remove(1)), Err(Rejection::RootKeyInUse), "it encrypts");
    keys(&mut state, RootKeyChange::Add(key(2, 2))).unwrap();
    assert_eq!(keys(&mut state, remove(1)), Err(Rejection::RootKeyInUse), "a variable needs it");
    keys(&mut state, RootKeyChange::Add(key(1, 9))).unwrap();
    let kept: Vec<_> = state.root_keys().map(|key| (key.id, key.sealed[0])).collect();
    assert_eq!(kept, [(KeyId(1), 9), (KeyId(2), 2)], "sealed anew, it keeps its place");

    let row = state.variable("default", "app/db").unwrap().clone();
    let again = SealedItems { key: KeyId(2), bytes: vec![7] };
    let stale = VariableChange::Reencrypt { items: again.clone(), modify_index: row.modify_index + 1 };
    change(&mut state, stale, 2).unwrap();
    assert_eq!(state.variable("default", "app/db").unwrap().items, row.items);
    change(&mut state, VariableChange::Reencrypt { items: again.clone(), modify_index: row.modify_index }, 2).unwrap();
    let after = state.variable("default", "app/db").unwrap();
    assert_eq!((&after.items, after.modify_index), (&again, row.modify_index));
    keys(&mut state, remove(1)).unwrap();
    assert_eq!(keys(&mut state, remove(1)), Err(Rejection::RootKeyNotFound));

    let restored = crate::snapshot::decode(&crate::snapshot::encode(&state).unwrap()).unwrap();
    assert!(restored == state);
}

#[test]
fn a_version_from_before_releases_gets_its_items_back() {
    let (mut state, at) = (State::default(), Timestamp(1));
    let key = VariableKey { namespace: "default".into(), path: "nomad/jobs/shop/web".into() };
    let register = |job| Command::RegisterJob { job: Arc::new(job), submission: None, enforce_index: None, evaluation: None, at };
    let mut job = fixtures::job("shop", JobType::Service, 1);
    job.groups[0].name = "web".into();
    for (byte, release) in [(1, None), (2, Some(Arc::default()))] {
        for change in [VariableChange::Record, write(byte, None, None)] {
            must(&mut state, Command::ChangeVariable { key: key.clone(), change: Box::new(change), at });
        }
        job.groups[0].tasks[0].meta.insert(VARIABLE_INDEX_KEY.into(), state.index().to_string().into());
        must(&mut state, register(Job { release, ..job.clone() }));
    }
    let versions = state.job_versions(&job.key);
    must(&mut state, register(versions[1].restored(&versions[0], Revert::default())));
    assert_eq!(state.variable("default", &key.path).unwrap().items, items(1));
}
