//! `namespace apply`: creates or changes a namespace, by its name or from a specification.

use anyhow::Context as _;
use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;
use crate::specification::{self, Specification};
use pannier_client::Rows;
use pannier_wire::specification::namespace;
use pannier_wire::types::namespace::Namespace;

/// Create a namespace, or change it
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier namespace apply team-a
  pannier namespace apply -description \"Team A\" -meta owner=ada team-a
  pannier namespace apply -quota small team-a
  pannier namespace apply team-a.hcl
  pannier namespace inspect team-a | pannier namespace apply -json -

A specification with a quota, node pools and a forbidden driver:
  name  = \"team-a\"
  quota = \"small\"
  node_pool_config {
    default = \"shared\"
    allowed = [\"gpu-*\"]
  }
  capabilities {
    disabled_task_drivers = [\"raw_exec\"]
  }")]
pub struct ApplyArgs {
    /// Name (letters, digits and dashes), file with a specification, or `-` for standard input
    #[arg(value_name = "NAMESPACE")]
    input: String,
    /// Description; unchanged by default
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Name of the quota that limits the namespace, or "" for none; unchanged by default
    #[arg(long, value_name = "QUOTA")]
    quota: Option<String>,
    /// Metadata to set; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Read a specification in the API's JSON instead of HCL
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ApplyArgs {
    pub async fn run(self) -> Outcome {
        let client = self.connection.open()?.client;
        // Names of namespaces contain neither of these characters.
        let is_file = self.json || self.input == "-" || self.input.contains(['.', '/']);
        let mut namespace = if is_file {
            specification::read::<Namespace>(&self.input, self.json)?
        } else {
            let known = client.list_objects::<Namespace>(Rows::default()).await?.value.into_iter().find(|row| row.name == self.input);
            known.unwrap_or_else(|| Namespace { name: self.input.clone(), ..Namespace::default() })
        };
        if let Some(description) = self.description {
            namespace.description = description;
        }
        if let Some(quota) = self.quota {
            namespace.quota = quota;
        }
        let meta = namespace.meta.get_or_insert_default();
        for pair in &self.meta {
            let (key, value) = pair.split_once('=').with_context(|| format!("-meta {pair:?}: expected KEY=VALUE"))?;
            meta.insert(key.to_owned(), value.to_owned());
        }
        client.write_object(&namespace).await?;
        print(&format!("Successfully applied namespace {:?}!", namespace.name))?;
        Ok(Exit::Ok)
    }
}

impl Specification for Namespace {
    const NOUN: &str = "namespace";

    type Hcl = namespace::Blocks;

    fn from_blocks(blocks: Self::Hcl) -> anyhow::Result<Self> {
        Ok(namespace::from_blocks(blocks))
    }
}
