//! What an operator does with the boxes of a site.

use std::sync::Arc;
use std::time::Duration;

use super::{Users, volumes};
use crate::scenario::replaced_box::SITE;
use crate::world::node_id;
use pannier_model::security::SecurityChange;
use pannier_state::Command;
use pannier_state::requests::sites::{Boxes, ChangeSite, Consent, SiteAction};

/// A replacement is refused while a box that works is out of reach. The operator tries again after this time.
const RETRY: Duration = Duration::from_secs(10);

impl Users {
    /// Does what a join token with a site does. Simulated machines need no token.
    pub fn assign_to_site(&self, machine: usize) {
        let client = Arc::clone(&self.client);
        self.spawn(async move {
            client.context.world().tell(format_args!("the operator assigns machine {machine} to the site"));
            let change = SecurityChange::SetNodeSite(node_id(machine), Some(SITE.into()));
            client.submit(Command::ChangeSecurity { change }).await.unwrap();
        });
    }

    pub fn back_up(&self, app: usize) {
        let client = Arc::clone(&self.client);
        self.spawn(async move { volumes::back_up(&client, app).await });
    }

    /// The operator never accepts an empty volume.
    pub fn replace_box(&self, new: Option<usize>, accepts_backups: bool) {
        let client = Arc::clone(&self.client);
        let boxes = Boxes { old: None, new: new.map(node_id) };
        let action = SiteAction::Replace(boxes, Consent { backups: accepts_backups, ..Consent::default() });
        self.spawn(async move {
            client.context.world().tell("the operator asks for the replacement");
            while client.submit(ChangeSite { site: SITE.into(), action }).await.is_err() {
                tokio::time::sleep(RETRY).await;
            }
            client.context.world().tell("  the replacement is accepted");
        });
    }
}
