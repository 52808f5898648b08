//! Which conditions a state has.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::conditions::{ServerObservation, end_note};
use pannier_model::certificate::{Certificate, CertificateFailure, CertificateFailureKind, CertificateSource, IssuedCertificate};
use pannier_model::endpoint::{Endpoints, ServiceStatus};
use pannier_model::group::VolumeRequest;
use pannier_model::job::Periodic;
use pannier_model::node_usage::{NodeUsage, Utilization};
use pannier_model::signing_key::KeyId;
use pannier_model::variable::SealedItems;
use pannier_model::volume_backup::{BackupFailure, BackupSubject, Backups};
use pannier_model::workflow::Dependency;
use pannier_model::{Deployment, DeploymentId, DeploymentStatus, EvalId, EvalStatus, EvalTrigger, Evaluation, Plan, event_kind};
use pannier_state::command::Child;
use pannier_state::objects::Write;

fn found(state: &State, seconds: u64) -> Vec<String> {
    kinds(state, &Observations::default(), seconds)
}

#[test]
fn a_crashing_task_is_one_condition_with_its_cause_and_command() {
    let mut state = cluster(&["web"]);
    assert!(found(&state, 1).is_empty());
    crash(&mut state, "web", 1);
    assert_eq!(found(&state, 1), ["(restart-loop)"]);
    crash(&mut state, "web", 2);
    let first = |state: &State| Conditions::list(state, &Observations::default(), at(1)).iter().next().unwrap().clone();
    let looping = first(&state);
    assert_eq!(looping.title, "Job web keeps restarting");
    assert!(looping.cause.ends_with(": restarted 2 times: it ended with exit code 3") && looping.commands[0].starts_with("pannier alloc "));
    let killed = TaskState { restarts: 1, events: exited("oom_killed", "true"), ..TaskState::default() };
    report(&mut state, "web", AllocClientStatus::Running, killed);
    assert_eq!((found(&state, 1), first(&state).key()), (vec!["out-of-memory".to_owned()], looping.key()));
    fail(&mut state, "web");
    assert_eq!((found(&state, 1), first(&state).key()), (vec!["job-failed".to_owned()], looping.key()));
}

#[test]
fn a_failed_command_is_a_condition_only_without_a_caller() {
    use pannier_model::ConfigValue;
    for is_attached in [false, true] {
        let mut state = cluster(&["web"]);
        let mut job = fixtures::job("web-run-1", JobType::Batch, 1);
        job.meta.insert(pannier_model::container::ONE_OFF_KEY.into(), "web".into());
        job.groups[0].tasks[0].config = ConfigValue::Map(BTreeMap::from([("wait_for_exec".to_owned(), ConfigValue::Bool(is_attached))]));
        let job = state.register(job, at(0));
        place(&mut state, &job);
        fail(&mut state, "web-run-1");
        assert_eq!(found(&state, 1).is_empty(), is_attached);
    }
}

#[test]
fn a_dead_machine_comes_first_and_explains_the_rest() {
    let mut state = cluster(&["db", "web"]);
    let blocked = |job: &Job, id| Evaluation {
        status: EvalStatus::Blocked,
        queued: BTreeMap::from([(job.groups[0].name.clone(), 1)]).into(),
        failed_groups: BTreeMap::from([(job.groups[0].name.clone(), Default::default())]).into(),
        ..Evaluation::pending(EvalId(id), job.key.clone(), job.job_type, 50, EvalTrigger::NodeUpdate, at(0))
    };
    let new = state.register(fixtures::job("new", JobType::Service, 1), at(0));
    let evaluations = vec![blocked(state.job(&key("web")).unwrap(), 1), blocked(&new, 2)];
    state.must(Command::UpsertEvaluations { evaluations });
    kill_node(&mut state);
    let own = state.node(NodeId(1)).unwrap().name.clone();
    let server = |name: &str, is_alive| ServerObservation { name: name.into(), is_alive, is_voter: true };
    let mut observations = Observations { servers: vec![server(&own, false), server("b", true), server("c", true)], ..Default::default() };
    assert_eq!(kinds(&state, &observations, 1), ["node-down", "(server-down)", "quorum-at-risk", "no-capacity", "(no-capacity)"]);
    let conditions = Conditions::list(&state, &observations, at(1));
    let listed: Vec<_> = conditions.iter().collect();
    assert_eq!(listed[0].jobs, [key("db"), key("web")]);
    let naming = AlertChannel { filter: AlertFilter { kinds: vec![listed[1].kind], ..AlertFilter::default() }, ..channel() };
    assert_eq!([channel(), naming].map(|channel| crate::watcher::is_alarming(&channel, listed[1])), [false, true]);
    // The dead server is removed, and later joins again.
    observations.servers.remove(0);
    assert_eq!(end_note(&state, &observations, listed[1], at(1)), None);
    observations.servers.push(server(&own, true));
    assert_eq!(end_note(&state, &observations, listed[1], at(1)), Some(""));
    assert!(!kinds(&state, &observations, 1).contains(&"quorum-at-risk".to_owned()));
}

#[test]
fn a_new_image_is_reported_at_once_and_a_failing_registry_after_a_while() {
    use pannier_model::follow_image::{FollowMode, ImageTag};
    let mut state = cluster(&[]);
    state.register(fixtures::following_job("app:1@a", FollowMode::Notify), at(0));
    assert!(found(&state, 1).is_empty());
    let tag = ImageTag { name: "app:1".into(), digest: "b".into(), is_tried: false, failure: Some((at(1), "down".into())) };
    state.must(Command::SetImageTag { key: key("web"), tag: Box::new(tag) });
    assert_eq!(found(&state, 900), ["image-available", "(image-check-failing)"]);
    assert_eq!(found(&state, 901), ["image-available", "image-check-failing"]);
}

#[test]
fn a_disk_has_two_thresholds() {
    let state = cluster(&[]);
    let with = |used| {
        let usage = [(NodeId(1), NodeUsage { disk: Utilization { used, total: 100 }, ..NodeUsage::default() })].into();
        kinds(&state, &Observations { usage, ..Default::default() }, 1).join(" ")
    };
    assert_eq!([84, 85, 90].map(with), ["", "(disk-filling)", "disk-filling"]);
}

fn server_with_disk(used: u64) -> Observations {
    let usage = NodeUsage { disk: Utilization { used, total: 100 }, ..NodeUsage::default() };
    let servers = vec![ServerObservation { name: "s1".into(), is_alive: true, is_voter: true }];
    Observations { servers, server_usage: [("s1".into(), usage)].into(), ..Default::default() }
}

#[test]
fn the_disk_of_a_server_has_the_thresholds_of_a_node() {
    let with = |used| kinds(&cluster(&[]), &server_with_disk(used), 1).join(" ");
    assert_eq!([84, 85, 90].map(with), ["", "(disk-filling)", "disk-filling"]);
}

#[test]
fn the_alert_of_a_servers_disk_ends_with_an_answer_or_a_removal() {
    let state = cluster(&[]);
    let conditions = Conditions::list(&state, &server_with_disk(95), at(1));
    let filling = conditions.iter().next().unwrap();
    assert_eq!(filling.title, "The disk of server s1 is filling");
    let end = |observations: &Observations| end_note(&state, observations, filling, at(1));
    assert_eq!(end(&Observations::default()), None);
    let mut observations = server_with_disk(50);
    assert_eq!(end(&observations), Some(""));
    observations.server_usage.clear();
    assert_eq!(end(&observations), None);
    observations.servers[0].name = "s2".into();
    assert_eq!(end(&observations), Some("the server was removed"));
}

#[test]
fn a_full_disk_stays_listed_when_its_node_goes_down() {
    let mut state = cluster(&[]);
    kill_node(&mut state);
    let usage = [(NodeId(1), NodeUsage { disk: Utilization { used: 100, total: 100 }, ..NodeUsage::default() })].into();
    assert_eq!(kinds(&state, &Observations { usage, ..Default::default() }, 1), ["node-down", "disk-filling"]);
}

#[test]
fn a_disk_without_inodes_is_filling() {
    let usage =
        NodeUsage { disk: Utilization { used: 1, total: 100 }, inodes: Utilization { used: 95, total: 100 }, ..NodeUsage::default() };
    let conditions = Conditions::list(&cluster(&[]), &Observations { usage: [(NodeId(1), usage)].into(), ..Default::default() }, at(1));
    let filling = conditions.iter().next().unwrap();
    assert!(!filling.is_minor() && filling.cause.starts_with("only 5 of 100 inodes"), "{filling:?}");
}

#[test]
fn a_periodic_job_reports_its_last_run_and_missed_ones() {
    let mut state = cluster(&[]);
    let specs = vec!["*/5 * * * *".into()];
    let periodic = Periodic { enabled: true, specs, prohibit_overlap: true, time_zone: "UTC".into(), max_running: None };
    state.register(Job { periodic: Some(periodic), ..fixtures::job("report", JobType::Batch, 1) }, at(1));
    let launch = |state: &mut State, seconds: u64, id: Option<&str>| {
        let child = id.map(|id| {
            let job = Arc::new(Job { parent_id: Some("report".into()), ..fixtures::job(id, JobType::Batch, 1) });
            let pending =
                Evaluation::pending(EvalId(u128::from(seconds)), key(id), JobType::Batch, 50, EvalTrigger::PeriodicJob, at(seconds));
            Box::new(Child { job, evaluation: Evaluation { status: EvalStatus::Complete, ..pending } })
        });
        state.must(Command::LaunchPeriodic { parent: key("report"), scheduled: at(seconds), child, at: at(seconds), rewinds: None });
        if let Some(job) = id.and_then(|id| state.job(&key(id))).cloned() {
            place(state, &job);
        }
    };
    assert!(found(&state, 350).is_empty());
    assert_eq!(found(&state, 370), ["run-missed"], "it is overdue");
    launch(&mut state, 300, Some("report/1"));
    assert!(found(&state, 370).is_empty());
    launch(&mut state, 600, None);
    assert_eq!(found(&state, 601), ["run-missed"], "it was skipped");
    fail(&mut state, "report/1");
    launch(&mut state, 900, Some("report/2"));
    assert_eq!(found(&state, 901), ["run-failed"]);
    let second = state.allocations_of_job(&key("report/2")).next().unwrap().id;
    state.report(second, AllocClientStatus::Complete, at(902));
    assert!(found(&state, 903).is_empty());
    launch(&mut state, 2001, Some("report/3"));
    assert_eq!(found(&state, 2002), ["run-missed"], "one run stands for several");
}

#[test]
fn a_late_run_of_a_rare_job_is_listed_for_an_hour() {
    let mut state = cluster(&[]);
    let specs = vec!["0 3 * * *".into()];
    let periodic = Periodic { enabled: true, specs, prohibit_overlap: false, time_zone: "UTC".into(), max_running: None };
    state.register(Job { periodic: Some(periodic), ..fixtures::job("report", JobType::Batch, 1) }, at(1));
    state.must(Command::LaunchPeriodic { parent: key("report"), scheduled: at(100_000), child: None, at: at(100_000), rewinds: None });
    assert_eq!([103_599, 103_600].map(|seconds| found(&state, seconds).join(" ")), ["run-missed", ""]);
}

#[test]
fn failing_checks_explain_a_failed_deployment_that_has_no_way_back() {
    let mut state = cluster(&[]);
    let id = state.serve(fixtures::served_job("default", "web", None), 1, [10, 0, 0, 1]);
    let check = |state: &mut State, status| {
        let mut endpoints = Endpoints::clone(&state.allocation(id).unwrap().endpoints);
        endpoints.services[0].status = status;
        let update = AllocationUpdate {
            id,
            client_status: AllocClientStatus::Running,
            client_description: "".into(),
            task_states: Default::default(),
            health: None,
            at: at(1),
            endpoints,
            outputs: Default::default(),
        };
        state.must(Command::UpdateAllocations { updates: vec![update], evaluations: Vec::new(), at: at(1) });
    };
    check(&mut state, ServiceStatus::Critical);
    assert_eq!(found(&state, 2), ["checks-failing"]);
    let failing = Conditions::list(&state, &Observations::default(), at(2)).iter().next().unwrap().clone();
    assert!(failing.cause.contains("a check of the service \"web\" fails") && failing.instance.as_ref().unwrap().0 == id, "{failing:?}");

    // The instance of the first version stays, because the deployment of the second one fails.
    let mut changed = fixtures::served_job("default", "web", None);
    changed.groups[0].services[0].tags = vec!["new".into()];
    let job = state.register(changed, at(2));
    let deployment = Deployment {
        id: DeploymentId(1),
        job: job.reference(),
        job_create_index: job.create_index,
        progress: None,
        groups: BTreeMap::new(),
        status: DeploymentStatus::Failed,
        status_description: "Failed due to progress deadline".into(),
        create_index: 0,
        modify_index: 0,
        create_time: at(2),
        modify_time: at(2),
    };
    state.execute(Plan { new_deployments: vec![deployment], ..Plan::default() });
    assert_eq!(found(&state, 3), ["checks-failing", "(deployment-failed)"]);
    state.must(Command::SetJobStability { key: key("web"), version: 0, stable: true });
    assert_eq!(found(&state, 3), ["checks-failing", "deployment-failed"], "the job can be reverted");
    check(&mut state, ServiceStatus::Passing);
    assert_eq!(found(&state, 3), ["deployment-failed"]);
    let failed = Conditions::list(&state, &Observations::default(), at(3)).iter().next().unwrap().clone();
    assert!(failed.cause.contains("progress deadline") && failed.commands[0].starts_with("pannier "), "{failed:?}");

    state.register(fixtures::served_job("default", "web", None), at(4));
    assert!(found(&state, 5).is_empty());
    assert_eq!([&failing, &failed].map(|condition| end_note(&state, &Observations::default(), condition, at(5))), [Some(""); 2]);
}

#[test]
fn backups_certificates_and_channels_report_their_failures() {
    let mut state = cluster(&[]);
    let backups = Backups {
        is_scheduled: true,
        failure: Some(BackupFailure { message: "no space".into(), at: at(1), count: 1 }),
        ..Backups::new(BackupSubject::Cluster, "".into(), "".into(), at(0))
    };
    let failure = Some(CertificateFailure::new("no DNS record".into(), at(1), 1, None));
    let certificate = Certificate { failure, ..Certificate::new("shop.example.org".into(), CertificateSource::Private) };
    let channel = AlertChannel { record: AlertRecord { failure: Some("status 404".into()), ..AlertRecord::default() }, ..channel() };
    state.must(Command::WriteObjects {
        writes: vec![Write::put(backups).into(), Write::put(certificate).into(), Write::put(channel).into()],
    });
    assert_eq!(found(&state, 2), ["backup-failed", "certificate-expiring", "channel-failing"]);
    let failed = Conditions::list(&state, &Observations::default(), at(2)).iter().next().unwrap().clone();
    assert!(failed.commands.iter().any(|command| command.ends_with("operator backup run")), "{failed:?}");
}

#[test]
fn a_renewal_that_would_hide_a_wildcard_alerts_at_once() {
    for (kind, expected) in
        [(CertificateFailureKind::Other, "(certificate-expiring)"), (CertificateFailureKind::WouldHideWildcard, "certificate-expiring")]
    {
        let mut row = Certificate::new("shop.example.org".into(), CertificateSource::Private);
        row.failure = Some(CertificateFailure { kind, message: "no".into(), at: at(1), count: 1, retry_at: None });
        row.issued = Some(IssuedCertificate {
            source: CertificateSource::Private,
            chain: "".into(),
            key: SealedItems { key: KeyId(1), bytes: Vec::new() },
            issuer: "".into(),
            not_before: at(0),
            not_after: at(30 * 24 * 3600),
            stored_at: at(0),
            renew_at: Some(at(1)),
        });
        let mut state = cluster(&[]);
        state.must(Command::WriteObjects { writes: vec![Write::put(row).into()] });
        assert_eq!(found(&state, 2), [expected]);
    }
}

#[test]
fn a_failed_upgrade_of_the_nodes_is_a_condition_that_the_previous_release_can_store() {
    use pannier_model::agent_upgrade::{AgentUpgrade, UpgradeStatus, UpgradeStep, UpgradeTarget};
    let mut state = cluster(&[]);
    let target = UpgradeTarget::new(&fixtures::node(1), 0, UpgradeStep::Failed);
    let upgrade = AgentUpgrade { processor: "x86_64".into(), targets: [(NodeId(1), target)].into(), ..AgentUpgrade::default() };
    state.must(Write::put(upgrade.clone()).into());
    assert!(found(&state, 1).is_empty(), "its stage tolerates the failure");
    state.must(Write::put(AgentUpgrade { status: UpgradeStatus::Failed, ..upgrade }).into());
    assert_eq!(found(&state, 1), ["deployment-failed"]);
    assert_eq!(Conditions::list(&state, &Observations::default(), at(1)).level(), Some(18));
}

#[test]
fn a_node_is_short_of_memory_by_its_share_unless_much_is_left() {
    let with = |available: u64, total: u64| {
        let usage = NodeUsage { memory: Utilization { used: (total - available) << 20, total: total << 20 }, ..NodeUsage::default() };
        kinds(&cluster(&[]), &Observations { usage: [(NodeId(1), usage)].into(), ..Default::default() }, 1).join(" ")
    };
    assert_eq!(
        [with(40, 512), with(70, 512), with(100, 512), with(4_000, 256_000), with(0, 0)],
        ["memory-low", "(memory-low)", "", "", ""]
    );
}

#[test]
fn a_crashing_database_comes_before_the_job_that_needs_it() {
    let mut state = cluster(&["db"]);
    let mut app = fixtures::job("app", JobType::Service, 1);
    let dependency =
        Dependency { group: app.groups[0].name.clone(), job: Some("db".into()), condition: None, timeout: None, is_optional: false };
    app.groups[0].depends_on.push(dependency);
    let app = state.register(app, at(0));
    place(&mut state, &app);
    crash(&mut state, "app", 5);
    crash(&mut state, "db", 2);
    let conditions = Conditions::list(&state, &Observations::default(), at(1));
    assert_eq!(conditions.iter().map(|condition| &*condition.name).collect::<Vec<_>>(), ["db", "app"]);
}

/// The task of the job runs, and has had an event with this message.
fn report_event(state: &mut State, job: &str, message: String) {
    let body = EventBody { kind: "Driver".into(), message: message.into(), details: Default::default(), fails_task: false };
    let events = vec![TaskEvent { time: at(0), body: body.into() }];
    report(
        state,
        job,
        AllocClientStatus::Running,
        TaskState { state: TaskRunState::Running, started_at: Some(at(0)), events, ..TaskState::default() },
    );
}

#[test]
fn a_sticky_disk_that_has_not_arrived_is_an_alert_for_a_day() {
    let (mut state, mut job) = (cluster(&[]), fixtures::job("db", JobType::Service, 1));
    job.groups[0].ephemeral_disk.sticky = true;
    let job = state.register(job, at(0));
    place(&mut state, &job);
    report_event(&mut state, "db", format!("{} of allocation 1: its node is down", event_kind::DISK_LOST_MESSAGE));
    assert_eq!(found(&state, 1), ["volume-unavailable"]);
    assert!(found(&state, 25 * 3600).is_empty());
}

#[test]
fn the_volume_of_an_image_is_listed_if_other_data_of_its_job_has_a_standby() {
    let mut state = cluster(&["db"]);
    report_event(&mut state, "db", format!("{} /data: data there is kept", event_kind::IMAGE_VOLUME_MESSAGE));
    assert!(found(&state, 1).is_empty());
    let mut job = fixtures::job("db", JobType::Service, 1);
    let volume = VolumeRequest { kind: "host".into(), source: "files".into(), standby: Some(Default::default()), ..Default::default() };
    job.groups[0].volumes.insert("files".into(), volume);
    state.register(job, at(0));
    let conditions = Conditions::list(&state, &Observations::default(), at(1));
    let listed = conditions.iter().find(|condition| condition.kind.name() == "data-unprotected").unwrap();
    assert!(listed.is_minor() && listed.cause.starts_with("the image's VOLUME /data of web would"), "{listed:?}");
}
