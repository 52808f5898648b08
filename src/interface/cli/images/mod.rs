//! `image ...`: the container images of a node, and those that were pushed to the cluster.

mod builder;
mod push;
mod pushed;
pub mod upload;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};

pub use self::builder::{Builder, ImageId};
pub use self::push::checked_name;
use super::connection::{Connection, Session};
use super::exit::{Exit, Outcome};
use super::output::{note, print, print_json};
use super::resolve;
use super::table::Table;
use pannier_client::ClientError;
use pannier_wire::MISSING_NODE_ID;
use pannier_wire::types::images::{ImageImportRequest, NodeImage};

/// Number of characters shown of an image id, as in Docker's lists.
const SHOWN_ID: usize = 12;

#[derive(Subcommand)]
pub enum ImageCommand {
    List(ListArgs),
    Pull(PullArgs),
    Import(ImportArgs),
    Prune(PruneArgs),
    Push(push::PushArgs),
    Delete(pushed::DeleteArgs),
}

impl ImageCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::List(args) => args.run().await,
            Self::Pull(args) => args.run().await,
            Self::Import(args) => args.run().await,
            Self::Prune(args) => args.run().await,
            Self::Push(args) => Box::pin(args.run()).await,
            Self::Delete(args) => Box::pin(args.run()).await,
        }
    }
}

/// The node whose images a command manages.
#[derive(Args)]
struct Target {
    /// Id of the node, or the beginning of it [default: the node of the agent that you are connected to]
    #[arg(long, value_name = "ID")]
    node: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Target {
    async fn open(&self) -> anyhow::Result<(Session, Option<String>)> {
        let session = self.connection.open()?;
        let node = match &self.node {
            Some(node) => Some(resolve::node(&session, node).await?),
            None => None,
        };
        Ok((session, node))
    }
}

/// List a node's images, or the pushed ones
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier image list
  pannier image list -node 0a1b2c3d -json
  pannier image list -pushed")]
pub struct ListArgs {
    /// List the images that were pushed to the namespace
    #[arg(long, conflicts_with = "node")]
    pushed: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

impl ListArgs {
    async fn run(self) -> Outcome {
        let (session, node) = self.target.open().await?;
        if self.pushed {
            return pushed::list(&session, self.json).await;
        }
        let images = match session.client.list_images(node.as_deref()).await {
            Err(ClientError::Status { code: 400, message }) if message.trim() == MISSING_NODE_ID => {
                note("This server runs no node, so these are the pushed images. For those of a node, add -node ID.");
                return pushed::list(&session, self.json).await;
            }
            listed => listed?,
        };
        if self.json {
            print_json(&images)?;
        } else if images.is_empty() {
            print("No images")?;
        } else {
            print(&table(&images).render(session.style))?;
        }
        Ok(Exit::Ok)
    }
}

fn short_id(id: &str) -> &str {
    let id = id.strip_prefix("sha256:").unwrap_or(id);
    id.get(..SHOWN_ID).unwrap_or(id)
}

fn table(images: &[NodeImage]) -> Table {
    let mut table = Table::new(["ID", "Names", "Layers", "In Use"]);
    for image in images {
        // Names with a digest are omitted, because they would fill the line.
        let names: Vec<&str> = image.names.iter().map(String::as_str).filter(|name| !name.contains('@')).collect();
        let names = if names.is_empty() { "<none>".to_owned() } else { names.join(", ") };
        table.row([short_id(&image.id).into(), names.into(), (image.layers as u64).into(), image.in_use.into()]);
    }
    table
}

/// Download an image from its registry before a job needs it
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier image pull redis:7")]
pub struct PullArgs {
    image: String,
    #[command(flatten)]
    target: Target,
}

impl PullArgs {
    async fn run(self) -> Outcome {
        let (session, node) = self.target.open().await?;
        let image = Box::pin(crate::registry::pull(&session.client, node.as_deref(), &self.image, None)).await?;
        print(&image.names.join("\n"))?;
        Ok(Exit::Ok)
    }
}

/// Import images from an archive of `docker save` or `skopeo copy`
///
/// Imported images are kept until `image prune`, even if no task uses them.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier image import redis.tar
  pannier image import -name example/tool:1 tool.tar")]
pub struct ImportArgs {
    /// A file on the node
    archive: PathBuf,
    /// Name for the image, instead of the name in the archive
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    target: Target,
}

impl ImportArgs {
    async fn run(self) -> Outcome {
        let path = std::path::absolute(&self.archive).with_context(|| self.archive.display().to_string())?;
        let path = path.to_str().context("the archive's path must be UTF-8")?.to_owned();
        let (session, node) = self.target.open().await?;
        let request = ImageImportRequest { path, name: self.name.unwrap_or_default() };
        for image in session.client.import_images(node.as_deref(), &request).await? {
            print(&image.names.join("\n"))?;
        }
        note("An import reaches only one node. `pannier image push FILE` serves all nodes, also standbys.");
        Ok(Exit::Ok)
    }
}

/// Remove all images that no task uses
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier image prune")]
pub struct PruneArgs {
    #[command(flatten)]
    target: Target,
}

impl PruneArgs {
    async fn run(self) -> Outcome {
        let (session, node) = self.target.open().await?;
        let removed = session.client.prune_images(node.as_deref()).await?;
        print(&format!("Removed {} images and {} layers", removed.images, removed.layers))?;
        Ok(Exit::Ok)
    }
}
