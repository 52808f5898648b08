//! All that has really happened outside of the agents. The promises are judged by this.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use crate::coverage::Coverage;
use crate::network::Network;
use crate::programs::Programs;
use crate::promises::{Violation, confirmed, data, replaced_box, sources};
use crate::repository::Repository;
use crate::scenario::{Act, App, Behaviour, Fault, Feature, JobAct, Scenario, job_key};
use crate::tasks::Task;
use crate::users::client::Handler;
use pannier_model::standby::Switch;
use pannier_model::volume_move::{MovePhase, VolumeMove};
use pannier_model::{Deployment, Job, NodeId, Volume};
use pannier_node::NodeHandle;
use pannier_state::State;
use pannier_util::sync::lock;

/// What all parts of a simulation share.
pub struct Context {
    pub scenario: Scenario,
    pub directory: PathBuf,
    pub network: Network,
    pub world: Mutex<World>,
}

#[derive(Default)]
pub struct World {
    pub now: Duration,
    pub apps: Vec<AppRecord>,
    pub machines: Vec<MachineRecord>,
    /// So many of the first machines have a server.
    pub servers: usize,
    pub releases: Vec<Release>,
    /// Every start of a task.
    pub tasks: Vec<Task>,
    pub volumes: BTreeMap<String, data::History>,
    /// It takes the place of `volumes` if a box is replaced, because both boxes may have the volume then.
    pub site_data: Option<replaced_box::SiteData>,
    /// The content of each backup, by repository.
    pub backups: BTreeMap<String, Vec<Vec<u8>>>,
    pub episodes: Vec<Episode>,
    pub programs: Programs,
    /// By application.
    pub repositories: BTreeMap<usize, Repository>,
    /// The newest state of any server. Users read it as they would read the API.
    pub state: Arc<State>,
    pub requests: BTreeMap<u128, Handler>,
    /// The newest index in any response.
    pub acknowledged_index: u64,
    /// How many steps of users have not ended.
    pub open_steps: usize,
    pub story: Vec<String>,
    pub violations: Vec<Violation>,
    pub coverage: Coverage,
}

pub struct AppRecord {
    pub app: App,
    pub requests: confirmed::Requests,
    /// The most instances that have worked at once, since something has explained a lower number.
    pub peak: usize,
    /// When it last worked, or its outage was reported.
    pub accounted_at: Duration,
    /// The last bad release that was seen as stable.
    pub stable_release: Option<usize>,
}

#[derive(Default)]
pub struct MachineRecord {
    pub has_power: bool,
    pub booted_at: Duration,
    /// The releases whose images it has.
    pub images: BTreeSet<usize>,
    /// While it has the fault of that name.
    pub small_disk: Option<crate::fakes::disk::SmallDisk>,
    /// From the request for a hold until its end is confirmed.
    pub is_held: bool,
    pub node: Weak<NodeHandle>,
}

pub struct Release {
    pub app: usize,
    pub behaviour: Behaviour,
    pub requested_at: Duration,
    /// It was deployed to a project that worked.
    pub has_way_back: bool,
    /// Its owner has let it pass a stage that lacks nodes.
    pub is_approved: bool,
    /// How many working instances were stopped for it before it had proved itself.
    pub unproved_stops: usize,
}

/// A fault, or an act of a user.
#[derive(Clone, Copy, Debug)]
pub struct Episode {
    pub act: Act,
    pub app: usize,
    pub machine: usize,
    pub choice: usize,
    pub from: Duration,
    pub until: Duration,
}

pub fn node_id(machine: usize) -> NodeId {
    NodeId(machine as u128 + 1)
}

pub fn machine_of(node: NodeId) -> usize {
    node.0 as usize - 1
}

fn switch_of(volume: &Volume) -> Option<&Switch> {
    volume.standby.as_ref()?.switch.as_ref()
}

impl Context {
    pub fn world(&self) -> MutexGuard<'_, World> {
        lock(&self.world)
    }

    pub fn server_addresses(&self) -> Vec<String> {
        (0..self.scenario.servers).map(|number| format!("server-{number}")).collect()
    }
}

impl Episode {
    /// A death lasts for ever, but the cluster has to notice it within half a minute.
    pub fn disturbs_until(&self) -> Duration {
        if self.act == Act::Fault(Fault::Death) { self.from + Duration::from_secs(30) } else { self.until }
    }

    /// The machine that a restart names, if it is not for all.
    pub fn restarted_machine(&self) -> Option<usize> {
        (self.act == Act::Job(JobAct::Restart) && self.choice % 6 == 3).then_some(self.machine)
    }

    pub fn fault_of(&self, machine: usize) -> Option<Fault> {
        let Act::Fault(fault) = self.act else { return None };
        (self.machine == machine || matches!(fault, Fault::Blackout | Fault::LossyNetwork)).then_some(fault)
    }
}

impl World {
    pub fn new(scenario: &Scenario) -> Self {
        let record = |app: &App| AppRecord {
            app: app.clone(),
            requests: Default::default(),
            peak: 0,
            stable_release: None,
            accounted_at: Duration::ZERO,
        };
        let machines = (0..scenario.machines).map(|_| MachineRecord::default()).collect();
        Self { apps: scenario.apps.iter().map(record).collect(), machines, servers: scenario.servers, ..Self::default() }
    }

    pub fn tell(&mut self, event: impl Display) {
        self.story.push(format!("{:>7.1} s  {event}", self.now.as_secs_f64()));
    }

    /// Tells what a user would notice of the new state.
    pub fn advance_state(&mut self, state: Arc<State>) {
        let before = std::mem::replace(&mut self.state, Arc::clone(&state));
        for app in 0..self.apps.len() {
            self.tell_records(app, &before);
            for row in state.deployments_of_job(&job_key(app)) {
                if before.deployment(row.id).is_none_or(|old| old.status != row.status) {
                    self.tell(format_args!("  app-{app}, version {}: {}", row.job.version, row.status_description));
                }
            }
        }
        sources::observe(self, &before);
        for row in state.objects::<VolumeMove>() {
            if let MovePhase::Failed(reason) = &row.phase
                && before.object::<VolumeMove>(&row.number).is_some_and(|old| old.is_active())
            {
                self.tell(format_args!("  move {} fails: {reason}", row.number));
            }
        }
        for volume in state.volumes() {
            let places =
                |volume: &Volume| (machine_of(volume.node), volume.standby_nodes().map(|row| machine_of(row.node)).collect::<Vec<_>>());
            if before.volume(volume.id).is_none_or(|old| places(old) != places(volume)) {
                let (machine, standbys) = places(volume);
                self.tell(format_args!("  {} is on machine {machine}, with the standbys {standbys:?}", volume.name));
            }
            if let Some(switch) = switch_of(volume)
                && before.volume(volume.id).and_then(|old| switch_of(old)) != Some(switch)
            {
                let reason = switch.reason.as_ref().map(|reason| format!(", {reason}")).unwrap_or_default();
                self.tell(format_args!("  the switch of {} to machine {}: {:?}{reason}", volume.name, machine_of(switch.to), switch.phase));
            }
        }
    }

    pub fn app(&self, app: usize) -> &App {
        &self.apps[app].app
    }

    pub fn job(&self, app: usize) -> Option<&Arc<Job>> {
        self.state.job(&job_key(app))
    }

    /// The deployment of the job's current version.
    pub fn deployment(&self, app: usize) -> Option<&Arc<Deployment>> {
        let job = self.job(app)?;
        self.state.latest_deployment(&job.key).filter(|row| row.job.version == job.version)
    }

    pub fn volume_name(&self, app: usize, instance: u32) -> String {
        crate::scenario::job_file::volume_name(app, self.app(app), instance)
    }

    pub fn volume(&self, app: usize, instance: u32) -> Option<&Arc<Volume>> {
        self.state.volume_named("default", &self.volume_name(app, instance))
    }

    /// The episodes that have not ended by this time.
    pub fn episodes_since(&self, time: Duration) -> impl Iterator<Item = &Episode> {
        self.episodes.iter().filter(move |episode| episode.until > time)
    }

    /// The episodes that disturb the cluster, or have done so within this time.
    pub fn episodes_within(&self, time: Duration) -> impl Iterator<Item = &Episode> {
        self.episodes.iter().filter(move |episode| episode.disturbs_until() + time > self.now)
    }

    /// Whether the owner of the application has ever done one of these.
    pub fn has_ordered(&self, app: usize, acts: &[JobAct]) -> bool {
        self.episodes.iter().any(|episode| episode.app == app && matches!(episode.act, Act::Job(act) if acts.contains(&act)))
    }

    pub fn faults(&self, machine: usize) -> impl Iterator<Item = Fault> {
        self.episodes_since(self.now).filter_map(move |episode| episode.fault_of(machine))
    }

    pub fn has_fault(&self, machine: usize, fault: Fault) -> bool {
        self.faults(machine).any(|active| active == fault)
    }

    pub fn death(&self) -> Option<&Episode> {
        self.episodes.iter().find(|episode| episode.act == Act::Fault(Fault::Death))
    }

    pub fn living_machines(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(|machine| !self.has_fault(*machine, Fault::Death))
    }

    /// The machines of the application's first stage.
    pub fn pilots(&self, app: usize) -> Vec<usize> {
        let app = self.app(app);
        if app.has(Feature::Stages) { app.settings.pilot.machines(self.machines.len()) } else { Vec::new() }
    }

    pub fn has_dead_pilot(&self, app: usize) -> bool {
        self.death().is_some_and(|death| self.pilots(app).contains(&death.machine))
    }

    pub fn last_machine(&self) -> usize {
        self.machines.len() - 1
    }

    /// An agent starts some seconds after its kernel.
    pub fn uptime(&self, machine: usize) -> Duration {
        self.now - self.machines[machine].booted_at + Duration::from_secs(5)
    }
}
