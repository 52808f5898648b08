//! `quota ...`: manage quotas, which limit what namespaces use.

mod specification;

use clap::{Args, Subcommand};

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::local_files;
use crate::objects::{self, CliObject, DeleteArgs, ListArgs};
use crate::output::{print, print_json, show};
use crate::style::Style;
use crate::table::{Pairs, Table, section};
use pannier_wire::types::quota::{QuotaSpec, QuotaUsage};

const HCL_EXAMPLE: &str = include_str!("spec.hcl");
const JSON_EXAMPLE: &str = include_str!("spec.json");

#[derive(Subcommand)]
pub enum QuotaCommand {
    Apply(ApplyArgs),
    /// Delete a quota that no namespace uses
    #[command(after_help = "Examples:\n  pannier quota delete team-a")]
    Delete(DeleteArgs<QuotaSpec>),
    Init(InitArgs),
    Inspect(InspectArgs),
    /// List quotas
    #[command(after_help = "Examples:\n  pannier quota list\n  pannier quota list -json")]
    List(ListArgs<QuotaSpec>),
    Status(StatusArgs),
}

impl QuotaCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Apply(args) => args.run().await,
            Self::Delete(args) => args.run().await,
            Self::Init(args) => args.run(),
            Self::Inspect(args) => args.run().await,
            Self::List(args) => args.run().await,
            Self::Status(args) => args.run().await,
        }
    }
}

impl CliObject for QuotaSpec {
    const ARGUMENT: &str = "QUOTA";

    fn table(quotas: &[Self]) -> Table {
        let mut table = Table::new(["Name", "Description"]);
        quotas.iter().for_each(|row| table.row([(&row.name).into(), (&row.description).into()]));
        table
    }

    fn render(&self, style: Style) -> String {
        let mut facts = Pairs::default();
        facts.add("Name", &self.name);
        facts.add("Description", &self.description);
        facts.render(style)
    }
}

/// The section with the usage beside the limits. It follows a list of facts.
pub fn render_usage(usage: &QuotaUsage, style: Style) -> String {
    let mut table = Table::new(["Resource", "Used", "Limit", "Percent"]);
    for row in &usage.rows {
        let percent = row.percent.map_or_else(|| "-".to_owned(), |percent| percent.to_string());
        table.row([(&row.resource).into(), (&row.used).into(), (&row.limit).into(), percent.into()]);
    }
    format!("\n{}", section(style, "Quota Limits", &table.render_or("No limits", style)))
}

async fn find(session: &Session, prefix: &str) -> anyhow::Result<QuotaSpec> {
    let name = objects::resolve_name::<QuotaSpec>(session, prefix).await?;
    Ok(session.client.object(&name).await?)
}

/// Create a quota, or replace it
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier quota apply spec.hcl
  pannier namespace apply -quota default-quota team-a
  pannier quota inspect default-quota | pannier quota apply -json -")]
pub struct ApplyArgs {
    /// The specification, `-` for standard input
    #[arg(value_name = "FILE")]
    file: String,
    /// Read the specification as JSON of the API instead of HCL
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ApplyArgs {
    async fn run(self) -> Outcome {
        let spec: QuotaSpec = crate::specification::read(&self.file, self.json)?;
        self.connection.open()?.client.write_object(&spec).await?;
        print(&format!("Successfully applied quota specification {:?}!", spec.name))?;
        Ok(Exit::Ok)
    }
}

/// Write an example specification of a quota
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier quota init\n  pannier quota init -json\n  pannier quota init team-a.hcl")]
pub struct InitArgs {
    /// File to write [default: spec.hcl, or spec.json with -json]
    #[arg(value_name = "FILE")]
    file: Option<String>,
    /// Write JSON instead of HCL
    #[arg(long)]
    json: bool,
}

impl InitArgs {
    fn run(self) -> Outcome {
        let (name, text) = if self.json { ("spec.json", JSON_EXAMPLE) } else { ("spec.hcl", HCL_EXAMPLE) };
        let file = self.file.as_deref().unwrap_or(name);
        local_files::write_new(file, text)?;
        print(&format!("Example quota specification written to {file}"))?;
        Ok(Exit::Ok)
    }
}

/// Print the specification of a quota as JSON
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier quota inspect team-a")]
pub struct InspectArgs {
    /// Name of the quota, or the beginning of it
    #[arg(value_name = "QUOTA")]
    name: String,
    /// Print JSON, as without this flag
    #[arg(long = "json")]
    _json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl InspectArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        print_json(&find(&session, &self.name).await?)?;
        Ok(Exit::Ok)
    }
}

/// Show the limits of a quota, and how much of them is used
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier quota status team-a\n  pannier quota status -json team-a")]
pub struct StatusArgs {
    /// Name of the quota, or the beginning of it
    #[arg(value_name = "QUOTA")]
    name: String,
    /// Print JSON: the specification, with its usage in `Usage`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl StatusArgs {
    async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let spec = find(&session, &self.name).await?;
        let usage = session.client.quota_usage(&spec.name).await?;
        let mut both = serde_json::json!(spec);
        both["Usage"] = serde_json::json!(usage);
        let style = session.style;
        let namespaces = match &usage.namespaces[..] {
            [] => format!("None: `pannier namespace apply -quota {} NAMESPACE` attaches the quota to one", spec.name),
            names => names.join("\n"),
        };
        show(self.json, &both, || [spec.render(style), render_usage(&usage, style), section(style, "Namespaces", &namespaces)].concat())?;
        Ok(Exit::Ok)
    }
}
