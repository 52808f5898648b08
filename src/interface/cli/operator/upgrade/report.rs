//! Prints the progress of `operator upgrade`: a line for each member, and one for each of its steps.

use std::io;
use std::time::Duration;

use serde_json::json;

use super::members::{Member, MemberStatus};
use super::steps::Step;
use crate::output::print;
use crate::output::print_verbatim;
use crate::style::printable;

pub struct Report {
    pub json: bool,
}

impl Report {
    /// Prints a member's status before the upgrade.
    pub fn member_status(&self, member: &Member) -> io::Result<()> {
        let (state, reason) = match &member.status {
            MemberStatus::Current => ("current", "runs this program"),
            MemberStatus::Pending => ("waits", "will be upgraded"),
            MemberStatus::OtherProcessor(processor) => ("left", &*format!("is skipped: it needs a program for {processor}")),
            MemberStatus::Absent(reason) | MemberStatus::Skipped(reason) => ("left", &*format!("is skipped: {reason}")),
        };
        if self.json { self.line(member, state, reason) } else { print(&format!("{member} {reason}")) }
    }

    pub fn step(&self, member: &Member, state: &str, after: Option<Duration>) -> io::Result<()> {
        let time = after.map(|after| format!("after {} s", after.as_secs())).unwrap_or_default();
        self.progress(member, state, &time)
    }

    pub fn progress(&self, member: &Member, state: &str, detail: &str) -> io::Result<()> {
        if self.json { self.line(member, state, detail) } else { print(format!("==> {member}: {state} {detail}").trim_end()) }
    }

    /// Prints a line that is not about one member.
    pub fn summary(&self, state: &str, detail: &str) -> io::Result<()> {
        let line = if self.json { json!({ "State": state, "Detail": detail }).to_string() } else { format!("==> {detail}") };
        print(&line)
    }

    /// Prints what the operator must do. The steps are sorted by their phase.
    pub fn manual_steps(&self, steps: &[Step]) -> io::Result<()> {
        let mut phase = None;
        for step in steps {
            if self.json {
                let from = step.release.to_string();
                let line = json!({ "State": "step", "From": from, "When": step.phase, "Detail": step.text, "Affected": step.affected });
                print_verbatim(&line.to_string())?;
                continue;
            }
            if phase != Some(step.phase) {
                print(&format!("\n{}", step.phase.heading()))?;
                phase = Some(step.phase);
            }
            print(&format!("  - {}", step.text))?;
            if !step.affected.is_empty() {
                print(&format!("    This concerns: {}", printable(&step.affected.join(", "))))?;
            }
        }
        Ok(())
    }

    fn line(&self, member: &Member, state: &str, detail: &str) -> io::Result<()> {
        let (by, id) = member.address();
        print_verbatim(&json!({ "Name": member.name, by: id, "State": state, "Detail": detail }).to_string())
    }
}
