//! `schedule` in `x-pannier`: the service is a periodic job on the project's node, with its networks and volumes.
//! With `sites`, it is a group of the project's job, and each node follows the schedule by itself.
//!
//! The project's volumes do not move during a run. A source that applies the project again resumes a paused schedule.

use super::Group;
use super::graph::peek;
use crate::field::Fields;
use crate::hcl::{Block, Expression};

/// A run is skipped while the last one has not ended.
pub fn convert(service: &Fields<'_>, extension: &Fields<'_>, group: &mut Group<'_>) {
    let Some(field) = extension.get("schedule") else { return };
    if !group.role.is_scheduled {
        return;
    }
    let is_at_sites = group.role.is_global;
    let mode = peek(service.parent, "deploy").and_then(|deploy| peek(deploy, "mode"));
    if let Some(mode) = mode.filter(|mode| mode.node.text() == Some("global") && !is_at_sites) {
        mode.error("a service with a schedule runs on one node", "remove `mode`");
    }
    if let Some(restart) = peek(service.parent, "restart").filter(|restart| !matches!(restart.node.text(), Some("no" | "false"))) {
        restart.warn("`restart` has no effect with a schedule", "a run that fails raises an alert, and the next one starts on time");
    }
    extension.unsupported(&["hosts", "ingress", "run_once"], "a service with a schedule runs only at its times");
    let block = if is_at_sites { Block::new("schedule") } else { Block::new("periodic").with("prohibit_overlap", true) };
    let mut block = block.at(field.place);
    let mut times = field;
    if field.is_map() {
        let fields = field.fields();
        if let Some(zone) = fields.get("time_zone") {
            block.set_at("time_zone", zone.text().unwrap_or_default(), zone.place);
        }
        times = fields.require("cron").unwrap_or(field);
    }
    block.set_at("crons", Expression::texts(&times.texts()), times.place);
    if !is_at_sites {
        group.schedule = Some(block);
        return;
    }
    if let Some(check) = peek(service.parent, "healthcheck") {
        check.warn("`healthcheck` has no effect with a schedule", "the exit code decides whether a run has failed");
    }
    group.config.push(block);
    // The node keeps the image of a stopped container, which it cannot download again without its link.
    group.config.set("keep_rootfs", true);
}
