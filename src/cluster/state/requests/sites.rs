//! The requests about the boxes of a site.

use std::sync::Arc;

use pannier_model::{NodeId, Text, Volume};
use pannier_util::clock::Timestamp;

#[derive(Clone, Debug)]
pub struct ChangeSite {
    pub site: Text,
    pub action: SiteAction,
}

#[derive(Clone, Copy, Debug)]
pub enum SiteAction {
    /// Returns the replacement that would start, and changes nothing.
    Check(Boxes),
    /// Starts a replacement, or takes the place of the one in progress.
    Replace(Boxes, Consent),
    /// Returns what is left of the replacement in progress, and changes nothing.
    Progress,
    Cancel,
    /// Retires all boxes.
    Close,
    /// Ends the wait of a box. `with_data`: the site gets the volumes that the box has from another site.
    Add {
        node: NodeId,
        with_data: bool,
    },
}

/// The server chooses a box that is not named, if there is only one choice.
#[derive(Clone, Copy, Debug, Default)]
pub struct Boxes {
    pub old: Option<NodeId>,
    pub new: Option<NodeId>,
}

/// The losses that an operator has accepted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Consent {
    /// What was written since the newest backup.
    pub backups: bool,
    /// A volume that has no source.
    pub empty: bool,
    /// The new box's own volumes of the same names.
    pub deletion: bool,
}

#[derive(Clone, Debug)]
pub struct SiteChanged {
    pub index: u64,
    /// `None`: no replacement is in progress.
    pub plan: Option<ReplacementPlan>,
}

#[derive(Clone, Debug)]
pub struct ReplacementPlan {
    pub old: NodeId,
    /// `None`: the next box that joins with an assignment to the site.
    pub new: Option<NodeId>,
    /// `false` if the old box is assigned to another site by now.
    pub retires_old: bool,
    /// The site's volumes that are still on the old box.
    pub volumes: Vec<(Arc<Volume>, DataSource)>,
    /// The volumes of the new box that have to make room.
    pub displaced: Vec<Arc<Volume>>,
}

/// Where the new box gets the data of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataSource {
    OldBox,
    /// With the time of the newest one.
    Backup(Timestamp),
    Nothing,
}
