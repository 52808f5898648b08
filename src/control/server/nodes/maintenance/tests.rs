use std::sync::Arc;

use super::requests::{before_drain, ending};
use super::step::{ELECTION_WAIT, KEPT_FOR, MAX_TRANSFERS, Step, Wait};
use super::*;
use crate::volumes::moves::decision::writes_of;
use crate::volumes::moves::start::new_move;
use pannier_model::group::VolumeRequest;
use pannier_model::ingress::{Ingress, LISTENERS_ATTRIBUTE};
use pannier_model::maintenance::{DepartureError, DepartureFailure, Drain, MaintenancePermissions, MaintenancePhase};
use pannier_model::node::{DrainStrategy, MAINTENANCE};
use pannier_model::volume::{MKDIR_PLUGIN, VolumeStatus, plugin_attribute};
use pannier_model::volume_move::{MovePhase, VolumeMove};
use pannier_model::{AllocClientStatus, Volume, VolumeId, fixtures};
use pannier_scheduler::budget::Obstacle;
use pannier_state::Command;
use pannier_state::objects::Write;
use pannier_state::requests::maintenance::DrainWithVolumes;

const NOW: Timestamp = Timestamp(1);
const NODE: NodeId = NodeId(1);
const DATA: VolumeId = VolumeId(1);

/// Two nodes. The maintenance of the first one has just started.
struct World {
    state: State,
    leader_name: String,
}

impl World {
    fn new() -> Self {
        let mut state = State::default();
        for number in [1, 2] {
            let mut node = fixtures::node(number);
            node.attributes.insert(plugin_attribute(MKDIR_PLUGIN).into(), "1".into());
            state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: NOW });
        }
        let permissions = MaintenancePermissions { accessor: None, namespaces: vec!["default".into()], may_hand_over: true };
        state.must(Write::put(Maintenance::new(NODE, permissions, NOW)).into());
        Self { state, leader_name: String::new() }
    }

    fn add_volume(&mut self, id: VolumeId, name: &str) {
        let status = VolumeStatus::Ready { path: "/v".into(), size: 0 };
        self.state.must(Write::put(Volume { status, ..Volume::new(id, "default".into(), name.into(), NODE, NOW) }).into());
    }

    fn change(&mut self, change: impl FnOnce(&mut Maintenance)) {
        let mut maintenance = Maintenance::clone(self.state.object::<Maintenance>(&NODE).unwrap());
        change(&mut maintenance);
        self.state.must(Write::put(maintenance).into());
    }

    fn step(&self, now: Timestamp) -> Step {
        let surroundings =
            Surroundings { servers: HealthReport::default(), leader_name: self.leader_name.clone(), permits: Permits::new() };
        let maintenance = self.state.object::<Maintenance>(&NODE).unwrap();
        step::step(&self.state, maintenance, now, |node| assess(&self.state, node, &surroundings, now)).unwrap()
    }

    fn store_move(&mut self, next: &VolumeMove) {
        let writes = writes_of(&self.state, next);
        self.state.must(Command::WriteObjects { writes });
    }

    /// Starts a move as a leader does that is interrupted before it records the departure.
    fn start_move(&mut self) -> VolumeMove {
        self.add_volume(DATA, "data");
        assert_eq!(self.step(NOW), Step::MoveAway(DATA));
        let started = new_move(&self.state, self.state.volume(DATA).unwrap(), None, NOW).unwrap();
        self.store_move(&started);
        let Step::Adopt(departure) = self.step(NOW) else { panic!("the move is not adopted") };
        self.change(|maintenance| maintenance.departures.push(departure));
        started
    }

    fn drain(&mut self) {
        let meta = [(MAINTENANCE.into(), "true".into())].into();
        let strategy = DrainStrategy { started_at: NOW, force_at: None, ignore_system_jobs: false, meta };
        for drain in [Some(strategy.clone()), None] {
            let record = Some(Box::new(strategy.record()));
            let eligibility = Eligibility::Ineligible;
            self.state.must(Command::SetNodeDrain {
                node: NODE,
                drain,
                eligibility,
                evaluations: Vec::new(),
                at: NOW,
                event: None,
                record,
            });
        }
        assert_eq!(self.step(NOW), Step::Enter(MaintenancePhase::Draining));
        self.change(|maintenance| maintenance.phase = MaintenancePhase::Draining);
    }
}

fn failed(cause: DepartureError) -> MaintenancePhase {
    MaintenancePhase::Failed(DepartureFailure { namespace: "default".into(), name: "data".into(), cause })
}

#[test]
fn volumes_move_before_the_drain_and_late_ones_after_it() {
    let mut world = World::new();
    let started = world.start_move();
    for phase in [MovePhase::Stopping, MovePhase::Finishing, MovePhase::Done] {
        assert_eq!(world.step(NOW), Step::Wait(Wait::Departure(DATA)));
        world.store_move(&VolumeMove { phase, ..started.clone() });
    }
    assert_eq!(world.step(NOW), Step::Drain);
    world.drain();
    assert_eq!(world.step(NOW), Step::Enter(MaintenancePhase::Ready));
    world.add_volume(VolumeId(2), "late");
    assert_eq!(world.step(NOW), Step::MoveAway(VolumeId(2)));
}

#[test]
fn a_failed_move_ends_the_maintenance_and_its_cause_is_kept_for_a_day() {
    let mut world = World::new();
    let started = world.start_move();
    world.store_move(&VolumeMove { phase: MovePhase::Failed("the disk is full".into()), ..started });
    let phase = failed(DepartureError::MoveFailed("the disk is full".into()));
    assert_eq!(world.step(NOW), Step::Enter(phase.clone()));
    world.change(|maintenance| maintenance.phase = phase);
    assert_eq!(world.step(NOW), Step::Wait(Wait::Ended));
    assert_eq!(world.step(NOW + KEPT_FOR), Step::Delete);
}

#[test]
fn a_volume_stays_if_the_token_may_not_move_it() {
    let mut world = World::new();
    world.add_volume(DATA, "data");
    world.change(|maintenance| maintenance.permissions.namespaces.clear());
    assert_eq!(world.step(NOW), Step::Enter(failed(DepartureError::Denied)));
}

#[test]
fn a_server_counts_as_absent_from_the_start_until_the_end_cancels_the_move() {
    let mut world = World::new();
    let name = fixtures::node(1).name;
    assert!(is_server_in_maintenance(&world.state, &name));
    world.start_move();
    let command = ending(&world.state, NODE, NOW).unwrap();
    world.state.must(command);
    assert!(!is_server_in_maintenance(&world.state, &name));
    assert_eq!(world.state.moves_of_volume(DATA).next().unwrap().phase, MovePhase::Cancelled);
}

#[test]
fn a_leader_tries_a_few_times_to_hand_over() {
    let mut world = World::new();
    world.leader_name = fixtures::node(1).name.to_string();
    world.drain();
    for attempts in 1..=MAX_TRANSFERS {
        assert_eq!(world.step(NOW + ELECTION_WAIT), Step::Enter(MaintenancePhase::HandingOver { attempts }));
        world.change(|maintenance| maintenance.phase = MaintenancePhase::HandingOver { attempts });
        assert_eq!(world.step(NOW), Step::Wait(Wait::Election));
    }
    assert_eq!(world.step(NOW + ELECTION_WAIT), Step::Enter(MaintenancePhase::Ready));
    world.leader_name.clear();
    assert_eq!(world.step(NOW), Step::Enter(MaintenancePhase::Ready));
}

#[test]
fn a_missing_instance_blocks_the_move_of_a_replica_but_not_of_a_shared_volume() {
    for per_alloc in [true, false] {
        let mut world = World::new();
        let request =
            VolumeRequest { name: "data".into(), kind: "host".into(), source: "data".into(), per_alloc, ..VolumeRequest::default() };
        world.add_volume(DATA, &request.source_of(0));
        let mut job = fixtures::job("db", JobType::Service, 2);
        job.groups[0].volumes.insert("data".into(), request);
        let job = world.state.register(job, NOW);
        world.state.execute(fixtures::placing(&job, NODE, 0, 1, 7));
        let instance = Arc::clone(world.state.allocations().next().unwrap());
        world.state.report(instance.id, AllocClientStatus::Running, NOW);
        let permits = Permits::new();
        let mut budgets = MoveBudgets::new(&world.state, &permits, NOW);
        let users = Users::of(&world.state, world.state.volume(DATA).unwrap());
        assert_eq!(users.obstacle(&mut budgets).map(|(_, obstacle)| obstacle), per_alloc.then_some(Obstacle::Vacancy));
    }
}

#[test]
fn another_ingress_counts_only_if_it_has_the_listener() {
    for (other_listeners, obstacles) in [("internal,public", 0), ("internal", 1)] {
        let mut state = State::default();
        let at = Timestamp(1);
        for (number, listeners) in [(1, "public"), (2, other_listeners)] {
            let mut node = fixtures::node(number);
            node.attributes.insert(LISTENERS_ATTRIBUTE.into(), listeners.into());
            state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at });
        }
        let mut job = fixtures::served_job("default", "shop", None);
        job.groups[0].services[0].ingress = vec![Ingress { hosts: vec!["shop.test".into()], ..Ingress::default() }];
        state.register(job, at);
        let mut report = MaintenanceReport::default();
        check_ingress(&state, state.node(NodeId(1)).unwrap(), &mut report);
        assert_eq!(report.obstacles.len(), obstacles, "the other node has {other_listeners}");
    }
}

#[test]
fn the_drain_of_a_user_starts_only_when_every_volume_has_moved() {
    let request = |namespace: &str| DrainWithVolumes {
        node: NODE,
        drain: Drain { deadline: Some(Duration::from_secs(60)), ignore_system_jobs: true, meta: [].into() },
        permissions: MaintenancePermissions { namespaces: vec![namespace.into()], ..MaintenancePermissions::default() },
    };
    for (end, expected) in [(MovePhase::Done, Step::Drain), (MovePhase::Cancelled, Step::Enter(failed(DepartureError::MoveCancelled)))] {
        let mut world = World::new();
        let maintenance = before_drain(&world.state, request("default"), NOW).unwrap();
        assert!(!maintenance.is_overdue(NOW));
        assert!(maintenance.is_overdue(NOW + Duration::from_secs(60)));
        world.state.must(Write::put(maintenance).into());
        let started = world.start_move();
        assert!(before_drain(&world.state, request("default"), NOW).is_ok(), "a user can repeat the command");
        assert!(matches!(before_drain(&world.state, request("other"), NOW), Err(ServerError::Forbidden(_))));
        for phase in [MovePhase::Stopping, MovePhase::Finishing, end] {
            assert_eq!(world.step(NOW), Step::Wait(Wait::Departure(DATA)));
            world.store_move(&VolumeMove { phase, ..started.clone() });
        }
        assert_eq!(world.step(NOW), expected);
    }
}
