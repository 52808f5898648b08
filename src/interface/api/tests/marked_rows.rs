//! A cluster whose rows have unique texts, and random policies for it. Tests look for these markers in responses.

use std::sync::Arc;

use super::World;
use pannier_model::endpoint::{Endpoints, ServiceInstance, ServiceStatus};
use pannier_model::namespace::Namespace;
use pannier_model::node_pool::NodePool;
use pannier_model::signing_key::KeyId;
use pannier_model::variable::{SealedItems, VariableChange, VariableKey};
use pannier_model::{
    AllocClientStatus, AllocId, AllocationUpdate, ConfigValue, Deployment, DeploymentId, DeploymentStatus, EvalId, Job, JobKey, JobType,
    Node, NodeId, Scaling, fixtures,
};
use pannier_state::objects::Write;
use pannier_state::{Command, Submission};
use pannier_util::clock::Timestamp;
use pannier_util::random::derive_u128;

const NAMESPACES: [&str; 2] = ["mark-north", "mark-south"];
const JOBS: [&str; 2] = ["shop", "bank"];
pub const POOLS: [&str; 2] = ["mark-fast", "mark-slow"];
/// The name of node 2. The allocations are on node 1, whose name they show.
pub const NODE: &str = "mark-node";

pub struct MarkedJob {
    pub key: JobKey,
    pub allocation: AllocId,
    pub evaluation: EvalId,
    pub deployment: DeploymentId,
}

impl MarkedJob {
    /// A text that only this part of this job has. It begins like the job's id, so the same patterns match it.
    pub fn marker(&self, part: &str) -> String {
        marker(&self.key, part)
    }
}

/// Whether the job has the password of a registry.
pub fn has_password(key: &JobKey) -> bool {
    key.id.starts_with("bank")
}

fn marker(key: &JobKey, part: &str) -> String {
    key.id.replace("job", part)
}

pub fn world() -> (World, Vec<MarkedJob>) {
    let world = World::new();
    world.node(1);
    let node = Box::new(Node { name: NODE.into(), ..fixtures::node(2) });
    world.apply(Command::RegisterNode { node, evaluations: Vec::new(), at: Timestamp(1) });
    for name in POOLS {
        world.apply(Write::put(NodePool { name: name.into(), ..NodePool::default() }).into());
    }
    let mut jobs = Vec::new();
    for namespace in NAMESPACES {
        world.apply(Write::put(Namespace { name: namespace.into(), ..Namespace::default() }).into());
        for name in JOBS {
            let number = jobs.len() as u128;
            let key = JobKey::new(namespace, format!("{name}-mark-job-{number}"));
            add_result_and_variable(&world, &key);
            jobs.push(add_job(&world, key, number));
        }
    }
    (world, jobs)
}

/// A job with a scaling policy, an evaluation, a deployment, and an allocation that has a service.
fn add_job(world: &World, key: JobKey, number: u128) -> MarkedJob {
    let at = Timestamp(1);
    let mut job = Job { key: key.clone(), ..fixtures::job(&key.id, JobType::Service, 1) };
    job.groups[0].scaling = Some(Scaling { min: 0, max: 2, enabled: true, on_requests: None, policy: ConfigValue::Null });
    let entry = |name: &str| (name.to_owned(), ConfigValue::String(marker(&key, name)));
    let auth = has_password(&key).then(|| ("auth".to_owned(), ConfigValue::Map([entry("password")].into())));
    job.groups[0].tasks[0].config = ConfigValue::Map([entry("command")].into_iter().chain(auth).collect());
    let source = marker(&key, "source").into();
    let submission = Submission { source, format: "hcl2".into(), variable_flags: [].into(), variables: "".into() };
    world.server.register(job, Some(submission), None).unwrap();
    let job = Arc::clone(world.server.store.load().job(&key).unwrap());

    let (evaluation, deployment) = (EvalId(100 + number), DeploymentId(200 + number));
    let mut plan = fixtures::placing(&job, NodeId(1), 0, 1, evaluation.0);
    plan.evaluations[0].status_description = marker(&key, "evaluation").into();
    // Related evaluations must not lead to another job.
    plan.evaluations[0].next = Some(EvalId(101 + number));
    plan.new_deployments.push(self::deployment(&job, deployment, &marker(&key, "deployment")));
    world.apply(Command::ApplyPlan { plan: Box::new(plan) });

    let allocation = world.server.store.load().allocations_of_job(&key).next().unwrap().id;
    let service = ServiceInstance {
        name: marker(&key, "service").into(),
        task: "".into(),
        port_label: "http".into(),
        address: "10.0.0.7".into(),
        port: 80,
        tags: Default::default(),
        canary_tags: Default::default(),
        meta: Default::default(),
        canary_meta: Default::default(),
        status: ServiceStatus::Passing,
        is_tolerated: false,
        keeps_traffic: false,
        cluster_address: None,
    };
    let update = AllocationUpdate {
        id: allocation,
        client_status: AllocClientStatus::Running,
        client_description: "".into(),
        task_states: Default::default(),
        health: None,
        at,
        endpoints: Endpoints { services: vec![service], ..Endpoints::default() },
        outputs: Default::default(),
    };
    world.apply(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at });
    MarkedJob { key, allocation, evaluation, deployment }
}

pub fn deployment(job: &Job, id: DeploymentId, description: &str) -> Deployment {
    Deployment {
        id,
        job: job.reference(),
        job_create_index: job.create_index,
        progress: None,
        groups: [].into(),
        status: DeploymentStatus::Running,
        status_description: description.into(),
        create_index: 0,
        modify_index: 0,
        create_time: Timestamp(1),
        modify_time: Timestamp(1),
    }
}

fn add_result_and_variable(world: &World, key: &JobKey) {
    let at = Timestamp(1);
    let run = JobKey::new(key.namespace.clone(), marker(key, "result"));
    let job = Arc::new(Job { key: run.clone(), run: Some(Arc::default()), ..fixtures::job(&run.id, JobType::Batch, 1) });
    world.apply(Command::RegisterJob { job, submission: None, enforce_index: None, evaluation: None, at });
    world.apply(Command::DeregisterJob { key: run, purge: true, evaluation: None, no_shutdown_delay: false, at, submitter: None });
    let items = SealedItems { key: KeyId(1), bytes: serde_json::json!({ "password": marker(key, "item") }).to_string().into() };
    world.apply(Command::ChangeVariable {
        key: VariableKey { namespace: key.namespace.clone(), path: marker(key, "variable").into() },
        change: Box::new(VariableChange::Write { items, check_index: None, lock: None }),
        at,
    });
}

/// The namespaces and path variables with which a route names each of its objects.
pub fn parameters(jobs: &[MarkedJob], template: &str) -> Vec<(String, String)> {
    let of_jobs = |name: fn(&MarkedJob) -> String| jobs.iter().map(|job| (job.key.namespace.to_string(), name(job))).collect();
    let named = |names: &[&str]| names.iter().map(|name| ("*".to_owned(), (*name).to_owned())).collect();
    match template.split('/').skip(2).collect::<Vec<_>>()[..] {
        _ if !template.contains('{') => named(&[""]),
        ["job", ..] => of_jobs(|job| job.key.id.to_string()),
        ["allocation", ..] => of_jobs(|job| job.allocation.to_string()),
        ["evaluation", ..] => of_jobs(|job| job.evaluation.to_string()),
        ["deployment", ..] => of_jobs(|job| job.deployment.to_string()),
        ["service", ..] => of_jobs(|job| job.marker("service")),
        ["var", ..] => of_jobs(|job| job.marker("variable")),
        ["namespace", ..] => named(&NAMESPACES),
        ["node", "pool", ..] => named(&["default", POOLS[0], POOLS[1]]),
        ["node", ..] => named(&[&NodeId(1).to_string(), &NodeId(2).to_string()]),
        _ => named(&["unknown"]),
    }
}

/// A policy. It always allows the node pool `default`, which has all jobs.
pub fn random_rules(seed: u128) -> String {
    const OF_JOBS: [&str; 8] = [
        "",
        "",
        r#"policy = "read""#,
        r#"policy = "write""#,
        r#"policy = "deny""#,
        r#"capabilities = ["list-jobs"]"#,
        r#"capabilities = ["read-job"]"#,
        r#"capabilities = ["list-scaling-policies"]"#,
    ];
    let mut ordinal = 0;
    let mut pick = |options: &[&'static str]| {
        ordinal += 1;
        options[(derive_u128(seed, ordinal) % options.len() as u128) as usize]
    };
    let block = |heading: String, body: &str| if body.trim().is_empty() { String::new() } else { format!("{heading} {{\n{body}\n}}\n") };
    let mut rules = block(r#"node_pool "default""#.to_owned(), r#"policy = "read""#);
    rules += &block("node".to_owned(), pick(&["", r#"policy = "read""#]));
    for pool in POOLS {
        rules += &block(format!("node_pool {pool:?}"), pick(&["", r#"policy = "read""#]));
    }
    for namespace in NAMESPACES {
        let (mut body, mut paths) = (format!("{}\n", pick(&OF_JOBS)), String::new());
        for name in JOBS {
            body += &block(format!(r#"job "{name}-*""#), pick(&OF_JOBS));
            paths += &block(format!(r#"path "{name}-*""#), pick(&["", "", r#"capabilities = ["list"]"#, r#"capabilities = ["read"]"#]));
        }
        body += &block("variables".to_owned(), &paths);
        rules += &block(format!("namespace {namespace:?}"), &body);
    }
    rules
}
