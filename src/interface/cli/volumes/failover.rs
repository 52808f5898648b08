//! `volume failover`: makes a standby the node of a volume.

use anyhow::bail;
use clap::Args;

use super::{VolumeTarget, find};
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, print, show};
use crate::resolve;
use crate::style::printable;
use crate::wait::retry::retry;
use pannier_client::{Client, VolumeQuery};
use pannier_wire::types::standby::{FailoverRequest, VolumeStandby, VolumeSwitch};
use pannier_wire::types::status::SwitchPhase;
use pannier_wire::types::volume::HostVolume;

/// Switch a volume to its standby, with the jobs that use it
#[derive(Args)]
#[command(after_help = "\
The standby catches up while the jobs run. Then they stop, and start there with the last changes. If they do not start, the volume \
moves back. Volumes that are used together switch together.

Unless the failover is automatic, a machine that is only cut off goes on writing: turn it off before -force.

Examples:
  pannier volume failover shop-db
  pannier volume failover -cancel shop-db
  pannier volume failover -force shop-db")]
pub struct FailoverArgs {
    /// Name or id of the volume
    #[arg(value_name = "VOLUME")]
    volume: String,
    /// Name or id of the standby; without it, the one with the newest copy
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// If the volume's node does not work, give up what it has not sent
    #[arg(long)]
    force: bool,
    /// Return as soon as the failover has started
    #[arg(long)]
    detach: bool,
    /// Cancel the switch; the volume stays where it was
    #[arg(long, conflicts_with_all = ["node", "force", "detach"])]
    cancel: bool,
    /// Print the volume as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl FailoverArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let VolumeTarget { client, volume } = find(&session, &self.volume).await?;
        if self.cancel {
            let current = client.cancel_volume_switch(&volume.id).await?;
            show(self.json, &current, || cancellation(&current))?;
            return Ok(Exit::Ok);
        }
        if self.force
            && let Some(warning) = volume.standby.as_ref().and_then(VolumeStandby::force_warning)
        {
            note(&format!("warning: {warning}"));
        }
        let node_id = match &self.node {
            Some(node) => resolve::node(&session, node).await?,
            None => String::new(),
        };
        let mut current = client.fail_over_volume(&volume.id, &FailoverRequest { node_id, force: self.force }).await?;
        super::local_snapshots::warn_of_loss(&client, std::slice::from_ref(&volume.id)).await;
        if !self.detach {
            current = follow(&client, &volume.node_id, current, self.json).await?;
        }
        if self.detach || self.json {
            show(self.json, &current, || headline(&current))?;
        }
        Ok(Exit::Ok)
    }
}

fn takeover(volume: &HostVolume) -> &str {
    volume.standby.as_ref().map_or("", |standby| &standby.takeover)
}

fn switch(volume: &HostVolume) -> Option<&VolumeSwitch> {
    volume.standby.as_ref()?.switch.as_ref()
}

/// The switch that a command has to follow. A forced takeover has none, nor has any takeover with older servers.
fn current_switch(volume: &HostVolume) -> Option<&VolumeSwitch> {
    switch(volume).filter(|switch| switch.is_active() || takeover(volume).is_empty())
}

fn headline(volume: &HostVolume) -> String {
    let (from, to) = match current_switch(volume) {
        Some(switch) => (switch.from_node_name.as_str(), switch.to_node_name.as_str()),
        None => (volume.node_name.as_str(), takeover(volume)),
    };
    format!("Switching volume {:?} from node {from:?} to its standby {to:?}", volume.name)
}

fn cancellation(volume: &HostVolume) -> String {
    let place = match switch(volume) {
        Some(switch) if switch.phase == SwitchPhase::Returning => format!("moves back to node {:?}", switch.from_node_name),
        _ => format!("stays on node {:?}", volume.node_name),
    };
    format!("The switch of volume {:?} was cancelled, and the volume {place}", volume.name)
}

/// Prints each phase until the switch or the takeover has ended. It is an error unless the volume works on another node than `from`.
pub(super) async fn follow(client: &Client, from: &str, mut volume: HostVolume, is_quiet: bool) -> anyhow::Result<HostVolume> {
    let mut followed = current_switch(&volume).cloned();
    // The switch is followed even if the volumes cannot be listed.
    let all = if is_quiet { Vec::new() } else { client.list_volumes(&VolumeQuery::default()).await.unwrap_or_default() };
    let companions = companions(&volume, &all);
    if !is_quiet && is_in_progress(&volume, followed.as_ref()) {
        print(&format!("{}. Ctrl-C stops monitoring, but the failover continues", headline(&volume)))?;
        for name in &companions {
            print(&format!("Volume {name:?} switches with it"))?;
        }
    }
    let id = volume.id.clone();
    let mut index = 0;
    let mut printed: Option<VolumeSwitch> = None;
    while is_in_progress(&volume, followed.as_ref()) {
        if !is_quiet
            && let Some(switch) = &followed
            && followed != printed
        {
            print(&format!("    {}", printable(&switch.progress())))?;
            printed = Some(switch.clone());
        }
        let current = retry(|| client.volume(&id, index)).await?;
        index = current.index;
        volume = current.value;
        followed = followed.and_then(|earlier| switch(&volume).filter(|later| later.requested_at == earlier.requested_at).cloned());
    }
    conclude(&volume, from, followed.as_ref())?;
    if !is_quiet && let Some(failover) = volume.standby.as_ref().and_then(|standby| standby.last_failover.as_ref()) {
        print(&format!("Volume {:?} is on node {:?}. It failed over {}", volume.name, volume.node_name, failover.summary()))?;
        for name in &companions {
            print(&format!("Volume {name:?} is on node {:?}, too", volume.node_name))?;
        }
    }
    Ok(volume)
}

/// The names of the other volumes that take part in the volume's switch.
fn companions<'a>(volume: &HostVolume, all: &'a [HostVolume]) -> Vec<&'a str> {
    let Some(own) = current_switch(volume) else { return Vec::new() };
    let is_same = |other: &VolumeSwitch| other.requested_at == own.requested_at && other.to_node_name == own.to_node_name;
    all.iter().filter(|other| other.id != volume.id && switch(other).is_some_and(is_same)).map(|other| other.name.as_str()).collect()
}

fn is_in_progress(volume: &HostVolume, followed: Option<&VolumeSwitch>) -> bool {
    followed.is_some_and(VolumeSwitch::is_active) || !takeover(volume).is_empty()
}

fn conclude(volume: &HostVolume, from: &str, followed: Option<&VolumeSwitch>) -> anyhow::Result<()> {
    let node = &volume.node_name;
    match followed {
        Some(switch) if switch.phase == SwitchPhase::Cancelled => bail!("the switch was cancelled, and the volume is on node {node:?}"),
        Some(switch) if switch.phase == SwitchPhase::Failed => {
            bail!("the switch to {:?} has failed, and the volume is on node {node:?}: {}", switch.to_node_name, printable(&switch.reason))
        }
        _ if volume.node_id == from => {
            let standby = volume.standby.clone().unwrap_or_default();
            bail!("the failover was given up, and the volume stays on node {node:?}. Its standby: {}", printable(&standby.summary()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(node: &str, takeover: &str, phase: Option<SwitchPhase>) -> HostVolume {
        let switch = phase.map(|phase| VolumeSwitch { phase, reason: "no image".to_owned(), ..VolumeSwitch::default() });
        let standby = VolumeStandby { takeover: takeover.to_owned(), switch, ..VolumeStandby::default() };
        HostVolume { node_id: node.to_owned(), standby: Some(standby), ..HostVolume::default() }
    }

    #[test]
    fn a_failed_switch_is_an_error_wherever_the_volume_is() {
        for node in ["old", "new"] {
            let ended = volume(node, "", Some(SwitchPhase::Failed));
            assert!(conclude(&ended, "old", current_switch(&ended)).unwrap_err().to_string().ends_with("no image"));
        }
    }

    #[test]
    fn a_takeover_without_a_switch_is_judged_by_the_node() {
        for earlier in [None, Some(SwitchPhase::Failed)] {
            let begun = volume("old", "new", earlier);
            assert_eq!(current_switch(&begun), None);
            assert!(is_in_progress(&begun, None));
        }
        assert!(conclude(&volume("new", "", None), "old", None).is_ok());
        assert!(conclude(&volume("old", "", None), "old", None).is_err());
    }

    #[test]
    fn the_other_volumes_of_a_switch_are_named() {
        let named = |name: &str, requested_at: &str| {
            let switch = VolumeSwitch { requested_at: requested_at.to_owned(), ..VolumeSwitch::default() };
            let standby = VolumeStandby { switch: Some(switch), ..VolumeStandby::default() };
            HostVolume { id: name.to_owned(), name: name.to_owned(), standby: Some(standby), ..HostVolume::default() }
        };
        let all = [named("uploads", "1"), named("data", "1"), named("blog", "2"), HostVolume::default()];
        assert_eq!(companions(&all[0], &all), ["data"]);
    }
}
