//! Carries out the decisions about backups.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::watch;

use super::decision::{self, Step};
use super::{end, propose, scopes, secrets, settled_state, together, write};
use crate::controller::{Controller, OnError, RoundError, changed, until};
use crate::{Server, ServerError};
use pannier_model::Volume;
use pannier_model::volume_backup::{BackupOutcome, Backups};
use pannier_state::objects::Write;
use pannier_state::{Rejection, State, Table};
use pannier_util::clock::Timestamp;

/// Jobs and nodes can change all the time. A round covers the changes of this period.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// The first two are always watched, the last only while a run waits for allocations.
const TABLES: [Table; 6] = [Table::Backups, Table::Volumes, Table::Jobs, Table::Nodes, Table::Variables, Table::Allocations];

pub(crate) struct BackupScheduler {
    tables: [watch::Receiver<u64>; TABLES.len()],
    /// How many of the tables matter now.
    watched: usize,
    next: Option<Timestamp>,
}

impl Controller for BackupScheduler {
    const NAME: &'static str = "backups";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(1));

    fn new(server: &Server) -> Self {
        Self { tables: TABLES.map(|table| server.store().watch_table(table)), watched: TABLES.len(), next: None }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        self.tables.iter_mut().for_each(watch::Receiver::mark_unchanged);
        let (state, now) = (settled_state(server).await, Timestamp::now());
        let mut decision = decision::decide(&state, now);
        self.next = decision.next;
        self.watched = if state.volumes().next().is_none() { 2 } else { TABLES.len() - usize::from(!decision.awaits_users) };
        if decision.steps.is_empty() {
            decision.steps.extend(state.objects::<Backups>().filter_map(|row| step_for_secrets(server, &state, row, now)));
        }
        let mut result = Ok(());
        for step in decision.steps {
            match Box::pin(execute(server, &state, step)).await {
                // The change that caused the conflict starts another round.
                Ok(()) | Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                Err(error) => result = Err(RoundError::new("cannot record a step of a backup or a restore", error)),
            }
        }
        result
    }

    async fn wait(&mut self, _: &Server) {
        let changes = select_all(self.tables[..self.watched].iter_mut().map(|table| Box::pin(changed(table))));
        tokio::select! {
            biased;
            () = until(self.next) => {}
            _ = changes => if self.watched > 2 {
                tokio::time::sleep(ROUND_PAUSE).await;
            },
        }
    }
}

/// A backup that has never run is tried at once if its secrets are missing, so that the user does not learn of it only at night.
fn step_for_secrets(server: &Server, state: &State, row: &Backups, now: Timestamp) -> Option<Step> {
    let has_generated_password = secrets::has_generated_password(server, state, row)?;
    if has_generated_password != row.has_generated_password {
        return Some(Step::Update(Backups { has_generated_password, ..row.clone() }));
    }
    let volume = decision::volume_of(state, row)?;
    let is_untried = row.last_run.is_none() && row.run.is_none() && row.next_backup(now).is_some();
    if !is_untried || state.are_backups_paused() || !decision::is_available(state, volume) {
        return None;
    }
    let mut next = scopes::switched(state, row);
    next.run = decision::backup_run(&next, Some(volume.node), false, false, now);
    secrets::check_backup(server, &volume.namespace, &next).is_err().then(|| Step::Begin(row.clone()))
}

async fn execute(server: &Server, state: &State, step: Step) -> Result<(), ServerError> {
    match step {
        Step::Remove(subject) => propose(server, vec![Write::<Backups>::delete(subject).into()]).await,
        Step::Update(row) => write(server, state, row).await,
        // An earlier step of the round has started it with a related volume.
        Step::Begin(row) if is_running(server, &row) => Ok(()),
        Step::Begin(row) => {
            let now = Timestamp::now();
            let related = together::scheduled_with(state, &row, now);
            Box::pin(begin(server, state, row, related, false, false, now)).await
        }
        Step::Fail(row, reason) => end(server, state, row, BackupOutcome::failed(reason)).await,
        Step::Switch(row, volume) => {
            let now = Timestamp::now();
            let left_copy = decision::left_copy(state, &row, &volume, now).or_else(|| row.left_copy.clone());
            let switched = Backups { run: None, awaits_restore: false, left_copy, restored_at: Some(now), ..row.clone() };
            match propose(server, decision::writes(state, switched, Some(*volume), Timestamp::now())).await {
                // The name is taken on the new node, for example. The volume must not stay held.
                Err(ServerError::Rejected(reason)) if !matches!(reason, Rejection::ObjectConflict { .. }) => {
                    end(server, state, row, BackupOutcome::failed(reason)).await
                }
                other => other,
            }
        }
    }
}

/// Starts a backup, and those of the `related` rows that can start. If the first cannot start, that is recorded as its failure.
pub(super) async fn begin(
    server: &Server,
    state: &State,
    mut row: Backups,
    related: Vec<Backups>,
    verify: bool,
    force: bool,
    now: Timestamp,
) -> Result<(), ServerError> {
    if let Some(obstacle) = add_run(server, state, &mut row, verify, force, now) {
        return end(server, state, row, BackupOutcome::failed(obstacle)).await;
    }
    let mut started = vec![row];
    for mut other in related {
        if let Some(obstacle) = add_run(server, state, &mut other, false, false, now) {
            other.record(BackupOutcome::failed(obstacle), now);
        }
        started.push(other);
    }
    let mut writes = Vec::new();
    for row in started {
        let volume = decision::volume_of(state, &row).map(|volume| Volume::clone(volume));
        writes.extend(decision::writes(state, row, volume, now));
    }
    propose(server, writes).await
}

/// Gives the row the run of a backup, and returns why that cannot start. Only a run that can start takes the row to another repository.
fn add_run(server: &Server, state: &State, row: &mut Backups, verify: bool, force: bool, now: Timestamp) -> Option<String> {
    let node = decision::volume_of(state, row).map(|volume| volume.node);
    let mut next = scopes::switched(state, row);
    next.run = decision::backup_run(&next, node, verify, force, now);
    let found = obstacle(server, state, &next);
    if found.is_some() {
        row.run = next.run;
    } else {
        *row = next;
    }
    found
}

/// Why the row's run cannot start.
fn obstacle(server: &Server, state: &State, row: &Backups) -> Option<String> {
    let volume = decision::volume_of(state, row)?;
    match volume.status.problem() {
        _ if !decision::is_up(state, volume.node) => Some("the volume's node is down".to_owned()),
        _ if state.is_retired(volume.node) && !state.is_final_backup_due(volume) => Some("the volume's node is retired".to_owned()),
        Some(problem) => Some(problem.to_string()),
        None => secrets::check_backup(server, &volume.namespace, row).err(),
    }
}

fn is_running(server: &Server, row: &Backups) -> bool {
    server.store().load().object::<Backups>(&row.subject).is_some_and(|stored| stored.run.is_some())
}
