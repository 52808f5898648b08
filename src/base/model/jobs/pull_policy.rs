//! `pull_policy` in a container's `config`: Docker's rules for images, in which `latest` is a tag like any other.
//!
//! `always` asks the registry at each `up` and each start. A duration, such as that of `daily`, asks at `up` and for a new container, once
//! in that time. `up` asks the project's nodes for their images, and warns of a site that is silent for 3 seconds. A node keeps an image
//! while a volume or path exists that its service could write to, also after `down` and on a full disk.

use std::str::FromStr;
use std::time::Duration;

use crate::Task;
use pannier_util::go_duration;

/// When a new container asks the registry. `force_pull` overrides it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullRule {
    Missing,
    Never,
    /// Also if the last pull of the tag is older than this.
    After(Duration),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be \"missing\", \"never\" or a duration such as \"24h\"; `force_pull = true` always pulls")]
pub struct InvalidPullRule;

impl FromStr for PullRule {
    type Err = InvalidPullRule;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "missing" => Ok(Self::Missing),
            "never" => Ok(Self::Never),
            _ => go_duration::parse(text).map(Self::After).map_err(|_| InvalidPullRule),
        }
    }
}

impl Task {
    pub fn has_pull_policy(&self) -> bool {
        !self.config.text("pull_policy").is_empty()
    }

    pub(crate) fn never_pulls(&self) -> bool {
        !self.forces_pull() && self.config.text("pull_policy").parse::<PullRule>() == Ok(PullRule::Never)
    }

    /// The images that the steps of `pre_start` have instead of the task's.
    pub fn pre_start_images(&self) -> impl Iterator<Item = &str> {
        self.config.blocks("pre_start").iter().map(|step| step.text("image")).filter(|image| !image.is_empty())
    }
}
