//! `volume create` and `volume register`.

use anyhow::bail;
use clap::Args;

use super::{find, status};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::specification;
use pannier_wire::types::volume::HostVolume;

/// Create a volume from a specification, or enlarge one
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume init && pannier volume create volume.hcl
  pannier volume create -id shop-db larger.hcl")]
pub struct CreateArgs {
    /// Do not wait for a slow node
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    common: Common,
}

/// Make an existing directory of a node a volume
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume register photos.hcl")]
pub struct RegisterArgs {
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
struct Common {
    /// The specification; `-` for standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// Change the volume with this name or id
    #[arg(long, value_name = "VOLUME")]
    id: Option<String>,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl CreateArgs {
    pub async fn run(self) -> Outcome {
        self.common.run(false, self.detach).await
    }
}

impl RegisterArgs {
    pub async fn run(self) -> Outcome {
        self.common.run(true, false).await
    }
}

impl Common {
    async fn run(self, registers: bool, detach: bool) -> Outcome {
        let mut session = self.connection.open()?;
        let mut wanted: HostVolume = specification::read(&self.file, false)?;
        if !wanted.namespace.is_empty() {
            session.client = session.client.in_namespace(&wanted.namespace);
        }
        if let Some(name) = &self.id {
            let found = find(&session, name).await?.volume;
            (wanted.id, wanted.namespace) = (found.id, found.namespace);
        }
        let verb = match (wanted.id.is_empty(), registers) {
            (false, _) => "Updated",
            (true, true) => "Registered",
            (true, false) => "Created",
        };
        let response = if registers { session.client.register_volume(wanted).await? } else { session.client.create_volume(wanted).await? };
        response.warnings.lines().for_each(|warning| note(&format!("Warning: {warning}")));
        let volume = if detach { response.volume } else { ready(&session, response.volume).await? };
        let facts = || status::facts(&volume, self.verbose).render(session.style);
        show(self.json, &volume, || format!("{verb} host volume {} with ID {}\n\n{}", volume.name, volume.id, facts()))?;
        Ok(Exit::Ok)
    }
}

async fn ready(session: &Session, mut volume: HostVolume) -> anyhow::Result<HostVolume> {
    let client = session.client.in_namespace(&volume.namespace);
    let mut index = 0;
    while volume.state == "pending" {
        if index == 0 {
            note(&format!("Waiting for the node {} to make the volume {}", volume.node_name, volume.id));
        }
        let response = client.volume(&volume.id, index).await?;
        (index, volume) = (response.index, response.value);
    }
    if !volume.problem.is_empty() {
        bail!("the volume {} is unavailable: {}", volume.id, volume.problem);
    }
    Ok(volume)
}
