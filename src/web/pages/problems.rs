//! The problems of a job, with commands that help.

use maud::{Markup, html};

use crate::components;
use pannier_api::types::job::JobCondition;
use pannier_api::types::status::ProblemKind;
use pannier_util::clock::Timestamp;

/// Number of lines of a failing task's error output that are shown.
const LINES: usize = 5;
/// Number of a job's problems for which that output is read.
const MAX_READ: usize = 2;
/// Number of problems that are shown. A workflow may have one for each step.
const MAX_SHOWN: usize = 20;

pub fn render(condition: &JobCondition) -> Markup {
    html! {
        ul class="problems" {
            @for (number, problem) in condition.problems.iter().take(MAX_SHOWN).enumerate() {
                li {
                    @if !problem.group.is_empty() { strong { (problem.group) } ": " }
                    @if problem.count > 1 { (problem.count) " instances " }
                    (problem.message)
                    @if let Some(next) = Timestamp::from_rfc3339(&problem.next_try) { ", next try " (components::future_time(next)) }
                    @if !problem.alloc_id.is_empty() { " " a href={ "/ui/allocations/" (problem.alloc_id) } { "events and output" } }
                    @if number < MAX_READ && !problem.task.is_empty() && matches!(problem.kind, ProblemKind::Failed | ProblemKind::Restarting) {
                        @let address = format!("/ui/output/{}?task={}&type=stderr&lines={LINES}", problem.alloc_id, components::encoded_segment(&problem.task));
                        // The script fills this in. It stays hidden if there is no output.
                        pre class="output tail" tabindex="0" data-source=(address) data-quiet {}
                    }
                    @for command in &problem.commands { (components::command(command)) }
                }
            }
            @if condition.problems.len() > MAX_SHOWN { li { (condition.problems.len() - MAX_SHOWN) " more" } }
        }
    }
}
