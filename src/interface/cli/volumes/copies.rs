//! `volume copies`, `volume adopt` and `volume discard`.

use anyhow::bail;
use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{print, show};
use crate::stdin;
use crate::table::Table;
use pannier_wire::types::volume_copy::{AdoptRequest, CopyState, VolumeCopy};

/// List the copies of volumes on the nodes' disks
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume copies
  pannier volume copies -json shop-db")]
pub struct CopiesArgs {
    /// Name or id of the volume; all volumes without it
    #[arg(value_name = "VOLUME")]
    volume: Option<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl CopiesArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let copies = match &self.volume {
            Some(name) => matching(&session, name).await?,
            None => session.client.list_volume_copies().await?,
        };
        show(self.json, &copies, || table(&copies, &session).render_or("No copies", session.style))?;
        Ok(Exit::Ok)
    }
}

/// Use a copy of a volume that a node has on its disk
///
/// After the restore of an older state, this brings back the newest data. With the id of a copy, it can also undo the restore of a backup.
/// It removes nothing.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume adopt shop-db
  pannier volume adopt 5e1f20aa-57-9c41d0b2
  pannier volume adopt -as shop-db-old 5e1f20aa-0-9c41d0b2")]
pub struct AdoptArgs {
    /// Name of a volume, for its newest copy; or the id of a copy
    #[arg(value_name = "VOLUME|COPY")]
    copy: String,
    /// Another name for a volume that the cluster does not know
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Use this copy even if a node reports newer data
    #[arg(long)]
    force: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl AdoptArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let copies = matching(&session, &self.copy).await?;
        let newest: Vec<&VolumeCopy> = copies.iter().filter(|copy| copy.state == CopyState::Newest).collect();
        let list = || table(&copies, &session).render(session.style);
        let copy = match (copies.iter().find(|copy| copy.id == self.copy), &newest[..]) {
            (Some(copy), _) | (None, &[copy]) => copy,
            (None, []) => bail!("no node reports newer data of {:?}; to use another copy, give its id:\n{}", self.copy, list()),
            (None, _) => bail!("{} volumes had the name {:?}; give the id of a copy:\n{}", newest.len(), self.copy, list()),
        };
        if copy.state == CopyState::InUse {
            bail!("volume {} has this copy already", copy.name);
        }
        let all = session.client.list_volume_copies().await?;
        let is_newer = |other: &&VolumeCopy| other.volume_id == copy.volume_id && other.state == CopyState::Newest;
        if let Some(newer) = all.iter().find(is_newer).filter(|_| !self.force && copy.state != CopyState::Newest) {
            bail!("{} has newer data: adopt the copy {} instead, or add -force to use the older data", newer.node_name, newer.id);
        }
        let adopted = session.client.in_namespace(&copy.namespace).adopt_volume_copy(&copy.id, &AdoptRequest { name: self.name }).await?;
        show(self.json, &adopted, || {
            let volume = &adopted.volume;
            let mut lines = vec![format!("Volume {} now uses {} on {}.", volume.name, volume.host_path, volume.node_name)];
            lines.extend(
                adopted.renamed.iter().map(|name| format!("The volume that had this name keeps its data, and is now called {name}.")),
            );
            lines.extend((!volume.problem.is_empty()).then(|| format!("It is still unavailable: {}", volume.problem)));
            lines.join("\n")
        })?;
        Ok(Exit::Ok)
    }
}

/// Give up a copy of a volume that is not in use. It is removed after a day
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume copies shop-db
  pannier volume discard 5e1f20aa-0-9c41d0b2")]
pub struct DiscardArgs {
    /// Id of the copy
    #[arg(value_name = "COPY")]
    copy: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

impl DiscardArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let copies = matching(&session, &self.copy).await?;
        let Some(copy) = copies.iter().find(|copy| copy.id == self.copy) else {
            bail!("give the id of one copy:\n{}", table(&copies, &session).render(session.style))
        };
        let place = format!("{} on {}", copy.path, copy.node_name);
        if !self.yes {
            let warning = if copy.state == CopyState::Newest { "This copy has the volume's newest data. " } else { "" };
            match stdin::ask(&format!("{warning}Discard {place}?")).await? {
                Some(true) => {}
                Some(false) => return Ok(Exit::Ok),
                None => bail!("there is no terminal to confirm this: add -yes to discard {place}"),
            }
        }
        session.client.in_namespace(&copy.namespace).discard_volume_copy(&copy.id).await?;
        print(&format!("Discarded {place}. If pannier itself stores it, it can be adopted for a day, and is then removed."))?;
        Ok(Exit::Ok)
    }
}

/// Whether `name` is the id of the copy, or the name or the beginning of the id of its volume.
pub(super) fn has_name(copy: &VolumeCopy, name: &str) -> bool {
    copy.id == name || copy.name == name || (name.len() >= super::MIN_PREFIX_LENGTH && copy.volume_id.starts_with(name))
}

async fn matching(session: &Session, name: &str) -> anyhow::Result<Vec<VolumeCopy>> {
    let mut copies = session.client.list_volume_copies().await?;
    let is_name = copies.iter().any(|copy| copy.name == name);
    copies.retain(|copy| if is_name { copy.name == name } else { has_name(copy, name) });
    if copies.is_empty() {
        bail!("no node reports a copy of {name:?}: `pannier volume copies -namespace '*'` lists all");
    }
    Ok(copies)
}

pub(super) fn table(copies: &[VolumeCopy], session: &Session) -> Table {
    let mut table = Table::new(["Copy", "Volume", "Node", "Generation", "State", "Path"]);
    for copy in copies {
        let VolumeCopy { id, name, node_name, generation, path, .. } = copy;
        table.row([id.into(), name.into(), node_name.into(), generation.to_string().into(), copy.state_name().into(), path.into()]);
    }
    if session.client.namespace() == Some("*") {
        table.column("Namespace", copies.iter().map(|copy| (&copy.namespace).into()));
    }
    if copies.iter().any(|copy| copy.copied_at.is_some()) {
        table.column("Copied", copies.iter().map(|copy| crate::time::at_text(copy.copied_at.as_deref()).into()));
    }
    table
}
