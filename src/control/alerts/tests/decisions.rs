//! What a channel is sent, and when.

use super::*;
use crate::conditions::ServerObservation;
use crate::{Failure, Message, Watcher, outbox};
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::alert::Silence;
use pannier_model::project_release::{ProjectRelease, ReleasePhase, Rollback};
use pannier_model::{Deployment, DeploymentId, DeploymentStatus, Plan};
use pannier_state::objects::Write;

/// Acts as the controller does, with one round each second.
struct Leader {
    state: State,
    observations: Observations,
    channel: AlertChannel,
    watcher: Watcher,
    seconds: u64,
    is_reachable: bool,
    writes: usize,
    last: Option<Message>,
}

impl Leader {
    fn new(jobs: &[&str], channel: AlertChannel) -> Self {
        let (state, observations) = (cluster(jobs), Observations::default());
        Self { state, observations, channel, watcher: Watcher::default(), seconds: 1, is_reachable: true, writes: 0, last: None }
    }

    /// Returns the time and the title of each delivered message.
    fn run_until(&mut self, end: u64) -> Vec<String> {
        let (mut delivered, observations) = (Vec::new(), self.observations.clone());
        for seconds in std::mem::replace(&mut self.seconds, end)..end {
            let conditions = Conditions::list(&self.state, &observations, at(seconds));
            self.watcher.observe(&self.channel, &conditions, at(seconds));
            self.write(self.watcher.update(&self.channel, &conditions, &self.state, &observations));
            let Some(message) = outbox::next_message(&self.channel, &conditions, &self.state, at(seconds)) else { continue };
            let failure = (!self.is_reachable).then(|| Failure::new("refused"));
            self.write(outbox::record_attempt(&self.channel, &message, failure.as_ref(), at(seconds)));
            if self.is_reachable {
                delivered.push(format!("{seconds} {}", message.title()));
                self.last = Some(message);
            }
        }
        delivered
    }

    fn write(&mut self, record: Option<AlertRecord>) {
        if let Some(record) = record {
            self.channel.record = record;
            self.writes += 1;
        }
    }

    fn last_says_node_is_down(&self) -> bool {
        let first = &self.last.as_ref().unwrap().alerts[0];
        assert_eq!(first.condition.kind.name(), "node-down");
        first.end.is_none()
    }

    fn last_text(&self) -> String {
        self.last.as_ref().unwrap().text(10_000, str::to_owned)
    }
}

#[test]
fn a_crash_loop_is_one_message_then_reminders_and_its_end() {
    let mut leader = Leader::new(&["web"], channel());
    assert!(leader.run_until(10).is_empty());
    crash(&mut leader.state, "web", 2);
    assert!(leader.run_until(30).is_empty());
    // The task runs for a moment, which only delays the alert.
    recover(&mut leader.state, "web");
    assert!(leader.run_until(35).is_empty());
    crash(&mut leader.state, "web", 3);
    assert_eq!(leader.run_until(100), ["46 Job web keeps restarting"]);
    assert!(leader.last_text().contains("restarted 3 times: it ended with exit code 3\nNext: pannier alloc "));
    recover(&mut leader.state, "web");
    assert!(leader.run_until(120).is_empty());
    crash(&mut leader.state, "web", 1);
    assert!(leader.run_until(200).is_empty());
    crash(&mut leader.state, "web", 2);
    assert_eq!((leader.run_until(600), leader.writes), (Vec::new(), 2));
    assert_eq!(leader.run_until(700), ["646 Reminder: Job web keeps restarting"]);
    recover(&mut leader.state, "web");
    assert_eq!(leader.run_until(2000), ["730 Resolved: Job web keeps restarting"]);
    assert_eq!(leader.last_text(), "Resolved: Job web keeps restarting\nIt lasted 11m30s.");
    assert_eq!((leader.channel.record.alerts.len(), leader.writes), (0, 5));
}

#[test]
fn a_short_problem_sends_nothing() {
    let mut leader = Leader::new(&["web"], channel());
    for start in [0, 100] {
        crash(&mut leader.state, "web", 2);
        assert!(leader.run_until(start + 25).is_empty());
        recover(&mut leader.state, "web");
        assert!(leader.run_until(start + 100).is_empty());
    }
    assert_eq!(leader.writes, 0);
}

#[test]
fn conditions_are_grouped_and_the_limit_only_delays_them() {
    let mut leader = Leader::new(&["a", "b", "c", "d"], AlertChannel { limit: 1, repeat: Duration::ZERO, ..channel() });
    let mut delivered = Vec::new();
    for (job, until) in [("a", 10), ("b", 100), ("c", 200), ("d", 300)] {
        crash(&mut leader.state, job, 2);
        delivered.extend(leader.run_until(until));
        let conditions = Conditions::list(&leader.state, &leader.observations, at(until));
        let expected = matches!(job, "c" | "d").then(|| at(631));
        assert_eq!(outbox::delayed_until(&leader.channel, &conditions, &leader.state, at(until)), expected, "{job}");
    }
    delivered.extend(leader.run_until(3000));
    assert_eq!(delivered, ["31 Job a keeps restarting (and 1 more)", "631 Job c keeps restarting (and 1 more)"]);
}

#[test]
fn a_dead_machine_and_its_recovery_pass_the_limit() {
    let mut leader = Leader::new(&["a", "b"], AlertChannel { limit: 1, ..channel() });
    crash(&mut leader.state, "a", 2);
    assert_eq!(leader.run_until(50).len(), 1);
    crash(&mut leader.state, "b", 2);
    assert!(leader.run_until(100).is_empty());
    kill_node(&mut leader.state);
    assert_eq!(leader.run_until(150).len(), 1);
    let sent: Vec<_> = leader.last.as_ref().unwrap().alerts.iter().map(|alert| alert.condition.kind.name()).collect();
    assert_eq!(sent, ["node-down"]);
    leader.state.add_node(1, at(150));
    assert_eq!(leader.run_until(200).len(), 1);
    assert!(!leader.last_says_node_is_down());
    assert!(leader.last_text().contains("Job b keeps restarting"));
    kill_node(&mut leader.state);
    assert_eq!(leader.run_until(300).len(), 1);
    assert!(leader.last_says_node_is_down());
}

#[test]
fn a_flapping_machine_sends_few_messages_and_the_last_one_is_true() {
    let hourly = AlertChannel { limit: 1, limit_period: Duration::from_secs(3600), repeat: Duration::ZERO, ..channel() };
    let mut leader = Leader::new(&[], hourly);
    let mut delivered = Vec::new();
    for start in (0..2000).step_by(100) {
        kill_node(&mut leader.state);
        delivered.extend(leader.run_until(start + 50));
        assert!(leader.last_says_node_is_down(), "{start}");
        leader.state.add_node(1, at(start + 50));
        delivered.extend(leader.run_until(start + 100));
    }
    assert_eq!(delivered.len(), 11, "{delivered:?}");
    assert_eq!(leader.run_until(5000).len(), 1);
    assert!(!leader.last_says_node_is_down());
}

#[test]
fn a_new_leader_repeats_nothing_and_loses_nothing() {
    let mut leader = Leader::new(&["a", "b"], channel());
    crash(&mut leader.state, "a", 2);
    assert_eq!(leader.run_until(50).len(), 1);
    leader.is_reachable = false;
    crash(&mut leader.state, "b", 2);
    leader.run_until(100);
    recover(&mut leader.state, "b");
    leader.run_until(200);
    assert_eq!((leader.channel.record.failure.as_deref(), leader.writes), (Some("refused"), 5));
    (leader.watcher, leader.is_reachable) = (Watcher::default(), true);
    assert_eq!(leader.run_until(500), ["200 Resolved: Job b keeps restarting"]);
    assert!(leader.last_text().contains("Cause: ") && leader.channel.record.failure.is_none());
}

#[test]
fn a_dead_server_is_reported_before_it_is_removed_whatever_the_waiting_time() {
    let mut leader = Leader::new(&[], AlertChannel { wait: Duration::from_secs(300), ..channel() });
    let server = |name: &str| ServerObservation { name: name.into(), is_alive: name != "e", is_voter: true };
    leader.observations.servers = ["a", "b", "c", "d", "e"].map(server).into();
    assert_eq!(leader.run_until(60), ["31 Server e is down"]);
    leader.observations.servers[4].is_alive = true;
    assert_eq!(leader.run_until(1000), ["360 Resolved: Server e is down"]);
}

#[test]
fn a_silence_holds_back_an_alert_until_it_ends() {
    let mut leader = Leader::new(&["a", "web"], channel());
    let filter = AlertFilter { jobs: vec!["w*".into()], ..AlertFilter::default() };
    let silence = Silence {
        id: "1".into(),
        filter,
        until: at(200),
        created_at: None,
        comment: "".into(),
        creator: None,
        create_index: 0,
        modify_index: 0,
    };
    let of_wrong_clock = Silence { id: "2".into(), until: at(0) + Silence::LONGEST * 2, ..silence.clone() };
    leader.state.must(Write::put(of_wrong_clock).into());
    leader.state.must(Write::put(silence).into());
    crash(&mut leader.state, "a", 2);
    crash(&mut leader.state, "web", 2);
    assert_eq!(leader.run_until(250), ["31 Job a keeps restarting", "200 Job web keeps restarting"]);
}

#[test]
fn a_channel_for_one_job_hears_of_its_dead_node_but_not_of_other_jobs() {
    let filter = AlertFilter { namespace: "default".into(), jobs: vec!["web".into()], ..AlertFilter::default() };
    let mut leader = Leader::new(&["other", "web"], AlertChannel { filter, ..channel() });
    crash(&mut leader.state, "other", 2);
    kill_node(&mut leader.state);
    assert_eq!(leader.run_until(100).len(), 1);
    let text = leader.last_text();
    assert!(text.contains(" is down\n") && text.contains("\nAffected jobs: web\n") && !text.contains("other"), "{text}");
    leader.state.must(Command::PurgeNode { node: NodeId(1), evaluations: Vec::new(), at: at(100) });
    leader.run_until(200);
    assert!(leader.last_text().contains(", until the node was removed."));
}

#[test]
fn a_job_gets_no_ends_and_nothing_about_itself() {
    let mut leader = Leader::new(&["repair", "web"], AlertChannel { target: AlertTarget::Job(key("repair")), ..channel() });
    crash(&mut leader.state, "repair", 2);
    crash(&mut leader.state, "web", 2);
    assert_eq!(leader.run_until(50), ["31 Job web keeps restarting"]);
    recover(&mut leader.state, "web");
    assert!(leader.run_until(200).is_empty() && leader.channel.record.alerts.is_empty());
}

#[test]
fn a_restore_is_not_recommended_while_a_standby_can_take_over() {
    use pannier_model::standby::{Readiness, Standby, StandbyNode};
    use pannier_model::volume_backup::{BackupSubject, Backups, SavedBackup};
    use pannier_model::{Volume, VolumeId};
    let mut leader = Leader::new(&[], channel());
    leader.state.add_node(2, at(0));
    let mut volume = Volume::new(VolumeId(1), "default".into(), "data".into(), NodeId(1), at(0));
    let snapshots = vec![SavedBackup { id: "0a".into(), time: at(0), files: 1, bytes: 1, added_bytes: 1 }];
    let backups = Backups { snapshots, ..Backups::new(BackupSubject::Volume(volume.id), "".into(), "".into(), at(0)) };
    leader.state.must(Write::put(volume.clone()).into());
    leader.state.must(Write::put(backups).into());
    kill_node(&mut leader.state);
    for (readiness, verb) in [(Readiness::Ready, "status"), (Readiness::Unknown, "status"), (Readiness::NoCopy, "restore")] {
        let nodes = vec![StandbyNode { node: NodeId(2), number: 1, assigned_at: at(0), readiness }];
        volume.standby = Some(Standby { nodes, ..Standby::new(Default::default(), volume.id) }.into());
        assert_eq!(leader.state.recovery_command(&volume), Some(format!("pannier volume {verb} data")));
    }
}

#[test]
fn a_lost_volume_is_reported_with_its_restore_and_ends_with_the_place_of_the_old_data() {
    use pannier_model::group::VolumeRequest;
    use pannier_model::volume_backup::{BackupSubject, Backups, LeftCopy, SavedBackup};
    use pannier_model::{Volume, VolumeId};
    let mut leader = Leader::new(&[], channel());
    let volume = Volume::new(VolumeId(1), "default".into(), "data".into(), NodeId(1), at(0));
    let mut job = fixtures::job("db", JobType::Service, 1);
    let request = VolumeRequest { name: "v".into(), kind: "host".into(), source: "data".into(), ..VolumeRequest::default() };
    job.groups[0].volumes.insert("v".into(), request);
    leader.state.must(Write::put(volume.clone()).into());
    leader.state.register(job, at(0));
    kill_node(&mut leader.state);
    assert_eq!(kinds(&leader.state, &leader.observations, 1), ["node-down", "(volume-unavailable)"], "it has no backup");

    let snapshots = vec![SavedBackup { id: "0a".into(), time: at(0), files: 1, bytes: 1, added_bytes: 1 }];
    let row = Backups { snapshots, ..Backups::new(BackupSubject::Volume(volume.id), "".into(), "".into(), at(0)) };
    leader.state.must(Write::put(row.clone()).into());
    let text_at = |leader: &mut Leader, seconds| {
        assert_eq!(leader.run_until(seconds).len(), 1);
        leader.last.as_ref().unwrap().text(4000, str::to_owned)
    };
    let text = text_at(&mut leader, 40);
    assert!(text.ends_with("backup of 1970-01-01T00:00:00Z\nAffected jobs: db\nNext: pannier volume restore data"), "{text}");

    leader.state.add_node(2, at(40));
    let left_copy = Some(LeftCopy { node: NodeId(1), path: "/old".into(), left_at: at(40), backup_time: at(0), was_lost: true });
    let writes = vec![Write::put(Volume { node: NodeId(2), ..volume }).into(), Write::put(Backups { left_copy, ..row }).into()];
    leader.state.must(Command::WriteObjects { writes });
    let text = text_at(&mut leader, 80);
    assert!(text.starts_with("Resolved: Volume data") && text.contains("only in /old on "), "{text}");
    leader.state.add_node(1, at(80));
    let text = text_at(&mut leader, 120);
    assert!(text.starts_with("Resolved: Node") && text.contains("keeps the old data"), "{text}");
}

#[test]
fn messages_under_a_clock_that_was_ahead_do_not_count_for_the_limit() {
    let mut leader = Leader::new(&["a"], AlertChannel { limit: 1, ..channel() });
    leader.channel.record.sent.push(at(60_000_000));
    crash(&mut leader.state, "a", 2);
    assert_eq!(leader.run_until(50).len(), 1);
}

const PROJECT_ROLLED_BACK: &str = "Project shop was rolled back";

/// Stores a failed release of the project `shop`, whose rollback has entered `phase` just now.
fn undo_release(leader: &mut Leader, number: u64, submitted: u64, phase: ReleasePhase) {
    let (_, failed) = super::projects::project();
    let rollback = Some(Rollback { jobs: failed.jobs.clone(), spared: Default::default(), failure: None });
    let release = ProjectRelease { number, phase, rollback, submitted_at: at(submitted), updated_at: at(leader.seconds), ..failed };
    leader.state.must(Write::put(release).into());
}

fn leader_of_project(channel: AlertChannel) -> Leader {
    let (state, _) = super::projects::project();
    Leader { state, ..Leader::new(&[], channel) }
}

#[test]
fn each_rolled_back_release_is_sent_once_also_by_a_new_leader() {
    let mut leader = leader_of_project(channel());
    for (number, start) in [(7, 1), (8, 21)] {
        undo_release(&mut leader, number, start - 1, ReleasePhase::GoingBack);
        assert_eq!(leader.run_until(start + 10), [format!("{start} {PROJECT_ROLLED_BACK}")]);
        assert!(leader.last_text().contains(&format!("release {number} failed")));
        leader.watcher = Watcher::default();
        undo_release(&mut leader, number, start - 1, ReleasePhase::RolledBack);
        assert!(leader.run_until(start + 20).is_empty());
    }
}

#[test]
fn the_incident_of_a_rollback_is_resolved_before_the_next_one_opens() {
    let target = AlertTarget::Webhook { origin: "".into(), format: WebhookFormat::PagerDuty };
    let mut leader = leader_of_project(AlertChannel { target, ..channel() });
    let began_at = |leader: &Leader| leader.last.as_ref().unwrap().alerts[0].began_at;
    undo_release(&mut leader, 7, 0, ReleasePhase::RolledBack);
    assert_eq!(leader.run_until(20).len(), 1);
    undo_release(&mut leader, 8, 15, ReleasePhase::RolledBack);
    assert_eq!(leader.run_until(21), [format!("20 Resolved: {PROJECT_ROLLED_BACK}")]);
    assert_eq!(began_at(&leader), at(1));
    assert_eq!(leader.run_until(100), [format!("21 {PROJECT_ROLLED_BACK}")]);
    assert_eq!(began_at(&leader), at(20));
}

#[test]
fn a_rollback_that_could_not_be_sent_comes_before_the_next_one() {
    let mut leader = leader_of_project(channel());
    leader.is_reachable = false;
    undo_release(&mut leader, 7, 0, ReleasePhase::RolledBack);
    leader.run_until(20);
    undo_release(&mut leader, 8, 15, ReleasePhase::RolledBack);
    leader.run_until(30);
    leader.is_reachable = true;
    for (number, end) in [(7, 31), (8, 100)] {
        assert_eq!(leader.run_until(end).len(), 1);
        assert!(leader.last_text().contains(&format!("release {number} failed")));
    }
}

#[test]
fn each_automatic_revert_of_a_job_is_sent() {
    for job_type in [JobType::Service, JobType::System] {
        let mut leader = Leader::new(&[], channel());
        for start in [1, 21] {
            let good = fixtures::job("web", job_type, 1);
            let bad = leader.state.register(Job { priority: 99, ..good.clone() }, at(start));
            let deployment = Deployment {
                id: DeploymentId(start.into()),
                job: bad.reference(),
                job_create_index: bad.create_index,
                progress: None,
                groups: Default::default(),
                status: DeploymentStatus::Failed,
                status_description: "Failed due to progress deadline".into(),
                create_index: 0,
                modify_index: 0,
                create_time: at(start),
                modify_time: at(start),
            };
            leader.state.execute(Plan { new_deployments: vec![deployment], ..Plan::default() });
            let submitter = Some(Actor::from(ActorKind::AutoRevert).into());
            leader.state.register(Job { submitter, ..good }, at(start));
            assert_eq!(leader.run_until(start + 20), [format!("{start} Job web was rolled back")]);
        }
    }
}
