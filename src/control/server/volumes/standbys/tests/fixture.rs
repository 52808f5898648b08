//! A database with a ready standby and a spare node. The tests say what the leader has seen.

use std::sync::Arc;
use std::time::Duration;

use super::super::observed::{Seen, SeenStandby};
use super::super::requests::{self, Decision, Refusal};
use super::super::set::{Set, Situation};
use super::super::takeover::{self, Step};
use super::super::{readiness, status};
use crate::downloads::volumes::for_standbys;
use pannier_model::download::{self, Download, DownloadStatus};
use pannier_model::group::VolumeRequest;
use pannier_model::standby::{
    BTRFS_ATTRIBUTE, CopyStatus, IMAGES, KEEPER_ATTRIBUTE, Readiness, Standby, StandbyNode, StandbyPolicy, Switch, SwitchCause,
};
use pannier_model::task::Artifact;
use pannier_model::volume::{MKDIR_PLUGIN, VolumeStatus, plugin_attribute};
use pannier_model::{AllocClientStatus, AllocId, JobType, Node, NodeId, Volume, VolumeId, fixtures};
use pannier_state::objects::Write;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

pub(super) const PRIMARY: NodeId = NodeId(1);
pub(super) const STANDBY: NodeId = NodeId(2);
pub(super) const SPARE: NodeId = NodeId(3);
pub(super) const DATA: VolumeId = VolumeId(1);
pub(super) const NUMBER: u32 = 9;
pub(super) const MINUTE: Duration = Duration::from_secs(60);
const START: Timestamp = Timestamp(1);

pub(super) struct Site {
    pub state: State,
    pub seen: Seen,
    pub indispensable: Vec<String>,
    pub now: Timestamp,
    /// The newest one.
    pub instance: AllocId,
}

pub(super) fn register_node(state: &mut State, id: NodeId, change: impl FnOnce(&mut Node)) {
    let mut node = fixtures::node(id.0);
    for name in [plugin_attribute(MKDIR_PLUGIN).as_str(), BTRFS_ATTRIBUTE, KEEPER_ATTRIBUTE, download::ATTRIBUTE] {
        node.attributes.insert(name.into(), "true".into());
    }
    change(&mut node);
    state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: START });
}

pub(super) fn fresh_copy() -> CopyStatus {
    CopyStatus {
        set: DATA,
        number: NUMBER,
        volumes: vec![(DATA, 0)],
        age: Duration::ZERO,
        quiet_for: Duration::ZERO,
        ready_for: None,
        failure: None,
        defect: None,
        caught_up_for: None,
        is_last: false,
        since_grant: Some(Duration::ZERO),
        is_primary_asking: true,
        blocked_port: None,
    }
}

fn working_primary() -> Seen {
    Seen {
        silence: Duration::ZERO,
        agent_silence: Duration::ZERO,
        since_grant: Duration::ZERO,
        since_own_grant: Some(Duration::ZERO),
        is_asking: true,
        is_leaving: false,
        is_followed: true,
        watched_for: MINUTE,
        phase_for: Duration::ZERO,
        unused_for: Duration::ZERO,
        has_just_failed: false,
        unreachable: Vec::new(),
        standbys: Default::default(),
        old_copy_on: None,
    }
}

fn initial_state() -> State {
    let mut state = State::default();
    for node in [PRIMARY, STANDBY, SPARE] {
        register_node(&mut state, node, |_| {});
    }
    let nodes = vec![StandbyNode { node: STANDBY, number: NUMBER, assigned_at: START, readiness: Readiness::Ready }];
    let volume = Volume {
        status: VolumeStatus::Ready { path: format!("/{IMAGES}/{DATA}/0").into(), size: 0 },
        standby: Some(Arc::new(Standby { nodes, ..Standby::new(StandbyPolicy::default(), DATA) })),
        ..Volume::new(DATA, "default".into(), "data".into(), PRIMARY, START)
    };
    state.must(Write::put(volume).into());
    let mut job = fixtures::job("db", JobType::Service, 1);
    let standby = Some(StandbyPolicy::default());
    let request = VolumeRequest { name: "data".into(), kind: "host".into(), source: "data".into(), standby, ..VolumeRequest::default() };
    job.groups[0].volumes.insert("data".into(), request);
    job.groups[0].tasks[0].artifacts.push(Artifact {
        source: "https://files.test/db".into(),
        destination: "local/".into(),
        mode: "any".into(),
        options: Default::default(),
        headers: Default::default(),
        insecure: false,
    });
    state.register(job, START);
    state
}

impl Site {
    pub fn new() -> Self {
        let mut site = Self {
            state: initial_state(),
            seen: working_primary(),
            indispensable: Vec::new(),
            now: START + 60 * MINUTE,
            instance: AllocId(0),
        };
        site.start_instance(AllocClientStatus::Running);
        site.finish_downloads(&DownloadStatus::Complete);
        site.report_copy(STANDBY);
        site
    }

    pub fn volume(&self) -> &Arc<Volume> {
        self.state.volume(DATA).unwrap()
    }

    pub fn standby(&self) -> &Standby {
        self.volume().standby.as_ref().unwrap()
    }

    pub fn switch(&self) -> &Switch {
        self.standby().switch.as_ref().unwrap()
    }

    pub fn change(&mut self, change: impl FnOnce(&mut Standby)) {
        let mut standby = self.standby().clone();
        change(&mut standby);
        let volume = Volume { standby: Some(Arc::new(standby)), ..Volume::clone(self.volume()) };
        self.state.must(Write::put(volume).into());
    }

    /// Places an instance on the volume's node, and lets a minute pass.
    pub fn start_instance(&mut self, status: AllocClientStatus) {
        let job = self.state.jobs().next().unwrap();
        let mut plan = fixtures::placing(job, self.volume().node, 0, 1, u128::from(self.state.index()) << 64);
        plan.created_at = self.now;
        self.state.execute(plan);
        self.instance = self.state.allocations().max_by_key(|instance| instance.create_index).unwrap().id;
        self.state.report(self.instance, status, self.now);
        self.now = self.now + MINUTE;
    }

    pub fn stop_instance(&mut self) {
        self.state.stop(self.instance, self.now);
        self.state.report(self.instance, AllocClientStatus::Complete, self.now);
    }

    pub fn finish_downloads(&mut self, status: &DownloadStatus) {
        let mut downloads = for_standbys(&self.state, &[self.volume()]);
        downloads.extend(self.state.objects::<Download>().map(|stored| Download::clone(stored)));
        for download in downloads {
            self.state.must(Write::put(Download { status: status.clone(), ..download }).into());
        }
    }

    pub fn report_copy(&mut self, node: NodeId) {
        let number = self.volume().standby_on(node).unwrap().number;
        let copy = CopyStatus { number, volumes: vec![(DATA, self.volume().generation())], ..fresh_copy() };
        self.seen.standbys.insert(node, SeenStandby { copy, failing_for: Duration::ZERO, downloading_for: Duration::ZERO });
    }

    pub fn copy(&mut self, node: NodeId) -> &mut CopyStatus {
        &mut self.seen.standbys.get_mut(&node).unwrap().copy
    }

    pub fn fail_copies(&mut self) {
        let standby = self.seen.standbys.get_mut(&STANDBY).unwrap();
        standby.copy.failure = Some("the stream has ended".into());
        standby.failing_for = MINUTE;
    }

    /// This time passes without a sign of the primary.
    pub fn pass_in_silence(&mut self, time: Duration) {
        self.now = self.now + time;
        let silence = self.seen.silence + time;
        self.seen = Seen {
            silence,
            agent_silence: silence,
            since_grant: silence,
            since_own_grant: Some(silence),
            is_asking: false,
            is_leaving: false,
            ..self.seen.clone()
        };
        let copy = self.copy(if self.volume().node == STANDBY { PRIMARY } else { STANDBY });
        *copy = CopyStatus { age: silence, quiet_for: silence, since_grant: Some(silence), is_primary_asking: false, ..copy.clone() };
    }

    pub fn decide<T>(&self, decide: impl FnOnce(&Situation<'_>) -> T) -> T {
        let set = Set::of(&self.state, self.volume()).unwrap();
        let misfits = readiness::misfits(&self.state, &set, self.now);
        decide(&Situation {
            state: &self.state,
            set: &set,
            seen: &self.seen.clone().with_old_copy(&self.state, &set, self.now),
            misfits: &misfits,
            indispensable: &self.indispensable,
            now: self.now,
        })
    }

    pub fn request(&mut self, decide: impl FnOnce(&Situation<'_>) -> Decision) -> Result<(), Refusal> {
        if let Some(command) = self.decide(decide)? {
            self.state.must(command);
        }
        Ok(())
    }

    pub fn request_switch(&mut self) -> Result<(), Refusal> {
        self.request(|situation| requests::switch(situation, None, SwitchCause::Request))
    }

    pub fn step(&mut self) -> Option<Step> {
        let (step, command) = self.decide(takeover::next_step)?;
        self.state.must(command);
        Some(step)
    }

    pub fn update_status(&mut self) {
        let updated = self.decide(|situation| status::updated(situation, None, Duration::MAX));
        self.change(|standby| *standby = updated);
    }

    /// The standby reports that it is ready for the takeover in progress.
    pub fn promote(&mut self) {
        let takeover = self.volume().takeover().unwrap();
        self.copy(takeover.node).ready_for = Some(takeover.started_at);
        assert_eq!(self.step(), Some(Step::Promote));
        self.seen = working_primary();
    }
}
