//! `volume status`: all volumes, or one with the allocations that use it.

use clap::Args;

use super::{AtSite, VolumeType, copies, pick};
use crate::backups::Reminder;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::jobs::allocs::allocation_table;
use crate::nomad;
use crate::output::{note, show};
use crate::progress::short;
use crate::style::printable;
use crate::table::{Cell, Pairs, Table, section};
use crate::{resolve, time};
use pannier_client::VolumeQuery;
use pannier_model::condition::ConditionKind;
use pannier_util::clock::Timestamp;
use pannier_wire::types::standby::{VolumeFailover, VolumeStandby, VolumeSwitch};
use pannier_wire::types::volume::HostVolume;
use pannier_wire::types::volume_copy::{CopyState, VolumeCopy};

/// List volumes, or show one with the allocations that use it
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier volume status
  pannier volume status shop-db
  pannier volume status -node worker-1 -json
  pannier volume status -site shop-17 shop-db
  pannier volume status -deleted")]
pub struct StatusArgs {
    /// Name or id of the volume; all volumes without it
    #[arg(value_name = "VOLUME")]
    volume: Option<String>,
    /// Only volumes on this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    #[command(flatten)]
    at: AtSite,
    /// Only volumes in this node pool
    #[arg(long, value_name = "POOL")]
    node_pool: Option<String>,
    /// Show the deleted volumes instead
    #[arg(long)]
    deleted: bool,
    /// Do not show allocations
    #[arg(long)]
    short: bool,
    /// Show ids in full
    #[arg(long)]
    verbose: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    _type: VolumeType,
    #[command(flatten)]
    connection: Connection,
}

impl StatusArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let node_id = match &self.node {
            Some(node) => resolve::node(&session, node).await?,
            None => String::new(),
        };
        let node_pool = self.node_pool.as_deref().unwrap_or_default();
        let volumes =
            self.at.list(&session.client, &VolumeQuery { node_id: &node_id, node_pool, job: "", is_deleted: self.deleted }).await?;
        if let Some(name) = &self.volume {
            if !self.deleted && volumes.iter().all(|volume| volume.name != *name) {
                let query = VolumeQuery { node_id: &node_id, node_pool, job: "", is_deleted: true };
                if self.at.list(&session.client, &query).await?.iter().any(|volume| volume.name == *name) {
                    anyhow::bail!("volume {name:?} is deleted: -deleted shows it, and `pannier volume recover {name}` brings it back");
                }
            }
            let picked = pick(volumes, name);
            if picked.is_err() {
                note_other_data(&session, |copy| copy.state != CopyState::InUse && copies::has_name(copy, name)).await;
            }
            return self.show(&session, picked?).await;
        }
        show(self.json, &volumes, || {
            let mut table = table(&volumes, self.verbose);
            if nomad::is_active() && !self.deleted {
                table.column("Namespace", sorted(&volumes).map(|volume| (&volume.namespace).into()));
                table.column("Plugin ID", sorted(&volumes).map(|volume| (&volume.plugin_id).into()));
                table.column(
                    "Node ID",
                    sorted(&volumes).map(|volume| if self.verbose { &volume.node_id } else { short(&volume.node_id) }.into()),
                );
                table.column("Node Pool", sorted(&volumes).map(|volume| (&volume.node_pool).into()));
                let table = table.for_nomad("ID|Name|Namespace|Plugin ID|Node ID|Node Pool|State");
                return format!("Dynamic Host Volumes\n{}", table.render_or("No dynamic host volumes", session.style));
            }
            if session.client.namespace() == Some("*") {
                table.column("Namespace", sorted(&volumes).map(|volume| (&volume.namespace).into()));
            }
            if self.deleted {
                table.column("Recoverable Until", sorted(&volumes).map(|volume| time::at_text(volume.recoverable_until.as_deref()).into()));
            }
            table.render_or("No volumes", session.style)
        })?;
        let is_on_node = |copy: &VolumeCopy| {
            let is_at_site = self.at.site.is_none() || volumes.iter().any(|volume| volume.node_id == copy.node_id);
            is_at_site && (node_id.is_empty() || copy.node_id == node_id)
        };
        note_other_data(&session, |copy| is_on_node(copy) && matches!(copy.state, CopyState::Newest | CopyState::Unused)).await;
        Ok(Exit::Ok)
    }

    async fn show(&self, session: &Session, listed: HostVolume) -> Outcome {
        let client = session.client.in_namespace(&listed.namespace);
        let volume = if self.deleted { listed } else { client.volume(&listed.id, 0).await?.value };
        let mut text = format!("{}\n", facts(&volume, self.verbose).render(session.style));
        if !self.short {
            let users = allocation_table(&volume.allocations, self.verbose, Timestamp::now());
            text.push_str(&section(session.style, "Allocations", &users.render_or("No allocation uses the volume", session.style)));
        }
        if !volume.other_copies.is_empty() && !nomad::is_active() {
            text.push_str(&section(session.style, "Other Copies", &copies::table(&volume.other_copies, session).render(session.style)));
        }
        if let Some(backups) = client.backups(&volume.id).await.ok().filter(|found| found.policy.is_some() || found.awaits_restore) {
            text.push_str(&crate::backups::summary(&[backups], Reminder::Shown, session.style));
        }
        if !self.short && !nomad::is_active() {
            text.push_str(&failed_operations(session, &volume).await);
        }
        show(self.json, &volume, || text)?;
        Ok(Exit::Ok)
    }
}

/// Empty if there are none, or if the conditions cannot be listed.
async fn failed_operations(session: &Session, volume: &HostVolume) -> String {
    let kinds = [ConditionKind::RestoreFailed, ConditionKind::MoveFailed].map(ConditionKind::name);
    let conditions = session.client.conditions().await.unwrap_or_default();
    let own = conditions.iter().filter(|condition| condition.volume_id == volume.id && kinds.contains(&condition.kind.as_str()));
    own.map(|condition| section(session.style, &printable(&condition.title), &printable(&condition.cause))).collect()
}

/// Writes to the standard error, because scripts read the list of volumes. An older server has no list of copies.
async fn note_other_data(session: &Session, is_wanted: impl Fn(&VolumeCopy) -> bool) {
    let mut found = session.client.list_volume_copies().await.unwrap_or_default();
    found.retain(|copy| !copy.standby && is_wanted(copy));
    if !found.is_empty() {
        let table = copies::table(&found, session).render(session.style);
        note(&format!(
            "\nThe nodes have data that is not in use; see `pannier volume adopt`, `volume export` and `volume discard`:\n{table}"
        ));
    }
}

fn sorted(volumes: &[HostVolume]) -> impl Iterator<Item = &HostVolume> {
    let mut sorted: Vec<&HostVolume> = volumes.iter().collect();
    sorted.sort_by_key(|volume| (&volume.namespace, &volume.name, &volume.site, &volume.node_name));
    sorted.into_iter()
}

fn state(volume: &HostVolume) -> Cell {
    let state = Cell::status(&volume.state);
    if volume.operation.is_empty() { state } else { state.with_text(&format!("{} ({})", volume.state, volume.operation)) }
}

pub fn table(volumes: &[HostVolume], verbose: bool) -> Table {
    let mut table = Table::new(["ID", "Name", "Node", "State", "Used", "Jobs"]);
    for volume in sorted(volumes) {
        let id = if verbose { volume.id.as_str() } else { short(&volume.id) };
        let jobs = volume.jobs.join(",");
        table.row([id.into(), (&volume.name).into(), (&volume.node_name).into(), state(volume), volume.usage().into(), jobs.into()]);
    }
    if volumes.iter().any(|volume| !volume.site.is_empty()) {
        table.column("Site", sorted(volumes).map(|volume| (&volume.site).into()));
    }
    if volumes.iter().any(|volume| volume.standby.is_some()) {
        table.column(
            "Standby",
            sorted(volumes).map(|volume| volume.standby.as_ref().map(VolumeStandby::summary).unwrap_or_default().into()),
        );
    }
    table
}

pub(super) fn facts(volume: &HostVolume, verbose: bool) -> Pairs {
    let mut facts = Pairs::default();
    facts.add("ID", &volume.id);
    facts.add("Name", &volume.name);
    facts.add("Namespace", &volume.namespace);
    facts.add_some("Plugin ID", &volume.plugin_id);
    facts.add("Node ID", if verbose || nomad::is_active() { volume.node_id.as_str() } else { short(&volume.node_id) });
    facts.add_some("Node Name", &volume.node_name);
    facts.add_some("Site", &volume.site);
    facts.add_some("Node Pool", &volume.node_pool);
    facts.add("State", state(volume));
    facts.add_some("Problem", &volume.problem);
    facts.add_some("Fallback", &volume.fallback);
    facts.add("Used", volume.usage());
    if let Some(standby) = &volume.standby {
        facts.add("Standby", standby.summary());
        facts.add_some("Standby Problem", &standby.problem);
        facts.add_some("Switch", &standby.notable_switch().map(VolumeSwitch::summary).unwrap_or_default());
        facts.add_some("Last Failover", &standby.last_failover.as_ref().map(VolumeFailover::summary).unwrap_or_default());
    }
    facts.add_some("Host Path", &volume.host_path);
    let modes: Vec<&str> = volume.requested_capabilities.iter().map(|capability| capability.access_mode.as_str()).collect();
    facts.add_some("Access Modes", &modes.join(", "));
    facts.add_some("Jobs", &volume.jobs.join(", "));
    if volume.recoverable_until.is_some() {
        facts.add("Recoverable Until", time::at_text(volume.recoverable_until.as_deref()));
    }
    if nomad::is_active() {
        facts.add("Capacity", nomad::size(volume.capacity_bytes));
    }
    facts.for_nomad("ID|Name|Namespace|Plugin ID|Node ID|Node Pool|Capacity|State|Host Path|Problem?|Recoverable Until?")
}
