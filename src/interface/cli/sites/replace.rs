//! `site replace` and `site add`: what happens to a site's data when it gets another box.

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, print_json, show};
use crate::progress::short;
use crate::table::Table;
use crate::wait::retry;
use crate::{resolve, stdin, time};
use pannier_util::byte_size::human_size;
use pannier_util::clock::Timestamp;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::operator::JoinTokenRequest;
use pannier_wire::types::site_replacement::{
    ReplacementBox, ReplacementPlan, ReplacementRequest, ReplacementSource, ReplacementStatus, SiteNodeRequest,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A node has to be brought to the site in this time.
const TOKEN_TTL: &str = "72h";

/// Retire the node of a site, and give its volumes to a new one
///
/// The data comes from the old node if that is ready, and otherwise from the newest backups. Without a new node, the command prints how to
/// install one, which then takes over by itself. The leader goes on if you interrupt the command. The old node is retired last. It then
/// runs nothing and keeps its data; `pannier node site -set` brings it back into use.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier site replace shop-17
  pannier site replace -dry-run shop-17
  pannier site replace -old till-a -new till-b -yes shop-17
  pannier site replace -empty shop-17      # also if a volume has no backup
  pannier site replace -cancel shop-17")]
pub struct Replace {
    /// Name of the site
    #[arg(value_name = "SITE")]
    site: String,
    /// The node to retire, if several have data of the site
    #[arg(long, value_name = "NODE")]
    old: Option<String>,
    /// The node that takes over, unless it is the only one that waits
    #[arg(long, value_name = "NODE")]
    new: Option<String>,
    /// Start with an empty volume where neither the old node nor a backup has the data
    #[arg(long)]
    empty: bool,
    /// Show the plan, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    /// Return at once, instead of following the progress
    #[arg(long)]
    detach: bool,
    /// Cancel the replacement. The old node works again, with the volumes that it still has
    #[arg(long, conflicts_with_all = ["old", "new", "empty", "dry_run"])]
    cancel: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Replace {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        if self.cancel {
            let status = session.client.cancel_replacement(&self.site).await?;
            show(self.json, &status, || format!("The replacement is cancelled. `pannier site status {}` shows the nodes", self.word()))?;
            return Ok(Exit::Ok);
        }
        let old_node_id = node_id(&session, self.old.as_deref()).await?;
        let new_node_id = node_id(&session, self.new.as_deref()).await?;
        let check = ReplacementRequest { old_node_id, new_node_id, dry_run: true, ..ReplacementRequest::default() };
        let checked = session.client.replace_box(&self.site, &check).await?;
        let plan = checked.plan.as_ref().context("the server has returned no plan")?;
        if self.dry_run {
            show(self.json, &checked, || describe(plan, &session))?;
            return Ok(Exit::Ok);
        }
        self.tell(&describe(plan, &session))?;
        self.confirm(plan).await?;

        // The server refuses what has become worse since the plan was shown.
        let request = ReplacementRequest {
            old_node_id: plan.old.id.clone(),
            new_node_id: plan.new.as_ref().map(|new| new.id.clone()).unwrap_or_default(),
            dry_run: false,
            accept_backups: has_source(plan, ReplacementSource::Backup),
            accept_empty: has_source(plan, ReplacementSource::None),
            accept_deletion: !plan.deleted_volumes.is_empty(),
        };
        let mut status = session.client.replace_box(&self.site, &request).await?;
        match status.plan.as_ref().and_then(|started| started.new.clone()) {
            None => self.tell(&self.installation(&session).await?)?,
            Some(_) if self.detach => self.tell(&format!("The replacement has started. `pannier site status {}` shows it", self.word()))?,
            Some(new) => {
                status = self.follow(&session).await?;
                if plan.retires_old && !status.retired_node_ids.contains(&plan.old.id) {
                    bail!("the replacement was cancelled");
                }
                self.tell(&format!("{} has taken the place of {} in the site {}", new.name, plan.old.name, self.site))?;
            }
        }
        if self.json {
            print_json(&status)?;
        }
        Ok(Exit::Ok)
    }

    async fn confirm(&self, plan: &ReplacementPlan) -> anyhow::Result<()> {
        if has_source(plan, ReplacementSource::None) && !self.empty {
            bail!("nothing was changed, because a volume has no source: bring the old node back, or start without that data with -empty");
        }
        if self.yes {
            return Ok(());
        }
        match stdin::ask("Replace the node?").await? {
            Some(true) => Ok(()),
            Some(false) => bail!("nothing was changed"),
            None => bail!("nothing was changed: confirm this plan with -yes"),
        }
    }

    /// Creates a join token for the site, and says how to use it.
    async fn installation(&self, session: &Session) -> anyhow::Result<String> {
        let site = Some(self.site.clone());
        let request = JoinTokenRequest { role: "client".to_owned(), ttl: TOKEN_TTL.to_owned(), uses: Some(1), site };
        let by_hand = format!("pannier token join create -role client -site {}", self.word());
        let created = session.client.create_join_token(&request).await;
        let created = created.with_context(|| format!("the site waits for its new node, but has no token for it; run `{by_hand}`"))?;
        let address = session.client.leader().await.unwrap_or_else(|_| "SERVER".to_owned());
        Ok(format!(
            "Run this on the new node until {}, with an address at which it reaches a server. It then takes over by itself:\n\n  sudo \
             ./pannier install -join {} -token {}\n\nAdd -allow-node-exec for a shell on it. If the new node works in the site already, repeat this command with -new NODE.",
            created.expires_at,
            quoted(&address),
            quoted(created.token.as_deref().unwrap_or_default())
        ))
    }

    /// Returns when no replacement is in progress.
    async fn follow(&self, session: &Session) -> anyhow::Result<ReplacementStatus> {
        let mut shown = String::new();
        loop {
            let status = retry(|| session.client.site_replacement(&self.site)).await?;
            let Some(plan) = &status.plan else { return Ok(status) };
            let line = if status.problem.is_empty() { progress(plan) } else { format!("Waiting: {}", status.problem) };
            if line != shown {
                note(&line);
                shown = line;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// With -json, standard output has only the result.
    fn tell(&self, text: &str) -> anyhow::Result<()> {
        if self.json {
            note(text);
            return Ok(());
        }
        Ok(print(text)?)
    }

    /// The site as a word of a command.
    fn word(&self) -> String {
        quoted(&self.site).into_owned()
    }
}

async fn node_id(session: &Session, name: Option<&str>) -> anyhow::Result<String> {
    match name {
        Some(name) => resolve::node(session, name).await,
        None => Ok(String::new()),
    }
}

fn has_source(plan: &ReplacementPlan, source: ReplacementSource) -> bool {
    plan.volumes.iter().any(|volume| volume.source == source)
}

fn describe(plan: &ReplacementPlan, session: &Session) -> String {
    let name = |node: &ReplacementBox| format!("{} ({})", node.name, if node.ready { "ready" } else { "not ready" });
    let fate = if plan.retires_old {
        "it works until the new one has its volumes, and keeps its data"
    } else {
        "it goes on working in its present site"
    };
    let new = plan.new.as_ref().map_or_else(|| "the next one that joins with a token for the site".to_owned(), name);
    let mut table = Table::new(["Volume", "Namespace", "Data"]);
    for volume in &plan.volumes {
        let source = match volume.source {
            ReplacementSource::OldBox => "from the old node, which stops for the last copy".to_owned(),
            ReplacementSource::Backup => {
                format!(
                    "from the backup of {} ({}), unless the old node returns first",
                    time::at(volume.backup_time),
                    time::ago(volume.backup_time, Timestamp::now())
                )
            }
            ReplacementSource::None => "none: it starts empty".to_owned(),
        };
        table.row([(&volume.name).into(), (&volume.namespace).into(), source.into()]);
    }
    let node = plan.new.as_ref().map_or("NODE", |new| short(&new.id));
    for volume in &plan.staying_volumes {
        let namespace = namespace_flag(&volume.namespace);
        let id = short(&volume.id);
        let command = if plan.old.ready { format!("move{namespace} {id} {node}") } else { format!("restore{namespace} -node {node} {id}") };
        let advice = format!("stays on the old node; `pannier volume {command}` brings it over");
        table.row([(&volume.name).into(), (&volume.namespace).into(), advice.into()]);
    }
    let volumes = table.render_or("The old node has no volumes of the site", session.style);
    let mut lines = vec![format!("Old node: {}; {fate}", name(&plan.old)), format!("New node: {new}"), String::new(), volumes];
    if !plan.deleted_volumes.is_empty() {
        let names = plan.deleted_volumes.join(", ");
        lines.push(format!("The new node has volumes of its own, which will be deleted, and can be recovered for a day: {names}"));
    }
    lines.join("\n")
}

fn progress(plan: &ReplacementPlan) -> String {
    match plan.volumes.iter().find(|volume| volume.total_bytes > 0) {
        Some(volume) => format!("Copying {}: {} of {}", volume.name, human_size(volume.done_bytes), human_size(volume.total_bytes)),
        None => format!("Volumes left on the old node: {}", plan.volumes.len()),
    }
}

/// Let a node that waits for the data of its site run beside the others, with empty volumes of its own
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier site add shop-17 till-b
  pannier site add -with-data shop-17 till-b    # after its site was renamed")]
pub struct Add {
    /// Name of the site
    #[arg(value_name = "SITE")]
    site: String,
    /// Name or id of the node, or the beginning of its id
    #[arg(value_name = "NODE")]
    node: String,
    /// Give this site the volumes that the node has from another site
    #[arg(long)]
    with_data: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Add {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let id = resolve::node(&session, &self.node).await?;
        let status = session.client.add_box(&self.site, &id, &SiteNodeRequest { with_data: self.with_data }).await?;
        show(self.json, &status, || format!("Node {:?} works in the site {:?}, with volumes of its own", self.node, self.site))?;
        Ok(Exit::Ok)
    }
}
