//! `operator snapshot ...`: the cluster's state as a file.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::nomad;
use crate::output::{note, print, print_json, show};
use crate::stdin;
use crate::stopped_agent::StateReader;
use crate::table::Table;
use pannier_util::atomic_file::{self, Durability, Mode};
use pannier_wire::archive::{self, ArchiveMeta};
use pannier_wire::types::restore_plan::RestorePlan;

#[derive(Subcommand)]
pub enum SnapshotCommand {
    Save(SaveArgs),
    Restore(RestoreArgs),
    Inspect(InspectArgs),
}

impl SnapshotCommand {
    pub async fn run(self, reader: StateReader) -> Outcome {
        match self {
            Self::Save(args) => args.run().await,
            Self::Restore(args) => args.run().await,
            Self::Inspect(args) => args.run(reader),
        }
    }
}

/// Save the cluster's state to a file
///
/// The file contains the whole state except for the cluster's certificates and tokens. It includes secrets that are written in job files, and
/// the keys that sign identities. Protect it like a key.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator snapshot save backup.snap
  pannier operator snapshot save -stale backup.snap")]
pub struct SaveArgs {
    /// File to write; without one, pannier-state-TIME.snap
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Save the state of the connected server, even if there is no leader
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    connection: Connection,
}

impl SaveArgs {
    async fn run(self) -> Outcome {
        let file =
            self.file.unwrap_or_else(|| PathBuf::from(format!("pannier-state-{}.snap", pannier_util::clock::Timestamp::now().seconds())));
        let mut stream = self.connection.open()?.client.save_snapshot(self.stale).await?;
        let mut bytes = Vec::new();
        while let Some(piece) = stream.next().await? {
            bytes.extend_from_slice(&piece);
        }
        // Verify the snapshot before it overwrites an older file.
        let (meta, _) = archive::unpack(&bytes).context("what the agent sent cannot be used")?;
        // A truncated backup is worse than none.
        atomic_file::write(&file, &bytes, Mode::Private, Durability::Synced).with_context(|| format!("cannot write {}", file.display()))?;
        let own = format!("State at index {} written to {} and verified", meta.index, file.display());
        print(nomad::choose(&own, &format!("State file written to {}", file.display())))?;
        Ok(Exit::Ok)
    }
}

/// Replace the cluster's state with the state in a file
///
/// All changes since the file was saved are lost, for instance to jobs and nodes. Nodes stop allocations that are not in the file. The members
/// of the cluster, its tokens and its certificates stay as they are. So does the data of volumes. The command first shows what changes,
/// and on a terminal it asks.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator snapshot restore -dry-run backup.snap
  pannier operator snapshot restore backup.snap")]
pub struct RestoreArgs {
    /// File that `operator snapshot save` wrote
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// With -dry-run: print JSON
    #[arg(long, requires = "dry_run")]
    json: bool,
    /// Restore although instances would start on other nodes, without their sticky disks
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RestoreArgs {
    async fn run(self) -> Outcome {
        let (meta, _, bytes) = read(&self.file)?;
        let client = self.connection.open()?.client;
        let plan = client.plan_restore(bytes.clone()).await;
        if self.dry_run {
            let plan = plan.context("the servers cannot show what would change")?;
            show(self.json, &plan, || describe(&meta, &plan))?;
            return Ok(Exit::Ok);
        }
        // An older server has no plan. Any other error comes again from the restore.
        if let Some(plan) = plan.ok().filter(|_| !nomad::is_active()) {
            note(&describe(&meta, &plan));
        }
        if !self.yes && !nomad::is_active() && stdin::ask("Replace the cluster's state?").await? == Some(false) {
            bail!("the snapshot was not restored");
        }
        if self.force { client.force_snapshot_restore(bytes).await } else { client.restore_snapshot(bytes).await }?;
        print(nomad::choose(&format!("State of index {} restored from {}", meta.index, self.file.display()), "Snapshot Restored"))?;
        Ok(Exit::Ok)
    }
}

fn describe(meta: &ArchiveMeta, plan: &RestorePlan) -> String {
    let mut lines = vec![format!("The state is restored to {}.", crate::time::at_text(Some(&meta.created)))];
    for (title, names) in [
        ("These jobs stop", &plan.stopped_jobs),
        ("These jobs are rolled back to an earlier version, or get new instances", &plan.replaced_jobs),
        ("These jobs start", &plan.started_jobs),
        ("These variables are removed, or get earlier values", &plan.changed_variables),
        ("These volumes keep their newer data, but their jobs wait for `pannier volume adopt NAME`", &plan.volumes_to_adopt),
        ("These sticky disks stay where they are; their instances start empty on any other node", &plan.displaced_disks),
    ] {
        lines.extend((!names.is_empty()).then(|| format!("{title}:")));
        lines.extend(names.iter().map(|name| format!("  {}", name.escape_debug())));
    }
    if *plan == RestorePlan::default() {
        lines.push("No job stops or starts.".to_owned());
    }
    lines.join("\n")
}

/// Verify a snapshot file and show its contents, without an agent
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator snapshot inspect backup.snap
  pannier operator snapshot inspect -json backup.snap")]
pub struct InspectArgs {
    /// File that `operator snapshot save` wrote
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl InspectArgs {
    fn run(self, reader: StateReader) -> Outcome {
        let (meta, state, _) = read(&self.file)?;
        let contents = match (reader.contents)(&state) {
            Ok(contents) => contents,
            Err(reason) => bail!("the state in {} cannot be read: {reason}", self.file.display()),
        };
        if self.json {
            let rows: serde_json::Map<_, _> = contents.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect();
            print_json(&serde_json::json!({"Meta": meta, "Rows": rows}))?;
            return Ok(Exit::Ok);
        }
        let mut table = Table::new(["Created", &meta.created]);
        for (name, value) in
            [("ID", meta.id.clone()), ("Size", meta.size.to_string()), ("Index", meta.index.to_string()), ("Term", meta.term.to_string())]
        {
            table.row([name.into(), value.into()]);
        }
        table.row(["Version".into(), meta.version.to_string().into()]);
        table.row(["Build".into(), (&meta.build).into()]);
        for (name, count) in contents {
            table.row([name.into(), count.to_string().into()]);
        }
        print(&table.render(crate::style::Style::PLAIN))?;
        Ok(Exit::Ok)
    }
}

pub(super) fn read(path: &Path) -> anyhow::Result<(ArchiveMeta, Vec<u8>, Vec<u8>)> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let (meta, state) = archive::unpack(&bytes).with_context(|| format!("{} cannot be used", path.display()))?;
    Ok((meta, state, bytes))
}
