//! Stops and starts the installed agent for a command that changes its data directory.

use std::path::Path;
use std::time::Duration;

use crate::error::InstallError;
use crate::machine::{Machine, Manager};
use crate::root::Root;
use crate::service::{self, Agent, Status};

const START_TIMEOUT: Duration = Duration::from_secs(60);

pub struct InstalledService {
    manager: Manager,
    agent: Agent,
}

impl InstalledService {
    /// `None` if this machine has no installed agent with this data directory.
    #[must_use]
    pub fn with_data_dir(data_dir: &Path) -> Option<Self> {
        let machine = Machine::detect(&Root::new(Path::new("/")), None).ok()?;
        let agent = Agent { program: machine.installed_program(), data_dir: machine.config.data_dir() };
        (machine.settings.is_some() && agent.data_dir == data_dir).then_some(Self { manager: machine.manager, agent })
    }

    /// Stops the agent, but not its tasks. Returns whether it was running.
    ///
    /// # Errors
    /// The service manager cannot be asked.
    pub fn stop(&self) -> Result<bool, InstallError> {
        let status = Status::query(self.manager)?;
        service::stop(self.manager);
        Ok(status != Status::Inactive)
    }

    /// Undoes [`Self::stop`].
    pub fn resume(&self, was_running: bool) {
        service::restore(self.manager, was_running);
    }

    /// # Errors
    /// The agent does not become ready.
    pub async fn start(&self) -> Result<(), InstallError> {
        service::start(self.manager, &self.agent, START_TIMEOUT).await.map_err(|error| match error {
            InstallError::Refused { reason } | InstallError::NotReady { log: reason, .. } => InstallError::NotRestarted { reason },
            other => other,
        })
    }
}
