//! `node pool nodes` and `node pool jobs`: list the nodes and jobs of a pool.

use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobs::list::job_table;
use crate::nodes::list::node_table;
use crate::objects::resolve_name;
use crate::output::show;
use crate::paging::{PageArgs, note_next};
use pannier_wire::types::node::NodePool;

/// List the nodes of a node pool
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node pool nodes gpu
  pannier node pool nodes -verbose -filter 'Status == \"ready\"' gpu")]
pub struct NodesArgs {
    /// Name of the pool, or the beginning of it
    #[arg(value_name = "POOL")]
    pool: String,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    page: PageArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl NodesArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let name = resolve_name::<NodePool>(&session, &self.pool).await?;
        let page = session.client.node_pool_nodes(&name, self.page.rows()).await?;
        let table = node_table(&page.value, self.verbose).for_nomad("ID|DC|Name|Class|Drain|Eligibility|Status");
        show(self.json, &page.value, || table.render_or("No nodes", session.style))?;
        note_next(&page);
        Ok(Exit::Ok)
    }
}

/// List the jobs that use a node pool
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node pool jobs gpu
  pannier node pool jobs -namespace '*' -json gpu")]
pub struct JobsArgs {
    /// Name of the pool, or the beginning of it
    #[arg(value_name = "POOL")]
    pool: String,
    #[command(flatten)]
    page: PageArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl JobsArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let name = resolve_name::<NodePool>(&session, &self.pool).await?;
        let page = session.client.node_pool_jobs(&name, self.page.rows()).await?;
        show(self.json, &page.value, || {
            job_table(&page.value, session.client.namespace() == Some("*")).render_or("No jobs", session.style)
        })?;
        note_next(&page);
        Ok(Exit::Ok)
    }
}
