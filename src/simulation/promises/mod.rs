//! The checks. They judge what tasks and users have seen, and never trust a verdict of the product. Only `consensus` and `audit` look at
//! the state for its own sake.

mod audit;
pub mod bad_settings;
pub mod batches;
pub mod confirmed;
pub mod consensus;
pub mod data;
mod fair;
mod held;
pub mod kept;
pub mod no_worse;
pub mod order;
pub mod owned;
pub mod planned;
pub mod recovers;
pub mod replaced_box;
pub mod sources;
pub mod successors;
pub mod told;
pub mod unattended;
pub mod upgrades;
pub mod whole;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::known_failures;
use crate::tasks::{Role, Task};
use crate::world::World;

/// A way to break a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Breach {
    Panic,
    Consensus,
    InvalidState,
    WrongJob,
    StaleRead,
    ValidRequestRefused,
    RunsTwice,
    PlacedAfterCancellation,
    LostRecord,
    UntrueRecord,
    TooManyAdmitted,
    UncountedResult,
    OldSecret,
    TooManyStopped,
    TooManyRunning,
    HeldNodeChanged,
    StageSkipped,
    WindowIgnored,
    MixedReleases,
    OpenRelease,
    BadReleaseStays,
    UntrueOutcome,
    StartedBeforeDependency,
    TwoWriters,
    OlderData,
    LossWithoutCause,
    LossUnstated,
    LossUnderstated,
    SuspendedWithoutCause,
    StartedUnprepared,
    TooFewInstances,
    TooManyInstances,
    UnfinishedRun,
    Unsettled,
    NotSpread,
    SiteStaysDown,
    SilentOutage,
    BadReleaseIsStable,
    UntrueStatus,
    ForeignResource,
    ForeignName,
    UntrueCrossings,
    StepKilled,
    StoppedWhileNeeded,
    StoppedForUnprovedRelease,
    NeedlessRestart,
    NotSynced,
    OlderCommit,
    RevertUndone,
    PrunedTooEarly,
    BadSettingStays,
    SiteLacksData,
    OldBoxRuns,
    OldBoxLosesData,
    NotReplaced,
    StartedEmpty,
    FilesDeleted,
    FilesHidden,
    Starved,
    RoomWasted,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    pub breach: Breach,
    pub app: Option<usize>,
    #[serde(skip)]
    pub text: String,
    /// The name of the known failure that explains it.
    pub known_as: Option<String>,
}

impl Breach {
    fn promise(self) -> &'static str {
        use Breach::*;
        match self {
            Panic | Consensus | InvalidState => "sound",
            WrongJob | StaleRead | ValidRequestRefused | RunsTwice | OldSecret => "confirmed",
            PlacedAfterCancellation | LostRecord | UntrueRecord | TooManyAdmitted | UncountedResult => "confirmed",
            TooManyStopped | TooManyRunning | StoppedWhileNeeded | StoppedForUnprovedRelease | NeedlessRestart => "planned",
            HeldNodeChanged | StageSkipped | WindowIgnored => "held",
            MixedReleases | OpenRelease | BadReleaseStays | UntrueOutcome | StartedBeforeDependency | StepKilled => "whole",
            TwoWriters | OlderData | StartedEmpty => "one writer",
            FilesDeleted | FilesHidden => "kept",
            Starved => "fair",
            RoomWasted => "room",
            LossWithoutCause | LossUnstated | LossUnderstated => "bounded loss",
            SuspendedWithoutCause => "no worse",
            StartedUnprepared | TooFewInstances | TooManyInstances | UnfinishedRun | Unsettled | NotSpread => "recovers",
            NotSynced | OlderCommit | RevertUndone | PrunedTooEarly => "synced",
            SiteStaysDown | BadSettingStays => "unattended",
            SiteLacksData | OldBoxRuns | OldBoxLosesData | NotReplaced => "replaced",
            SilentOutage | BadReleaseIsStable | UntrueStatus => "told",
            ForeignResource | ForeignName | UntrueCrossings => "owned",
        }
    }
}

impl Violation {
    pub fn new(breach: Breach, text: impl Into<String>) -> Self {
        Self { breach, app: None, text: text.into(), known_as: None }
    }

    pub fn of_app(breach: Breach, app: usize, text: impl fmt::Display) -> Self {
        Self { app: Some(app), ..Self::new(breach, format!("app-{app}: {text}")) }
    }

    pub fn of_task(breach: Breach, task: &Task, predicate: impl fmt::Display) -> Self {
        Self { app: Some(task.app), ..Self::new(breach, format!("{task} {predicate}")) }
    }

    pub fn is_new(&self) -> bool {
        self.known_as.is_none()
    }

    pub fn is_like(&self, other: &Self) -> bool {
        self.breach == other.breach && self.known_as == other.known_as
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\" is broken ({:?}): {}", self.breach.promise(), self.breach, self.text)?;
        self.known_as.iter().try_for_each(|name| write!(f, " [known: {name}]"))
    }
}

impl World {
    pub fn report(&mut self, mut violation: Violation) {
        violation.known_as = known_failures::explain(self, &violation).map(str::to_owned);
        if !self.violations.iter().any(|earlier| earlier.is_like(&violation)) {
            self.tell(&violation);
            let status = violation.app.map(|app| told::status(self, app)).unwrap_or_default();
            for line in &status {
                self.tell(format_args!("  status: {line}"));
            }
            self.violations.push(violation);
        }
    }
}

/// The task is not among those of `world` yet.
pub fn check_start(world: &mut World, task: &Task) {
    order::check_dependent_start(world, task);
    if task.role != Role::Main {
        return;
    }
    for check in [
        confirmed::check_run,
        confirmed::check_single_start,
        held::check_hold,
        held::check_turn,
        held::check_secret,
        bad_settings::check,
        whole::check_version,
        order::check_prestart,
        order::check_dependency,
        order::check_limit,
        owned::check,
        fair::check,
    ] {
        if let Some(violation) = check(world, task) {
            world.report(violation);
        }
    }
}
