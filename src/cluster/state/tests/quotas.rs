//! Quotas of variables, and quotas in a cluster of mixed releases.

use std::sync::Arc;

use super::*;
use crate::objects::Write;
use crate::snapshot;
use pannier_codec::{encode, encode_for, level_of};
use pannier_model::namespace::Namespace;
use pannier_model::quota::{Quota, QuotaExhausted, RegionLimit};
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{SealedItems, VariableChange, VariableKey};
use pannier_model::{JobType, NodeId, fixtures};
use pannier_util::clock::Timestamp;

fn limit_variables(state: &mut State, variables: i64) {
    let limit = Some(RegionLimit { variables, ..RegionLimit::default() });
    must(state, Write::put(Quota { name: "q".into(), limit, ..Quota::default() }).into());
    must(state, Write::put(Namespace { name: "default".into(), quota: Some("q".into()), ..Namespace::default() }).into());
}

fn change(state: &mut State, path: &str, change: VariableChange) -> Result<(), String> {
    let key = VariableKey { namespace: "default".into(), path: path.into() };
    let command = Command::ChangeVariable { key, change: Box::new(change), at: Timestamp(1) };
    apply(state, command).0.map(drop).map_err(|rejection| rejection.to_string())
}

fn write(state: &mut State, path: &str, kibibytes: usize) -> Result<(), String> {
    let items = SealedItems { key: KeyId(1), bytes: vec![0; kibibytes << 10] };
    change(state, path, VariableChange::Write { items, check_index: None, lock: None })
}

#[test]
fn variables_may_not_grow_beyond_their_quota() {
    let mut state = State::default();
    write(&mut state, "before", 1000).unwrap();
    limit_variables(&mut state, 1);
    write(&mut state, "a", 24).unwrap();
    let refused = write(&mut state, "b", 1).unwrap_err();
    assert!(refused.contains("variables exhausted (1049600 bytes needed > 1 MiB limit)"), "{refused}");
    change(&mut state, "a", VariableChange::Delete { check_index: None, lock: None }).unwrap();
    write(&mut state, "b", 1).unwrap();
    limit_variables(&mut state, -1);
    write(&mut state, "before", 999).unwrap();
    assert!(write(&mut state, "before", 1000).is_err());
    assert!(snapshot::decode(&snapshot::encode(&state).unwrap()).unwrap() == state);
}

#[test]
fn nothing_is_counted_without_namespaces() {
    let mut state = State::default();
    state.add_node(1, Timestamp(1));
    let job = state.register(fixtures::job("web", JobType::Service, 2), Timestamp(1));
    state.execute(fixtures::placing(&job, NodeId(1), 0, 2, 7));
    assert!(state.namespace_usage.is_empty());
    must(&mut state, Write::put(Namespace { name: "team".into(), ..Namespace::default() }).into());
    assert_eq!(state.share_usage("default").unwrap().memory, 2 * i128::from(job.groups[0].requested().memory.0));
    must(&mut state, Write::<Namespace>::delete("team".into()).into());
    assert!(state.namespace_usage.is_empty());
}

#[test]
fn only_the_use_of_quotas_and_pool_rules_needs_the_new_level() {
    let level = |command: Command| (level_of::<Request>(&encode(&Request { id: 1, command: command.clone() }).unwrap()).unwrap(), command);
    let plain = Namespace { name: "team".into(), ..Namespace::default() };
    assert_eq!(level(Write::put(plain.clone()).into()).0, 4);
    let mut with_pools = plain.clone();
    with_pools.node_pools.allowed = Some(Vec::new());
    for command in [Write::put(Namespace { quota: Some("q".into()), ..plain }).into(), Write::put(with_pools).into()] {
        let (level, command) = level(command);
        assert!(level == 6 && !command.can_lose_new_fields());
    }

    let mut plan = fixtures::placing(&fixtures::job("web", JobType::Service, 1), NodeId(1), 0, 1, 7);
    let request = |plan: &pannier_model::Plan| Request { id: 1, command: Command::ApplyPlan { plan: Box::new(plan.clone()) } };
    let without = encode(&request(&plan)).unwrap();
    assert_eq!(level_of::<Request>(&without), Ok(1));
    Arc::make_mut(&mut plan.placements[0].metrics).quota =
        Some(Arc::new(QuotaExhausted { quota: "q".into(), instances: 1, limits: vec![] }));
    assert_eq!(encode_for(&request(&plan), 5).unwrap(), without);
}
