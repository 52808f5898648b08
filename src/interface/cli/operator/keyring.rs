//! `operator root keyring ...`: the keys that variables are encrypted with.

use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::table::Table;
use crate::time;
use pannier_wire::types::variable::RootKey;

#[derive(Subcommand)]
pub enum RootCommand {
    /// Show and replace the keys that encrypt variables and sign identities
    #[command(subcommand, after_help = "Examples:\n  pannier operator root keyring list")]
    Keyring(KeyringCommand),
}

#[derive(Subcommand)]
pub enum KeyringCommand {
    List(ListArgs),
    Rotate(RotateArgs),
    Remove(RemoveArgs),
}

impl RootCommand {
    pub async fn run(self) -> Outcome {
        let Self::Keyring(command) = self;
        match command {
            KeyringCommand::List(args) => args.run().await,
            KeyringCommand::Rotate(args) => args.run().await,
            KeyringCommand::Remove(args) => args.run().await,
        }
    }
}

/// List the encryption keys, the active one first
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier operator root keyring list")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let keys = session.client.root_keys().await?;
        show(self.json, &keys, || table(&keys).render_or("No keys", session.style))?;
        Ok(Exit::Ok)
    }
}

/// Create new keys to encrypt variables and to sign workload identities
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier operator root keyring rotate\n  pannier operator root keyring rotate -full")]
pub struct RotateArgs {
    /// Also encrypt the existing variables with the new key. Afterwards, the old keys can be removed
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RotateArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let key = session.client.rotate_root_key(self.full).await?;
        print(&table(&[key]).render(session.style))?;
        Ok(Exit::Ok)
    }
}

/// Delete a key that no variable is encrypted with
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier operator root keyring remove 0a1b2c3d-0000-4000-8000-000000000000")]
pub struct RemoveArgs {
    /// Id of the key
    #[arg(value_name = "KEY")]
    key: String,
    #[command(flatten)]
    connection: Connection,
}

impl RemoveArgs {
    async fn run(self) -> Outcome {
        self.connection.open()?.client.remove_root_key(&self.key).await?;
        print(&format!("Removed root key {}", self.key))?;
        Ok(Exit::Ok)
    }
}

fn table(keys: &[RootKey]) -> Table {
    let mut table = Table::new(["Key", "State", "Create Time"]);
    for key in keys {
        table.row([key.key_id.as_str().into(), key.state.as_str().into(), time::at(key.create_time).into()]);
    }
    table
}
