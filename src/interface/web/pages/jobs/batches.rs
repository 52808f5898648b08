//! The batches on the page of a parameterized job, and above the list of jobs.

use std::cmp::Reverse;

use maud::{Html, html};

use crate::action::Action;
use crate::command_line::CommandLine;
use crate::components::{self, Severity};
use crate::order::has_part;
use crate::page_context::PageContext;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::Job;
use pannier_model::batch::Batch;
use pannier_util::shell::{namespace_flag, quoted};
use pannier_wire::types::status::RunCause;

const MAX_ROWS: usize = 10;

pub fn of_job(context: &PageContext, job: &Job) -> Html {
    section(context, |batch| batch.parent == job.key, false)
}

/// The batches of all jobs and of images that have `part` in their id or in that of their job.
pub fn matching(context: &PageContext, part: &str) -> Html {
    let is_named = |batch: &Batch| has_part(&batch.id, part) || has_part(&batch.parent.id, part);
    section(context, |batch| context.shows(&batch.parent.namespace) && is_named(batch), true)
}

fn section(context: &PageContext, includes: impl Fn(&Batch) -> bool, names_jobs: bool) -> Html {
    let mut batches: Vec<&Batch> = context.state.batches().map(|batch| &**batch).filter(|batch| includes(batch)).collect();
    if batches.is_empty() {
        return html! {};
    }
    let note = match batches.len() {
        count if count > MAX_ROWS => format!("the newest {MAX_ROWS} of {count}; the filter of the list of jobs finds the others by id"),
        _ => "newest first".to_owned(),
    };
    batches.sort_by_key(|batch| Reverse(batch.create_index));
    batches.truncate(MAX_ROWS);
    let headings = html! {
        th { "Batch" } @if names_jobs { th class="wide" { "Job" } }
        th class="number" { "Queued" } th class="number wide" { "Running" } th class="number" { "Succeeded" }
        th class="number" { "Failed" } th class="number wide" { "Cancelled" } th class="text" { "Failures" }
        th class="number wide" { "Submitted" } th {}
    };
    let rows = html! { @for batch in batches { (row(context, batch, names_jobs)) } };
    components::section("Batches", &note, &html! {}, &components::table(&headings, &rows))
}

fn row(context: &PageContext, batch: &Batch, names_job: bool) -> Html {
    let counts = batch.counts;
    let lost_results = context.state.count_lost_results(batch);
    html! {
        tr id={ (batch.id) "@" (batch.parent.namespace) } {
            td class="wraps" {
                (components::batch(&batch.parent.namespace, &batch.id))
                (problems(context, batch, lost_results))
            }
            @if names_job {
                td class="wraps wide" { @if batch.is_of_images { (batch.parent.id) } @else { (components::job(&batch.parent)) } }
            }
            td class="number" { (counts.queued) }
            td class="number wide" { (counts.running) }
            td class="number" { (counts.succeeded) }
            td class="number" { @if counts.failed > 0 { (Severity::Bad.label(&counts.failed.to_string())) } @else { "0" } }
            td class="number wide" { (counts.cancelled) }
            td class="text" { (causes(batch)) }
            td class="number wide quiet" { (components::time(batch.submitted_at)) }
            td class="buttons" { div class="actions" { (actions(context, batch, lost_results)) } }
        }
    }
}

/// Labels, each after a space.
pub fn problems(context: &PageContext, batch: &Batch, lost_results: u32) -> Html {
    html! {
        @if batch.refused > 0 { " " (Severity::Bad.label(&format!("{} refused", batch.refused))) }
        @if batch.is_halted { " " (Severity::Bad.label("halted")) }
        @if lost_results > 0 { " " (Severity::Bad.label(&components::count(lost_results as usize, "lost result"))) }
        @if context.state.is_batch_unplaceable(batch) { " " (Severity::Attention.label("unplaceable runs")) }
    }
}

pub fn causes(batch: &Batch) -> String {
    let causes: Vec<String> = batch.failures.iter().map(|(cause, count)| format!("{count} {}", RunCause::from(*cause))).collect();
    causes.join(", ")
}

pub fn actions(context: &PageContext, batch: &Batch, lost_results: u32) -> Html {
    let (namespace, id) = (&*batch.parent.namespace, &*batch.id);
    let target = format!("{id}@{namespace}");
    let hidden = [("namespace", namespace), ("batch", id)];
    let action = |name, capability, label, effect: &str, verb: &str| Action {
        name,
        target: &target,
        label,
        effect: effect.to_owned(),
        command: CommandLine::new(format!("pannier batch {verb}{}", namespace_flag(namespace)))
            .switch("-cancelled", "cancelled")
            .text(&quoted(id)),
        subject: Subject::Batch { namespace: namespace.into(), id: id.into() },
        hidden: &hidden,
        inputs: None,
        needs: (capability, Resource::Job(&batch.parent)),
    };
    let to_start = if batch.is_of_images { Capability::RegisterJob } else { Capability::DispatchJob };
    let has_failures = batch.counts.failed > 0 || lost_results > 0;
    let has_cancelled = batch.counts.cancelled > 0;
    let choice = html! { label { input type="checkbox" name="cancelled" checked[!has_failures]; " Also repeat the cancelled runs" } };
    html! {
        @if has_failures || has_cancelled {
            @let effect = "Repeats the runs that have failed or lost their result, and those that a halt has cancelled.";
            @let retry = action("retry-batch", to_start, "Retry…", effect, "retry");
            ((Action { inputs: has_cancelled.then_some(choice), ..retry }).render(context))
        }
        @if !batch.has_ended() && !batch.is_cancelled {
            (action("cancel-batch", Capability::DeregisterJob, "Cancel batch…", "Stops all runs that have not ended.", "cancel").render(context))
        }
    }
}
