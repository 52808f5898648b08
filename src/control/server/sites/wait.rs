//! The reasons for which a replacement takes no step.

use pannier_model::{AllocId, Text, VolumeId};

/// Something that is under way, and that ends by itself.
#[derive(Debug, PartialEq)]
pub(super) enum Wait {
    NewBox,
    /// A move, a restore or a backup of this volume has to end.
    Operation(VolumeId),
    /// This allocation has to start on the new box.
    Successor(AllocId),
}

/// Something that the operator is told about.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the new node {0} is not ready, or has left the site")]
    NewBoxAway(String),
    #[error("the old node is not ready. {0}")]
    OldBoxAway(WayOut),
    #[error("volume {0:?} cannot be read on the old node. {1}")]
    UnreadableVolume(Text, WayOut),
    #[error("the new node has a volume {0:?} of its own; repeat `pannier site replace` to delete it")]
    OwnVolume(Text),
    #[error("the restore of volume {volume:?} has failed, and is repeated: {cause}")]
    FailedRestore { volume: Text, cause: String },
    #[error("the copy from the old node has failed, and will be repeated: {0}")]
    FailedCopy(String),
    #[error("the copy from the old node has failed, and is repeated: {0}")]
    RepeatedCopy(String),
    #[error("{0}")]
    RefusedMove(String),
    #[error(
        "job {job:?} does not start on the new node, which tries again; `pannier alloc status {}` shows why. To go on without that, \
         switch the old node off",
        allocation.short()
    )]
    FailingSuccessor { job: Text, allocation: AllocId },
}

/// What follows for a copy that cannot read from the old box. Each has the name of the site.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum WayOut {
    #[error("It is revoked; to go on without it, repeat `pannier site replace {0}`")]
    Revoked(Text),
    #[error("The copy goes on when that is back; if it is lost, repeat `pannier site replace {0}`")]
    MayReturn(Text),
}
