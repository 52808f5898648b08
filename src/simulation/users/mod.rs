//! The simulated people. Each application has an owner, who sends one request after the other. So it is known at any time what its job
//! must look like. Operators work on nodes, all at once.

mod batches;
pub mod client;
mod neighbours;
mod operator;
mod owner;
mod project;
mod sites;
mod source;
mod upgrades;
mod volumes;

use std::sync::Arc;

use tokio::sync::Mutex;

use self::client::Client;
use self::neighbours::Neighbours;
use self::owner::Owner;
use crate::executor::Executor;
use crate::os::START_TIME;
use crate::promises::{sources, whole};
use crate::rng::Rng;
use crate::scenario::job_file::release_of;
use crate::scenario::{Act, Behaviour, Feature, JobAct, Kind, NeighbourAct, NodeAct};
use crate::world::{Context, Episode, World};
use pannier_server::garbage::{self, GarbageConfig};
use pannier_state::Command;
use pannier_state::command::Collected;

/// The owners give up after this many corrections, so that a simulation ends.
const MAX_CORRECTIONS: usize = 4;

pub struct Users {
    corrections: usize,
    pub executor: Executor,
    client: Arc<Client>,
    owners: Vec<Arc<Mutex<Owner>>>,
    neighbours: Arc<Mutex<Neighbours>>,
}

impl Users {
    pub fn new(context: Arc<Context>, executor: Executor, rng: Rng) -> Self {
        let apps = context.scenario.apps.len();
        let client = Arc::new(Client { context, rng: rng.into() });
        let owners = (0..apps).map(|app| Arc::new(Mutex::new(Owner::new(app, Arc::clone(&client))))).collect();
        let neighbours = Arc::new(Mutex::new(Neighbours::new(Arc::clone(&client))));
        Self { corrections: 0, executor, client, owners, neighbours }
    }

    pub fn deploy_all(&self) {
        for (app, owner) in self.owners.iter().cloned().enumerate() {
            self.spawn(async move { owner.lock().await.set_up().await });
            self.executor.runtime.spawn(owner::promote(app, Arc::clone(&self.client)));
        }
    }

    pub fn tell_owner(&self, act: JobAct, episode: Episode) {
        let owner = Arc::clone(&self.owners[episode.app]);
        self.spawn(async move {
            owner.lock().await.act(act, episode).await;
            if act == JobAct::MistypeSecret {
                tokio::time::sleep(episode.until - episode.from).await;
                owner.lock().await.act(JobAct::ChangeSecret, episode).await;
            }
        });
    }

    pub fn tell_operator(&self, act: NodeAct, episode: Episode) {
        self.spawn(operator::act(Arc::clone(&self.client), act, episode));
    }

    pub fn tell_neighbours(&self, act: NeighbourAct, choice: usize) {
        let neighbours = Arc::clone(&self.neighbours);
        self.spawn(async move { Box::pin(neighbours.lock().await.act(act, choice)).await });
    }

    /// Lets the owners of batches check their records.
    pub fn audit_batches(&self) {
        for (app, owner) in self.client.context.scenario.apps.iter().zip(&self.owners) {
            if app.has(Feature::Batches) {
                let owner = Arc::clone(owner);
                self.spawn(async move { owner.lock().await.audit_batches().await });
            }
        }
    }

    /// Removes the ended allocations, as `system gc` does.
    pub fn collect_allocations(&self) {
        let client = Arc::clone(&self.client);
        let world = self.client.context.world();
        let Collected { allocations, .. } = garbage::collect(&world.state, &GarbageConfig::default().everything(), START_TIME + world.now);
        let has_files = |id: &_| world.tasks.iter().any(|task| task.allocation == *id && task.own_files.is_some());
        let collected = Collected { allocations: allocations.into_iter().filter(has_files).collect(), ..Collected::default() };
        drop(world);
        self.spawn(async move { drop(client.submit(Command::CollectGarbage { collected }).await) });
    }

    /// A bad release is a fault that only its owner can end, unless the cluster has promised to go back.
    pub fn correct_bad_releases(&mut self) {
        if self.corrections == MAX_CORRECTIONS {
            return;
        }
        let mut world = self.client.context.world();
        if world.open_steps > 0 {
            return;
        }
        let Some(app) = (0..world.apps.len()).find(|app| needs_correction(&world, *app)) else { return };
        let act = JobAct::Deploy(Behaviour::Good);
        let episode = Episode { act: Act::Job(act), app, machine: 0, choice: 0, from: world.now, until: world.now };
        world.tell(format_args!("the steps are over, and app-{app} still has a bad release"));
        drop(world);
        self.corrections += 1;
        self.tell_owner(act, episode);
    }

    fn spawn(&self, step: impl Future<Output = ()> + Send + 'static) {
        let context = Arc::clone(&self.client.context);
        context.world().open_steps += 1;
        self.executor.runtime.spawn(async move {
            step.await;
            context.world().open_steps -= 1;
        });
    }
}

fn needs_correction(world: &World, number: usize) -> bool {
    if sources::awaits_sync(world, number) {
        return false;
    }
    let app = world.app(number);
    let Some(job) = world.job(number).filter(|job| !job.stop) else { return false };
    // The deployment of a stable version only updates late nodes. It rightly waits while the instances on the others are broken.
    let is_deployed = !job.stable && world.deployment(number).is_some_and(|row| row.status.is_active());
    let is_fresh = world.episodes_within(std::time::Duration::from_secs(10)).next().is_some();
    let release = release_of(job);
    let was_stable = world.state.job_versions(&job.key).iter().any(|version| version.stable && release_of(version) == release);
    match world.releases[release].behaviour {
        Behaviour::Good => !is_fresh && whole::has_failed_first_step(world, number, job),
        _ if is_deployed || is_fresh => false,
        // `whole::check` has judged whether the project should have gone back.
        _ if app.has(Feature::Project) => world.latest_record(number).is_some_and(|record| !record.phase.is_open()),
        // A node that has lost its instance by `lost_after` or a drain gets the stable release as a new node does, without a way back.
        Behaviour::CrashesOnLastMachine if app.kind == Kind::System && app.has(Feature::AutoRevert) => {
            let was_drained = world.episodes.iter().any(|episode| episode.act.is_drain() && episode.machine == world.last_machine());
            was_stable && (app.has(Feature::LostAfter) || was_drained)
        }
        _ => was_stable || !app.has(Feature::AutoRevert),
    }
}
