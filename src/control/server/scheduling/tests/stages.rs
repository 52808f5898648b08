//! Releases in stages, with the real state and scheduler, and simulated nodes and time. Each decision is made by a new scheduler, as after
//! a change of the leader.

mod cancelled;
mod node_reverts;
mod room;
mod sites;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::deployments::deployment_to_hurry;
use crate::{ServerError, View};
use pannier_model::allocation::HealthReport;
use pannier_model::download::{self, Download, DownloadStatus};
use pannier_model::endpoint::{Endpoints, ServiceStatus};
use pannier_model::fleet::{Hold, Stage, StageState, Staging};
use pannier_model::policy::UpdateStrategy;
use pannier_model::{
    AllocClientStatus, Allocation, AllocationUpdate, ConfigValue, Constraint, Deployment, DeploymentStatus, EvalId, EvalStatus,
    EvalTrigger, Evaluation, Job, JobType, Network, Node, NodeId, NodeStatus, Operand, Port, fixtures,
};
use pannier_scheduler::Scheduler;
use pannier_state::command::Request;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

const HOUR: Duration = Duration::from_secs(3600);

struct Fleet {
    state: State,
    now: Timestamp,
    job: Job,
    /// The nodes on which the image `bad` is unhealthy. It is so on all if this is empty.
    breaks_on: BTreeSet<u128>,
    download_fails_on: BTreeSet<u128>,
    /// The nodes that have ever got an instance of the image `bad`.
    reached: BTreeSet<u128>,
    nodes_per_site: u128,
}

fn stage(name: &str, sites: &[&str]) -> Stage {
    Stage { sites: sites.iter().map(|site| (*site).into()).collect(), ..Stage::named(name.into()) }
}

impl Fleet {
    /// The job runs the image `old` on the nodes `0..nodes`. It is noon in UTC.
    fn new(job_type: JobType, nodes: u32, nodes_per_site: u128, stages: Vec<Stage>, windows: &[&str]) -> Self {
        Self::with(job_type, nodes, nodes_per_site, stages, windows, |_| {})
    }

    fn with(job_type: JobType, nodes: u32, nodes_per_site: u128, stages: Vec<Stage>, windows: &[&str], change: fn(&mut Job)) -> Self {
        let mut job = fixtures::job("till", job_type, if job_type == JobType::System { 1 } else { nodes });
        let update = UpdateStrategy { max_parallel: 200, stagger: Duration::ZERO, auto_revert: true, ..UpdateStrategy::default() };
        job.groups[0].update = Some(update);
        job.groups[0].disconnect.replace = false;
        job.constraints.push(Constraint { left: "".into(), operand: Operand::DistinctHosts, right: "".into() });
        job.staging = Some(Arc::new(Staging { stages, windows: windows.iter().map(|text| (*text).into()).collect() }));
        // A new instance can then start only after the old one has ended.
        let port =
            Port { label: "http".into(), static_port: Some(80), to: 0, host_network: "".into(), ignore_collision: false, range: None };
        job.groups[0].networks = vec![Network { ports: vec![port], ..Network::default() }];
        job.release = Some(Arc::default());
        job.submitter = Some(Arc::new(pannier_model::actor::ActorKind::Anonymous.into()));
        change(&mut job);
        let now = Timestamp::from_rfc3339("2026-01-05T12:00:00Z").unwrap();
        let (breaks_on, download_fails_on, reached) = Default::default();
        let mut fleet = Self { state: State::default(), now, job, breaks_on, download_fails_on, reached, nodes_per_site };
        (0..nodes).for_each(|id| fleet.register_node(id.into(), "UTC"));
        fleet.release("old");
        assert_eq!((fleet.deployment().status, fleet.running("old").len()), (DeploymentStatus::Successful, nodes as usize));
        fleet
    }

    fn apply(&mut self, command: Command) {
        self.state.apply(self.state.index() + 1, &Request { id: 0, command }).0.unwrap();
    }

    fn register_node(&mut self, id: u128, zone: &str) {
        let mut node = fixtures::node(id);
        node.drivers.insert("docker".into(), node.drivers.values().next().unwrap().clone());
        node.attributes.insert(download::ATTRIBUTE.into(), "true".into());
        node.meta.extend([("site".into(), format!("shop{}", id / self.nodes_per_site).into()), ("timezone".into(), zone.into())]);
        self.apply(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: self.now });
    }

    fn disconnect(&mut self, id: u128) {
        let (node, status, at) = (NodeId(id), NodeStatus::Down, self.now);
        self.apply(Command::SetNodeStatus { node, status, description: "".into(), evaluations: Vec::new(), at, event: None });
    }

    fn release(&mut self, image: &str) {
        for group in self.job.groups.iter_mut() {
            group.tasks[0].driver = "docker".into();
            group.tasks[0].config = ConfigValue::Map([("image".into(), ConfigValue::String(format!("till:{image}")))].into());
        }
        let (job, at) = (Arc::new(self.job.clone()), self.now);
        self.apply(Command::RegisterJob { job, submission: None, enforce_index: None, evaluation: None, at });
        self.settle();
    }

    fn image(&self, row: &Allocation) -> String {
        let job = self.state.specification(&row.job).unwrap();
        job.groups[0].tasks[0].image().unwrap().trim_start_matches("till:").to_owned()
    }

    fn running(&self, image: &str) -> Vec<u128> {
        let rows = self.state.allocations_of_job(&self.job.key).filter(|row| !row.is_terminal() && self.image(row) == image);
        rows.map(|row| row.node_id.0).collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn deployment(&self) -> Arc<Deployment> {
        Arc::clone(self.state.latest_deployment(&self.job.key).unwrap())
    }

    fn waits_for(&self) -> (u32, StageState) {
        assert_eq!(self.deployment().status, DeploymentStatus::Running, "{}", self.deployment().status_description);
        self.deployment().progress.map(|progress| (progress.stage, progress.state)).unwrap()
    }

    fn operate(&mut self, update: pannier_model::plan::DeploymentUpdate) {
        self.apply(Command::UpdateDeployment { update, evaluation: None, at: self.now });
        self.settle();
    }

    fn promote(&mut self) {
        let deployment = self.deployment();
        self.operate(pannier_scheduler::next_stage(&deployment, deployment.progress.unwrap(), None).unwrap());
    }

    /// Goes to the time for which the scheduler has asked to be woken.
    fn sleep(&mut self) {
        let pending = self.state.evaluations_of_job(&self.job.key).filter(|row| row.status == EvalStatus::Pending);
        self.now = pending.filter_map(|row| row.wait_until).filter(|at| *at > self.now).min().expect("an evaluation that waits");
        self.settle();
    }

    /// Returns whether the scheduler had nothing to do.
    fn evaluate(&mut self) -> bool {
        let id = EvalId(self.state.index().into());
        let evaluation = Evaluation::pending(id, self.job.key.clone(), self.job.job_type, 50, EvalTrigger::NodeUpdate, self.now);
        self.apply(Command::UpsertEvaluations { evaluations: vec![evaluation.clone()] });
        let plan = Scheduler::new().process(&View(&self.state), &[Arc::new(evaluation)], id.0 << 64, self.now);
        let changes_deployment = !plan.new_deployments.is_empty() || !plan.deployment_updates.is_empty();
        let is_idle = plan.placements.is_empty() && plan.stops.is_empty() && !changes_deployment;
        self.apply(Command::ApplyPlan { plan: Box::new(plan) });
        is_idle
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            let is_idle = self.evaluate();
            if !self.run_nodes() && is_idle {
                return;
            }
        }
        panic!("the release does not come to rest");
    }

    /// The nodes that are reachable download, stop and start what they are told. Returns whether there was anything.
    fn run_nodes(&mut self) -> bool {
        let is_ready = |state: &State, id| state.node(id).is_some_and(|node: &Arc<Node>| node.status == NodeStatus::Ready);
        let downloads = self.state.objects::<Download>().filter(|row| row.is_open() && is_ready(&self.state, row.key.node));
        let keys: Vec<_> = downloads.map(|row| row.key.clone()).collect();
        for key in keys.iter().cloned() {
            let has_failed = self.download_fails_on.contains(&{ key.node.0 });
            let status = if has_failed { DownloadStatus::Failed("the disk is full".into()) } else { DownloadStatus::Complete };
            self.apply(Command::FinishDownload { key, status, evaluation: None, at: self.now });
        }
        let rows =
            self.state.allocations_of_job(&self.job.key).filter(|row| !row.is_client_terminal() && is_ready(&self.state, row.node_id));
        let (mut updates, mut starting) = (Vec::new(), BTreeSet::new());
        for row in rows.cloned().collect::<Vec<_>>() {
            let is_bad = self.image(&row) == "bad";
            self.reached.extend(is_bad.then_some(row.node_id.0));
            let healthy = !is_bad || !(self.breaks_on.is_empty() || self.breaks_on.contains(&{ row.node_id.0 }));
            let health = row.deployment.filter(|_| row.health().is_none()).map(|deployment| HealthReport { deployment, healthy });
            let client_status = if row.is_server_terminal() { AllocClientStatus::Complete } else { AllocClientStatus::Running };
            if row.is_server_terminal() || (row.client_status == AllocClientStatus::Pending && row.job.version > 0) {
                starting.insert(row.node_id.0);
            }
            if client_status != row.client_status || health.is_some() {
                let mut endpoints = Endpoints::default();
                endpoints.unready_tasks.extend((!healthy).then(|| ("server".into(), ServiceStatus::Critical)));
                let (client_description, task_states, outputs) = ("".into(), Default::default(), Default::default());
                updates.push(AllocationUpdate {
                    id: row.id,
                    client_status,
                    client_description,
                    task_states,
                    health,
                    at: self.now,
                    endpoints,
                    outputs,
                });
            }
        }
        let sites: BTreeSet<u128> = starting.iter().map(|node| node / self.nodes_per_site).collect();
        assert_eq!(sites.len(), starting.len(), "two nodes of a site change at once");
        let has_work = !updates.is_empty() || !keys.is_empty();
        self.apply(Command::UpdateAllocations { updates, evaluations: Vec::new(), at: self.now });
        has_work
    }
}

#[test]
fn a_bad_release_reaches_only_the_first_stage_of_a_thousand_nodes() {
    let first = Stage { percent: Some(2), observe: HOUR, ..Stage::named("first".into()) };
    let mut fleet = Fleet::new(JobType::System, 1000, 1, vec![first], &[]);
    (0..1000).step_by(5).for_each(|id| fleet.disconnect(id));
    let job = Arc::clone(fleet.state.job(&fleet.job.key).unwrap());
    let survey = pannier_scheduler::survey(&View(&fleet.state), &job, fleet.now);
    let first_stage: BTreeSet<u128> = survey.instances.iter().filter(|row| row.stage == 0).map(|row| row.node.id.0).collect();
    assert_eq!(first_stage.len(), 20);

    fleet.release("bad");
    (0..1000).step_by(5).for_each(|id| fleet.register_node(id, "UTC"));
    fleet.settle();
    assert!(!fleet.reached.is_empty() && fleet.reached.is_subset(&first_stage), "{:?}", fleet.reached);
    assert_eq!((fleet.running("old").len(), fleet.running("bad")), (1000, Vec::new()));
}

#[test]
fn stages_follow_each_other_with_observation_approval_and_local_windows() {
    for job_type in [JobType::System, JobType::Service] {
        let pilot = Stage { observe: HOUR, windows: Some(Vec::new()), ..stage("pilot", &["shop0"]) };
        let mut fleet = Fleet::new(job_type, 6, 2, vec![pilot, Stage { approval: true, ..stage("others", &[]) }], &["02:00-05:00"]);
        [4, 5].into_iter().for_each(|id| fleet.register_node(id, "Asia/Tokyo"));
        fleet.release("new");
        assert_eq!((fleet.running("new"), fleet.waits_for()), (vec![0, 1], (0, StageState::Observing)));
        fleet.sleep();
        assert_eq!((fleet.running("new"), fleet.waits_for()), (vec![0, 1], (0, StageState::WaitingForApproval)));
        fleet.promote();
        assert_eq!((fleet.running("new"), fleet.waits_for()), (vec![0, 1], (1, StageState::WaitingForWindow)));
        assert_eq!(fleet.state.objects::<Download>().filter(|row| row.status == DownloadStatus::Complete).count(), 6);
        fleet.sleep();
        assert_eq!((fleet.running("new"), &fleet.now.rfc3339()[..16]), (vec![0, 1, 4, 5], "2026-01-05T17:00"));
        fleet.operate(pannier_scheduler::urgency(&fleet.deployment()).unwrap());
        assert_eq!((fleet.running("new").len(), fleet.deployment().status), (6, DeploymentStatus::Successful));
    }
}

#[test]
fn absent_and_held_nodes_neither_block_nor_prove_a_stage_and_catch_up() {
    for job_type in [JobType::System, JobType::Service] {
        let mut fleet = Fleet::new(job_type, 5, 1, vec![stage("pilot", &["shop0", "shop1"])], &[]);
        let hold = Some(Box::new(Hold::new("sale".into(), fleet.now + HOUR)));
        fleet.apply(Command::SetNodeHold { node: NodeId(1), hold, evaluations: Vec::new() });
        [0, 2, 3].into_iter().for_each(|id| fleet.disconnect(id));
        fleet.release("new");
        fleet.register_node(2, "UTC");
        fleet.settle();
        assert_eq!((fleet.running("new"), fleet.waits_for()), (vec![], (0, StageState::WaitingForNodes)));
        fleet.register_node(0, "UTC");
        fleet.settle();
        assert_eq!((fleet.running("new"), fleet.deployment().status), (vec![0, 2, 4], DeploymentStatus::Successful));
        assert!(fleet.deployment().status_description.ends_with("older version for now: 2"));
        fleet.register_node(3, "UTC");
        fleet.settle();
        assert_eq!(fleet.running("new"), [0, 2, 3, 4]);
        fleet.sleep();
        assert_eq!(fleet.running("new"), [0, 1, 2, 3, 4]);
    }
}

#[test]
fn a_tolerated_failure_spares_the_other_node_of_its_site_and_a_failed_download_is_repeated() {
    for keeps_port in [true, false] {
        let mut fleet = Fleet::new(JobType::System, 7, 2, vec![Stage { max_failures: 2, ..stage("all", &[]) }], &["00:00-24:00"]);
        fleet.register_node(6, "Nowhere/Unknown");
        fleet.job.groups[0].networks.retain(|_| keeps_port);
        (fleet.breaks_on, fleet.download_fails_on) = ([0].into(), [4].into());
        fleet.release("bad");
        assert_eq!((fleet.running("old"), fleet.deployment().status), (vec![0, 1, 4, 6], DeploymentStatus::Successful));
        assert!(fleet.deployment().status_description.contains("failed nodes: 2"), "{}", fleet.deployment().status_description);
        fleet.download_fails_on.clear();
        fleet.sleep();
        assert_eq!(fleet.running("old"), [0, 1, 6]);
    }
}

#[test]
fn a_revert_ignores_windows_and_a_late_failure_does_not_take_the_fleet_back() {
    let mut fleet = Fleet::new(JobType::System, 3, 1, vec![stage("pilot", &["shop0"])], &["12:00-13:00"]);
    fleet.disconnect(2);
    fleet.breaks_on = [2].into();
    fleet.release("bad");
    fleet.register_node(2, "UTC");
    fleet.settle();
    assert_eq!((fleet.running("bad"), fleet.deployment().status), (vec![0, 1], DeploymentStatus::Failed));

    let mut fleet = Fleet::new(JobType::System, 3, 1, vec![Stage { observe: HOUR * 2, ..stage("pilot", &["shop0"]) }], &["12:00-13:00"]);
    fleet.release("new");
    fleet.now = fleet.now + HOUR + HOUR / 2;
    fleet.operate(pannier_scheduler::failure(&View(&fleet.state), &fleet.deployment(), "by hand"));
    assert_eq!(fleet.running("old"), [0, 1, 2]);
}

#[test]
fn new_nodes_renamed_groups_and_constraints_respect_the_stages() {
    let mut fleet = Fleet::new(JobType::System, 3, 1, vec![Stage { observe: HOUR, ..stage("pilot", &["shop0"]) }], &[]);
    fleet.job.groups[0].name = "renamed".into();
    fleet.release("new");
    assert_eq!((fleet.running("new"), fleet.running("old")), (vec![0], vec![1, 2]));
    let condition = fleet.state.condition(fleet.state.job(&fleet.job.key).unwrap(), fleet.now);
    assert_eq!((condition.running, condition.wanted, fleet.deployment().groups[&fleet.job.groups[0].name].desired_total), (3, 3, 3));
    fleet.sleep();
    assert_eq!((fleet.running("new"), fleet.running("old")), (vec![0, 1, 2], vec![]));

    fleet.release("newer");
    fleet.register_node(3, "UTC");
    fleet.settle();
    assert_eq!((fleet.running("newer"), fleet.running("new")), (vec![0], vec![1, 2, 3]));

    fleet.job.constraints.push(Constraint { left: "${node.class}".into(), operand: Operand::Equal, right: "mistake".into() });
    fleet.release("newest");
    assert_eq!(fleet.running("new"), [1, 2, 3]);
}

#[test]
fn a_stage_whose_nodes_all_stop_at_once_is_still_observed() {
    for job_type in [JobType::System, JobType::Service] {
        let mut fleet = Fleet::new(job_type, 4, 1, vec![Stage { percent: Some(50), observe: HOUR, ..stage("half", &[]) }], &[]);
        fleet.release("new");
        assert_eq!((fleet.running("new").len(), fleet.running("old").len(), fleet.waits_for()), (2, 2, (0, StageState::Observing)));
    }
}

#[test]
fn a_lost_pilot_of_a_service_is_replaced_in_the_old_version_and_the_timer_is_cancelled() {
    let mut fleet = Fleet::new(JobType::Service, 2, 1, vec![Stage { observe: HOUR, ..stage("pilot", &["shop0"]) }], &[]);
    fleet.job.groups[0].disconnect.replace = true;
    fleet.register_node(2, "UTC");
    fleet.release("new");
    fleet.disconnect(0);
    fleet.settle();
    assert_eq!((fleet.running("new"), fleet.running("old")), (vec![], vec![1, 2]));
    assert!(!fleet.state.evaluations_of_job(&fleet.job.key).any(|row| row.status == EvalStatus::Pending));
}

#[test]
fn a_stage_does_not_wait_for_nodes_while_its_first_instances_start() {
    let mut fleet = Fleet::new(JobType::System, 2, 1, vec![stage("pilot", &["shop0"])], &[]);
    fleet.job.stop = true;
    fleet.release("old");
    fleet.job.stop = false;
    fleet.job.groups[0].tasks[0].env.insert("VERSION".into(), "2".into());
    let job = Arc::new(fleet.job.clone());
    let at = fleet.now;
    fleet.apply(Command::RegisterJob { job, submission: None, enforce_index: None, evaluation: None, at });
    fleet.evaluate();
    assert_eq!(fleet.waits_for(), (0, StageState::Updating));
}

#[test]
fn a_stopped_job_starts_an_unproved_version_only_in_its_first_stage() {
    for job_type in [JobType::System, JobType::Service] {
        let mut fleet = Fleet::new(job_type, 3, 1, vec![Stage { observe: HOUR, ..stage("pilot", &["shop0"]) }], &[]);
        fleet.release("new");
        fleet.job.stop = true;
        fleet.release("new");
        assert!(fleet.running("new").is_empty() && fleet.running("old").is_empty());
        fleet.job.stop = false;
        fleet.release("new");
        assert_eq!((fleet.running("new"), fleet.running("old"), fleet.waits_for()), (vec![0], vec![1, 2], (0, StageState::Observing)));
        fleet.sleep();
        assert_eq!((fleet.running("new"), fleet.deployment().status), (vec![0, 1, 2], DeploymentStatus::Successful));

        fleet.job.groups[0].name = "renamed".into();
        assert_eq!(pannier_scheduler::release_obstacle(&View(&fleet.state), &fleet.job).is_some(), job_type == JobType::Service);
    }
}

#[test]
fn a_revert_leaves_a_node_that_is_behind_until_its_window() {
    let mut fleet = Fleet::new(JobType::System, 2, 1, vec![stage("pilot", &["shop0"])], &["12:00-13:00"]);
    fleet.disconnect(1);
    fleet.release("new");
    fleet.release("bad");
    fleet.now = fleet.now + 2 * HOUR;
    fleet.register_node(1, "UTC");
    fleet.settle();
    assert_eq!((fleet.running("new"), fleet.running("old"), fleet.waits_for().1), (vec![0], vec![1], StageState::WaitingForWindow));
}

#[test]
fn a_successful_deployment_skips_the_window_of_a_node_that_has_missed_it() {
    let refusal = |fleet: &Fleet, deployment: &Deployment| match deployment_to_hurry(&fleet.state, deployment.id) {
        Err(ServerError::Invalid(problems)) => problems.concat(),
        other => panic!("{other:?}"),
    };
    let mut fleet = Fleet::new(JobType::System, 2, 1, vec![stage("pilot", &["shop0"])], &["12:00-13:00"]);
    let of_older_version = fleet.deployment();
    fleet.disconnect(1);
    fleet.release("new");
    let missed = fleet.deployment();
    assert_eq!(missed.status, DeploymentStatus::Successful);
    assert!(refusal(&fleet, &missed).contains("pannier job fleet till"));

    fleet.now = fleet.now + 2 * HOUR;
    fleet.register_node(1, "UTC");
    fleet.settle();
    assert_eq!(fleet.waits_for().1, StageState::WaitingForWindow);
    assert!(refusal(&fleet, &of_older_version).ends_with(&format!("is {}", fleet.deployment().id.short())));

    let hurried = deployment_to_hurry(&fleet.state, missed.id).unwrap();
    fleet.operate(pannier_scheduler::urgency(&hurried).unwrap());
    assert_eq!(fleet.running("new"), [0, 1]);
}

#[test]
fn neither_a_node_nor_an_instance_with_data_goes_back_after_a_stop() {
    for job_type in [JobType::System, JobType::Service] {
        let second = Stage { observe: HOUR, ..stage("second", &["shop1"]) };
        let mut fleet = Fleet::new(job_type, 3, 1, vec![Stage { observe: HOUR, ..stage("pilot", &["shop0"]) }, second], &[]);
        fleet.job.groups[0].ephemeral_disk.sticky = true;
        fleet.release("new");
        fleet.sleep();
        for stop in [true, false] {
            fleet.job.stop = stop;
            fleet.release("new");
        }
        // The instances of the service get other nodes, so the third one may have its turn now.
        assert!(fleet.running("new").len() >= 2 && fleet.running("new").len() + fleet.running("old").len() == 3);
        assert!(job_type == JobType::Service || fleet.running("old") == [2]);
    }
}

#[test]
fn a_deployment_follows_the_table_of_stages() {
    for example in pannier_model::stage_examples::all(&["shop0", "shop1", "shop2"].map(Into::into)) {
        let mut fleet = Fleet::new(JobType::System, 3, 1, example.stages, &[]);
        for node in example.held {
            let hold = Some(Box::new(Hold::new("sale".into(), fleet.now + HOUR)));
            fleet.apply(Command::SetNodeHold { node: NodeId(*node as u128), hold, evaluations: Vec::new() });
        }
        fleet.release("new");
        let reached: Vec<usize> = fleet.running("new").into_iter().map(|node| usize::try_from(node).unwrap()).collect();
        assert_eq!(reached, example.reached, "{}", example.name);
        let deployment = fleet.deployment();
        let progress = deployment.progress.unwrap();
        assert_eq!((progress.stage == 0).then_some(progress.state), example.wait, "{}", example.name);
        assert_eq!(deployment.status_description.contains("selects no node"), !example.positions.contains(&0), "{}", example.name);
    }
}
