//! Starts a node: identity, journal, recovery of running tasks, and the background loops.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::{Notify, Semaphore, watch};

use super::alloc_runner::AllocMessage;
use super::alloc_runner::AllocRunner;
use super::allocations::garbage;
use super::allocations::reporter::Reports;
use super::allocations::runners::Runners;
use super::allocations::supervisor::Supervisor;
use super::allocations::unjournalled::Unjournalled;
use super::config::NodeConfig;
use super::error::NodeError;
use super::handle::NodeHandle;
use super::machine::fingerprint;
use super::machine::identity;
use super::machine::reboot::boot_record::{Boot, BootRecord};
use super::machine::registration::Registration;
use super::network::alloc_network::AllocNetworks;
use super::offline::last_contact::{self, LastContact};
use super::offline::offline_revert::Reverts;
use super::offline::outage::OutageRecord;
use super::output::logs::{LogState, Logs};
use super::output::results::{Offers, PARALLEL_SYNCS, ResultArchive};
use super::shared::Shared;
use super::storage::alloc_dir::{self, AllocDir};
use super::storage::disk_report::DiskReport;
use super::storage::disk_watch;
use super::storage::kept_disks::KeptDisks;
use super::storage::shared_sync::SharedSync;
use super::tasks::followed_data::FollowedData;
use super::tasks::secrets_dir;
use super::tasks::task_runtime::Runtime;
use super::volumes::{self, NodeVolumes};
use pannier_artifacts::{Fetcher, place};
use pannier_model::AllocId;
use pannier_network::NetworkRequest;
use pannier_rpc::NodeLink;
use pannier_util::clock::SteadyClock;
use pannier_util::hashed_files::HashedFiles;
use pannier_util::task::OwnedTask;

/// The part of an agent that runs tasks. [`Node::start`] is its only function.
pub struct Node;

impl Node {
    /// Opens the journal, recovers running tasks, ends those that the journal lacks, and starts to follow the servers. Does not wait for
    /// the servers: a node without them keeps its tasks running.
    ///
    /// # Errors
    /// The data directory cannot be used, or the journal is damaged or in use.
    pub fn start(
        config: NodeConfig,
        link: Arc<dyn NodeLink>,
        runtime: Arc<dyn Runtime>,
        followed: Arc<FollowedData>,
    ) -> BoxFuture<'static, Result<NodeHandle, NodeError>> {
        Box::pin(Self::recover_and_follow(config, link, runtime, followed))
    }

    async fn recover_and_follow(
        config: NodeConfig,
        link: Arc<dyn NodeLink>,
        runtime: Arc<dyn Runtime>,
        followed: Arc<FollowedData>,
    ) -> Result<NodeHandle, NodeError> {
        make_directories(&config)?;
        let id = identity::load_or_create(&config.client_dir())?;
        let (journal, entries) = config.host.open_journal(config.client_dir().join("journal")).await?;
        let (networks, no_networks) = AllocNetworks::new(&config, id, Arc::clone(&link), Arc::clone(&followed)).await;
        let mut node = fingerprint::fingerprint(&config, id, &runtime.drivers());
        volumes::fingerprint(&config, &mut node).await;
        networks.update_facts(&mut node);
        let disks = DiskReport::new(&config);
        disks.update_facts(&mut node);
        match no_networks {
            None => drop(node.attributes.insert("network.bridge".into(), config.bridge.bridge.as_str().into())),
            Some(reason) => tracing::info!(reason, "allocations cannot have networks of their own on this node"),
        }
        // Not the path of this program: an upgrade may have replaced the file.
        let placer = vec!["/proc/self/exe".into(), place::MODE.into()];
        let clock = SteadyClock::start();
        let last_contact = LastContact::load(config.client_dir());
        let shared = Arc::new(Shared {
            started_at: clock.now(),
            facts_changed: Notify::new(),
            heard_at: last_contact.stored().unwrap_or(clock.now()).min(clock.now()).0.into(),
            ttl: Default::default(),
            last_contact,
            rejected: false.into(),
            found_cloned: Notify::new(),
            found_revoked: Notify::new(),
            outage: OutageRecord::open(&config.client_dir()).into(),
            namespace_stays: Default::default(),
            clock,
            node: ArcSwap::from_pointee(node),
            runtime,
            networks,
            followed,
            link: Arc::clone(&link),
            artifacts: Fetcher::new(config.artifacts.clone(), config.client_dir().join("artifacts"), placer),
            vault: crate::tasks::vault::Vault::new(&config.vault),
            memory_kills: Default::default(),
            prefetched: Default::default(),
            downloads: Default::default(),
            incoming_inputs: pannier_transfer::Inbox::new(config.client_dir().join("inputs.incoming")),
            inputs: HashedFiles::open(config.client_dir().join("inputs")),
            other_nodes: Default::default(),
            task_api: Default::default(),
            disks,
            journal,
            volumes: NodeVolumes::load(&config),
            logs: LogState::open(&config),
            result_offers: Offers::default(),
            results: ResultArchive::new(&config.alloc_root()),
            reports: Reports::default(),
            reverts: Reverts::load(&config),
            removal_permits: Semaphore::new(config.garbage.parallel_removals.into()),
            removal_sync: SharedSync::new(config.alloc_root()),
            sync_permits: Semaphore::new(PARALLEL_SYNCS),
            agent_env: std::env::vars_os()
                .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
                .collect(),
            config,
        });

        let cache = shared.followed.cache();
        let journalled = entries.iter().map(|entry| entry.assignment.allocation.id).collect();
        cache.open(shared.config.client_dir(), &shared.config.offline_cache, journalled);

        shared.networks.cluster.restore().await;

        // All run directories in the journal are kept, even those of ended tasks: they are needed until the journal has the end.
        let records = entries.iter().flat_map(|entry| entry.tasks.values());
        let known_runs: BTreeSet<PathBuf> = records.filter_map(|record| record.run_dir.clone()).collect();
        let boot = BootRecord::load(&shared.config);
        let restored = join_all(entries.into_iter().map(|entry| AllocRunner::restore(Arc::clone(&shared), entry, boot.compare()))).await;
        if boot.compare() != Boot::New || restored.iter().all(|(runner, _)| runner.is_journalled()) {
            boot.store();
        }
        let known_allocs: BTreeSet<AllocId> = restored.iter().map(|(runner, _)| runner.id()).collect();
        shared.runtime.sweep(&shared.config.run_root(), &known_runs).await;
        KeptDisks::of(&shared.config).remove_taken(&shared, &known_allocs);
        let unjournalled = Unjournalled::find(&shared.config, &known_allocs);
        if let Err(error) = super::storage::left_files::set_aside_earlier(&shared) {
            tracing::warn!(%error, "cannot move the kept volumes of images to the node's volumes; they stay in place");
        }
        // An earlier agent may have been killed between the end of an allocation and the removal of its secrets.
        for (runner, handle) in restored.iter().filter(|(_, handle)| handle.view().over) {
            secrets_dir::unmount(AllocDir::new(&shared.config.alloc_root(), runner.id()).root());
            if !shared.reverts.keeps(runner.id()) && !crate::offline::offline_restart::may_run_again(&handle.view()) {
                cache.remove_allocation(runner.id());
            }
        }
        let networks: Vec<NetworkRequest> = restored.iter().flat_map(|(runner, _)| runner.networks()).collect();
        shared.networks.repair(&networks).await;

        let runners = Runners::new(Arc::clone(&shared));
        for (runner, handle) in restored {
            runners.spawn(runner, handle);
        }
        shared.volumes.restore_users(&runners);
        let (registered, registered_receiver) = watch::channel(None);
        let forgotten = Arc::new(Notify::new());
        let registration =
            Registration { shared: Arc::clone(&shared), link: Arc::clone(&link), registered, forgotten: Arc::clone(&forgotten) };
        let supervisor = Supervisor {
            shared: Arc::clone(&shared),
            link: Arc::clone(&link),
            runners: Arc::clone(&runners),
            registered: registered_receiver.clone(),
            forgotten: Arc::clone(&forgotten),
            unjournalled,
        };
        let (reporting, watching) = (Arc::clone(&shared), Arc::clone(&shared));
        let mut first_registration = registered_receiver.clone();
        let following = OwnedTask::spawn(supervisor.run());
        let loops = vec![
            OwnedTask::spawn(registration.run()),
            OwnedTask::spawn(crate::allocations::running_downloads::report(Arc::clone(&shared))),
            OwnedTask::spawn(last_contact::run(Arc::clone(&shared), Arc::clone(&runners))),
            OwnedTask::spawn(volumes::supervise_keeper(Arc::clone(&shared))),
            OwnedTask::spawn(Arc::clone(cache).run()),
            OwnedTask::spawn(Arc::clone(&shared.followed).run(id, Arc::clone(&link))),
            OwnedTask::spawn(async move {
                // A clone must not report on the allocations of the original.
                if first_registration.wait_for(Option::is_some).await.is_ok() {
                    reporting.reports.run(id, link, &forgotten).await;
                }
            }),
            OwnedTask::spawn(async move {
                if watching.config.host.has_processes() {
                    watching.networks.watch(&watching.config.bridge, &watching.facts_changed).await;
                }
            }),
            OwnedTask::spawn(Arc::clone(&shared.networks.cluster).run()),
            OwnedTask::spawn({
                let (cluster, runners) = (Arc::clone(&shared.networks.cluster), Arc::clone(&runners));
                async move { cluster.watch_mapped(|id| runners.get(id).iter().for_each(|runner| runner.send(AllocMessage::Addressed))).await }
            }),
            OwnedTask::spawn(garbage::run(Arc::clone(&shared), Arc::clone(&runners))),
            OwnedTask::spawn(Logs { shared: Arc::clone(&shared), runners: Arc::clone(&runners) }.run()),
            OwnedTask::spawn(disk_watch::watch(Arc::clone(&shared), Arc::clone(&runners))),
        ];
        Ok(NodeHandle::new(shared, runners, following, loops, registered_receiver))
    }
}

/// Only the agent may read the node's own directories. The root of the allocations must be passable for every user that a task may have.
fn make_directories(config: &NodeConfig) -> Result<(), NodeError> {
    for (dir, mode) in [(config.client_dir(), 0o700), (config.run_root(), 0o700), (config.alloc_root(), 0o711)] {
        alloc_dir::make(&dir, mode).map_err(|source| NodeError::Directory { path: dir, source })?;
    }
    Ok(())
}
