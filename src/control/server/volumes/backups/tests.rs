//! Tests the decisions about backups.

use std::sync::Arc;
use std::time::Duration;

use super::decision::{self, Step, decide};
use super::local::{self, LocalError};
use super::node_choice::node_for_copy;
use pannier_model::backup_policy::{BackupPolicy, BackupTarget};
use pannier_model::backup_worker::Expectation;
use pannier_model::group::VolumeRequest;
use pannier_model::node::{Node, NodeEvent, NodeEventKind};
use pannier_model::volume::{MKDIR_PLUGIN, VolumeOperation, VolumeStatus, plugin_attribute};
use pannier_model::volume_backup::{BackupOutcome, BackupStep, BackupSubject, BackupTask, Backups, SavedBackup, Verification};
use pannier_model::{Job, JobType, NodeId, NodeStatus, Volume, VolumeId, fixtures, local_snapshots};
use pannier_state::objects::Write;
use pannier_state::requests::backups::RestoreVolume;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

const ID: VolumeId = VolumeId(1);
const DAY: u64 = 24 * 60;

fn minute(minutes: u64) -> Timestamp {
    Timestamp(0) + Duration::from_secs(minutes * 60)
}

fn add_volume(state: &mut State, id: VolumeId, node: u128) {
    state.add_node(node, minute(0));
    let backup = Some(Arc::new(BackupPolicy::new(BackupTarget::of("s3://bucket"))));
    let status = VolumeStatus::Ready { path: "/data".into(), size: 0 };
    state.must(Write::put(Volume { backup, status, ..Volume::new(id, "default".into(), "db".into(), NodeId(node), minute(0)) }).into());
}

fn row(state: &State) -> Backups {
    Backups::clone(state.object::<Backups>(&BackupSubject::Volume(ID)).unwrap())
}

fn write(state: &mut State, row: Backups, volume: Option<Volume>) {
    let volume = volume.or_else(|| decision::volume_of(state, &row).map(|volume| Volume::clone(volume)));
    let writes = decision::writes(state, row, volume, minute(0));
    state.must(Command::WriteObjects { writes });
}

/// Carries out one round. Returns whether a backup began.
fn round(state: &mut State, now: Timestamp) -> bool {
    let mut began = false;
    for step in decide(state, now).steps {
        match step {
            Step::Update(row) => write(state, row, None),
            Step::Begin(row) => {
                began = true;
                write(state, Backups { run: decision::backup_run(&row, Some(NodeId(1)), false, false, now), ..row }, None);
            }
            Step::Switch(row, volume) => write(state, Backups { run: None, ..row }, Some(*volume)),
            Step::Fail(_, reason) => end(state, BackupOutcome::failed(reason), now),
            Step::Remove(subject) => state.must(Write::<Backups>::delete(subject).into()),
        }
    }
    began
}

fn end(state: &mut State, outcome: BackupOutcome, now: Timestamp) {
    let mut row = row(state);
    row.record(outcome, now);
    write(state, row, None);
}

fn saved() -> BackupOutcome {
    let snapshot = SavedBackup { id: "0a".into(), time: minute(0), files: 1, bytes: 1, added_bytes: 1 };
    BackupOutcome { snapshot: Some(snapshot.clone()), snapshots: Some(vec![snapshot]), ..BackupOutcome::default() }
}

fn scheduled() -> State {
    let mut state = State::default();
    add_volume(&mut state, ID, 1);
    assert!(!round(&mut state, minute(1)));
    state
}

#[test]
fn missed_times_give_one_backup_and_failures_are_repeated_with_growing_pauses() {
    let mut state = scheduled();
    assert_eq!(decide(&state, minute(2)).next, Some(minute(DAY)));
    let mut now = 5 * DAY + 1;
    for pause in [1, 2, 4, 8, 16, 32, 60, 60] {
        assert!(round(&mut state, minute(now)) && !round(&mut state, minute(now)));
        assert_eq!(state.volume(ID).unwrap().operation, Some(VolumeOperation::Backup));
        end(&mut state, BackupOutcome::failed("no"), minute(now));
        assert_eq!((state.volume(ID).unwrap().operation, decide(&state, minute(now)).next), (None, Some(minute(now + pause))));
        now += pause;
    }
    assert!(round(&mut state, minute(now)));
    end(&mut state, saved(), minute(now));
    assert_eq!((row(&state).failure, decide(&state, minute(now)).next), (None, Some(minute(6 * DAY))));
}

#[test]
fn a_failed_manual_backup_is_retried_without_force_unless_it_was_cancelled() {
    let mut state = scheduled();
    assert!(round(&mut state, minute(DAY)));
    end(&mut state, saved(), minute(DAY));
    let start = minute(DAY + 10);
    let retry = minute(DAY + 11);
    let forced = Backups { run: decision::backup_run(&row(&state), Some(NodeId(1)), false, true, start), ..row(&state) };

    let mut cancelled = state.clone();
    write(&mut cancelled, decision::without_retry(forced.clone(), start), None);
    end(&mut cancelled, BackupOutcome::failed("it was cancelled"), start);
    assert_eq!(decide(&cancelled, start).next, Some(minute(2 * DAY)));
    assert_eq!(decision::without_retry(forced.clone(), minute(2 * DAY)), forced, "the schedule asks for a backup");

    write(&mut state, forced, None);
    end(&mut state, BackupOutcome::failed("no"), start);
    assert_eq!(row(&state).next_backup(start), Some(retry));
    assert!(!round(&mut state, start) && round(&mut state, retry));
    assert!(matches!(row(&state).run.unwrap().task, BackupTask::Save { expectation: Expectation::Existing, .. }));
    end(&mut state, saved(), retry);
    assert_eq!((row(&state).failure, decide(&state, retry).next), (None, Some(minute(2 * DAY))));
}

#[test]
fn a_backup_that_failed_while_its_node_was_away_starts_when_the_node_is_back() {
    for status in [NodeStatus::Down, NodeStatus::Disconnected] {
        let mut state = scheduled();
        let at = minute(DAY - 1);
        state.must(Command::SetNodeStatus { node: NodeId(1), status, description: "".into(), evaluations: Vec::new(), at, event: None });
        for attempt in [0, 1, 3, 7] {
            assert!(round(&mut state, minute(DAY + attempt)));
            end(&mut state, BackupOutcome::failed("no"), minute(DAY + attempt));
        }
        let back = minute(DAY + 8);
        assert!(!round(&mut state, back));

        let node = Node { events: vec![NodeEvent { kind: NodeEventKind::Registered, at: back, index: 0 }], ..fixtures::node(1) };
        state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: back });
        assert!(round(&mut state, back));
        assert!(row(&state).failure.is_some(), "the alert lasts until a backup succeeds");

        end(&mut state, BackupOutcome::failed("no"), back);
        assert!(!round(&mut state, back), "a failure on a node that is present has its pause");
    }
}

#[test]
fn a_scheduled_backup_keeps_the_higher_retention_after_its_block_was_removed_and_lowered() {
    let mut state = scheduled();
    assert!(round(&mut state, minute(DAY)));
    end(&mut state, saved(), minute(DAY));
    let earlier = row(&state).policy.unwrap();
    let mut lower = BackupPolicy::clone(&earlier);
    lower.retention.monthly = 0;
    for backup in [None, Some(Arc::new(lower))] {
        state.must(Write::put(Volume { backup, ..Volume::clone(state.volume(ID).unwrap()) }).into());
        assert!(!round(&mut state, minute(DAY + 1)));
    }
    assert!(round(&mut state, minute(2 * DAY)));
    assert_eq!(row(&state).run.unwrap().policy.retention, earlier.retention);
}

#[test]
fn a_restored_state_and_its_running_backup_get_the_higher_retention() {
    let mut current = scheduled();
    round(&mut current, minute(DAY));
    let mut running = current.clone();
    end(&mut current, saved(), minute(DAY));
    let mut higher = BackupPolicy::clone(&row(&current).policy.unwrap());
    higher.retention.yearly = 5;
    let raised = Backups { policy: Some(Arc::new(higher)), ..row(&current) };
    write(&mut current, raised, None);

    assert!(super::keep_backup_lists(&mut running, &current));
    assert_eq!(row(&running).run.unwrap().policy.retention.yearly, 5);

    let mut without_row = State::default();
    add_volume(&mut without_row, ID, 1);
    assert!(super::keep_backup_lists(&mut without_row, &current));
    round(&mut without_row, minute(DAY + 1));
    assert_eq!(row(&without_row).policy.unwrap().retention.yearly, 5);
}

#[test]
fn a_backup_waits_for_a_move() {
    let mut state = scheduled();
    for (operation, begins) in [(Some(VolumeOperation::Move), false), (None, true)] {
        state.must(Write::put(Volume { operation, ..Volume::clone(state.volume(ID).unwrap()) }).into());
        assert_eq!(round(&mut state, minute(DAY)), begins);
    }
}

#[test]
fn a_run_on_a_lost_node_fails_and_releases_its_volume() {
    let mut state = scheduled();
    round(&mut state, minute(DAY));
    let mut stopping = row(&state);
    let run = stopping.run.as_mut().unwrap();
    (run.node, run.progress.step) = (Some(NodeId(9)), BackupStep::Stopping);
    write(&mut state, stopping, None);
    assert!(state.volume(ID).unwrap().is_held);
    round(&mut state, minute(DAY));
    let volume = state.volume(ID).unwrap();
    assert_eq!((volume.is_held, volume.operation, &*row(&state).failure.unwrap().message), (false, None, "the node is down"));
}

#[test]
fn only_a_complete_restore_changes_the_copy() {
    for (outcome, expected) in [(BackupOutcome::failed("no"), (NodeId(1), 0)), (saved(), (NodeId(2), 1))] {
        let mut state = scheduled();
        state.add_node(2, minute(0));
        let mut restoring = row(&state);
        restoring.run = decision::backup_run(&restoring, Some(NodeId(2)), false, false, minute(2));
        restoring.run.as_mut().unwrap().task = BackupTask::Restore { snapshot: "".into(), copy: 1 };
        write(&mut state, restoring, None);
        round(&mut state, minute(3));
        assert_eq!(state.volume(ID).unwrap().copy, 0);
        end(&mut state, outcome, minute(3));
        round(&mut state, minute(3));
        let volume = state.volume(ID).unwrap();
        assert_eq!(((volume.node, volume.copy), volume.is_held, volume.operation), (expected, false, None));
        assert_eq!(row(&state).failure, None, "it is not the failure of a backup");
    }
}

#[test]
fn a_restore_leaves_a_writer_on_a_silent_node_only_with_consent() {
    for (needs_stopped_users, expected) in [(true, NodeId(1)), (false, NodeId(2))] {
        let mut state = scheduled();
        state.add_node(2, minute(0));
        let mut job = fixtures::job("shop", JobType::Service, 1);
        let request = VolumeRequest { name: "db".into(), kind: "host".into(), source: "db".into(), ..VolumeRequest::default() };
        job.groups[0].volumes.insert("db".into(), request);
        let job = state.register(job, minute(0));
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 1 << 64));
        let mut run = decision::backup_run(&row(&state), Some(NodeId(2)), false, false, minute(2)).unwrap();
        run.task = BackupTask::Restore { snapshot: "".into(), copy: 1 };
        run.needs_stopped_users = needs_stopped_users;
        let restoring = Backups { run: Some(run), ..row(&state) };
        write(&mut state, restoring, None);
        end(&mut state, saved(), minute(3));
        assert!(decide(&state, minute(3)).awaits_users);
        state.must(Command::SetNodeStatus {
            node: NodeId(1),
            status: NodeStatus::Down,
            description: "".into(),
            evaluations: Vec::new(),
            at: minute(4),
            event: None,
        });
        round(&mut state, minute(4));
        let volume = state.volume(ID).unwrap();
        assert_eq!((volume.node, volume.is_held), (expected, false));
    }
}

#[test]
fn volumes_of_one_name_get_different_repositories() {
    let mut state = State::default();
    add_volume(&mut state, ID, 1);
    add_volume(&mut state, VolumeId(0xabcd_ef01 << 96), 2);
    round(&mut state, minute(1));
    let repositories: Vec<&str> = state.objects::<Backups>().map(|row| &*row.repository).collect();
    assert_eq!(repositories, ["volumes/default/db", "volumes/default/db@abcdef01"]);
}

#[test]
fn a_volume_of_a_suspect_node_is_restored_where_its_job_can_run() {
    for suitable in [2, 3] {
        let mut state = State::default();
        add_volume(&mut state, ID, 1);
        for id in [1, 2, 3] {
            let mut node = fixtures::node(id);
            node.attributes.insert(plugin_attribute(MKDIR_PLUGIN).into(), "1".into());
            state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: minute(0) });
        }
        // The job's other volume was restored first.
        let log = Volume { id: VolumeId(2), name: "log".into(), node: NodeId(suitable), ..Volume::clone(state.volume(ID).unwrap()) };
        state.must(Write::put(log).into());
        let mut job = Job { same_node: true, ..fixtures::job("shop", JobType::Service, 1) };
        for name in ["db", "log"] {
            let request = VolumeRequest { name: name.into(), kind: "host".into(), source: name.into(), ..VolumeRequest::default() };
            job.groups[0].volumes.insert(name.into(), request);
        }
        state.register(job, minute(0));
        let choice = |state: &State| node_for_copy(state, state.volume(ID).unwrap(), None, &|_| false, minute(1));
        assert_eq!(choice(&state), Ok(NodeId(1)));
        state.must(Command::SetSuspectNodes { suspect: vec![NodeId(1)], recovered: Vec::new() });
        assert_eq!(choice(&state), Ok(NodeId(suitable)));
        // A restarted server knows only from the state that a node has not joined.
        assert!(crate::recovery::mark_awaited_nodes(&mut state, &State::default()));
        assert!(choice(&state).is_err_and(|error| error.contains("has not joined")));
    }
}

#[test]
fn a_clock_that_was_ahead_delays_neither_backup_nor_retry_nor_verification() {
    let verification = Some(Verification { at: minute(700 * DAY), is_damaged: false });
    for outcome in [BackupOutcome { verification, ..saved() }, BackupOutcome::failed("no")] {
        let mut state = scheduled();
        assert!(round(&mut state, minute(700 * DAY)));
        end(&mut state, outcome, minute(700 * DAY));
        assert!(round(&mut state, minute(DAY)));
        assert!(matches!(row(&state).run.unwrap().task, BackupTask::Save { verify: true, .. }));
        end(&mut state, BackupOutcome::failed("no"), minute(DAY));
        assert!(!round(&mut state, minute(DAY)) && round(&mut state, minute(DAY + 2)));
        end(&mut state, saved(), minute(DAY + 2));
        assert_eq!(decide(&state, minute(DAY + 2)).next, Some(minute(2 * DAY)));
    }
}

fn upgrade_node(state: &mut State) {
    let mut node = pannier_model::Node::clone(state.node(NodeId(1)).unwrap());
    node.attributes.insert(local_snapshots::ATTRIBUTE.into(), "true".into());
    state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: minute(0) });
}

fn take_local_snapshot(state: &mut State, outcome: BackupOutcome) {
    let (row, run) = local::save(state, state.volume(ID).unwrap(), minute(2)).unwrap();
    write(state, Backups { run: Some(run), ..row }, None);
    end(state, outcome, minute(3));
}

#[test]
fn a_local_snapshot_changes_nothing_about_the_backups_at_the_target() {
    let mut state = scheduled();
    assert!(matches!(local::save(&state, state.volume(ID).unwrap(), minute(2)), Err(LocalError::OldNode(_))));
    upgrade_node(&mut state);
    let before = row(&state);
    for outcome in [saved(), BackupOutcome::failed("no")] {
        take_local_snapshot(&mut state, outcome);
        assert_eq!(Backups { local: None, modify_index: before.modify_index, ..row(&state) }, before);
        assert_eq!(row(&state).local.unwrap().snapshots.len(), 1);
    }
}

#[test]
fn a_local_snapshot_is_restored_only_in_its_namespace_and_on_its_node() {
    let mut state = scheduled();
    upgrade_node(&mut state);
    take_local_snapshot(&mut state, saved());
    let request = RestoreVolume {
        namespace: "default".into(),
        replaced: Some(ID),
        name: "db".into(),
        node: None,
        capacity: 0,
        policy: Arc::new(local_snapshots::policy(None)),
        repository: "".into(),
        snapshot: "".into(),
        abandons_node: false,
        local: Some(ID),
    };
    assert_eq!(local::node_of_restore(&state, ID, &request), Ok(NodeId(1)));
    let foreign = RestoreVolume { namespace: "other".into(), ..request.clone() };
    assert_eq!(local::node_of_restore(&state, ID, &foreign), Err(LocalError::NoVolume));
    let elsewhere = RestoreVolume { node: Some(NodeId(2)), ..request.clone() };
    assert_eq!(local::node_of_restore(&state, ID, &elsewhere), Err(LocalError::OtherNode));

    state.add_node(2, minute(0));
    let moved = Volume { node: NodeId(2), ..Volume::clone(state.volume(ID).unwrap()) };
    state.must(Write::put(moved).into());
    assert_eq!(local::node_of_restore(&state, ID, &request), Err(LocalError::NoSnapshot));
    round(&mut state, minute(4));
    assert!(row(&state).local.unwrap().snapshots.is_empty());
}
