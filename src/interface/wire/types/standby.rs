//! The standby copies of volumes. Nomad has none.

use serde::{Deserialize, Serialize};

use super::status::{StandbyReadiness, SwitchPhase};
use pannier_jobspec::json::types::ApiStandby;
use pannier_model::standby::FailoverMode;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeStandby {
    pub policy: ApiStandby,
    pub copies: Vec<StandbyCopy>,
    /// Why the volume is not protected as its policy asks.
    pub problem: String,
    /// The name of the node that is taking over.
    pub takeover: String,
    pub last_failover: Option<VolumeFailover>,
    /// The switch in progress, or the last one.
    pub switch: Option<VolumeSwitch>,
    /// A standby is taking over, or does so by itself unless the volume's node works again.
    pub failover_due: bool,
    /// The tasks need no lease, so a forced failover does not stop them on a machine that is cut off.
    pub unleased: bool,
}

/// A planned change of a volume's node, which loses nothing. Times are in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeSwitch {
    /// Identifies it.
    pub requested_at: String,
    pub from_node_name: String,
    pub to_node_name: String,
    /// `catching-up`, `stopping`, `starting` or `returning`; in the end `done`, `failed` or `cancelled`.
    pub phase: SwitchPhase,
    pub phase_since: String,
    /// Why it returns, or has failed.
    pub reason: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct StandbyCopy {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    /// Whether the node has just reported to the leader.
    pub reporting: bool,
    /// The copy has all that was written until this long ago. `null`: no complete copy is known.
    pub age_seconds: Option<f64>,
    /// Why the last attempt to renew it has failed.
    pub error: String,
    /// `ready` if it can take over now. Otherwise `no-answer`, `no-copy`, `behind`, `damaged`, `no-room`, `not-eligible`,
    /// `cannot-run-jobs` or `lacks-images`. It is `unknown` while a server runs an earlier pannier.
    pub readiness: StandbyReadiness,
    /// What keeps it from taking over, in words, such as `is behind`.
    pub obstacle: String,
}

/// Times are in RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct VolumeFailover {
    pub time: String,
    pub from_node_name: String,
    /// What was written after this time is only on the old node. `null`: nothing was lost.
    pub lost_from: Option<String>,
    /// No write after this time is lost. With `LossIsOpen`, it is the time of the response.
    pub lost_until: Option<String>,
    /// The old node needed no lease. If it was only cut off, it has written until it heard of the failover, or still does.
    pub loss_is_open: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct FailoverRequest {
    /// Empty: the standby with the newest copy.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Accepts the loss of the last changes if the volume's node cannot send them.
    pub force: bool,
}

impl StandbyCopy {
    /// Servers of an earlier release record no readiness. A complete copy then has to suffice.
    pub fn can_take_over(&self) -> bool {
        let is_unknown = self.readiness == StandbyReadiness::Unknown || self.readiness == StandbyReadiness::default();
        if is_unknown { self.age_seconds.is_some() } else { self.readiness == StandbyReadiness::Ready }
    }

    /// For people, such as `n2, 4s old`.
    pub fn summary(&self) -> String {
        let age = self.age_seconds.map(|age| pannier_util::go_duration::format(std::time::Duration::from_secs(age as u64)));
        let state = match (age, &self.readiness) {
            (Some(age), _) if self.obstacle.is_empty() => format!("{age} old"),
            (Some(age), _) => format!("{age} old, but it {}", self.obstacle),
            (None, StandbyReadiness::Ready) => "ready".to_owned(),
            (None, StandbyReadiness::NoAnswer) => "no answer".to_owned(),
            (None, StandbyReadiness::NoCopy) => "no complete copy yet".to_owned(),
            (None, _) if !self.obstacle.is_empty() => self.obstacle.clone(),
            (None, _) if self.reporting => "no complete copy yet".to_owned(),
            (None, _) => "no answer".to_owned(),
        };
        let error = if self.error.is_empty() { String::new() } else { format!(" ({})", self.error) };
        format!("{}, {state}{error}", self.node_name)
    }
}

impl VolumeSwitch {
    pub fn is_active(&self) -> bool {
        !matches!(self.phase, SwitchPhase::Done | SwitchPhase::Failed | SwitchPhase::Cancelled)
    }

    /// The phase for people, with the reason.
    pub fn progress(&self) -> String {
        let phase = match &self.phase {
            SwitchPhase::CatchingUp => "verifying and renewing the copy while the tasks run",
            SwitchPhase::Stopping => "stopping the tasks, and copying the last changes",
            SwitchPhase::Starting => "starting the tasks on the standby",
            SwitchPhase::Returning => "moving back",
            other => other.as_str(),
        };
        if self.reason.is_empty() { phase.to_owned() } else { format!("{phase}: {}", self.reason) }
    }

    pub fn summary(&self) -> String {
        format!("from {} to {} at {}; {}", self.from_node_name, self.to_node_name, self.phase_since, self.progress())
    }
}

impl VolumeStandby {
    pub fn active_switch(&self) -> Option<&VolumeSwitch> {
        self.switch.as_ref().filter(|switch| switch.is_active())
    }

    /// The switch to show. A successful one is shown as the last failover.
    pub fn notable_switch(&self) -> Option<&VolumeSwitch> {
        self.switch.as_ref().filter(|switch| switch.phase != SwitchPhase::Done)
    }

    /// What a user has to know before a forced failover.
    pub fn force_warning(&self) -> Option<&'static str> {
        let is_manual = self.policy.failover.as_deref() == Some(FailoverMode::Manual.name());
        (is_manual || self.unleased).then_some(
            "without automatic failover, a machine that is only cut off goes on writing until it hears of the failover. These writes stay \
             only there, so make sure that it is off",
        )
    }

    pub fn summary(&self) -> String {
        match &self.copies[..] {
            [] if self.policy.copies == Some(0) => "none; snapshots only".to_owned(),
            [] => "none yet".to_owned(),
            copies => copies.iter().map(StandbyCopy::summary).collect::<Vec<_>>().join("; "),
        }
    }
}

impl VolumeFailover {
    pub fn summary(&self) -> String {
        let loss = match self.lost_from.as_ref().zip(self.lost_until.as_ref()) {
            Some((from, _)) if self.loss_is_open => {
                format!("the writes from {from} on are only there. Their end is not known, because the machine may only have been cut off")
            }
            Some((from, until)) => format!("the writes from {from} to about {until} are only there"),
            None => "nothing was lost".to_owned(),
        };
        format!("at {} from {}; {loss}", self.time, self.from_node_name)
    }
}
