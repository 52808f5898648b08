//! `job action`: run a command that a job's task defines.

use clap::{ArgAction, Args};

use crate::allocations::exec::{attach, escape_character, switch};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::resolve;
use crate::table::Table;
use crate::terminal::Stream;

/// Run an action of a job's task inside it, or list the actions
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job action -job web
  pannier job action -job web clear-cache
  pannier job action -job web -group api -task app migrate")]
pub struct ActionArgs {
    /// Name of the action; without it, all actions are listed
    #[arg(value_name = "ACTION")]
    action: Option<String>,
    /// Id of the job, or the beginning of it
    #[arg(long, value_name = "JOB")]
    job: String,
    /// Id of the allocation [default: any running one that has the action]
    #[arg(long, value_name = "ALLOCATION")]
    alloc: Option<String>,
    /// The group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// The task
    #[arg(long, value_name = "TASK")]
    task: Option<String>,
    /// Pass standard input to the command
    #[arg(short = 'i', value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set, value_parser = switch)]
    interactive: Option<bool>,
    /// Allocate a terminal for the command [default: true in a terminal]
    #[arg(short = 't', value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", action = ArgAction::Set, value_parser = switch)]
    tty: Option<bool>,
    /// Escape character, as for `alloc exec`
    #[arg(short = 'e', value_name = "CHARACTER", default_value = "~")]
    escape: String,
    #[command(flatten)]
    connection: Connection,
}

impl ActionArgs {
    pub async fn run(self) -> Outcome {
        let escape = escape_character(&self.escape)?;
        let session = self.connection.open()?;
        let resolve::JobTarget { client, id } = resolve::job(&session, &self.job).await?;
        let Some(action) = &self.action else {
            let mut table = Table::new(["Action", "Task Group", "Task"]);
            for row in client.job_actions(&id).await? {
                table.row([row.name.into(), row.task_group_name.into(), row.task_name.into()]);
            }
            print(&table.render_or("The job has no actions", session.style))?;
            return Ok(Exit::Ok);
        };
        let is_interactive = self.interactive.unwrap_or(true);
        let has_terminal = self.tty.unwrap_or(is_interactive && Stream::Input.is_terminal() && Stream::Output.is_terminal());
        let alloc = match &self.alloc {
            Some(prefix) => Some(resolve::allocation(&session, prefix).await?),
            None => None,
        };
        let mut query = vec![("action", action.as_str()), ("tty", if has_terminal { "true" } else { "false" })];
        query.extend(alloc.as_deref().map(|id| ("allocID", id)));
        query.extend(self.group.as_deref().map(|group| ("group", group)));
        query.extend(self.task.as_deref().map(|task| ("task", task)));
        let (inputs, outputs) = client.run_action(&id, &query).await?;
        attach(inputs, outputs, is_interactive, has_terminal, escape).await
    }
}
