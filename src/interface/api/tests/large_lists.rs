//! Pages of large tables: they equal those of a sorted copy, and visit only their own rows.

use std::fmt::Debug;

use super::{World, marked_rows};
use crate::evaluations::EvaluationQuery;
use crate::page::{self, Page, PageKey};
use crate::query::{ListQuery, Namespace};
use crate::visible_state::count_decisions;
use crate::{VisibleState, allocations, deployments, evaluations, jobs};
use pannier_auth::Principal;
use pannier_model::{DeploymentId, Job, JobKey, JobType, MebiBytes, MegaHertz, NodeId, fixtures};
use pannier_state::Command;
use pannier_util::clock::Timestamp;

const JOBS: u128 = 300;

/// Jobs in three namespaces, each with a deployment, two evaluations and two allocations. One plan places 600 allocations.
fn state() -> VisibleState {
    let world = World::new();
    let mut node = fixtures::node(1);
    (node.resources.cpu, node.resources.memory, node.resources.disk) = (MegaHertz(1 << 30), MebiBytes(1 << 30), MebiBytes(1 << 30));
    world.apply(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: Timestamp(1) });
    for number in 0..JOBS {
        let count = if number == 7 { 600 } else { 2 };
        let key = JobKey::new(["a", "a-b", "b"][number as usize % 3], format!("jö{number}"));
        let job = world.register(Job { key, ..fixtures::job("", JobType::Service, count) });
        let mut plan = fixtures::placing(&job, NodeId(1), 0, count, number + 1);
        plan.new_deployments.push(marked_rows::deployment(&job, DeploymentId::derive(number, 0), ""));
        world.apply(Command::ApplyPlan { plan: Box::new(plan) });
    }
    let state = VisibleState::new(world.server.store.load(), Principal::Root);
    assert_eq!(state.allocations().count(), 1198);
    state
}

/// Walks the pages in both directions, and compares each with the page of `all`. `select` returns the keys of a page.
fn compare<Key: PageKey + Clone + Debug>(all: &[Key], prefix: &str, select: impl Fn(&ListQuery) -> Page<Key>) {
    for reverse in [false, true] {
        let mut list = ListQuery { prefix: prefix.to_owned(), per_page: 37, reverse, ..ListQuery::default() };
        loop {
            let expected = page::paginate(all.iter().map(|key| (key.clone(), key.clone())).collect(), &list, |_| Ok(true)).unwrap();
            let mut found = None;
            let visited = count_decisions(|| found = Some(select(&list)));
            let found = found.unwrap();
            assert_eq!((&found.rows, &found.next_token), (&expected.rows, &expected.next_token), "{list:?}");
            assert!(visited <= found.rows.len() + 1, "{visited} rows were visited for {list:?}");
            list.next_token = found.next_token;
            if list.next_token.is_none() {
                break;
            }
        }
    }
}

const PREFIXES: [&str; 7] = ["0", "a", "00000000-0000-0000-0000-00000000001", "00000000-", "A", "000000000", "ö"];

fn with_prefix<Id: ToString>(ids: impl Iterator<Item = Id>, prefix: &str) -> Vec<Id> {
    ids.filter(|id| id.to_string().starts_with(prefix)).collect()
}

#[tokio::test]
async fn a_page_visits_only_its_own_rows_and_equals_that_of_a_sorted_copy() {
    let state = &state();
    let everywhere = &Namespace::All;

    let select = |list: &ListQuery| allocations::select(state, everywhere, list).unwrap();
    let all: Vec<_> = state.allocations().map(|row| (row.create_index, row.id)).collect();
    compare(&all, "", |list| select(list).map(|row| (row.create_index, row.id)));
    for prefix in PREFIXES {
        compare(&with_prefix(all.iter().map(|key| key.1), prefix), prefix, |list| select(list).map(|row| row.id));
    }

    let select = |list: &ListQuery| evaluations::select(state, &EvaluationQuery::all(), list).unwrap();
    let all: Vec<_> = state.evaluations().map(|row| (row.create_index, row.id)).collect();
    compare(&all, "", |list| select(list).map(|row| (row.create_index, row.id)));
    for prefix in PREFIXES {
        compare(&with_prefix(all.iter().map(|key| key.1), prefix), prefix, |list| select(list).map(|row| row.id));
    }

    let select = |list: &ListQuery| deployments::select(state, everywhere, list).unwrap();
    let all: Vec<_> = state.deployments().map(|row| (row.create_index, row.id)).collect();
    compare(&all, "", |list| select(list).map(|row| (row.create_index, row.id)));
    for prefix in PREFIXES {
        compare(&with_prefix(all.iter().map(|key| key.1), prefix), prefix, |list| select(list).map(|row| row.id));
    }

    let one = |name: &str| Namespace::One(name.into());
    for (namespace, prefix) in
        [(Namespace::All, ""), (one("a"), ""), (one("a-b"), "jö"), (one("b"), "jö1"), (one("a"), "\u{10ffff}"), (one("c"), "")]
    {
        let keys = state.jobs().map(|job| job.key.clone());
        let all: Vec<_> = keys.filter(|key| namespace.includes(&key.namespace) && key.id.starts_with(prefix)).collect();
        let select = |list: &ListQuery| jobs::list::stubs(state, &namespace, list, false, |_| true).unwrap();
        compare(&all, prefix, |list| select(list).map(|stub| JobKey::new(stub.namespace, stub.id)));
    }
}

#[tokio::test]
async fn a_token_from_another_namespace_is_before_or_after_all_rows() {
    let world = World::new();
    world.service("web");
    for (token, reverse, rows) in [("a.web", false, 1), ("z.web", false, 0), ("a.web", true, 0), ("z.web", true, 1)] {
        assert_eq!(world.ids(&format!("/v1/jobs?next_token={token}&reverse={reverse}")).await.len(), rows, "{token} {reverse}");
    }
}
