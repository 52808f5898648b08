//! `alloc signal`: send a signal to tasks.

use clap::Args;

use super::task;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::local_view::Scope;
use pannier_wire::types::allocation::AllocationSignalRequest;

/// Send a signal to an allocation's tasks
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier alloc signal -s HUP 0a1b2c3d
  pannier alloc signal -s SIGUSR1 0a1b2c3d web")]
pub struct SignalArgs {
    /// Id of the allocation, or the beginning of it
    #[arg(value_name = "ALLOCATION")]
    allocation: String,
    /// Name of the task [default: all tasks]
    #[arg(value_name = "TASK")]
    task_argument: Option<String>,
    /// Name of the task
    #[arg(long, value_name = "TASK", conflicts_with = "task_argument")]
    task: Option<String>,
    /// The signal's name, with or without SIG
    #[arg(short = 's', value_name = "SIGNAL", default_value = "SIGKILL")]
    signal: String,
    #[command(flatten)]
    connection: Connection,
}

impl SignalArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?.or_local_view(Scope::Local).await;
        let allocation = task::allocation(&session, &self.allocation, false).await?;
        let task = match self.task.or(self.task_argument) {
            Some(name) => task::task(&allocation, Some(&name))?,
            None => String::new(),
        };
        session.client.signal_allocation(&allocation.id, &AllocationSignalRequest { task, signal: self.signal }).await?;
        Ok(Exit::Ok)
    }
}
