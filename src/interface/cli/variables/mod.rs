//! `var ...`: variables, which jobs read in templates.

mod format;
mod get;
mod init;
mod list;
mod lock;
mod purge;
mod put;
mod site_check;
mod site_delay;
mod spec;

use anyhow::anyhow;
use clap::Subcommand;

pub use self::put::value_of;
use super::exit::Outcome;
use super::time;
use pannier_wire::types::variable::Variable;

#[derive(Subcommand)]
pub enum VarCommand {
    Put(put::PutArgs),
    Get(get::GetArgs),
    List(list::ListArgs),
    Lock(lock::LockArgs),
    Purge(purge::PurgeArgs),
    Init(init::InitArgs),
}

impl VarCommand {
    /// Whether the command handles Ctrl-C itself. `var lock` leaves it to its child process.
    pub fn handles_interrupts(&self) -> bool {
        matches!(self, Self::Lock(_))
    }

    pub async fn run(self) -> Outcome {
        match self {
            Self::Put(args) => args.run().await,
            Self::Get(args) => args.run().await,
            Self::List(args) => args.run().await,
            Self::Lock(args) => args.run().await,
            Self::Purge(args) => args.run().await,
            Self::Init(args) => args.run(),
        }
    }
}

/// The error for a write that failed because of a lock or a check-and-set conflict. `advice` names the other ways past the latter.
fn conflict(expected: Option<u64>, present: &Variable, advice: &str) -> anyhow::Error {
    let Some(expected) = expected else { return anyhow!("the variable {:?} is locked by somebody else", present.path) };
    if present.modify_index == 0 {
        return anyhow!("Check-and-Set conflict: there is no variable {:?}, and index {expected} was expected", present.path);
    }
    if expected == 0 && !crate::nomad::is_active() {
        return anyhow!("the variable {:?} exists. {advice}", present.path);
    }
    anyhow!(
        "Check-and-Set conflict: the variable {:?} was last changed at index {} ({}), and {expected} was expected.\n\
         {advice}, or -check-index={}",
        present.path,
        present.modify_index,
        time::at(present.modify_time),
        present.modify_index
    )
}
