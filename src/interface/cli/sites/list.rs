//! `site list`: the table of sites.

use clap::Args;

use super::{backup_age, contact_age};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use crate::style::Style;
use crate::table::{Cell, Table};
use pannier_util::clock::Timestamp;
use pannier_wire::types::site::SiteStatus;

/// List the sites with their present health, the worst first
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier site list\n  pannier site list -json")]
pub struct ListArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl ListArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let sites = session.client.list_sites().await?;
        show(self.json, &sites, || render(&sites, Timestamp::now(), session.style))?;
        Ok(Exit::Ok)
    }
}

fn render(sites: &[SiteStatus], now: Timestamp, style: Style) -> String {
    let mut table = Table::new(["Site", "Health", "Nodes", "Release", "Last Contact", "Last Backup"]);
    for site in sites {
        table.row([
            (&site.name).into(),
            Cell::status(site.health.name()),
            site.box_summary().into(),
            site.release_summary().into(),
            contact_age(site.last_contact.as_deref(), now).into(),
            backup_age(site.backup_state, site.last_backup.as_deref(), now),
        ]);
    }
    if sites.iter().flat_map(|site| &site.boxes).any(|node| node.transfer_summary().is_some()) {
        table.column("Transfer", sites.iter().map(|site| Cell::from(site.transfer_summary())));
    }
    if sites.iter().all(|site| site.problems.is_empty()) {
        return table.render_or("No sites. `pannier node site -set SITE NODE` assigns a node to one.", style);
    }
    table.column("Problem", sites.iter().map(|site| Cell::from(site.problem_summary())));
    format!("{}\n\n`pannier site status SITE` shows all problems of a site, and what to do.", table.render(style))
}
