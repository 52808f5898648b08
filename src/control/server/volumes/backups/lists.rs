//! Keeps the lists of backups true when an older state is restored. A restore of the state changes no repository.

use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use super::cluster::{Failure, run_worker};
use super::decision::volume_of;
use super::{scopes, secrets, settled_state, write};
use crate::Server;
use crate::controller::{Controller, OnError, RoundError};
use pannier_model::backup_worker::{RepositoryAccess, WorkerRequest, WorkerTask};
use pannier_model::volume_backup::{BackupFailure, BackupSubject, Backups, SavedBackup};
use pannier_state::command::Request;
use pannier_state::objects::{AnyWrite, Write};
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// The pause before the leader reads a site's repository again.
const RETRY: Duration = Duration::from_secs(60);

/// It leaves the error out, because each new text would be a write.
const UNREAD: &str = "the site's repository may have newer backups than those listed, but the leader cannot read it: check the password \
                      and the site's key; the leader's log has the cause";

/// For a snapshot of this cluster: `saved` gets what `current` knows about each repository. Returns whether that has changed it.
pub(crate) fn keep_backup_lists(saved: &mut State, current: &State) -> bool {
    let updated = |known: &Arc<Backups>| {
        let kept = kept_row(saved, known)?;
        let is_changed = saved.object::<Backups>(&known.subject).is_none_or(|row| **row != kept);
        is_changed.then(|| Write::put(kept).into())
    };
    let writes: Vec<AnyWrite> = current.objects::<Backups>().filter_map(updated).collect();
    !writes.is_empty() && saved.apply(saved.index() + 1, &Request { id: 0, command: Command::WriteObjects { writes } }).0.is_ok()
}

/// The row for `saved`, with the list of `known` and at least its retention: an earlier, lower one would delete backups.
fn kept_row(saved: &State, known: &Backups) -> Option<Backups> {
    let volume = volume_of(saved, known);
    let mut row = match saved.object::<Backups>(&known.subject) {
        Some(row) => Backups::clone(row),
        None if volume.is_some() => Backups::new(known.subject, known.repository.clone(), known.tag.clone(), known.settled_at),
        None => return None,
    };
    let created = volume.map(|volume| volume.create_time).unwrap_or_default();
    row.policy = match row.policy.take() {
        Some(policy) => Some(known.guarded_policy(policy, created)),
        None => known.policy.clone(),
    };
    // The node repeats a backup that was in progress, and prunes by the policy of that run.
    if let Some(run) = &mut row.run {
        run.policy = known.guarded_policy(Arc::clone(&run.policy), created);
    }
    row.local.clone_from(&known.local);
    // A row that has never run would accept any retention.
    if row.last_run.is_none() {
        row.last_run.clone_from(&known.last_run);
    }
    if has_same_target(known, &row) {
        // The volume may have gone on in another repository since.
        if let Some(run) = row.run.as_mut().filter(|run| !run.is_restore()) {
            run.repository.clone_from(&known.repository);
        }
        row.repository.clone_from(&known.repository);
        row.earlier.clone_from(&known.earlier);
        row.snapshots.clone_from(&known.snapshots);
        row.verification.clone_from(&known.verification);
    }
    Some(row)
}

fn has_same_repository(a: &Backups, b: &Backups) -> bool {
    a.repository == b.repository && has_same_target(a, b)
}

fn has_same_target(a: &Backups, b: &Backups) -> bool {
    a.target() == b.target()
}

/// For the state of a lost cluster: reads each repository once. One that the leader cannot read keeps its list until its next run.
pub(crate) struct RecoveredLists {
    pending: Vec<BackupSubject>,
    /// The rows that may have gone on in a repository that could not be read.
    postponed: Vec<BackupSubject>,
}

impl Controller for RecoveredLists {
    const NAME: &'static str = "recovered_backup_lists";
    const ON_ERROR: OnError = OnError::RETRY_SOON;

    fn new(server: &Server) -> Self {
        let state = server.store().load();
        let is_recovered = state.nodes().any(|node| node.is_awaited());
        let pending = if is_recovered { state.objects::<Backups>().map(|row| row.subject).collect() } else { Vec::new() };
        Self { pending, postponed: Vec::new() }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        while let Some(subject) = self.pending.last() {
            let state = settled_state(server).await;
            if let Some(row) = state.object::<Backups>(subject) {
                match Box::pin(continued(server, &state, row)).await {
                    Ok(Some(next)) => Box::pin(store(server, row, next)).await?,
                    Ok(None) => Box::pin(store(server, row, refreshed(server, &state, row).await)).await?,
                    Err(error) => {
                        warn!(repository = %row.repository, %error, "cannot look for newer backups in the repository of the site");
                        Box::pin(report_unread(server, row.subject)).await?;
                        self.postponed.push(row.subject);
                    }
                }
            }
            self.pending.pop();
        }
        Ok(())
    }

    async fn wait(&mut self, _: &Server) {
        if self.postponed.is_empty() {
            std::future::pending::<()>().await;
        }
        tokio::time::sleep(RETRY).await;
        self.pending.append(&mut self.postponed);
    }
}

/// The row in its next repository, if the lost cluster has gone on there after it saved its state.
async fn continued(server: &Server, state: &State, row: &Backups) -> Result<Option<Backups>, Failure> {
    let mut switched = scopes::switched(state, row);
    if switched.repository == row.repository {
        return Ok(None);
    }
    let listed = read(server, state, &switched).await?;
    let created = creation_time(state, row);
    if !has_backup_since(&listed, row.newest().map_or(created, |known| known.time.max(created))) {
        return Ok(None);
    }
    switched.set_snapshots(listed);
    Ok(Some(switched))
}

/// The row with what its repository has now.
async fn refreshed(server: &Server, state: &State, row: &Backups) -> Backups {
    let mut next = row.clone();
    match Box::pin(read(server, state, row)).await {
        Ok(listed) if has_backup_since(&listed, creation_time(state, row)) => next.set_snapshots(listed),
        Ok(_) => {}
        Err(error) => warn!(repository = %row.repository, %error, "the list of backups may lack the newest ones"),
    }
    next
}

/// The backups of an earlier volume must stay unlisted, so that the first backup of this one is still refused.
fn creation_time(state: &State, row: &Backups) -> Timestamp {
    volume_of(state, row).map(|volume| volume.create_time).unwrap_or_default()
}

fn has_backup_since(listed: &[SavedBackup], time: Timestamp) -> bool {
    listed.last().is_some_and(|newest| newest.time >= time)
}

async fn report_unread(server: &Server, subject: BackupSubject) -> Result<(), RoundError> {
    let state = server.store().load();
    let Some(row) = state.object::<Backups>(&subject).filter(|row| row.failure.is_none()) else { return Ok(()) };
    let failure = Some(BackupFailure { message: UNREAD.into(), at: Timestamp::now(), count: 0 });
    let row = Backups { failure, ..Backups::clone(row) };
    write(server, &state, row).await.map_err(|error| RoundError::new("cannot record that a repository is unreadable", error))
}

/// A repository that does not exist has no backups.
async fn read(server: &Server, state: &State, row: &Backups) -> Result<Vec<SavedBackup>, Failure> {
    let Some(policy) = &row.policy else { return Ok(Vec::new()) };
    let secrets = match volume_of(state, row) {
        Some(volume) => secrets::of_repository(server, state, &volume.namespace, policy, &row.repository, None)?,
        None => secrets::of_cluster(server, row).ok_or("this server cannot decrypt the password")?,
    };
    let access = RepositoryAccess::new(policy, row.repository.clone(), secrets);
    let outcome = run_worker(&WorkerRequest { access, task: WorkerTask::List }).await?;
    outcome.snapshots.ok_or_else(|| outcome.error.unwrap_or_default().to_string().into())
}

async fn store(server: &Server, before: &Backups, next: Backups) -> Result<(), RoundError> {
    let state = server.store().load();
    // A run that has ended meanwhile knows better.
    let is_unchanged = |row: &&Arc<Backups>| has_same_repository(row, before) && row.snapshots == before.snapshots;
    let Some(row) = state.object::<Backups>(&before.subject).filter(is_unchanged) else { return Ok(()) };
    let failure = row.failure.clone().filter(|failure| *failure.message != *UNREAD);
    // A run in progress records its outcome only for the repository with which it began.
    if (next == *before && failure == row.failure) || (row.run.is_some() && next.repository != row.repository) {
        return Ok(());
    }
    let row = Backups { repository: next.repository, snapshots: next.snapshots, earlier: next.earlier, failure, ..Backups::clone(row) };
    write(server, &state, row).await.map_err(|error| RoundError::new("cannot record the list of backups", error))
}
