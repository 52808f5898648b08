//! `node site`: the site whose variables a node gets.

use clap::Args;

use super::OneNode;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::progress::short;
use pannier_client::ClientError;
use pannier_model::fleet::SITE_KEY;
use pannier_wire::types::fleet::SiteAssignment;
use pannier_wire::types::node::NodeMetaRequest;

/// Show or assign the site whose variables a node gets
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node site 0a1b2c3d
  pannier node site -set shop-17 0a1b2c3d")]
pub struct SiteArgs {
    #[command(flatten)]
    node: OneNode,
    /// Assign the node to this site, even while it is offline. A retired node comes back into use
    #[arg(long, value_name = "SITE")]
    set: Option<String>,
    /// End the assignment. The node leaves the site, unless its configuration names one
    #[arg(long, conflicts_with = "set")]
    unset: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl SiteArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let id = self.node.id(&session).await?;
        if let Some(site) = self.set {
            session.client.set_node_site(&id, &SiteAssignment { site }).await?;
        } else if self.unset {
            let former = session.client.node_site(&id).await?.site;
            session.client.unset_node_site(&id).await?;
            if !former.is_empty() {
                note(&leave(&session, &id, &former).await);
            }
        }
        let assignment = session.client.node_site(&id).await?;
        show(self.json, &assignment, || match assignment.site.as_str() {
            "" => format!("Node {id:?} is not assigned to a site"),
            site => format!("Node {id:?} is assigned to the site {site:?}"),
        })?;
        Ok(Exit::Ok)
    }
}

/// Takes a node out of the site whose assignment has ended, and says what follows.
async fn leave(session: &Session, id: &str, site: &str) -> String {
    let node = short(id);
    let undo = format!("`pannier node site -set {site} {node}` undoes this; `pannier site close {site}` closes a site.");
    let without_settings = "Tasks that need the site's settings cannot start again.";
    match remove_label(session, id).await {
        Ok(true) => {
            format!("The node leaves the site {site}. Projects with `sites` stop on it, and so do their backups. Its data stays.\n{undo}")
        }
        Ok(false) => format!("The node keeps the label {site}, because its configuration names a site. {without_settings}\n{undo}"),
        Err(error) => format!(
            "The node keeps the label {site}, which could not be removed: {error}\n{without_settings} When the node is connected, `pannier \
             node meta apply -node-id {node} -unset site` takes it out of the site.\n{undo}"
        ),
    }
}

/// A node stores its assigned site as a label, which outlasts the assignment. Returns `false` if the node has a label of its own.
async fn remove_label(session: &Session, id: &str) -> Result<bool, ClientError> {
    if session.client.node_meta(id).await?.r#static.contains_key(SITE_KEY) {
        return Ok(false);
    }
    let request = NodeMetaRequest { node_id: id.to_owned(), meta: [(SITE_KEY.to_owned(), None)].into() };
    session.client.change_node_meta(&request).await?;
    Ok(true)
}
