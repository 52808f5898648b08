//! The controller that upgrades the agents of nodes for `operator upgrade`.
//!
//! A node downloads the program as soon as its stage has started, and installs it in its turn. Each step that can restart a node is stored
//! before it begins ([`decision`]). Tasks carry out the steps and follow the downloads ([`transfer`]). The program is the one that the leader
//! runs, or else its copy.

mod decision;
mod latecomers;
mod nodes;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use self::decision::{Nodes, Outcome};
pub use self::nodes::{AgentPrograms, DownloadState, NoProgram, ProgramCopies, RunningProgram, TransferError};
use self::transfer::Transfer;
use crate::Server;
use crate::controller::{Controller, OnError, RoundError, changed, while_leading};
use pannier_model::NodeId;
use pannier_model::agent_upgrade::{AgentUpgrade, UpgradeStatus, UpgradeStep};
use pannier_model::security::Identity;
use pannier_raft::Consistency;
use pannier_scheduler::add_latecomers;
use pannier_state::objects::Write;
use pannier_state::requests::{Request as _, Responder};
use pannier_state::{State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::task::OwnedTask;

/// The time between rounds while an upgrade runs. A round finds returned nodes, open windows and ended holds.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);

pub struct Context {
    pub server: Arc<Server>,
    pub server_name: String,
    pub agents: Arc<dyn AgentPrograms>,
    pub copies: Arc<dyn ProgramCopies>,
}

/// Runs for as long as the server does. Without an upgrade, it only waits.
pub fn keep(context: Context) -> BoxFuture<'static, ()> {
    let context = Arc::new(context);
    Box::pin(async move {
        tokio::select! {
            () = Box::pin(while_leading::<Upgrades, _>(&context.server, &context)) => {}
            () = Box::pin(remove_unused_programs(&context)) => {}
        }
    })
}

async fn remove_unused_programs(context: &Context) {
    let server = &context.server;
    let mut upgrades = server.store().watch_table(Table::AgentUpgrades);
    loop {
        upgrades.mark_unchanged();
        let files = context.copies.files().await;
        // An old state may lack the upgrade that a file is for.
        if !files.is_empty() && Box::pin(server.raft().read_barrier(Consistency::Lease)).await.is_err() {
            sleep(ROUND_INTERVAL).await;
            continue;
        }
        for (checksum, path) in files {
            let is_needed = server.store().load().objects::<AgentUpgrade>().any(|row| *row.checksum == *checksum && row.keeps_program());
            if !is_needed {
                context.copies.remove(path).await;
            }
        }
        changed(&mut upgrades).await;
    }
}

struct Upgrades {
    context: Arc<Context>,
    upgrades: watch::Receiver<u64>,
    nodes: watch::Receiver<u64>,
    /// The checksum of this server's program.
    own_checksum: Option<String>,
    /// By the start of the upgrade, which tells it from one that replaces it.
    work: BTreeMap<(Timestamp, NodeId), Work>,
    finished: Arc<Notify>,
}

struct Work {
    step: UpgradeStep,
    outcome: Arc<OnceLock<Outcome>>,
    _task: OwnedTask,
}

impl Controller<Arc<Context>> for Upgrades {
    const NAME: &'static str = "agent_upgrades";
    const ON_ERROR: OnError = OnError::Wait;

    fn new(context: &Arc<Context>) -> Self {
        let [upgrades, nodes] = [Table::AgentUpgrades, Table::Nodes].map(|table| context.server.store().watch_table(table));
        Self { context: Arc::clone(context), upgrades, nodes, own_checksum: None, work: BTreeMap::new(), finished: Arc::default() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.upgrades.mark_unchanged();
        self.nodes.mark_unchanged();
        let rows: Vec<Arc<AgentUpgrade>> = server.store().load().objects::<AgentUpgrade>().cloned().collect();
        self.work.retain(|key, _| rows.iter().any(|row| row.started_at == key.0));
        for before in rows {
            if !is_in_progress(&before) && latecomers::of(&before, &server.store().load()).is_empty() {
                continue;
            }
            let program = self.program_of(&before).await;
            // The servers have got another program by hand since this upgrade.
            if !is_in_progress(&before) && program.is_none() {
                continue;
            }
            let after = self.decide(&server.store().load(), &before, program.is_some());
            if after != *before {
                let (write, mut index) = (Write::put(after.clone()).if_index(Some(before.modify_index)), None);
                let written = server.execute(write.into_operation(Responder::new(&mut index))).await;
                written.map_err(|error| RoundError::new("the progress of an upgrade was not recorded", error))?;
            }
            self.start_work(&server.store().load(), &after, &program.unwrap_or_default());
        }
        Ok(())
    }

    async fn wait(&mut self, server: &Server) {
        let is_busy = server.store().load().objects::<AgentUpgrade>().any(|row| is_in_progress(row));
        let awaits_latecomers = server.store().load().objects::<AgentUpgrade>().any(|row| row.status == UpgradeStatus::Complete);
        // The pause lets one round cover many registrations.
        let nodes_have_changed = async {
            changed(&mut self.nodes).await;
            sleep(ROUND_INTERVAL).await;
        };
        tokio::select! {
            () = changed(&mut self.upgrades) => {}
            () = self.finished.notified() => {}
            () = sleep(ROUND_INTERVAL), if is_busy => {}
            () = nodes_have_changed, if awaits_latecomers => {}
        }
    }
}

/// A failed upgrade still records the results of nodes that restart.
fn is_in_progress(upgrade: &AgentUpgrade) -> bool {
    upgrade.status == UpgradeStatus::Running || upgrade.targets.values().any(|target| target.step.is_active())
}

impl Upgrades {
    async fn program_of(&mut self, upgrade: &AgentUpgrade) -> Option<PathBuf> {
        if let Some(copy) = self.context.copies.find(&upgrade.checksum).await {
            return Some(copy);
        }
        if self.own_checksum.is_none() {
            self.own_checksum = transfer::in_time(self.context.agents.of_this_server()).await.ok().map(|program| program.sha256);
        }
        (self.own_checksum.as_deref() == Some(&*upgrade.checksum)).then(|| PathBuf::from("/proc/self/exe"))
    }

    fn decide(&self, state: &State, before: &AgentUpgrade, has_program: bool) -> AgentUpgrade {
        let (mut upgrade, now) = (before.clone(), Timestamp::now());
        add_latecomers(&mut upgrade, &latecomers::of(before, state), state.nodes().map(|node| &**node));
        let mut prepared = BTreeSet::new();
        for (id, target) in &mut upgrade.targets {
            let work = self.work.get(&(before.started_at, *id)).filter(|work| work.step == target.step);
            let outcome = match (work, target.step) {
                (_, UpgradeStep::Waiting(_)) if state.is_retired(*id) => Some(Outcome::Skipped("it is retired".to_owned())),
                (_, UpgradeStep::Waiting(_)) if !state.security().admits(&Identity::client(*id)) => {
                    Some(Outcome::Skipped("it was removed from the cluster".to_owned()))
                }
                (Some(work), _) => work.outcome.get().cloned(),
                // The node may be restarting for the previous leader.
                (None, UpgradeStep::Sending) => Some(Outcome::Interrupted("the leader has changed during the transfer".to_owned())),
                (None, _) => None,
            };
            if outcome == Some(Outcome::Prepared) {
                prepared.insert(*id);
            }
            if let Some(outcome) = outcome {
                decision::record(target, outcome, now);
            }
        }
        upgrade.lacking_leader = (!has_program && upgrade.needs_program()).then(|| self.context.server_name.as_str().into());
        let nodes: Nodes<'_> = state.nodes().map(|node| (node.id, &**node)).collect();
        let others = state.objects::<AgentUpgrade>().filter(|other| other.processor != before.processor);
        let busy: BTreeSet<&str> = others.flat_map(|other| decision::busy_sites(other, &nodes)).collect();
        decision::advance(&mut upgrade, &nodes, busy, &prepared, now);
        upgrade
    }

    /// Cancels the tasks of steps that are over, and starts those of new steps and downloads.
    fn start_work(&mut self, state: &State, upgrade: &AgentUpgrade, program: &Path) {
        let order = upgrade.started_at;
        let is_current = |node: NodeId, work: &Work| {
            let target = upgrade.targets.get(&node).filter(|target| target.step == work.step);
            target.is_some_and(|target| target.step.is_active() || upgrade.offers_program_to(target))
        };
        self.work.retain(|key, work| key.0 != order || is_current(key.1, work));

        let is_downloading = |work: &Work| !work.step.is_active() && work.outcome.get().is_none();
        let running = self.work.iter().filter(|(key, work)| key.0 == order && is_downloading(work)).count();
        let nodes: Nodes<'_> = state.nodes().map(|node| (node.id, &**node)).collect();
        let has_begun = |node: NodeId| self.work.contains_key(&(order, node));
        let downloads = decision::next_downloads(upgrade, &nodes, has_begun, running, Timestamp::now());

        for (id, target) in upgrade.targets.iter().filter(|(id, target)| target.step.is_active() || downloads.contains(id)) {
            self.work.entry((order, *id)).or_insert_with(|| {
                let transfer = Transfer {
                    server: Arc::clone(&self.context.server),
                    agents: Arc::clone(&self.context.agents),
                    node: *id,
                    version: target.version.clone(),
                    processor: upgrade.processor.clone(),
                    checksum: upgrade.checksum.clone(),
                    program: program.to_owned(),
                    timeout: upgrade.timeout,
                    order,
                };
                let (step, outcome) = (target.step, Arc::new(OnceLock::new()));
                let (slot, finished) = (Arc::clone(&outcome), Arc::clone(&self.finished));
                let task = OwnedTask::spawn(async move {
                    let result = transfer.run(step).await;
                    slot.get_or_init(|| result);
                    finished.notify_one();
                });
                Work { step, outcome, _task: task }
            });
        }
    }
}
