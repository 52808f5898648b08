//! Tests of requests that are repeated because their response was lost. The server has a real log.

mod archived_runs;
mod batches;
pub(crate) mod heap;
mod image_batches;
mod namespaces;
mod projects;
mod results;
mod single_commit;
mod submission_cost;
mod ties;
pub(crate) mod visited_rows;
mod volume_placement;
mod volume_purge;
mod workflows;

use std::time::Duration;

use super::*;
use pannier_model::namespace::{AllowedNames, Capabilities, Namespace};
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::{EvalId, Job, JobKey, JobType, NodeId, fixtures, job::Parameterized};
use pannier_raft::RaftConfig;
use pannier_state::Table;

struct Lone {
    server: Arc<Server>,
    // Dropped before the directory.
    running: Running,
    directory: tempfile::TempDir,
}

/// Stops the server when it is dropped. A process aborts if it exits while RocksDB is being closed.
struct Running {
    server: Arc<Server>,
    loops: JoinSet<()>,
}

impl Running {
    async fn stop(&mut self) {
        self.loops.shutdown().await;
        self.server.raft().shutdown().await;
    }
}

impl Drop for Running {
    #[expect(clippy::disallowed_methods, reason = "the test calls it on a plain thread")]
    fn drop(&mut self) {
        if !self.loops.is_empty() {
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(self.stop()));
        }
    }
}

impl Lone {
    async fn start() -> Self {
        Self::start_with(Vec::new()).await
    }

    async fn start_with(seal_keys: Vec<Arc<SealKey>>) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), seal_keys).await
    }

    async fn start_in(directory: tempfile::TempDir, seal_keys: Vec<Arc<SealKey>>) -> Self {
        Self::start_configured(directory, |config| config.seal_keys = seal_keys).await
    }

    async fn start_configured(directory: tempfile::TempDir, configure: impl FnOnce(&mut ServerConfig)) -> Self {
        let raft = Raft::open(RaftConfig::new(directory.path())).await.unwrap();
        let mut loops = JoinSet::new();
        let mut config = ServerConfig {
            metrics: Arc::default(),
            backup_staging: Default::default(),
            files_dir: directory.path().join("files"),
            region: "global".into(),
            name: "lone".into(),
            heartbeats: Default::default(),
            garbage: Default::default(),
            certificates: Default::default(),
            job_max_count: 0,
            autoscaling: Default::default(),
            ingress_nodes: None,
            api_hosts: Vec::new(),
            address_programs: Default::default(),
            seal_keys: Vec::new(),
            oidc_issuer: None,
            vault_identity: Default::default(),
            datacenter: "dc1".into(),
            http_port: 4646,
        };
        configure(&mut config);
        let server = Server::start(raft, config, &mut loops);
        Self { running: Running { server: Arc::clone(&server), loops }, server, directory }
    }

    /// Stops the server and returns its directory.
    async fn stop(mut self) -> tempfile::TempDir {
        self.running.stop().await;
        self.directory
    }

    async fn register(&self, job: Job) {
        let request = RegisterJob {
            job,
            submission: None,
            enforce_index: None,
            eval_priority: None,
            preserve_counts: false,
            preserve_resources: false,
        };
        self.server.register_job(request).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_server_can_return_to_the_previous_release_after_a_volume_of_a_project() {
    let lone = Lone::start().await;
    lone.server.record_level_before_volume().await.unwrap();
    assert_eq!(lone.server.raft().level_in_use(), pannier_codec::PREVIOUS_LEVEL);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joins_gets_the_system_jobs() {
    let lone = Lone::start().await;
    let store = lone.server.store();
    let (mut evaluations, mut allocations) = (store.watch_table(Table::Evaluations), store.watch_table(Table::Allocations));
    lone.register(fixtures::job("logs", JobType::System, 1)).await;
    while store.load().open_evaluations().next().is_some() {
        tokio::time::timeout(Duration::from_secs(30), evaluations.changed()).await.unwrap().unwrap();
    }
    lone.server.register_node(fixtures::node(1)).await.unwrap();
    while store.load().allocations().next().is_none() {
        tokio::time::timeout(Duration::from_secs(30), allocations.changed()).await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_sent_again_takes_no_other_jobs_evaluation_away() {
    let lone = Lone::start().await;
    let server = &lone.server;
    server.register_node(fixtures::node(1)).await.unwrap();
    for id in ["a", "b"] {
        // The jobs are never placed, because a job with allocations on the node would be evaluated even after it is stopped.
        lone.register(Job { datacenters: vec!["elsewhere".into()], ..fixtures::job(id, JobType::System, 1) }).await;
    }
    let NodeChange { eval_ids: first, index } = request_id::scope(7, server.evaluate_node(NodeId(1))).await.unwrap();
    let job_of = |id: &EvalId| server.store().load().evaluation(*id).map(|row| row.job.clone());
    let jobs: Vec<_> = first.iter().map(job_of).collect();
    assert!(jobs.len() == 2 && jobs.iter().all(Option::is_some), "{jobs:?}");

    // One of the jobs is stopped before the request is repeated.
    server.deregister_job(JobKey::new("default", "a"), false, false, None, None).await.unwrap();
    let NodeChange { eval_ids: again, index: index_again } = request_id::scope(7, server.evaluate_node(NodeId(1))).await.unwrap();
    assert_eq!((again, index_again), (first[1..].to_vec(), index), "carried out once");
    assert_eq!(first.iter().map(job_of).collect::<Vec<_>>(), jobs);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dispatch_sent_again_is_answered_with_the_child_that_runs() {
    let lone = Lone::start().await;
    let parameterized =
        Parameterized { payload: "optional".into(), meta_required: Vec::new(), meta_optional: Vec::new(), max_running: None };
    lone.register(Job { parameterized: Some(parameterized), ..fixtures::job("encode", JobType::Batch, 1) }).await;
    let key = JobKey::new("default", "encode");
    let dispatch = || request_id::scope(7, lone.server.dispatch_job(key.clone(), DispatchInput::default()));
    let first = dispatch().await.unwrap();
    assert_eq!(dispatch().await.unwrap(), first);
    let state = lone.server.store().load();
    assert_eq!(state.children(&key).map(|child| child.key.id.clone()).collect::<Vec<_>>(), [first.job_id]);
    assert!(state.evaluation(first.eval_id.unwrap()).is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_sent_again_succeeds_again() {
    let lone = Lone::start().await;
    lone.register(fixtures::job("a", JobType::Service, 1)).await;
    let purge = |id| request_id::scope(id, lone.server.deregister_job(JobKey::new("default", "a"), true, false, None, None));
    let first = purge(7).await.unwrap();
    let again = purge(7).await.unwrap();
    assert_eq!((again.eval_id, again.index), (first.eval_id, first.index));
    assert!(matches!(purge(8).await, Err(ServerError::NotFound(_))), "another request finds nothing");

    lone.server.register_node(fixtures::node(1)).await.unwrap();
    let purge = |id| request_id::scope(id, lone.server.purge_node(NodeId(1)));
    let index = purge(9).await.unwrap().index;
    assert_eq!(purge(9).await.unwrap().index, index);
    assert!(purge(10).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_of_evaluations_sent_again_succeeds_again() {
    let lone = Lone::start().await;
    let config = SchedulerConfig { pause_eval_broker: true, ..SchedulerConfig::default() };
    lone.server.propose(Command::SetSchedulerConfig { config, check_index: None }).await.unwrap();
    lone.register(fixtures::job("a", JobType::Service, 1)).await;
    let ids: Vec<EvalId> = lone.server.store().load().open_evaluations().map(|row| row.id).collect();
    assert_eq!(ids.len(), 1);
    let delete = |id| request_id::scope(id, lone.server.delete_evaluations(ids.clone()));
    let index = delete(7).await.unwrap();
    assert_eq!(delete(7).await.unwrap(), index);
    assert!(matches!(delete(8).await, Err(ServerError::NotFound(_))), "another request finds nothing");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_becomes_a_template_loses_its_instances() {
    let lone = Lone::start().await;
    lone.server.register_node(fixtures::node(1)).await.unwrap();
    let job = fixtures::job("a", JobType::Batch, 1);
    let key = job.key.clone();
    lone.register(job.clone()).await;
    let mut allocations = lone.server.store().watch_table(pannier_state::Table::Allocations);
    let live = |state: &State| state.allocations_of_job(&key).filter(|row| !row.is_terminal()).count();
    let mut wait = async |wanted: usize| {
        while live(&lone.server.store().load()) != wanted {
            tokio::time::timeout(Duration::from_secs(30), allocations.changed()).await.unwrap().unwrap();
        }
    };
    wait(1).await;
    let parameterized =
        Parameterized { payload: "optional".into(), meta_required: Vec::new(), meta_optional: Vec::new(), max_running: None };
    lone.register(Job { parameterized: Some(parameterized), ..job }).await;
    wait(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_version_needs_the_permissions_of_a_new_one() {
    let lone = Lone::start().await;
    let server = &lone.server;
    for count in [1, 2] {
        lone.register(fixtures::job("a", JobType::Service, count)).await;
    }
    let key = JobKey::new("default", "a");
    let driver = server.store().load().job(&key).unwrap().groups[0].tasks[0].driver.clone();
    let restrict = |disabled: Vec<Text>| {
        let drivers = AllowedNames { disabled, ..AllowedNames::default() };
        let capabilities = Capabilities { drivers, ..Capabilities::default() };
        server.propose(Command::UpsertNamespace {
            namespace: Box::new(Namespace { name: "default".into(), capabilities, ..Namespace::default() }),
        })
    };
    restrict(vec![driver]).await.unwrap();
    let revert =
        || pannier_state::requests::RevertJob { key: key.clone(), version: 0, enforce_prior: None, submitter: None, repeats_steps: false };
    let problem = server.revert_job(revert()).await.unwrap_err();
    assert!(problem.to_string().contains("is not allowed in namespace"), "{problem}");
    restrict(Vec::new()).await.unwrap();

    let reject = |reject_job_registration| {
        let config = SchedulerConfig { reject_job_registration, ..SchedulerConfig::default() };
        server.propose(Command::SetSchedulerConfig { config, check_index: None })
    };
    reject(true).await.unwrap();
    assert!(matches!(server.revert_job(revert()).await, Err(ServerError::Forbidden(_))));
    reject(false).await.unwrap();
    server.revert_job(revert()).await.unwrap();
}

/// Checks on a server with a real log that variables are stored encrypted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn variables_are_encrypted_wherever_they_are_kept() {
    use pannier_model::variable::{Items, VariableKey, VariableRequest};
    let (own, earlier) = (Arc::new(SealKey::generate().unwrap()), Arc::new(SealKey::generate().unwrap()));
    let key = || VariableKey { namespace: "default".into(), path: "app/db".into() };
    let items = Items::from([("password".to_owned(), "correct-horse-battery".to_owned())]);
    let write = |check_index| VariableRequest::Write { items: items.clone(), check_index, lock: None };

    let lone = Lone::start_with(vec![Arc::clone(&earlier)]).await;
    let index = lone.server.change_variable(key(), write(Some(0))).await.unwrap();
    assert_eq!(lone.server.change_variable(key(), write(None)).await.unwrap(), index, "nothing has changed");
    let (row, found) = lone.server.variable_items("default", "app/db").unwrap().unwrap();
    assert_eq!((row.modify_index, &found), (index, &items));

    lone.server.rotate_root_key(true).await.unwrap();
    let state = lone.server.store().load();
    let keys: Vec<_> = state.root_keys().map(|key| key.id).collect();
    assert_eq!((keys.len(), state.variable("default", "app/db").unwrap().items.key), (2, keys[1]));
    assert_eq!(
        lone.server.variable_items("default", "app/db").unwrap().unwrap(),
        (Arc::clone(state.variable("default", "app/db").unwrap()), items.clone())
    );
    lone.server.remove_root_key(keys[0]).await.unwrap();

    // The server then creates a cluster, which has another sealing key.
    let directory = lone.stop().await;
    let again = Lone::start_in(directory, vec![own, earlier]).await;
    let mut applied = again.server.store().watch_applied();
    let is_sealed_anew = |server: &Server| {
        let state = server.store().load();
        state.root_keys().next().is_some_and(|key| variables::root_keys::open(&server.config.seal_keys[0], key).is_ok())
    };
    while !is_sealed_anew(&again.server) {
        tokio::time::timeout(Duration::from_secs(30), applied.changed()).await.unwrap().unwrap();
    }
    assert_eq!(again.server.variable_items("default", "app/db").unwrap().unwrap().1, items);

    let directory = again.stop().await;
    let mut files = vec![directory.path().to_owned()];
    let mut bytes = 0;
    while let Some(path) = files.pop() {
        if path.is_dir() {
            files.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        let content = std::fs::read(&path).unwrap();
        bytes += content.len();
        for secret in ["correct-horse", "password"] {
            assert!(!content.windows(secret.len()).any(|window| window == secret.as_bytes()), "{secret} is in {}", path.display());
        }
    }
    assert!(bytes > 1_000, "there is a log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_reports_its_disk_only_if_no_node_does() {
    let lone = Lone::start().await;
    assert_eq!(lone.server.own_disk().unwrap().disk.total, 0);
    lone.server.report_disk_of(lone.directory.path().to_owned());
    assert!(lone.server.own_disk().unwrap().disk.total > 0);
}
