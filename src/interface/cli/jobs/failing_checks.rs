//! Reports the checks that keep a deployment from going on, and when the deployment gives up.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::progress::{Line, short};
use crate::style::printable;
use crate::time;
use pannier_client::Client;
use pannier_model::service::default_check_name;
use pannier_util::clock::Timestamp;
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::deployment::{Deployment, DeploymentState};
use pannier_wire::types::status::{CheckMode, CheckStatus, ClientStatus};

/// Time between two looks at the checks. A check is reported if it fails at two of them in a row: most checks fail while a program starts.
const INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for a look, so that an unresponsive node does not block the other output.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Only this many allocations of a group are asked. They mostly fail for the same reason.
const MAX_ASKED: usize = 3;
const MAX_OUTPUT_CHARS: usize = 200;

#[derive(Default)]
pub struct FailingChecks {
    looked: Option<Instant>,
    /// The checks that failed at the last look, each with its allocation.
    failing: BTreeSet<(String, String)>,
    /// The checks that were reported, each with its group.
    reported: BTreeSet<(String, String)>,
}

impl FailingChecks {
    /// The lines about checks that have not been reported yet. Errors are ignored, because the deployment does not depend on this.
    pub async fn news(&mut self, client: &Client, deployment: &Deployment) -> Vec<Line> {
        if self.looked.is_some_and(|looked| looked.elapsed() < INTERVAL) {
            return Vec::new();
        }
        self.looked = Some(Instant::now());
        let mut lines = Vec::new();
        let _ = timeout(RESPONSE_TIMEOUT, self.look(client, deployment, &mut lines)).await;
        lines
    }

    async fn look(&mut self, client: &Client, deployment: &Deployment, lines: &mut Vec<Line>) {
        let failed_before = std::mem::take(&mut self.failing);
        let mut rows = client.deployment_allocations(&deployment.id).await.unwrap_or_default();
        rows.retain(|row| {
            row.client_status == ClientStatus::Running && row.deployment_status.as_ref().is_none_or(|status| status.healthy != Some(true))
        });
        for (group, state) in &deployment.task_groups {
            let reported_before = lines.len();
            for row in rows.iter().filter(|row| row.task_group == *group).take(MAX_ASKED) {
                let checks = client.allocation_checks(&row.id).await.unwrap_or_default();
                for check in checks.values().filter(|check| check.status == CheckStatus::Failure && check.mode != CheckMode::Readiness) {
                    let key = (row.id.clone(), name(check));
                    if failed_before.contains(&key) && self.reported.insert((group.clone(), name(check))) {
                        lines.push(Line::Detail(printable(&format!(
                            "Allocation {:?}: {} fails: {}",
                            short(&row.id),
                            name(check),
                            cause(check)
                        ))));
                    }
                    self.failing.insert(key);
                }
            }
            if lines.len() > reported_before {
                lines.push(Line::Detail(giving_up(state, Timestamp::now())));
            }
        }
    }
}

fn name(check: &CheckResult) -> String {
    match check.service.as_str() {
        "" => format!("the health check of the image of task {:?}", check.task),
        service if check.check == default_check_name(service) => format!("the check of service {service:?}"),
        service => format!("the check {:?} of service {service:?}", check.check),
    }
}

fn cause(check: &CheckResult) -> String {
    let output: String = check.output.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MAX_OUTPUT_CHARS).collect();
    match check.status_code {
        0 if output.is_empty() => "it has no output".to_owned(),
        0 => output,
        code => format!("HTTP {code} {output}").trim_end().to_owned(),
    }
}

pub fn giving_up(group: &DeploymentState, now: Timestamp) -> String {
    let when = match group.require_progress_by.as_deref().and_then(Timestamp::from_rfc3339).filter(|_| group.progress_deadline > 0) {
        Some(due) => format!("by {}, in {} (progress_deadline)", time::at(due.0), time::span(due.since(now).as_secs())),
        None => "when the allocation's healthy_deadline is over".to_owned(),
    };
    let then = if group.auto_revert { ", and the job is rolled back to its last stable version" } else { "" };
    format!("If this goes on, the deployment fails {when}{then}")
}
