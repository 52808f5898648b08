//! Commands and snapshots must keep their bytes on disk, because every older log contains them. The bytes of each sample are kept in
//! `tests/golden/`. A change that alters them needs a new version of [`Request`] or of a snapshot's rows and a migration, not new files.

use crate::command::{Child, Collected, Command, Request};
use crate::requests::records::{Fingerprint, RequestRecord};
use crate::runs::{BatchOptions, NewRun, NewRuns};
use crate::{State, snapshot};
use pannier_model::allocation::DesiredTransition;
use pannier_model::autopilot::AutopilotConfig;
use pannier_model::batch::BatchLimits;
use pannier_model::job_result::{JobOutcome, JobResult, TaskResult};
use pannier_model::namespace::Namespace;
use pannier_model::node_pool::NodePool;
use pannier_model::plan::DeploymentUpdate;
use pannier_model::run::{InputFile, RunParameters};
use pannier_model::scheduler_config::SchedulerConfig;
use pannier_model::security::{Identity, SecurityChange};
use pannier_model::signing_key::{KeyId, Seed, SigningKey};
use pannier_model::variable::{LockId, RootKey, RootKeyChange, SealedItems, VariableChange, VariableKey};
use pannier_model::version_tag::VersionTag;
use pannier_model::{AllocId, DeploymentId, DeploymentStatus, Eligibility, JobKey, JobType, NodeId, NodeStatus, fixtures};
use pannier_util::clock::Timestamp;
use std::sync::Arc;

/// One sample of every variant, in the order of their tags.
fn samples() -> Vec<(&'static str, Command)> {
    let job = fixtures::job("golden", JobType::Service, 3);
    let at = Timestamp(1_700_000_000_000_000_000);
    let node = NodeId(1);
    let key = JobKey::new("default", "golden");
    let none = Vec::new;
    let evaluation = fixtures::placing(&job, node, 0, 1, 9).evaluations.remove(0);
    let child = Box::new(Child { job: Arc::new(fixtures::job("golden/periodic-1700000000", JobType::Batch, 1)), evaluation });
    vec![
        ("noop", Command::Noop),
        (
            "register-job",
            Command::RegisterJob { job: Arc::new(job.clone()), submission: None, enforce_index: Some(3), evaluation: None, at },
        ),
        (
            "deregister-job",
            Command::DeregisterJob { key: key.clone(), purge: true, evaluation: None, no_shutdown_delay: false, at, submitter: None },
        ),
        ("register-node", Command::RegisterNode { node: Box::new(fixtures::node(1)), evaluations: none(), at }),
        (
            "set-node-status",
            Command::SetNodeStatus { node, status: NodeStatus::Down, description: "silent".into(), evaluations: none(), at, event: None },
        ),
        (
            "set-node-eligibility",
            Command::SetNodeEligibility { node, eligibility: Eligibility::Ineligible, evaluations: none(), at, event: None },
        ),
        (
            "set-node-drain",
            Command::SetNodeDrain {
                node,
                drain: None,
                eligibility: Eligibility::Eligible,
                evaluations: none(),
                at,
                event: None,
                record: None,
            },
        ),
        ("purge-node", Command::PurgeNode { node, evaluations: none(), at }),
        ("upsert-evaluations", Command::UpsertEvaluations { evaluations: fixtures::placing(&job, node, 0, 1, 9).evaluations }),
        ("apply-plan", Command::ApplyPlan { plan: Box::new(fixtures::placing(&job, node, 0, 3, 9)) }),
        ("update-allocations", Command::UpdateAllocations { updates: Vec::new(), evaluations: none(), at }),
        (
            "set-desired-transitions",
            Command::SetDesiredTransitions {
                transitions: vec![(AllocId(5), DesiredTransition { migrate: true, ..Default::default() })],
                evaluations: none(),
                at,
            },
        ),
        ("set-scheduler-config", Command::SetSchedulerConfig { config: SchedulerConfig::default(), check_index: Some(1) }),
        ("set-job-stability", Command::SetJobStability { key, version: 2, stable: true }),
        ("collect-garbage", Command::CollectGarbage { collected: Collected { nodes: vec![node], ..Default::default() } }),
        (
            "update-deployment",
            Command::UpdateDeployment {
                update: DeploymentUpdate {
                    id: DeploymentId(7),
                    status: DeploymentStatus::Running,
                    description: "Deployment is running".into(),
                    promote: vec!["web".into()],
                    revert_to: Some(4),
                    is_unproven: false,
                    progress: None,
                },
                evaluation: None,
                at,
            },
        ),
        (
            "set-allocation-health",
            Command::SetAllocationHealth {
                deployment: DeploymentId(7),
                healthy: vec![AllocId(5)],
                unhealthy: vec![AllocId(6)],
                evaluation: None,
                at,
            },
        ),
        (
            "launch-periodic",
            Command::LaunchPeriodic {
                parent: JobKey::new("default", "golden"),
                scheduled: at,
                child: Some(child.clone()),
                at,
                rewinds: None,
            },
        ),
        (
            "start-child",
            Command::StartChild { parent: JobKey::new("default", "golden"), idempotency_token: Some("once".into()), child, at },
        ),
        ("change-security", Command::ChangeSecurity { change: SecurityChange::Revoke(Identity::client(node)) }),
        (
            "scale-job",
            Command::ScaleJob {
                key: JobKey::new("default", "golden"),
                group: "group".into(),
                event: Box::new(fixtures::scaling_event(Some(4), 3)),
                job: Some(Arc::new(job)),
                submission: None,
                enforce_index: Some(3),
                evaluation: None,
                at,
            },
        ),
        (
            "add-signing-key",
            Command::AddSigningKey {
                key: Box::new(SigningKey { id: KeyId(9), public: [1; 32], seed: Seed([2; 32]), created: at, rsa: None }),
            },
        ),
        ("set-autopilot-config", Command::SetAutopilotConfig { config: AutopilotConfig::default(), check_index: Some(1) }),
        ("stage-restore", Command::StageRestore { restore: 5, part: 1, bytes: Arc::new(vec![1, 2, 200]) }),
        ("restore", Command::Restore { restore: 5, digest: [3; 32] }),
        ("upsert-node-pool", Command::UpsertNodePool { pool: Box::new(NodePool { name: "gpu".into(), ..NodePool::default() }) }),
        ("delete-node-pool", Command::DeleteNodePool { name: "gpu".into() }),
        (
            "change-variable",
            Command::ChangeVariable {
                key: VariableKey { namespace: "default".into(), path: "app/db".into() },
                change: Box::new(VariableChange::Write {
                    items: SealedItems { key: KeyId(9), bytes: vec![1, 2, 200] },
                    check_index: Some(4),
                    lock: Some(LockId(3)),
                }),
                at,
            },
        ),
        (
            "change-root-keys",
            Command::ChangeRootKeys {
                change: Box::new(RootKeyChange::Add(RootKey { id: KeyId(9), sealed: vec![1, 2, 200], created: at })),
            },
        ),
        ("remove-signing-key", Command::RemoveSigningKey { id: KeyId(9) }),
        ("upsert-namespace", Command::UpsertNamespace { namespace: Box::new(Namespace { name: "team".into(), ..Namespace::default() }) }),
        ("delete-namespace", Command::DeleteNamespace { name: "team".into() }),
        (
            "tag-job-version",
            Command::TagJobVersion {
                key: JobKey::new("default", "golden"),
                version: 0,
                tag: VersionTag { name: "good".into(), description: "".into(), tagged_at: at },
            },
        ),
        ("untag-job-version", Command::UntagJobVersion { key: JobKey::new("default", "golden"), name: "good".into() }),
        ("set-suspect-nodes", Command::SetSuspectNodes { suspect: vec![node], recovered: vec![NodeId(2)] }),
        (
            "redeploy-job",
            Command::RedeployJob { key: JobKey::new("default", "golden"), enforce_index: 3, evaluation: None, at, submitter: None },
        ),
        ("write-objects", Command::WriteObjects { writes: Vec::new() }),
        (
            "set-count",
            Command::SetCount {
                key: JobKey::new("default", "golden"),
                group: "group".into(),
                enforce_index: 3,
                event: Box::new(fixtures::scaling_event(Some(4), 3)),
                evaluation: Box::new(pannier_model::Evaluation::pending(
                    pannier_model::EvalId(2),
                    JobKey::new("default", "golden"),
                    JobType::Service,
                    50,
                    pannier_model::EvalTrigger::JobScaling,
                    at,
                )),
            },
        ),
        ("set-canary-weight", Command::SetCanaryWeight { deployment: DeploymentId(7), weight: 25, at }),
        (
            "retry-job",
            Command::RetryJob {
                key: JobKey::new("default", "golden"),
                evaluation: Box::new(pannier_model::Evaluation::pending(
                    pannier_model::EvalId(3),
                    JobKey::new("default", "golden"),
                    JobType::Batch,
                    50,
                    pannier_model::EvalTrigger::AllocReschedule,
                    at,
                )),
                repeats_handlers: false,
            },
        ),
        (
            "set-image-tag",
            Command::SetImageTag {
                key: JobKey::new("default", "golden"),
                tag: Box::new(pannier_model::follow_image::ImageTag {
                    name: "app:1".into(),
                    digest: "sha256:12".into(),
                    is_tried: true,
                    failure: Some((at, "down".into())),
                }),
            },
        ),
        (
            "finish-download",
            Command::FinishDownload {
                key: pannier_model::download::DownloadKey {
                    node: NodeId(1),
                    purpose: pannier_model::download::Purpose::Update(pannier_model::DeploymentId(2)),
                    group: "web".into(),
                },
                status: pannier_model::download::DownloadStatus::Complete,
                evaluation: None,
                at,
            },
        ),
        (
            "reencrypt-release",
            Command::ReencryptRelease {
                version: pannier_model::JobRef { key: JobKey::new("default", "golden"), modify_index: 3, version: 1 },
                group: "web".into(),
                items: Box::new(pannier_model::variable::SealedItems { key: pannier_model::signing_key::KeyId::new(4), bytes: vec![5] }),
                former: Box::new(pannier_model::variable::SealedItems { key: pannier_model::signing_key::KeyId::new(6), bytes: vec![7] }),
            },
        ),
        (
            "set-node-hold",
            Command::SetNodeHold { node, hold: Some(Box::new(pannier_model::fleet::Hold::new("sale".into(), at))), evaluations: none() },
        ),
        (
            "record-request",
            Command::RecordRequest {
                record: Arc::new(RequestRecord { fingerprint: Fingerprint { key: 1, digest: 2 }, id: 3, at, response: Some(vec![4]) }),
            },
        ),
        ("forget-request", Command::ForgetRequest { key: 1 }),
        ("change-project", Command::ChangeProject { change: Box::new(project_change(at)) }),
        ("start-runs", Command::StartRuns { runs: Box::new(new_runs(at)) }),
        ("cancel-batch", Command::CancelBatch { key: ("default".into(), "batch-1".into()), submitter: None, at }),
        ("forget-batches", Command::ForgetBatches { keys: vec![("default".into(), "batch-1".into())] }),
        ("archive-runs", Command::ArchiveRuns { writes: Vec::new(), through: 3, kept: Vec::new() }),
        ("apply-plan-at", Command::ApplyPlanAt { index: 4, plan: Box::default() }),
        ("keep-results", Command::KeepResults { copies: Box::new(new_copies(at)) }),
        ("delete-runs", Command::DeleteRuns { runs: crate::runs::DeletedRuns::Run(JobKey::new("default", "golden")), writes: Vec::new() }),
        ("halt-batch", Command::HaltBatch { key: ("default".into(), "batch-1".into()), seen_index: 7, at }),
    ]
}

fn new_runs(at: Timestamp) -> NewRuns {
    let run = |ordinal: u32| NewRun {
        ordinal,
        parameters: RunParameters {
            id: format!("sweep/{ordinal}").into(),
            payload: vec![1],
            meta: [("n".into(), "2".into())].into(),
            priority: Some(3),
            inputs: [("data".into(), InputFile { sha256: "ab".into(), bytes: 4 })].into(),
            ..RunParameters::default()
        },
        eval_id: pannier_model::EvalId(ordinal.into()),
        idempotency_token: Some(ordinal.to_string().into()),
        repeats: None,
    };
    let parent = Arc::new(fixtures::job("sweep", JobType::Batch, 1));
    let runs = vec![run(0), run(1)];
    NewRuns { parent, batch: "batch-1".into(), creates_batch: true, refused: Vec::new(), runs, submitter: None, at, options: None }
}

fn new_copies(at: Timestamp) -> crate::runs::NewCopies {
    use pannier_model::kept_result::{CopyOutcome, KeptPart, KeptResult, NotCopied, ResultSource};
    use pannier_util::file_id::{FileId, HashedFile};
    let source = ResultSource::before_batch(&"batch-1".into());
    let [stdout, stderr, files] = [1, 2, 3].map(|bytes| KeptPart { bytes, is_copied: bytes < 3 });
    let result = KeptResult { offset: 0, stdout, stderr, files, is_stdout_cut: true, is_stderr_cut: false, digest: FileId([4; 32]) };
    let outcomes = vec![(source.clone(), CopyOutcome::Kept(result)), (source, CopyOutcome::NotCopied(NotCopied::Gone))];
    crate::runs::NewCopies { pack: Some(HashedFile { id: FileId([5; 32]), bytes: 19 }), outcomes, at }
}

fn project_change(at: Timestamp) -> crate::jobs::projects::ProjectChange {
    use crate::jobs::projects::{JobChange, NextVersion, ProjectChange};
    let job = JobChange { id: "shop".into(), check_index: 1, failed_since: Some(2), version: NextVersion::Stopped, evaluation: None };
    let variables = vec![("nomad/jobs/shop/web".into(), pannier_model::variable::VariableChange::Record)];
    let project = pannier_model::JobKey::new("default", "shop");
    ProjectChange { project, releases: Vec::new(), variables, jobs: vec![job], submitter: None, at, steps_checked_at: None }
}

#[test]
fn commands_keep_their_bytes() {
    for (tag, (name, command)) in samples().into_iter().enumerate() {
        let request = Request { id: 11, command };
        let bytes = pannier_codec::encode(&request).unwrap();
        pannier_codec::assert_golden(name, &request, &bytes, pannier_codec::decode);
        // Envelope (7 bytes), the id's varint (1 byte), then the variant's tag.
        assert_eq!(usize::from(bytes[8]), tag, "{name}: variants are only ever appended");
    }
}

#[test]
fn snapshots_keep_their_bytes() {
    let mut state = State::default();
    // Later releases added these commands. They have rows of their own, which are not in the first release's file.
    let later = [
        "change-variable",
        "change-root-keys",
        "remove-signing-key",
        "upsert-namespace",
        "delete-namespace",
        "tag-job-version",
        "untag-job-version",
        "set-suspect-nodes",
        "redeploy-job",
        "write-objects",
        "set-count",
        "set-canary-weight",
        "retry-job",
        "finish-download",
        "reencrypt-release",
        "set-image-tag",
        "set-node-hold",
        "record-request",
        "forget-request",
        "change-project",
        "start-runs",
        "cancel-batch",
        "forget-batches",
        "archive-runs",
        "apply-plan-at",
        "keep-results",
        "delete-runs",
        "halt-batch",
    ];
    let left_out = ["deregister-job", "change-security", "set-node-status", "purge-node", "collect-garbage", "delete-node-pool", "restore"];
    let apply = |state: &mut State, command| {
        let index = state.index() + 1;
        drop(state.apply(index, &Request { id: index.into(), command }));
    };
    for (_, command) in samples().into_iter().filter(|(name, _)| !left_out.contains(name) && !later.contains(name)) {
        // Some commands are refused because their deployment does not exist.
        apply(&mut state, command);
    }
    let (job, at) = (Arc::new(fixtures::job("golden", JobType::Service, 3)), Timestamp(1));
    apply(&mut state, Command::RegisterJob { job, submission: None, enforce_index: None, evaluation: None, at });
    let job = Arc::clone(state.jobs().next().unwrap());
    apply(&mut state, Command::ApplyPlan { plan: Box::new(fixtures::placing(&job, NodeId(1), 0, 3, 9)) });
    assert_eq!((state.nodes().count(), state.allocations().count()), (1, 3));
    pannier_codec::assert_golden("snapshot", &state, &snapshot::encode(&state).unwrap(), snapshot::decode);
}

#[test]
fn runs_keep_their_bytes() {
    let at = Timestamp(1);
    let mut state = State::default();
    state.register(fixtures::job("sweep", JobType::Batch, 1), at);
    state.must(Command::StartRuns { runs: Box::new(new_runs(at)) });
    for (id, purge) in [("sweep/0", true), ("sweep/1", false)] {
        let key = JobKey::new("default", id);
        state.must(Command::DeregisterJob { key, purge, evaluation: None, no_shutdown_delay: false, at, submitter: None });
    }
    assert_eq!(state.unarchived_runs().count(), 1);
    pannier_codec::assert_golden("snapshot-runs", &state, &snapshot::encode(&state).unwrap(), snapshot::decode);
}

#[test]
fn runs_without_jobs_keep_their_bytes() {
    let mut runs = new_runs(Timestamp(1));
    runs.runs[1].parameters.env.insert("N".into(), "3".into());
    runs.runs[1].parameters.command = vec!["cat".into()];
    runs.runs[1].parameters.stdin = vec![4];
    let limits = BatchLimits { max_running: std::num::NonZeroU32::new(1), max_failures: std::num::NonZeroU32::new(2) };
    runs.options = Some(BatchOptions { limits, has_dispatches: false, images: vec![Arc::clone(&runs.parent)] });
    let request = Request { id: 0, command: Command::StartRuns { runs: Box::new(runs) } };
    pannier_codec::assert_golden("start-runs-lazily", &request, &pannier_codec::encode(&request).unwrap(), pannier_codec::decode);
    let mut state = State::default();
    state.must(request.command);
    assert_eq!(state.jobs().count(), 1);
    pannier_codec::assert_golden("snapshot-waiting-runs", &state, &snapshot::encode(&state).unwrap(), snapshot::decode);
}

#[test]
fn job_results_keep_their_bytes() {
    let at = Timestamp(1_700_000_000_000_000_000);
    let (started_at, finished_at) = (Some(at), Some(at));
    let task =
        TaskResult { allocation: AllocId(5), group: "g".into(), index: 1, task: "t".into(), exit_code: Some(3), started_at, finished_at };
    let result = JobResult {
        key: JobKey::new("default", "golden"),
        create_index: 3,
        job_modify_index: 4,
        submit_time: at,
        outcome: JobOutcome::Failed { cause: "it ended with exit code 3".into() },
        wanted: 2,
        complete: 1,
        finished_at,
        tasks: vec![task],
        collected_at: at,
    };
    let collected = Collected { results: vec![result], expired_results: vec![JobKey::new("default", "old")], ..Default::default() };
    let request = Request { id: 0, command: Command::CollectGarbage { collected } };
    pannier_codec::assert_golden("collect-garbage-results", &request, &pannier_codec::encode(&request).unwrap(), pannier_codec::decode);
    let mut state = State::default();
    state.must(request.command);
    let with_results = include_bytes!("../../../../tests/golden/snapshot-job-results.bin");
    assert!(snapshot::decode(with_results).unwrap() == state, "the stored results of an older server are dropped");
}

#[test]
fn standbys_keep_their_bytes() {
    use pannier_model::standby::{
        Failover, Loss, LossEnd, Readiness, Standby, StandbyNode, StandbyPolicy, Switch, SwitchCause, SwitchPhase, Takeover, TakeoverKind,
    };
    use pannier_model::{Volume, VolumeId};

    let loss = Loss { copied_at: Timestamp(1), last_seen_at: Timestamp(2), end: LossEnd::At(Timestamp(3)) };
    let switch = Switch {
        reason: Some("it has crashed".into()),
        awaited: vec![(JobKey::new("default", "golden"), "web".into())],
        ..Switch::new(NodeId(2), NodeId(1), SwitchCause::Shutdown, Timestamp(4)).in_phase(SwitchPhase::Returning, Timestamp(5))
    };
    let newer = Standby {
        nodes: vec![StandbyNode { node: NodeId(2), number: 6, assigned_at: Timestamp(7), readiness: Readiness::LacksImages }],
        takeover: Some(Takeover { node: NodeId(2), started_at: Timestamp(8), kind: TakeoverKind::Forced }),
        failovers: vec![Failover { from: NodeId(3), from_name: "n3".into(), from_copy: 9, at: Timestamp(10), loss: Some(loss) }],
        is_unleased: true,
        lacks_witness: true,
        shut_down_at: Some(Timestamp(11)),
        switch: Some(switch),
        ..Standby::new(StandbyPolicy::default(), VolumeId(1))
    };
    let plain = Volume::new(VolumeId(1), "default".into(), "db".into(), NodeId(1), Timestamp(12));
    let newer = Request { id: 0, command: crate::objects::Write::put(Volume { standby: Some(Arc::new(newer)), ..plain }).into() };
    let older: Request = pannier_codec::decode(&pannier_codec::encode_for(&newer, 16).unwrap()).unwrap();
    for (name, request) in [("volume-standby", older), ("volume-switch", newer)] {
        pannier_codec::assert_golden(name, &request, &pannier_codec::encode(&request).unwrap(), pannier_codec::decode);
    }
}
