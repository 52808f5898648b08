//! `site close`: takes a site out of service.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use clap::Args;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::{note, show};
use crate::progress::short;
use crate::stdin;
use crate::style::printable;
use crate::wait::retry;
use pannier_client::Client;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::site::{FinalBackupState, SiteStatus};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Retire all nodes of a site, and keep its data, backups and settings
///
/// Each node stops its tasks, and then makes a last backup of its volumes. One that is offline does so when it next reaches a server. The
/// site gets no further backups, releases, upgrades or alerts.
/// `pannier node site -set` opens it again with a node that it had, and `pannier site replace` with a new one.
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier site close shop-17\n  pannier site close -yes shop-17")]
pub struct CloseArgs {
    /// Name of the site
    #[arg(value_name = "SITE")]
    site: String,
    /// Do not ask for a confirmation
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl CloseArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let site = super::find(&session.client, &self.site).await?;
        if !self.yes {
            let question = format!("Stop all tasks on the nodes of {} ({}), and keep its data?", site.name, site.box_summary());
            match stdin::ask(&question).await? {
                Some(true) => {}
                Some(false) => bail!("nothing was changed"),
                None => bail!("nothing was changed: confirm with -yes that all tasks at the site stop"),
            }
        }
        let status = session.client.close_site(&self.site).await?;
        let site = await_final_backups(&session.client, &self.site).await?;
        show(self.json, &status, || describe(&site))?;
        if site.volumes.iter().any(|volume| volume.final_backup == Some(FinalBackupState::Failed)) {
            bail!("the last backup has failed. The node repeats it; `pannier site status {}` shows the cause", quoted(&site.name));
        }
        Ok(Exit::Ok)
    }
}

/// Returns the site when none of its last backups is in progress.
async fn await_final_backups(client: &Client, name: &str) -> anyhow::Result<SiteStatus> {
    let mut announced = BTreeSet::new();
    loop {
        let site = retry(|| client.site(name)).await?;
        let Some(volume) = site.volumes.iter().find(|volume| volume.final_backup == Some(FinalBackupState::Running)) else {
            return Ok(site);
        };
        if announced.insert(volume.id.clone()) {
            note(&printable(&format!("Making the last backup of {}. The node goes on if you interrupt this command.", volume.name)));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn describe(site: &SiteStatus) -> String {
    let name = quoted(&site.name);
    let mut lines = vec![
        format!("The site {name} is closed. Its nodes run nothing; one that is offline stops when it next reaches a server."),
        "Its data, backups and settings are kept.".to_owned(),
    ];
    let mut erasures = Vec::new();
    for volume in &site.volumes {
        let fate = match volume.final_backup {
            Some(FinalBackupState::Saved) => {
                let namespace = namespace_flag(&volume.namespace);
                erasures.push(format!("  pannier volume delete -purge{namespace} {}    # {}", short(&volume.id), volume.name));
                "its last backup has all of its data"
            }
            Some(FinalBackupState::Failed) => "its last backup has failed, so keep the node",
            Some(FinalBackupState::Postponed | FinalBackupState::Running) => {
                "its last backup has to wait, so keep the node. Repeat this command when the node is online and backups are not paused"
            }
            None => "it has no backups, so its data is only on the node",
        };
        lines.push(printable(&format!("Volume {}: {fate}.", volume.name)));
    }
    for setting in &site.settings {
        erasures.push(format!("  pannier var purge{} {}", namespace_flag(&setting.namespace), quoted(&setting.path)));
    }
    lines.push("\nTo open it again:".to_owned());
    lines.push(format!("  pannier node site -set {name} NODE    # with the node that has its data"));
    lines.push(format!("  pannier site replace {name}    # with a new node"));
    if !erasures.is_empty() {
        lines.push(
            "\nTo erase its settings and the data that is backed up (backups stay until you delete them at their target):".to_owned(),
        );
    }
    lines.extend(erasures);
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_wire::types::site::SiteVolume;

    #[test]
    fn only_a_volume_with_its_last_backup_is_offered_for_erasure() {
        let offers_erasure = |final_backup| {
            let volumes = vec![SiteVolume { id: "0a1b2c3d".to_owned(), final_backup, ..SiteVolume::default() }];
            describe(&SiteStatus { volumes, ..SiteStatus::default() }).contains("volume delete")
        };
        assert!(offers_erasure(Some(FinalBackupState::Saved)));
        for lacking in [None, Some(FinalBackupState::Failed), Some(FinalBackupState::Postponed)] {
            assert!(!offers_erasure(lacking), "{lacking:?}");
        }
    }
}
