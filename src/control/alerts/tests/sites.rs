//! The conditions of boxes name their sites.

use super::*;
use pannier_model::condition::{Condition, ConditionKind};
use pannier_model::endpoint::Endpoints;
use pannier_model::fleet::SITE_KEY;
use pannier_model::project::PROJECT_KEY;
use pannier_model::settings::{SettingsStatus, VariableVersion};
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{SealedItems, VariableChange, VariableKey};

/// Node 1 is the box of the site `north`.
fn site() -> State {
    let mut state = State::default();
    let mut node = fixtures::node(1);
    node.meta.insert(SITE_KEY.into(), "north".into());
    state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: at(0) });
    state
}

fn condition_of_kind(state: &State, kind: ConditionKind) -> Condition {
    let conditions = Conditions::list(state, &Observations::default(), at(1));
    let found = conditions.iter().find(|condition| condition.kind == kind);
    found.unwrap().clone()
}

#[test]
fn a_node_that_is_down_is_named_with_its_site() {
    for (mut state, title) in [(site(), "Node node-1 of site north is down"), (cluster(&[]), "Node node-1 is down")] {
        kill_node(&mut state);
        assert_eq!(condition_of_kind(&state, ConditionKind::NodeDown).title, title);
    }
}

#[test]
fn the_cause_of_a_problem_names_the_sites_that_have_it() {
    let mut state = State::default();
    let job = state.register(fixtures::job("shop", JobType::System, 1), at(0));
    let running = TaskState { state: TaskRunState::Running, started_at: Some(at(0)), ..TaskState::default() };
    let crashing = TaskState { restarts: 2, events: exited("exit_code", "3"), ..TaskState::default() };
    for (number, site, task) in [(1, "north", crashing.clone()), (2, "east", running), (3, "south", crashing)] {
        let mut node = fixtures::node(number);
        node.meta.insert(SITE_KEY.into(), site.into());
        state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: at(0) });
        state.execute(fixtures::placing(&job, NodeId(number), 0, 1, number * 100));
        let update = AllocationUpdate {
            id: state.allocations_on_node(NodeId(number)).next().unwrap().id,
            client_status: AllocClientStatus::Running,
            client_description: "".into(),
            task_states: [("main".into(), task)].into_iter().collect(),
            health: None,
            at: at(0),
            endpoints: Endpoints::default(),
            outputs: Default::default(),
        };
        state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: at(0) });
    }
    assert_eq!(
        condition_of_kind(&state, ConditionKind::RestartLoop).cause,
        "web on node node-1 of site north, node node-3 of site south: 2 instances restarted 2 times: it ended with exit code 3"
    );
}

#[test]
fn the_cause_of_a_problem_names_no_node_without_a_site() {
    let mut state = cluster(&["shop"]);
    crash(&mut state, "shop", 2);
    assert_eq!(condition_of_kind(&state, ConditionKind::RestartLoop).cause, "web: restarted 2 times: it ended with exit code 3");
}

#[test]
fn a_reverted_setting_names_the_restart_of_its_site() {
    let path = "nomad/sites/north/shop";
    let mut state = site();
    let mut job = fixtures::job("shop", JobType::System, 1);
    job.meta.insert(PROJECT_KEY.into(), "shop".into());
    let job = state.register(job, at(0));
    place(&mut state, &job);
    let write = VariableChange::Write { items: SealedItems { key: KeyId(1), bytes: Vec::new() }, check_index: None, lock: None };
    let variable = VariableKey { namespace: "default".into(), path: path.into() };
    state.must(Command::ChangeVariable { key: variable, change: Box::new(write), at: at(0) });
    let modify_index = state.variable("default", path).unwrap().modify_index;
    let given_up = vec![VariableVersion { namespace: "default".into(), path: path.into(), modify_index }];
    let update = AllocationUpdate {
        id: state.allocations_of_job(&job.key).next().unwrap().id,
        client_status: AllocClientStatus::Running,
        client_description: "".into(),
        task_states: [("main".into(), TaskState::default())].into_iter().collect(),
        health: None,
        at: at(0),
        endpoints: Endpoints { settings: SettingsStatus { given_up, tries_site_variable: false }, ..Endpoints::default() },
        outputs: Default::default(),
    };
    state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: at(0) });

    let restart = format!("pannier compose -p shop restart --site north {}", job.groups[0].name);
    assert_eq!(condition_of_kind(&state, ConditionKind::NodeReverted).commands, [format!("pannier var get {path}"), restart]);
}
