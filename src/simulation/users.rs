//! Simulated users of the cluster, and the responses that they got.
//!
//! Each job has one owner. The owner sends one request after the other, and repeats each of them until there is a response. So it is known
//! at any time what the job must look like.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::fleet::node_id;
use super::network::{Address, Network};
use super::rng::Rng;
use pannier_model::policy::{DelayFunction, ReschedulePolicy, UpdateStrategy};
use pannier_model::{ConfigValue, Job, JobKey, JobType, NodeId, fixtures};
use pannier_raft::Consistency;
use pannier_rpc::{Channel, RpcError};
use pannier_server::request_claims::{Claim, ClaimError};
use pannier_server::{Drain, DrainNode, RegisterJob, ScaleJob, Server, ServerError, request_id};
use pannier_state::State;
use pannier_state::request_records::Fingerprint;
use pannier_util::sync::lock;

/// The path at which a server takes orders. A real server has the HTTP API instead.
pub const PATH: &str = "/simulation/order";

/// How long a user waits for a response before asking the next server.
const TIMEOUT: Duration = Duration::from_secs(6);

/// One request. A repeated one has the same id.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    id: u128,
    operation: Operation,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Operation {
    Register(Box<Job>),
    Scale {
        key: JobKey,
        count: u32,
    },
    Stop(JobKey),
    /// Reads a job, either under the leader's lease or after asking a quorum.
    Read {
        key: JobKey,
        by_lease: bool,
    },
    Drain {
        node: NodeId,
        begin: bool,
    },
    MoveVolume {
        choice: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done {
        index: u64,
    },
    /// The job as it was at this index.
    Found {
        index: u64,
        observed: ObservedJob,
    },
    TryAgain(String),
    Refused(String),
}

/// A job as its owner sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedJob {
    /// Identifies the last registration; 0 if there was none yet.
    pub mark: u64,
    pub count: u32,
    pub stop: bool,
}

impl ObservedJob {
    fn of(job: &Job) -> Self {
        let mark = job.meta.get("mark").and_then(|mark| mark.parse().ok()).unwrap_or(0);
        Self { mark, count: job.groups[0].count, stop: job.stop }
    }

    fn in_state(state: &State, key: &JobKey) -> Self {
        state.job(key).map(|job| Self::of(job)).unwrap_or_default()
    }
}

/// What the owners know.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    jobs: BTreeMap<JobKey, ExpectedJob>,
    requests: u64,
    /// The newest index in any response.
    latest: u64,
    is_closed: bool,
    /// Number of orders without a response.
    open: usize,
    drained: BTreeSet<NodeId>,
    violations: Vec<String>,
}

#[derive(Clone, Debug, Default)]
struct ExpectedJob {
    /// The last acknowledged state of the job, and its index.
    acknowledged: (u64, ObservedJob),
    /// The state that was requested and not acknowledged yet.
    asked: Option<ObservedJob>,
}

impl Records {
    /// After the end of all other orders: a drained node that has to be made eligible again.
    fn drained_at_the_end(&self) -> Option<NodeId> {
        self.drained.first().copied().filter(|_| self.is_closed)
    }
}

impl History {
    /// An acknowledged state of a job that `state` does not contain, if there is one.
    pub fn missing(&self, state: &State) -> Option<String> {
        let records = self.records();
        let is_broken = |key: &JobKey, expected: &ExpectedJob| {
            let found = ObservedJob::in_state(state, key);
            let is_forgotten = expected.acknowledged.1.stop && found == ObservedJob::default();
            let is_known = found == expected.acknowledged.1 || Some(&found) == expected.asked.as_ref() || is_forgotten;
            state.index() >= expected.acknowledged.0 && !is_known
        };
        let (key, expected) = records.jobs.iter().find(|(key, expected)| is_broken(key, expected))?;
        Some(format!("at index {} {key} is {:?}, but {expected:?}", state.index(), ObservedJob::in_state(state, key)))
    }

    /// The first result of a read that was impossible.
    pub fn violation(&self) -> Option<String> {
        self.records().violations.first().cloned()
    }

    /// No new orders are sent from now on.
    pub fn close(&self) {
        self.records().is_closed = true;
    }

    /// Whether all orders were answered.
    pub fn is_settled(&self) -> bool {
        let records = self.records();
        records.open == 0 && records.drained.is_empty()
    }

    pub fn requests(&self) -> u64 {
        self.records().requests
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        lock(&self.0)
    }
}

/// A user with a few jobs.
pub struct User {
    pub number: usize,
    pub jobs: usize,
    pub most_instances: u64,
    pub nodes: usize,
    pub history: History,
    pub network: Network,
    pub servers: Vec<String>,
    pub rng: Rng,
}

impl User {
    /// Sends various requests until the history is closed.
    pub async fn work(mut self) {
        loop {
            let pause = self.rng.milliseconds(20..1_500);
            tokio::time::sleep(pause).await;
            {
                let mut records = self.history.records();
                if records.is_closed && (self.number > 0 || records.drained.is_empty()) {
                    return;
                }
                if records.is_closed && records.open > 0 {
                    // An order in flight could drain the node again.
                    continue;
                }
                records.open += 1;
                records.requests += 1;
            }
            let drained = self.history.records().drained_at_the_end();
            match drained {
                Some(node) => {
                    self.send_until_answered(Operation::Drain { node, begin: false }).await;
                    self.history.records().drained.remove(&node);
                }
                None => self.ask().await,
            }
            self.history.records().open -= 1;
        }
    }

    async fn ask(&mut self) {
        let which = self.rng.index(self.jobs);
        let key = JobKey::new("default", format!("job-{}-{which}", self.number));
        let current = self.history.records().jobs.entry(key.clone()).or_default().acknowledged.1.clone();
        let count = self.rng.of(1..self.most_instances + 1) as u32;
        let (operation, observed) = match self.rng.of(0..100) {
            0..35 => {
                let mark = self.rng.next();
                (Operation::Register(Box::new(job(&key, which, count, mark))), ObservedJob { mark, count, stop: false })
            }
            35..50 if current.mark != 0 && !current.stop => {
                (Operation::Scale { key: key.clone(), count }, ObservedJob { count, ..current.clone() })
            }
            50..60 if current.mark != 0 => (Operation::Stop(key.clone()), ObservedJob { stop: true, ..current.clone() }),
            60..66 => {
                let node = node_id(self.rng.index(self.nodes));
                self.history.records().drained.insert(node);
                (Operation::Drain { node, begin: self.rng.per_mille(500) }, current.clone())
            }
            66..80 => (Operation::MoveVolume { choice: self.rng.next() }, current.clone()),
            _ => (Operation::Read { key: key.clone(), by_lease: self.rng.per_mille(500) }, current.clone()),
        };
        self.history.records().jobs.entry(key.clone()).or_default().asked = Some(observed.clone());
        let may_be_refused = matches!(operation, Operation::Drain { .. } | Operation::Scale { .. } | Operation::MoveVolume { .. });
        let floor = self.history.records().latest;
        let outcome = self.send_until_answered(operation).await;
        let mut records = self.history.records();
        if let Outcome::Done { index } | Outcome::Found { index, .. } = &outcome {
            records.latest = records.latest.max(*index);
        }
        if let Outcome::Found { index, .. } = &outcome
            && *index < floor
        {
            records.violations.push(format!("somebody read of {key} at index {index}, and {floor} had been acknowledged"));
        }
        let expected = records.jobs.entry(key.clone()).or_default();
        expected.asked = None;
        match outcome {
            Outcome::Done { index } => expected.acknowledged = (index.max(expected.acknowledged.0), observed),
            Outcome::Found { observed: found, .. } if found != expected.acknowledged.1 => {
                let violation = format!("somebody read of {key} {found:?}, but {expected:?}");
                records.violations.push(violation);
            }
            Outcome::Refused(reason) if !may_be_refused => {
                let violation = format!("{key} was to be {observed:?} and was {expected:?}, which was refused: {reason}");
                records.violations.push(violation);
            }
            Outcome::Found { .. } | Outcome::Refused(_) | Outcome::TryAgain(_) => {}
        }
    }

    /// Asks one server after the other until there is a response.
    async fn send_until_answered(&mut self, operation: Operation) -> Outcome {
        let request = Request { id: u128::from(self.rng.next()) << 64 | u128::from(self.rng.next()), operation };
        let mut server = self.rng.index(self.servers.len());
        loop {
            let channel: Channel = self.network.channel(Address::Users, &self.servers[server]);
            match channel.call(PATH, request.clone(), TIMEOUT).await {
                Ok(Outcome::TryAgain(_)) | Err(_) => {}
                Ok(outcome) => return outcome,
            }
            server = (server + 1) % self.servers.len();
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// A job whose kind depends on its number.
fn job(key: &JobKey, which: usize, count: u32, mark: u64) -> Job {
    let job_type = if which % 3 == 2 { JobType::Batch } else { JobType::Service };
    let mut job = fixtures::job(&key.id, job_type, count);
    job.meta.insert("mark".into(), mark.to_string().into());
    let group = &mut job.groups[0];
    group.reschedule = ReschedulePolicy {
        attempts: 0,
        interval: Duration::ZERO,
        delay: Duration::from_secs(5),
        delay_function: DelayFunction::Constant,
        max_delay: Duration::ZERO,
        unlimited: true,
    };
    // Most registrations change what runs.
    group.tasks[0].env.insert("GENERATION".into(), (mark % 4).to_string().into());
    if which % 3 == 1 {
        group.update = Some(UpdateStrategy {
            max_parallel: 2,
            min_healthy_time: Duration::from_secs(1),
            healthy_deadline: Duration::from_secs(30),
            progress_deadline: Duration::from_secs(60),
            ..UpdateStrategy::default()
        });
    }
    if which % 2 == 1 {
        group.disconnect.lost_after = Some(Duration::from_secs(20));
    }
    super::volumes::add_volume(&mut job, which);
    super::steps::add_limit(&mut job);
    job
}

/// Carries out an order on a server.
pub async fn execute(server: Arc<Server>, Request { id, operation }: Request) -> Result<Outcome, RpcError> {
    // As in the API, only the leader accepts changes.
    if !matches!(operation, Operation::Read { .. }) && !server.raft().holds_lease().await {
        return Ok(Outcome::TryAgain("it does not lead".to_owned()));
    }
    // Half of the writes have the id of a client, and the others that of an agent.
    let is_recorded = id % 2 == 0 && !matches!(operation, Operation::Read { .. });
    let work = Box::pin(async {
        match operation {
            Operation::Register(job) => {
                let request = RegisterJob {
                    job: *job,
                    submission: None,
                    enforce_index: None,
                    eval_priority: None,
                    preserve_counts: false,
                    preserve_resources: false,
                };
                Ok(Outcome::Done { index: server.register_job(request).await?.index })
            }
            Operation::Scale { key, count } => {
                let request = ScaleJob {
                    submitter: None,
                    key,
                    group: "web".into(),
                    count: Some(count),
                    message: "".into(),
                    error: false,
                    meta: ConfigValue::Map(BTreeMap::new()),
                    enforce_index: None,
                };
                Ok(Outcome::Done { index: server.scale_job(request).await?.index })
            }
            Operation::Stop(key) => Ok(Outcome::Done { index: server.deregister_job(key, false, false, None, None).await?.index }),
            Operation::Read { key, by_lease } => {
                server.raft().read_barrier(if by_lease { Consistency::Lease } else { Consistency::Quorum }).await?;
                let state = server.store().load();
                Ok(Outcome::Found { index: state.index(), observed: ObservedJob::in_state(&state, &key) })
            }
            Operation::MoveVolume { choice } => Ok(Outcome::Done { index: super::moves::order(&server, choice).await? }),
            Operation::Drain { node, begin } => {
                let drain =
                    begin.then_some(Drain { deadline: Some(Duration::from_secs(20)), ignore_system_jobs: false, meta: Default::default() });
                let request = DrainNode { id: node, drain, mark_eligible: !begin, cancel_meta: Default::default(), accessor: None };
                Ok(Outcome::Done { index: server.drain_node(request).await?.index })
            }
        }
    });
    let done = if is_recorded { with_record(&server, id, work).await } else { request_id::scope(id, work).await };
    Ok(match done {
        Ok(outcome) => outcome,
        Err(error @ (ServerError::NoLeader | ServerError::Internal(_))) => Outcome::TryAgain(error.to_string()),
        Err(error) => Outcome::Refused(error.to_string()),
    })
}

/// Carries out a write as the API does if the client has chosen its id.
async fn with_record(server: &Server, id: u128, work: impl Future<Output = Result<Outcome, ServerError>>) -> Result<Outcome, ServerError> {
    let attempt = match server.claim_request(Fingerprint { key: id, digest: id }).await {
        Ok(Claim::Open(attempt)) => attempt,
        Ok(Claim::Answered(index)) => return Ok(Outcome::Done { index: u64::from_le_bytes(index.try_into().expect("an index")) }),
        Err(ClaimError::Server(error)) => return Err(error),
        Err(refusal) => panic!("a true repetition was refused: {refusal}"),
    };
    let outcome = request_id::scope(attempt.id, work).await?;
    if let Outcome::Done { index } = outcome {
        server.record_response(attempt, index.to_le_bytes().to_vec()).await?;
    }
    Ok(outcome)
}
