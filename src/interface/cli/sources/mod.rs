//! `source ...`: directories in Git repositories that the cluster applies.

mod releases;
mod render;
mod sent_files;
mod settings;

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, show};
use crate::style::printable;
use pannier_model::actor::ActorKind;
use pannier_model::source::SyncOptions;
use pannier_util::clock::Timestamp;
use pannier_wire::types::source::{Source, SourceRequest};
use settings::SettingsArgs;

#[derive(Subcommand)]
pub enum SourceCommand {
    /// Apply a directory of a Git repository now, and again after each push
    #[command(mut_arg("url", |url| url.required(true)), after_help = "\
Each sync has the rights of your token. The command waits for the first one; its exit codes are those of `source sync`.

Examples:
  pannier source create shop -url https://example.org/team/shop.git -path deploy
  pannier var put sources/shop ssh_key=@deploy-key known_hosts=@known_hosts
  pannier source create shop -url git@example.org:team/shop.git -path deploy -credentials sources/shop -prune
  pannier source create try -url https://example.org/team/shop.git -previews 'feature/*' -preview-domain try.example.org")]
    Create(Box<WriteArgs>),
    /// Change some settings of a source, and sync it
    #[command(after_help = "\
Other settings stay as they are, and an empty value removes one. From now on, each sync has the rights of your token.

Examples:
  pannier source update shop -tag v2
  pannier source update shop -prune=false -signers ''")]
    Update(Box<WriteArgs>),
    List(ListArgs),
    /// Show the commit of a source, why it fails, and the drift of each job
    #[command(after_help = "Examples:\n  pannier source status shop\n  pannier source status -json shop")]
    Status(NameArgs),
    Sync(SyncArgs),
    /// Stop syncing a source; its jobs keep running
    #[command(after_help = "Examples:\n  pannier source pause shop")]
    Pause(NameArgs),
    /// Sync a paused source again
    #[command(after_help = "Examples:\n  pannier source resume shop")]
    Resume(NameArgs),
    /// Delete a source; its jobs keep running, but previews are removed
    #[command(after_help = "Examples:\n  pannier source delete shop")]
    Delete(NameArgs),
}

#[derive(Args)]
pub struct NameArgs {
    /// Name of the source
    name: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Args)]
pub struct WriteArgs {
    #[command(flatten)]
    settings: SettingsArgs,
    /// Also pause the source, so that nothing is applied yet
    #[arg(long)]
    paused: bool,
    /// Do not wait for the sync
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    source: NameArgs,
}

/// List the sources with their commits
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier source list\n  pannier source list -namespace shop -json")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Poll the repository now, apply what differs, and show the result
#[derive(Args)]
#[command(after_help = "\
Exit codes:
  0  the commit is applied; `pannier job status` shows how its deployments go
  1  the sync has failed, or a release of a Compose project has
  2  the sync takes long, and goes on

Examples:
  pannier source sync shop
  pannier source sync -force shop
  pannier source sync -switch-volumes shop")]
pub struct SyncArgs {
    /// Accept an older commit, and also apply the files of drifted and rolled-back jobs
    #[arg(long)]
    force: bool,
    /// Let jobs start on empty or other volumes in place of volumes with data, which are kept
    #[arg(long = "switch-volumes")]
    start_empty: bool,
    #[command(flatten)]
    source: NameArgs,
}

impl SourceCommand {
    pub async fn run(self) -> Outcome {
        let (is_update, is_pause) = (matches!(self, Self::Update(_)), matches!(self, Self::Pause(_)));
        match self {
            Self::Create(args) | Self::Update(args) => return args.run(is_update).await,
            Self::Sync(SyncArgs { force, start_empty, source }) => {
                return source.sync(&source.connection.open()?, SyncOptions { force, start_empty, ..SyncOptions::default() }).await;
            }
            Self::List(args) => {
                let session = args.connection.open()?;
                let namespace = args.connection.namespace_flag();
                let mut sources = session.client.sources().await?;
                sources.retain(|source| matches!(namespace, "" | "*") || source.settings.namespace == namespace);
                show(args.json, &sources, || render::list(&sources, session.style, Timestamp::now()))?;
            }
            Self::Status(args) => {
                let session = args.connection.open()?;
                let source = session.client.source(&args.name).await?;
                args.show(&session, &source)?;
                if !args.json {
                    Box::pin(sent_files::print_warnings(&session.client, &source, Duration::ZERO)).await?;
                    let unfinished = Box::pin(releases::unfinished(&session.client, &source)).await?;
                    // The notes of the source have the rollbacks.
                    for release in unfinished.iter().filter(|release| release.rollback.is_none()) {
                        note(&releases::sentence(release));
                    }
                }
            }
            Self::Pause(args) | Self::Resume(args) => {
                let source = args.connection.open()?.client.pause_source(&args.name, is_pause).await?;
                let effect = if is_pause { "is paused. Its jobs keep running" } else { "is synced again" };
                show(args.json, &source, || format!("The source {} {effect}.", args.name))?;
            }
            Self::Delete(args) => {
                let client = args.connection.open()?.client;
                let effect = client.source(&args.name).await?.effect_of_deletion();
                client.delete_source(&args.name).await?;
                let deleted = serde_json::json!({"Name": args.name, "Deleted": true});
                show(args.json, &deleted, || format!("Deleted the source {}. {effect}", args.name))?;
            }
        }
        Ok(Exit::Ok)
    }
}

impl WriteArgs {
    async fn run(self, is_update: bool) -> Outcome {
        let Self { settings, paused, detach, source: args } = self;
        let session = args.connection.open()?;
        let mut request = SourceRequest { replace: is_update, paused, ..SourceRequest::default() };
        let mut is_for_root = true;
        if is_update {
            let earlier = session.client.source(&args.name).await?;
            // Another user may have chosen the URL, so an update does not give root's rights unasked.
            is_for_root = earlier.owner.is_some_and(|owner| owner.kind == ActorKind::Root.name());
            request.settings = earlier.settings;
            let (asked, stored) = (args.connection.namespace_flag(), &request.settings.namespace);
            if !asked.is_empty() && asked != stored {
                bail!("the source is in the namespace {stored:?}, which cannot be changed: delete it, and create it in the other one");
            }
        }
        settings.apply_to(&mut request.settings)?;
        // Over loopback, root counts as a member of the group `pannier`, and its source could not read variables.
        let root = if is_for_root { Box::pin(session.client.of_root()).await } else { None };
        let source = match root.as_ref().unwrap_or(&session.client).put_source(&args.name, &request).await {
            // The socket of a node allows no writes.
            Err(error) if root.is_some() && error.is_denied() => session.client.put_source(&args.name, &request).await?,
            outcome => outcome?,
        };
        if !source.warnings.is_empty() {
            note(&format!("Warning: {}", printable(&source.warnings)));
        }
        if !args.json {
            print(&format!("{} the source {}.\n\n", if is_update { "Updated" } else { "Created" }, args.name))?;
        }
        if detach || source.paused {
            args.show(&session, &source)?;
            return Ok(Exit::Ok);
        }
        args.sync(&session, SyncOptions::default()).await
    }
}

impl NameArgs {
    fn show(&self, session: &Session, source: &Source) -> Result<()> {
        show(self.json, source, || render::status(source, session.style, Timestamp::now()))
    }

    async fn sync(&self, session: &Session, options: SyncOptions) -> Outcome {
        let name = &self.name;
        let source = session.client.sync_source(name, options).await?;
        let source = Box::pin(releases::await_repair(&session.client, source)).await?;
        self.show(session, &source)?;
        if source.syncing {
            note(&format!("The sync has not ended yet. `pannier source status {name}` will show its result."));
            return Ok(Exit::NotAchieved);
        }
        if source.failure.is_some() {
            bail!("the sync has failed, and each poll tries again; correct the files, or the settings with `pannier source update {name}`");
        }
        Box::pin(sent_files::print_warnings(&session.client, &source, sent_files::START_TIME)).await?;
        let unfinished = Box::pin(releases::unfinished(&session.client, &source)).await?;
        unfinished.iter().for_each(|release| note(&releases::sentence(release)));
        if unfinished.iter().any(|release| release.failure.is_some()) {
            bail!(
                "the commit is not deployed; push a correction, or try again with `pannier source sync -force {name}`. A crashed service \
                 that does not restart needs `pannier compose start SERVICE`"
            );
        }
        if releases::has_failed(&source) {
            if unfinished.is_empty() {
                bail!("a release has failed; `pannier compose history -p PROJECT` shows why");
            }
            return Ok(Exit::NotAchieved);
        }
        Ok(Exit::Ok)
    }
}
