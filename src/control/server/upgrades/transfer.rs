//! Follows the download of a node, lets it install the program, and waits for its restart. A node that cannot download gets an upload.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::decision::Outcome;
use super::nodes::{AgentPrograms, DownloadState, NoProgram, RunningProgram, TransferError};
use crate::Server;
use crate::transfers::TransferSubject;
use pannier_model::agent_upgrade::UpgradeStep;
use pannier_model::{NodeId, Text};
use pannier_util::clock::Timestamp;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The questions about a long download become rarer, because they use the same link.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// A node that has received a whole program tries it for at most 20 s, and then restarts. So a node that stays ready with its earlier
/// program for this long has not received it.
const INSTALLATION_TIME: Duration = Duration::from_secs(30);

/// In characters. Texts of nodes are stored in the state.
const MAX_TEXT: usize = 300;

pub struct Transfer {
    pub server: Arc<Server>,
    pub agents: Arc<dyn AgentPrograms>,
    pub node: NodeId,
    /// The node's version at the start of the upgrade.
    pub version: Text,
    pub processor: Text,
    pub checksum: Text,
    pub program: PathBuf,
    pub timeout: Duration,
    /// The start of the upgrade.
    pub order: Timestamp,
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.server.end_transfer(self.node, &TransferSubject::Program);
    }
}

impl Transfer {
    pub async fn run(self, step: UpgradeStep) -> Outcome {
        match step {
            UpgradeStep::Waiting(_) => self.follow_download().await,
            UpgradeStep::Sending => self.install().await,
            _ => await_restart(&*self.agents, self.node, &self.checksum, self.timeout, step == UpgradeStep::Restarting).await,
        }
    }

    /// The node goes on by itself if this ends early.
    async fn follow_download(&self) -> Outcome {
        let began = Instant::now();
        loop {
            let program = match self.program_to_replace().await {
                Ok(program) => program,
                Err(outcome) => return outcome,
            };
            match self.download_of(&program) {
                Some(DownloadState::Running { bytes, total }) => {
                    self.server.note_transfer(self.node, TransferSubject::Program, *bytes, *total);
                }
                Some(DownloadState::Complete) => return Outcome::Prepared,
                Some(DownloadState::Failed(cause)) => return Outcome::Failed(short(cause)),
                None if !program.can_download => return Outcome::Prepared,
                None => match timeout(RESPONSE_TIMEOUT, self.agents.start_download(self.node, &self.checksum, self.order)).await {
                    Ok(Ok(())) => self.server.note_transfer(self.node, TransferSubject::Program, 0, 0),
                    Ok(Err(TransferError::Refused(cause))) => return Outcome::Failed(short(&cause)),
                    Ok(Err(TransferError::Interrupted(_))) | Err(_) => return Outcome::Away,
                },
            }
            sleep((began.elapsed() / 4).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
        }
    }

    async fn install(&self) -> Outcome {
        let program = match self.program_to_replace().await {
            Ok(program) => program,
            Err(outcome) => return outcome,
        };
        let is_downloaded = self.download_of(&program) == Some(&DownloadState::Complete);
        let installed = if is_downloaded {
            self.agents.install(self.node, &self.checksum).await
        } else if program.can_download {
            // The agent has restarted since its download. It finds the file again at the next order.
            return Outcome::Away;
        } else {
            self.agents.send(self.node, &self.checksum, &self.program).await
        };
        match installed {
            Ok(()) => Outcome::Installed,
            Err(TransferError::Refused(cause)) if is_downloaded => Outcome::Failed(short(&cause)),
            Err(TransferError::Refused(cause)) => Outcome::UploadRefused(short(&cause)),
            Err(TransferError::Interrupted(error)) => Outcome::Interrupted(short(&error)),
        }
    }

    /// The error says why the node gets no program now.
    async fn program_to_replace(&self) -> Result<RunningProgram, Outcome> {
        let program = in_time(self.agents.of_node(self.node)).await.map_err(|error| match error {
            NoProgram::NoResponse => Outcome::Away,
            NoProgram::OlderRelease => Outcome::Skipped("its pannier is too old for that: replace its program and restart it".to_owned()),
        })?;
        without_transfer(&program, &self.checksum, &self.processor, &self.version).map_or(Ok(program), Err)
    }

    fn download_of<'a>(&self, program: &'a RunningProgram) -> Option<&'a DownloadState> {
        program.download.as_ref().filter(|(order, _)| *order == self.order).map(|(_, state)| state)
    }
}

/// A node that has installed the program keeps its turn while it is silent. Only its return tells a lost link from a program that cuts
/// nodes off, and such a program must not reach further ones.
async fn await_restart(agents: &dyn AgentPrograms, node: NodeId, checksum: &str, limit: Duration, is_installed: bool) -> Outcome {
    let mut deadline = Instant::now() + limit;
    let mut ready_since = Instant::now();
    loop {
        sleep(POLL_INTERVAL).await;
        let is_late = Instant::now() >= deadline;
        let response = in_time(agents.of_node(node)).await.ok();
        if response.as_ref().is_none_or(|program| !program.ready) {
            ready_since = Instant::now();
        }
        match response {
            Some(program) if program.sha256 == checksum && program.ready => return Outcome::Upgraded,
            // Without an installation, the reason can be that of an earlier upgrade.
            Some(program) if is_installed && !program.taken_back.is_empty() => return after_rollback(&program),
            Some(_) if !is_installed && ready_since.elapsed() >= INSTALLATION_TIME => return Outcome::NotInstalled,
            None if is_installed => deadline = Instant::now() + limit,
            _ if !is_late => {}
            Some(_) if is_installed => return Outcome::Failed(format!("it was not ready after {} seconds", limit.as_secs())),
            Some(_) => return Outcome::NotInstalled,
            None => return Outcome::Away,
        }
    }
}

fn after_rollback(program: &RunningProgram) -> Outcome {
    if program.was_offline {
        return Outcome::Away;
    }
    Outcome::Failed(format!("it runs its earlier program again: {}", short(&program.taken_back)))
}

/// `None` if the node needs the program, and may get it. `version` is the one that it had at the start of the upgrade.
fn without_transfer(program: &RunningProgram, checksum: &str, processor: &str, version: &str) -> Option<Outcome> {
    if !program.ready {
        Some(Outcome::Away)
    } else if program.sha256 == checksum {
        Some(Outcome::Upgraded)
    } else if program.processor != processor {
        Some(Outcome::Skipped(format!("it needs a program for {}", short(&program.processor))))
    } else if program.version != version {
        Some(Outcome::Skipped(format!("it was changed to {} after this upgrade began", short(&program.version))))
    } else {
        (!program.problem.is_empty()).then(|| Outcome::Skipped(short(&program.problem)))
    }
}

pub async fn in_time(question: BoxFuture<'_, Result<RunningProgram, NoProgram>>) -> Result<RunningProgram, NoProgram> {
    timeout(RESPONSE_TIMEOUT, question).await.unwrap_or(Err(NoProgram::NoResponse))
}

fn short(text: &str) -> String {
    text.trim().chars().take(MAX_TEXT).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_is_no_failure_if_the_earlier_program_was_offline_too() {
        let program = RunningProgram { taken_back: "it was not ready".to_owned(), ..RunningProgram::default() };
        assert!(matches!(after_rollback(&program), Outcome::Failed(cause) if cause.ends_with("it was not ready")));
        assert_eq!(after_rollback(&RunningProgram { was_offline: true, ..program }), Outcome::Away);
    }

    #[test]
    fn a_node_that_was_changed_by_hand_or_has_another_processor_gets_no_program() {
        let outcome = |sha256: &str, processor: &str, version: &str| {
            let (sha256, processor, version) = (sha256.to_owned(), processor.to_owned(), version.to_owned());
            without_transfer(
                &RunningProgram { sha256, processor, version, ready: true, ..RunningProgram::default() },
                "new",
                "x86_64",
                "0.13.0",
            )
        };
        assert_eq!(outcome("old", "x86_64", "0.13.0"), None);
        assert_eq!(outcome("new", "x86_64", "0.14.0"), Some(Outcome::Upgraded));
        assert!(matches!(outcome("newer", "x86_64", "0.15.0"), Some(Outcome::Skipped(why)) if why.contains("changed to 0.15.0")));
        assert!(matches!(outcome("old", "aarch64", "0.13.0"), Some(Outcome::Skipped(why)) if why.contains("aarch64")));
    }
}
