//! Keeps the rows of sites, and carries out their replacements.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;

use super::step::{self, Step};
use super::{rows, write_of};
use crate::controller::{Controller, OnError, RoundError, changed};
use crate::downloads::volumes::for_replacement;
use crate::volumes::moves::is_conflict;
use crate::{Server, ServerError};
use pannier_model::site::{Replacement, Site};
use pannier_model::volume_backup::{BackupSubject, Backups};
use pannier_model::{NodeId, Text, Volume};
use pannier_state::requests::backups::{ChangeBackups, RestoreVolume};
use pannier_state::{Command, State, Table};
use pannier_util::blocking;
use pannier_util::clock::Timestamp;

/// How often a replacement that is blocked is tried again.
const RECHECK: Duration = Duration::from_secs(5);

pub(crate) struct SiteKeeper {
    sites: watch::Receiver<u64>,
    nodes: watch::Receiver<u64>,
    volumes: watch::Receiver<u64>,
    has_open_work: bool,
    /// How long the last round took.
    took: Duration,
}

impl Controller for SiteKeeper {
    const NAME: &'static str = "sites";
    const ON_ERROR: OnError = OnError::RetryAfter(Duration::from_secs(1));

    fn new(server: &Server) -> Self {
        let [sites, nodes, volumes] = [Table::Sites, Table::Nodes, Table::Volumes].map(|table| server.store().watch_table(table));
        Self { sites, nodes, volumes, has_open_work: false, took: Duration::ZERO }
    }

    async fn round(&mut self, server: &Arc<Server>) -> Result<(), RoundError> {
        for table in [&mut self.sites, &mut self.nodes, &mut self.volumes] {
            table.mark_unchanged();
        }
        let state = server.store().load();
        let began = Instant::now();
        let writes = rows::due(&state, Timestamp::now());
        let replaced: Vec<Arc<Site>> = state.objects::<Site>().filter(|site| site.replacement.is_some()).cloned().collect();
        self.has_open_work = !writes.is_empty() || replaced.iter().any(|site| site.replacement.as_ref().is_some_and(has_new_box));
        let mut result = Ok(());
        if !writes.is_empty() {
            result = server.propose(Command::WriteObjects { writes }).await.map(drop);
        }
        for site in replaced {
            result = result.and(Box::pin(advance(server, &site.name)).await);
            result = result.and(Box::pin(order_downloads(server, &site.name)).await);
        }
        self.took = began.elapsed();
        match result {
            // The change that caused the conflict starts another round.
            Err(ServerError::Rejected(rejection)) if is_conflict(&rejection) => Ok(()),
            result => result.map_err(|error| RoundError::new("cannot record the change of a site yet", error)),
        }
    }

    async fn wait(&mut self, _: &Server) {
        // The nodes of a large fleet change all the time. The pause leaves most of the time to other work.
        tokio::time::sleep(self.took.saturating_mul(4).min(RECHECK)).await;
        tokio::select! {
            biased;
            () = changed(&mut self.sites) => {}
            () = changed(&mut self.nodes) => {}
            () = changed(&mut self.volumes), if self.has_open_work => {}
            () = tokio::time::sleep(RECHECK), if self.has_open_work => {}
        }
    }
}

fn has_new_box(replacement: &Replacement) -> bool {
    replacement.new.is_some()
}

/// Takes the next step, and records what prevents it. It reads the state again, because each move needs a number of its own.
async fn advance(server: &Server, name: &str) -> Result<(), ServerError> {
    let state = server.store().load();
    let now = Timestamp::now();
    let Some(site) = state.site(name) else { return Ok(()) };
    let Some(replacement) = &site.replacement else { return Ok(()) };
    let outcome = match blocking::in_place(|| step::next(&state, site, replacement, now)) {
        Step::Write(writes) => match server.propose(Command::WriteObjects { writes }).await {
            Ok(_) => return Ok(()),
            Err(error) => Err(error),
        },
        Step::Move(row) => server.write_move(&state, &row).await.map(drop),
        Step::Restore(volume, node) => restore(server, &state, &volume, node).await,
        Step::Wait(cause) => {
            debug!(site = name, ?cause, "the replacement waits");
            Ok(())
        }
        Step::Blocked(obstacle) => Err(ServerError::Invalid(vec![obstacle.to_string()])),
    };
    let problem: Option<Text> = match outcome {
        Ok(()) => None,
        Err(ServerError::Invalid(problems)) => Some(problems.join("; ").into()),
        Err(ServerError::Rejected(rejection)) if !is_conflict(&rejection) => Some(rejection.to_string().into()),
        Err(error) => return Err(error),
    };
    if problem == replacement.problem {
        return Ok(());
    }
    let next = Site { replacement: Some(Replacement { problem, ..replacement.clone() }), ..Site::clone(site) };
    server.propose(Command::WriteObjects { writes: vec![write_of(next, now)] }).await.map(drop)
}

async fn order_downloads(server: &Server, name: &str) -> Result<(), ServerError> {
    let state = server.store().load();
    let Some(site) = state.site(name) else { return Ok(()) };
    let Some(replacement) = &site.replacement else { return Ok(()) };
    let writes = server.download_writes(&state, for_replacement(&state, site, replacement));
    if writes.is_empty() {
        return Ok(());
    }
    server.propose(Command::WriteObjects { writes }).await.map(drop)
}

async fn restore(server: &Server, state: &State, volume: &Volume, node: NodeId) -> Result<(), ServerError> {
    let row = state.object::<Backups>(&BackupSubject::Volume(volume.id));
    let Some((row, policy)) = row.and_then(|row| Some((row, row.policy.clone()?))) else {
        return Err(ServerError::Invalid(vec![format!("volume {:?} has no backups", volume.name)]));
    };
    let request = RestoreVolume {
        namespace: volume.namespace.clone(),
        replaced: Some(volume.id),
        name: volume.name.clone(),
        node: Some(node),
        capacity: 0,
        policy,
        repository: row.repository_of("").clone(),
        snapshot: Text::default(),
        abandons_node: true,
        local: None,
    };
    Box::pin(server.change_backups(ChangeBackups::Restore(request))).await.map(drop)
}
