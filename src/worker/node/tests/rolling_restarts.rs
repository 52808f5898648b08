//! A task whose template changes waits for its turn to restart, and holds the turn until it is healthy.

use tokio::net::TcpSocket;

use super::variables::{reader, rendered, subject, variable};
use super::*;
use pannier_model::AllocationUpdate;
use pannier_rpc::node_data::Data;
use pannier_rpc::restart_turn::TurnStep;

const HOUR: Duration = Duration::from_secs(3600);

impl Machine {
    fn put(&self, value: u64) {
        self.servers.data.send_modify(|data| drop(data.insert(subject(), (value, variable(&value.to_string())))));
    }

    /// Runs one of three instances, then changes its variable. The servers grant no turn.
    async fn run_and_change(&self, min_healthy_time: Duration, healthy_deadline: Duration, change: impl FnOnce(&mut Job)) -> Assignment {
        let web = reader(|job| {
            let group = &mut job.groups[0];
            group.count = 3;
            group.update = Some(UpdateStrategy { min_healthy_time, healthy_deadline, ..UpdateStrategy::default() });
            group.tasks[0].templates[0].change_mode = "restart".into();
            change(job);
        });
        self.servers.grants_turns.send_replace(Some(false));
        self.put(1);
        self.servers.assign(std::slice::from_ref(&web));
        self.reported(&web, AllocClientStatus::Running).await;
        self.put(2);
        web
    }

    async fn turn_step(&self, step: TurnStep) {
        let mut steps = self.servers.turn_step.subscribe();
        tokio::time::timeout(TIMEOUT, steps.wait_for(|latest| *latest == Some(step))).await.expect("the request comes").unwrap();
    }

    async fn event(&self, assignment: &Assignment, text: &str) -> AllocationUpdate {
        let has_it = |update: &AllocationUpdate| update.task_states["task"].events.iter().any(|event| event.message.contains(text));
        self.servers.update(assignment.allocation.id, has_it).await
    }
}

#[tokio::test]
async fn a_restart_waits_for_its_turn_and_holds_it_also_under_the_next_agent() {
    let machine = Machine::new();
    let node = machine.boot().await;
    let web = machine.run_and_change(HOUR, HOUR, |_| ()).await;
    assert_eq!(machine.event(&web, "waiting for the turn").await.task_states["task"].restarts, 0);
    node.shutdown(false).await;

    let node = machine.boot().await;
    machine.servers.grants_turns.send_replace(Some(true));
    let is_back =
        |update: &AllocationUpdate| update.task_states["task"].restarts == 1 && update.task_states["task"].state == TaskRunState::Running;
    machine.servers.update(web.allocation.id, is_back).await;
    assert_eq!(rendered(&node, &web), "2");
    machine.turn_step(TurnStep::Hold).await;
    node.shutdown(false).await;

    machine.servers.turn_step.send_replace(None);
    let node = machine.boot().await;
    machine.turn_step(TurnStep::Hold).await;
    machine.servers.assign(&[stopped(&web)]);
    machine.turn_step(TurnStep::Release).await;
    node.shutdown(true).await;
}

#[tokio::test]
async fn a_change_that_is_undone_in_time_restarts_nothing() {
    let machine = Machine::new();
    let node = machine.boot().await;
    machine.run_and_change(HOUR, HOUR, |_| ()).await;
    machine.turn_step(TurnStep::Wait).await;
    machine.put(1);
    machine.turn_step(TurnStep::Release).await;
    assert_eq!(machine.runtime.launched().len(), 1);
    node.shutdown(true).await;
}

#[tokio::test]
async fn a_waiting_instance_keeps_running_while_its_variable_is_missing() {
    let machine = Machine::new();
    let node = machine.boot().await;
    machine.run_and_change(HOUR, HOUR, |_| ()).await;
    machine.turn_step(TurnStep::Wait).await;
    machine.servers.data.send_modify(|data| drop(data.insert(subject(), (3, Data::Variables(Vec::new())))));
    machine.turn_step(TurnStep::Release).await;
    machine.put(4);
    machine.turn_step(TurnStep::Wait).await;
    assert_eq!(machine.runtime.launched().len(), 1);
    node.shutdown(true).await;
}

#[tokio::test]
async fn an_instance_that_fails_its_checks_does_not_wait_and_holds_its_turn_until_the_deadline() {
    let machine = Machine::new();
    let node = machine.boot().await;
    // The port is taken, and nothing listens on it.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let mut service = testing::checked_service(&socket.local_addr().unwrap().port().to_string());
    (service.address, service.checks[0].kind) = ("127.0.0.1".into(), "tcp".into());
    let web = machine.run_and_change(Duration::ZERO, Duration::from_secs(3), |job| job.groups[0].services.push(service)).await;
    assert_eq!(machine.event(&web, "Not healthy within healthy_deadline").await.task_states["task"].restarts, 1);
    machine.turn_step(TurnStep::Release).await;
    node.shutdown(true).await;
}
