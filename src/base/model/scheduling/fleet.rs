//! Releases to a fleet of nodes: in stages, within windows, and not on nodes that an operator holds.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Constraint, Node, Text};
use pannier_util::clock::Timestamp;

/// The key in a node's metadata that names its site.
pub const SITE_KEY: &str = "site";

/// The key in a node's metadata that overrides the time zone of its machine.
pub const TIME_ZONE_KEY: &str = "timezone";

/// The attribute with the IANA name of the machine's time zone. It is missing if the zone has no such name.
pub const TIME_ZONE_ATTRIBUTE: &str = "os.timezone";

/// The name of the stage that takes the nodes which no declared stage selects.
pub const LAST_STAGE: &str = "rest";

/// The order and the hours in which nodes get a new version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staging {
    pub stages: Vec<Stage>,
    /// Each is the text of a [`crate::window::Window`]. Without any, nodes may switch at any time.
    pub windows: Vec<Text>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    pub name: Text,
    /// A node must be at one of these sites, if there are any, and meet all `constraints`.
    pub sites: Vec<Text>,
    pub constraints: Vec<Constraint>,
    /// The share of all sites, for a stage that selects no nodes.
    pub percent: Option<u8>,
    /// How long the new instances must work before the next stage starts.
    pub observe: Duration,
    /// How many nodes may fail without failing the release.
    pub max_failures: u32,
    /// How many nodes must run the new version before the next stage starts. A smaller stage needs all of its own.
    pub min_healthy: u32,
    /// The stage starts only when an operator promotes the release.
    pub approval: bool,
    /// Replaces [`Staging::windows`].
    pub windows: Option<Vec<Text>>,
}

/// How far a release in stages has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The position of the last stage that has started, in [`Staging::all_stages`]. It never decreases. A position after the last stage
    /// means that the version needs no more proof.
    pub stage: u32,
    pub state: StageState,
    /// The number of failed nodes in all stages.
    pub failures: u32,
    /// The release is urgent. This is never taken back.
    pub skips_windows: bool,
}

/// What the current stage of a release waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StageState {
    /// Instances are being replaced. Only in this state is progress due.
    #[default]
    Updating,
    Downloading,
    WaitingForWindow,
    Observing,
    /// The next stage needs an approval.
    WaitingForApproval,
    /// Too few nodes of the stage are reachable to prove it.
    WaitingForNodes,
    /// Every node that could be updated has had its turn.
    Finished,
}

/// Releases and upgrades leave a node alone until the hold ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    pub reason: Text,
    pub until: Timestamp,
    /// The index of the state when the hold began. The leader sets it, if all servers know the field.
    #[serde(default)]
    pub start_index: Option<u64>,
}

impl Hold {
    pub fn new(reason: Text, until: Timestamp) -> Self {
        Self { reason, until, start_index: None }
    }
}

impl Staging {
    /// The declared stages, and a last one for the remaining nodes if none of them takes those.
    pub fn all_stages(&self) -> Vec<Stage> {
        let last = (!self.stages.iter().any(Stage::takes_remainder)).then(|| Stage::named(LAST_STAGE.into()));
        self.stages.iter().cloned().chain(last).collect()
    }

    pub fn windows_of<'a>(&'a self, stage: &'a Stage) -> &'a [Text] {
        stage.windows.as_ref().unwrap_or(&self.windows)
    }
}

impl Stage {
    /// A stage with the default settings.
    pub fn named(name: Text) -> Self {
        Self {
            name,
            sites: Vec::new(),
            constraints: Vec::new(),
            percent: None,
            observe: Duration::ZERO,
            max_failures: 0,
            min_healthy: 1,
            approval: false,
            windows: None,
        }
    }

    pub fn selects_nodes(&self) -> bool {
        !self.sites.is_empty() || !self.constraints.is_empty()
    }

    pub fn takes_remainder(&self) -> bool {
        !self.selects_nodes() && self.percent.is_none()
    }
}

impl StageState {
    pub fn from_name(name: &str) -> Option<Self> {
        let all = [
            Self::Updating,
            Self::Downloading,
            Self::WaitingForWindow,
            Self::Observing,
            Self::WaitingForApproval,
            Self::WaitingForNodes,
            Self::Finished,
        ];
        all.into_iter().find(|state| state.name() == name)
    }

    /// Whether it may last for hours, so that a command does not wait for its end.
    pub fn is_waiting(self) -> bool {
        !matches!(self, Self::Updating | Self::Downloading | Self::Finished)
    }

    /// Whether a promotion ends the stage of a deployment or an upgrade: all its nodes that can be reached have had their turn.
    pub fn allows_promotion(self) -> bool {
        matches!(self, Self::Observing | Self::WaitingForApproval | Self::WaitingForNodes)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Downloading => "downloading",
            Self::WaitingForWindow => "waiting-for-window",
            Self::Observing => "observing",
            Self::WaitingForApproval => "waiting-for-approval",
            Self::WaitingForNodes => "waiting-for-nodes",
            Self::Finished => "finished",
        }
    }
}

impl Node {
    pub fn site(&self) -> Option<&str> {
        self.meta.get(SITE_KEY).map(|site| &**site).filter(|site| !site.is_empty())
    }

    /// For releases, a node without a site is a site of its own.
    pub fn site_or_name(&self) -> &str {
        self.site().unwrap_or(&self.name)
    }

    /// `None` if neither the operator nor the machine names one.
    pub fn time_zone(&self) -> Option<&str> {
        self.meta.get(TIME_ZONE_KEY).or_else(|| self.attributes.get(TIME_ZONE_ATTRIBUTE)).map(|name| &**name)
    }

    pub fn hold_at(&self, now: Timestamp) -> Option<&Hold> {
        self.hold.as_deref().filter(|hold| hold.until > now)
    }
}
