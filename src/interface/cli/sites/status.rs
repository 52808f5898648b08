//! `site status`: one site.

use clap::Args;

use super::{backup_age, contact_age};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::show;
use crate::progress::short;
use crate::style::{Style, printable};
use crate::table::{Cell, Pairs, Table, section};
use pannier_util::clock::Timestamp;
use pannier_wire::types::site::{SiteProblem, SiteStatus};

/// Show a site with its problems, nodes, releases, volumes and settings
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier site status shop-17\n  pannier site status -json shop-17")]
pub struct StatusArgs {
    /// Name of the site
    #[arg(value_name = "SITE")]
    site: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl StatusArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let site = super::find(&session.client, &self.site).await?;
        show(self.json, &site, || render(&site, Timestamp::now(), session.style))?;
        Ok(Exit::Ok)
    }
}

fn render(site: &SiteStatus, now: Timestamp, style: Style) -> String {
    let mut facts = Pairs::default();
    facts.add("Name", &site.name);
    facts.add("Health", Cell::status(site.health.name()));
    facts.add("Last Contact", contact_age(site.last_contact.as_deref(), now));
    facts.add("Last Backup", backup_age(site.backup_state, site.last_backup.as_deref(), now));
    let mut text = format!("{}\n", facts.render(style));
    if !site.problems.is_empty() {
        let problems: Vec<String> = site.problems.iter().map(describe).collect();
        text += &section(style, "Problems", &problems.join("\n"));
    }
    if !site.notes.is_empty() {
        let notes: Vec<String> = site.notes.iter().map(describe).collect();
        text += &section(style, "Notes", &notes.join("\n"));
    }
    let tables = [("Nodes", boxes(site, now)), ("Releases", releases(site)), ("Volumes", volumes(site, now)), ("Settings", settings(site))];
    for (title, table) in tables.iter().filter(|(_, table)| !table.is_empty()) {
        text += &section(style, title, &table.render(style));
    }
    text
}

fn describe(problem: &SiteProblem) -> String {
    let message = printable(&problem.message);
    if problem.command.is_empty() { message } else { format!("{message}\n  {}", printable(&problem.command)) }
}

fn boxes(site: &SiteStatus, now: Timestamp) -> Table {
    let mut table = Table::new(["Node ID", "Name", "State", "Last Contact", "Transfer"]);
    for node in &site.boxes {
        table.row([
            short(&node.node_id).into(),
            (&node.node_name).into(),
            Cell::status(node.state.name()),
            contact_age(node.last_contact.as_deref(), now).into(),
            node.transfer_summary().unwrap_or_default().into(),
        ]);
    }
    table
}

fn releases(site: &SiteStatus) -> Table {
    let mut table = Table::new(["Name", "Namespace", "Version", "Behind"]);
    for release in &site.releases {
        table.row([release.name().into(), (&release.namespace).into(), (&release.version_name).into(), release.behind.into()]);
    }
    if site.releases.iter().any(|release| !release.behind_reason.is_empty()) {
        table.column("Reason", site.releases.iter().map(|release| Cell::from(release.explanation())));
    }
    table
}

fn volumes(site: &SiteStatus, now: Timestamp) -> Table {
    let mut table = Table::new(["ID", "Name", "Namespace", "Node ID", "Last Backup"]);
    for volume in &site.volumes {
        table.row([
            short(&volume.id).into(),
            (&volume.name).into(),
            (&volume.namespace).into(),
            short(&volume.node_id).into(),
            backup_age(volume.backup_state, volume.last_backup.as_deref(), now),
        ]);
    }
    table
}

fn settings(site: &SiteStatus) -> Table {
    let mut table = Table::new(["Path", "Namespace", "Note"]);
    for setting in &site.settings {
        let note = if setting.undelivered { "not delivered yet" } else { "" };
        table.row([(&setting.path).into(), (&setting.namespace).into(), note.into()]);
    }
    table
}
