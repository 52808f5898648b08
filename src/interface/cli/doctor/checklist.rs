//! Judges the responses of the API by the production checklist in the manual's `installation.md`.

use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use crate::style::printable;
use crate::time;
use pannier_client::ClientError;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;
use pannier_wire::types::alert::{AlertChannel, AlertFilter};
use pannier_wire::types::backup::BackupStatus;
use pannier_wire::types::crossing::NameCrossing;
use pannier_wire::types::job::JobListStub;
use pannier_wire::types::maintenance::NodeMaintenance;
use pannier_wire::types::operator::AutopilotHealth;
use pannier_wire::types::standby::StandbyCopy;
use pannier_wire::types::status::ConditionStatus;
use pannier_wire::types::volume::HostVolume;

/// How long after its scheduled time a backup may begin.
const START_GRACE: Duration = Duration::from_secs(15 * 60);

/// How long after its scheduled time a backup may still run.
const RUN_GRACE: Duration = Duration::from_secs(6 * 3600);

pub struct Responses {
    pub health: Result<AutopilotHealth, ClientError>,
    /// The configuration of the agent that answers.
    pub config: Result<Value, ClientError>,
    /// Lists silently omit what the token may not read. This says that they omit nothing.
    pub sees_all: bool,
    pub volumes: Result<Vec<HostVolume>, ClientError>,
    pub backups: Result<Vec<BackupStatus>, ClientError>,
    pub state_backups: Result<BackupStatus, ClientError>,
    pub channels: Result<Vec<AlertChannel>, ClientError>,
    /// The name and the maintenance report of each node that is ready.
    pub dry_runs: Result<Vec<(String, NodeMaintenance)>, ClientError>,
    pub crossings: Result<Vec<NameCrossing>, ClientError>,
    pub jobs: Result<Vec<JobListStub>, ClientError>,
}

/// From best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Fine,
    /// It passes, with a risk that an operator may accept.
    Limited,
    /// It could not be checked.
    Unknown,
    Broken,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    pub subject: &'static str,
    pub verdict: Verdict,
    /// The state, and what to do about it.
    pub text: String,
}

impl Finding {
    pub fn line(&self) -> String {
        let word = match self.verdict {
            Verdict::Fine => "fine",
            Verdict::Limited => "limited",
            Verdict::Unknown => "unknown",
            Verdict::Broken => "broken",
        };
        format!("{word:<8} {:<16} {}", self.subject, printable(&self.text))
    }
}

type Judgement = (Verdict, String);

pub fn check(responses: &Responses, now: Timestamp) -> Vec<Finding> {
    let Responses { health, config, sees_all, volumes, backups, state_backups, channels, dry_runs, crossings, jobs } = responses;
    let of_list = |judgement: Judgement| {
        if *sees_all || judgement.0 >= Verdict::Unknown {
            return judgement;
        }
        (Verdict::Unknown, "this token may not see the whole cluster; use the operator's token, or root on a server".to_owned())
    };
    let quorum = match health {
        Ok(health) => quorum(health),
        Err(error) if error.lacks_leader() => (Verdict::Broken, error.to_string()),
        Err(error) => unread(error),
    };
    let of_volumes = match (volumes, backups) {
        (Ok(volumes), Ok(backups)) => volume_backups(volumes, backups, now),
        (Err(error), _) | (_, Err(error)) => unread(error),
    };
    let of_state = match state_backups {
        Ok(status) if status.next_time > 0 => backup(status, "the state", "pannier operator backup run", now),
        Err(error) if !error.is_not_found() => unread(error),
        _ => (Verdict::Broken, "the jobs and variables have no backup: `pannier operator backup enable TARGET`".to_owned()),
    };
    let checks = [
        ("quorum", quorum),
        ("access control", config.as_ref().map_or_else(unread, access_control)),
        ("volume backups", of_list(of_volumes)),
        ("state backup", of_state),
        ("standbys", of_list(volumes.as_deref().map_or_else(unread, standbys))),
        ("alert channel", channels.as_deref().map_or_else(unread, alert_channels)),
        ("loss of a node", of_list(dry_runs.as_deref().map_or_else(unread, room))),
    ];
    let of_names = match crossings {
        Ok(crossings) => crossings.iter().map(foreign_name).collect(),
        Err(error) => vec![unread(error)],
    };
    let names = of_names.into_iter().map(|judgement| ("foreign name", judgement));
    let of_jobs = jobs.as_deref().map_or_else(unread, |jobs| worst(jobs.iter().filter_map(missing_instances), String::new()));
    let outage = (of_jobs.0 != Verdict::Fine).then_some(("jobs", of_jobs));
    checks.into_iter().chain(outage).chain(names).map(|(subject, (verdict, text))| Finding { subject, verdict, text }).collect()
}

fn unread(error: &ClientError) -> Judgement {
    (Verdict::Unknown, format!("not checked: {error}"))
}

/// The first of the worst judgements, with the number of the other problems.
fn worst(all: impl Iterator<Item = Judgement>, otherwise: String) -> Judgement {
    let problems: Vec<Judgement> = all.filter(|(verdict, _)| *verdict != Verdict::Fine).collect();
    match problems.iter().rev().max_by_key(|(verdict, _)| *verdict) {
        None => (Verdict::Fine, otherwise),
        Some((verdict, text)) if problems.len() > 1 => (*verdict, format!("{text} (and {} more)", problems.len() - 1)),
        Some(only) => only.clone(),
    }
}

fn quorum(health: &AutopilotHealth) -> Judgement {
    let (voters, tolerance) = (health.voters.len(), health.failure_tolerance);
    let unhealthy: Vec<&str> = health.servers.iter().filter(|server| !server.healthy).map(|server| server.name.as_str()).collect();
    if !unhealthy.is_empty() {
        (Verdict::Broken, format!("not healthy: {}; see `pannier operator autopilot health`", unhealthy.join(", ")))
    } else if tolerance == 0 {
        (Verdict::Broken, format!("no server may fail, with {voters} of the 3 voters needed: `pannier token join create -role server`"))
    } else {
        (Verdict::Fine, format!("{voters} servers are healthy, and {tolerance} may fail"))
    }
}

fn access_control(config: &Value) -> Judgement {
    const OPEN: &str = "other machines need a token, but local users can run jobs without one";
    const WAY_OUT: &str = "set `acl { enabled = true }` in /etc/pannier.d on each agent, and run `systemctl restart pannier`";
    match (config["ACL"]["Enabled"].as_bool(), config["ACL"]["EnabledForOtherMachines"].as_bool()) {
        (Some(true), _) => (Verdict::Fine, "this agent requires a token from other machines and from local users".to_owned()),
        _ if config["DevMode"] == true => (Verdict::Limited, "a dev agent admits every user of its machine".to_owned()),
        (_, Some(true)) => match config["ACL"]["OpenToLocalUsers"].as_bool() {
            Some(false) => (Verdict::Fine, "only root, this agent's user and the group `pannier` act without a token".to_owned()),
            Some(true) => (Verdict::Limited, format!("{OPEN}; `sudo pannier acl restrict-local` ends that")),
            None => (Verdict::Limited, format!("{OPEN}; upgrade this agent, and run `sudo pannier acl restrict-local`")),
        },
        (_, Some(false)) => (Verdict::Broken, format!("everybody who reaches this agent controls the cluster; {WAY_OUT}")),
        (_, None) => (Verdict::Unknown, "this agent is too old to say whether it requires a token: see `pannier docs upgrades`".to_owned()),
    }
}

/// The arguments that name the volume in a command.
fn arguments(volume: &HostVolume) -> String {
    let name = quoted(&volume.name);
    if volume.namespace == "default" { name.into_owned() } else { format!("-namespace {} {name}", quoted(&volume.namespace)) }
}

fn volume_backups(volumes: &[HostVolume], backups: &[BackupStatus], now: Timestamp) -> Judgement {
    let judge = |volume: &HostVolume| {
        let name = &volume.name;
        if let Some(status) = backups.iter().find(|status| status.volume_id == volume.id && status.next_time > 0) {
            return backup(status, name, &format!("pannier volume backup {}", arguments(volume)), now);
        }
        // A restored test copy, or the files of a system job, often need none.
        let verdict = if volume.jobs.is_empty() || volume.per_node { Verdict::Limited } else { Verdict::Broken };
        (verdict, format!("{name} has no backup; add a `backup` block: `pannier docs backup`"))
    };
    let fine = if volumes.is_empty() { "there are no volumes" } else { "each volume has a current backup" };
    worst(volumes.iter().map(judge), fine.to_owned())
}

/// Judges backups that have a schedule. `command` makes one now.
fn backup(status: &BackupStatus, name: &str, command: &str, now: Timestamp) -> Judgement {
    let grace = if status.run.is_some() { RUN_GRACE } else { START_GRACE };
    let problem = match (status.problem(), status.backups.last()) {
        (Some(problem), _) => format!("{name}: {problem}; correct that, and run"),
        (None, None) => format!("{name} has never been backed up:"),
        (None, Some(_)) if now.since(Timestamp(status.next_time)) > grace => {
            format!("the backup of {name} was due {}:", time::ago(status.next_time, now))
        }
        (None, Some(last)) => return (Verdict::Fine, format!("{name} was backed up {}", time::ago(last.time, now))),
    };
    (Verdict::Broken, format!("{problem} `{command}`"))
}

fn standbys(volumes: &[HostVolume]) -> Judgement {
    let judge = |volume: &HostVolume| {
        let name = &volume.name;
        let Some(standby) = volume.standby.as_ref().filter(|standby| standby.policy.copies != Some(0)) else {
            return (Verdict::Limited, format!("{name} has no standby, so its jobs are down while its node is: `pannier docs standby`"));
        };
        let is_ready = standby.copies.iter().any(StandbyCopy::can_take_over);
        if is_ready && standby.problem.is_empty() {
            return (Verdict::Fine, String::new());
        }
        let reason = if standby.problem.is_empty() { standby.summary() } else { standby.problem.clone() };
        let fault = if !is_ready {
            format!("the standby of {name} is not ready")
        } else if standby.unleased {
            format!("the standby of {name} does not take over by itself")
        } else {
            format!("{name} is not fully protected")
        };
        (Verdict::Broken, format!("{fault} ({reason}): `pannier volume status {}`", arguments(volume)))
    };
    let used: Vec<&HostVolume> = volumes.iter().filter(|volume| !volume.per_node && !volume.jobs.is_empty()).collect();
    let fine = if used.is_empty() { "no volume needs one" } else { "each volume in use has a current standby" };
    worst(used.into_iter().map(judge), fine.to_owned())
}

fn alert_channels(channels: &[AlertChannel]) -> Judgement {
    const ADD: &str = "`pannier alert channel add NAME -webhook URL`";
    // A heartbeat carries no alerts.
    let works = |channel: &&AlertChannel| channel.kind != "heartbeat" && channel.error.is_empty();
    let is_unfiltered = |channel: &&AlertChannel| {
        let AlertFilter { namespace, jobs, nodes, kinds } = &channel.filter;
        matches!(namespace.as_str(), "" | "*") && jobs.is_empty() && nodes.is_empty() && kinds.is_empty()
    };
    let has_working = channels.iter().any(|channel| works(&channel));
    if let Some(AlertChannel { name, error, .. }) = channels.iter().find(|channel| !channel.error.is_empty()) {
        let verdict = if has_working { Verdict::Limited } else { Verdict::Broken };
        return (verdict, format!("{name} fails: {error}; correct that, and run `pannier alert test {}`", quoted(name)));
    }
    match channels.iter().filter(works).find(is_unfiltered) {
        Some(channel) => (Verdict::Fine, format!("{} gets all alerts", channel.name)),
        None if has_working => (Verdict::Limited, format!("each channel has a filter, so some alerts may reach nobody: {ADD}")),
        None => (Verdict::Broken, format!("no alert is sent: {ADD}")),
    }
}

fn room(dry_runs: &[(String, NodeMaintenance)]) -> Judgement {
    if dry_runs.is_empty() {
        return (Verdict::Broken, "no node is ready: `pannier node status`".to_owned());
    }
    let problems = dry_runs.iter().filter_map(|(name, report)| {
        let (verdict, text) = match report.obstacles.first() {
            Some(obstacle) => (Verdict::Broken, obstacle),
            None => (Verdict::Limited, report.first_shortage()?),
        };
        Some((verdict, format!("without {name}, {text}: `pannier node maintenance -dry-run {}`", quoted(name))))
    });
    worst(problems, format!("the cluster can do without any one of its {} ready nodes", dry_runs.len()))
}

/// Judges a job that should run at all times, if it lacks instances. It is broken if none runs, and else limited.
fn missing_instances(job: &JobListStub) -> Option<Judgement> {
    use ConditionStatus::{Failed, Restarting, Starting, Unhealthy, Unplaced};
    let condition = job.job_summary.as_ref()?.condition.as_ref()?;
    let is_troubled = matches!(condition.status, Failed | Restarting | Starting | Unhealthy | Unplaced);
    if job.r#type.is_batch() || !is_troubled || condition.running >= condition.wanted {
        return None;
    }
    let verdict = if condition.running == 0 { Verdict::Broken } else { Verdict::Limited };
    let label = job_label(&job.namespace, &job.id);
    let flag = if job.namespace == "default" { String::new() } else { format!(" -namespace {}", quoted(&job.namespace)) };
    Some((verdict, format!("{label} runs {} instances: `pannier job status{flag} {}`", condition.counts(), quoted(&job.id))))
}

fn foreign_name(crossing: &NameCrossing) -> Judgement {
    let NameCrossing { namespace, job_id, kind, name, owner_namespace, owner, share } = crossing;
    let way_out = if share.is_empty() {
        "remove it from one of them".to_owned()
    } else {
        format!("remove it, or let {owner} share it with the line \"{share}\"")
    };
    let user = job_label(namespace, job_id);
    let holder = job_label(owner_namespace, owner);
    (Verdict::Limited, format!("{user} uses {kind} {name}, which belongs to {holder}; {way_out}: `pannier docs security`"))
}

fn job_label(namespace: &str, id: &str) -> String {
    if namespace == "default" { id.to_owned() } else { format!("{id} (namespace {namespace})") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use pannier_wire::types::backup::{Backup, BackupRun};

    const HOUR: i64 = 3_600_000_000_000;
    const NOW: Timestamp = Timestamp(100 * HOUR);

    fn saved() -> BackupStatus {
        let backups = vec![Backup { time: NOW.0 - 2 * HOUR, ..Default::default() }];
        BackupStatus { volume_id: "1".into(), next_time: NOW.0 + HOUR, backups, ..Default::default() }
    }

    fn volume(standby: &Value) -> HostVolume {
        serde_json::from_value(json!({"ID": "1", "Name": "db", "Namespace": "shop", "Jobs": ["web"], "Standby": standby})).unwrap()
    }

    fn standby(readiness: &str) -> Value {
        json!({"Copies": [{"Reporting": true, "AgeSeconds": 2, "Readiness": readiness}]})
    }

    fn denied() -> ClientError {
        ClientError::Denied { missing_capability: "operator-read".into(), has_token: true }
    }

    /// The lines that are not `fine` after a change to a cluster that passes.
    fn after(change: impl FnOnce(&mut Responses)) -> String {
        let mut responses = Responses {
            health: Ok(AutopilotHealth { healthy: true, failure_tolerance: 1, ..Default::default() }),
            config: Ok(json!({"ACL": {"Enabled": true}})),
            sees_all: true,
            volumes: Ok(vec![volume(&standby("ready"))]),
            backups: Ok(vec![saved()]),
            state_backups: Ok(saved()),
            channels: Ok(vec![AlertChannel::default()]),
            dry_runs: Ok(vec![("m1".into(), NodeMaintenance::default())]),
            crossings: Ok(Vec::new()),
            jobs: Ok(Vec::new()),
        };
        change(&mut responses);
        let lines: Vec<String> = check(&responses, NOW).iter().filter(|found| found.verdict != Verdict::Fine).map(Finding::line).collect();
        lines.join("\n")
    }

    #[test]
    fn a_backup_must_have_succeeded_and_be_current() {
        assert_eq!(after(|_| {}), "");
        let with = |status: BackupStatus| after(|all| all.backups = Ok(vec![status]));
        assert_eq!(
            with(BackupStatus { backups: Vec::new(), ..saved() }),
            "broken   volume backups   db has never been backed up: `pannier volume backup -namespace shop db`"
        );
        assert!(with(BackupStatus { next_time: NOW.0 - HOUR, ..saved() }).contains("was due 1h ago"));
        assert_eq!(with(BackupStatus { next_time: NOW.0 - HOUR, run: Some(BackupRun::default()), ..saved() }), "");
        assert!(with(BackupStatus { error: "no bucket".into(), ..saved() }).starts_with("broken"));
        assert!(after(|all| all.backups = Ok(Vec::new())).starts_with("broken   volume backups   db has no backup"));
        let missing = ClientError::Status { code: 404, message: String::new() };
        assert!(after(|all| all.state_backups = Err(missing)).starts_with("broken   state backup"));
    }

    #[test]
    fn a_ready_standby_is_not_blamed_for_a_volume_on_the_only_server() {
        let mut on_server = standby("ready");
        on_server["Problem"] = json!("it cannot fail over if m1 dies");
        let text = "db is not fully protected (it cannot fail over if m1 dies): `pannier volume status -namespace shop db`";
        assert_eq!(standbys(&[volume(&on_server)]), (Verdict::Broken, text.to_owned()));
        assert!(standbys(&[volume(&standby("no-room"))]).1.starts_with("the standby of db is not ready"));
    }

    #[test]
    fn a_service_without_a_running_instance_does_not_pass() {
        let with = |kind: &str, status: &str, running: u32| {
            let summary = json!({"Condition": {"Status": status, "Wanted": 2, "Running": running}});
            let job = json!({"ID": "shop", "Namespace": "default", "Type": kind, "JobSummary": summary});
            after(|all| all.jobs = Ok(vec![serde_json::from_value(job).unwrap()]))
        };
        assert_eq!(with("service", "restarting", 0), "broken   jobs             shop runs 0 of 2 instances: `pannier job status shop`");
        assert!(with("service", "restarting", 1).starts_with("limited  jobs"));
        for (kind, status, running) in
            [("service", "running", 2), ("service", "stopped", 0), ("service", "asleep", 0), ("batch", "failed", 0)]
        {
            assert_eq!(with(kind, status, running), "", "{kind} {status}");
        }
    }

    #[test]
    fn each_foreign_name_gets_a_line_with_its_way_out() {
        let network = NameCrossing {
            namespace: "default".into(),
            job_id: "blog".into(),
            kind: "network".into(),
            name: "backend".into(),
            owner_namespace: "default".into(),
            owner: "shop".into(),
            share: "network backend with blog".into(),
        };
        let host =
            NameCrossing { namespace: "team".into(), kind: "host".into(), name: "a.test".into(), share: String::new(), ..network.clone() };
        assert_eq!(
            after(|all| all.crossings = Ok(vec![network, host])),
            "limited  foreign name     blog uses network backend, which belongs to shop; remove it, or let shop share it with the line \
             \"network backend with blog\": `pannier docs security`\n\
             limited  foreign name     blog (namespace team) uses host a.test, which belongs to shop; remove it from one of them: \
             `pannier docs security`"
        );
        assert!(after(|all| all.crossings = Err(denied())).starts_with("unknown  foreign name"));
    }

    #[test]
    fn what_the_token_may_not_read_does_not_pass() {
        assert!(after(|all| all.state_backups = Err(denied())).starts_with("unknown  state backup"));
        assert!(after(|all| all.dry_runs = Err(denied())).starts_with("unknown  loss of a node"));
        assert_eq!(after(|all| all.sees_all = false).matches("unknown ").count(), 3);
    }

    #[test]
    fn a_risk_is_a_warning_and_a_missing_protection_is_a_failure() {
        let acl = |remote: Value| after(|all| all.config = Ok(json!({"ACL": {"Enabled": false, "EnabledForOtherMachines": remote}})));
        assert!(acl(json!(true)).starts_with("limited") && acl(json!(false)).starts_with("broken"));
        assert!(acl(Value::Null).starts_with("unknown"));
        let local = |is_open: bool| json!({"ACL": {"EnabledForOtherMachines": true, "OpenToLocalUsers": is_open}});
        assert_eq!([false, true].map(|is_open| access_control(&local(is_open)).0), [Verdict::Fine, Verdict::Limited]);
        assert!(after(|all| all.health = Ok(AutopilotHealth::default())).starts_with("broken   quorum"));
        assert!(after(|all| all.volumes = Ok(vec![volume(&Value::Null)])).starts_with("limited  standbys"));
        assert!(after(|all| all.volumes = Ok(vec![volume(&standby("no-room"))])).starts_with("broken   standbys"));
        let mut unleased = standby("ready");
        unleased["Unleased"] = json!(true);
        unleased["Problem"] = json!("its standby is also needed for the quorum");
        assert!(standbys(&[volume(&unleased)]).1.contains("does not take over by itself"));
        let heartbeat = AlertChannel { kind: "heartbeat".into(), ..Default::default() };
        assert!(after(|all| all.channels = Ok(vec![heartbeat])).starts_with("broken   alert channel"));
        let reworded = NodeMaintenance { shortages: Some(vec!["web.app is short of room".into()]), ..Default::default() };
        assert!(after(|all| all.dry_runs = Ok(vec![("m1".into(), reworded)])).starts_with("limited  loss of a node"));
        let short = NodeMaintenance { warnings: vec!["web.app runs with 2 of 3 instances".into()], ..Default::default() };
        let full = NodeMaintenance { obstacles: vec!["web.db has no room".into()], ..Default::default() };
        assert_eq!(
            after(|all| all.dry_runs = Ok(vec![("m1".into(), short), ("m2".into(), full)])),
            "broken   loss of a node   without m2, web.db has no room: `pannier node maintenance -dry-run m2` (and 1 more)"
        );
    }
}
