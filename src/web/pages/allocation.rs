//! The page of an instance: its events and its output.

use maud::{Markup, html};

use super::{allocation_details, files, logs};
use crate::action::{Action, field};
use crate::page_context::PageContext;
use crate::{components, layout, terminal};
use pannier_auth::{Capability, Resource};
use pannier_model::{Allocation, TaskState};

pub async fn render(context: &PageContext, id: &str) -> Option<Markup> {
    let row = context.state.allocation(id.parse().ok()?)?;
    let (resources, checks) = tokio::join!(allocation_details::resources(context, row), allocation_details::checks(context, row));
    let content = html! {
        h1 { (row.name()) " " (components::instance(row)) }
        p class="facts" {
            "Instance " span class="id" { (row.id) } " of " (components::job(&row.job.key)) ", version " (row.job.version) ", on "
            a href={ "/ui/clients/" (row.node_id) } { (row.node_name) } ", placed " (components::time(row.create_time))
        }
        @if !row.client_description.is_empty() { p { (row.client_description) } }
        @if let Some(next) = row.history.next { p { "Replaced by " (components::allocation(next)) } }
        @if let Some(previous) = row.history.previous { p { "Replaces " (components::allocation(previous)) } }
        (actions(context, row))
        (resources)
        (allocation_details::placement(&context.state, row))
        (checks)
        @for (task, task_state) in row.task_states.iter() {
            section {
                h2 { (task) " " (components::state(components::task_state(row, task_state))) }
                (events(row, task_state))
                @for stream in ["stderr", "stdout"] {
                    @let address = format!("/ui/output/{}?task={}&type={stream}", row.id, components::encoded_segment(task));
                    // The script puts the output here. Without JavaScript, the link leads to it.
                    h3 { a href=(address) { (stream) } }
                    pre class="output" tabindex="0" data-source=(address) {}
                    (components::command(&format!("pannier alloc logs -f {}{} {task}", if stream == "stderr" { "-stderr " } else { "" }, row.id.short())))
                }
            }
        }
    };
    Some(layout::page(context, &row.name(), "/ui/jobs", &content))
}

/// The time of an event is a link to the output at that time.
fn events(row: &Allocation, state: &TaskState) -> Markup {
    let output = |at| format!("{}&at={}", output_address(row), logs::time_parameter(at));
    html! {
        @if state.restarts > 0 { p { "Restarted " (state.restarts) @if state.restarts == 1 { " time." } @else { " times." } } }
        table {
            thead { tr { th { "Time" } th { "Event" } th { "Description" } } }
            tbody { @for event in state.events.iter().rev() { tr { td { a href=(output(event.time)) { (components::time(event.time)) } } td { (event.kind) } td { (event.message) } } } }
        }
    }
}

fn output_address(row: &Allocation) -> String {
    format!("{}/logs?allocation={}", components::job_address(&row.job.key), row.id)
}

pub fn resource(row: &Allocation) -> Resource<'_> {
    Resource::Allocation { id: row.id, job: Some(&row.job.key) }
}

fn actions(context: &PageContext, row: &Allocation) -> Markup {
    let id = row.id.to_string();
    let short = row.id.short();
    let action = |name, label, effect: &str, command: &str, inputs| {
        let command = format!("pannier alloc {command} {short}");
        Action {
            name,
            target: &id,
            label,
            effect: effect.to_owned(),
            command,
            hidden: &[("allocation", &id)],
            inputs,
            needs: (Capability::AllocLifecycle, resource(row)),
        }
        .render(context)
    };
    let tasks = html! {
        select name="task" {
            option value="" { "all tasks" }
            @for (task, _) in row.task_states.iter() { option value=(task) { (task) } }
        }
    };
    let signal = html! {
        (field("Signal", &html! { input name="signal" value="SIGHUP" size="10" required; }))
        (field("To", &tasks))
    };
    html! {
        div class="actions" {
            @if !row.is_terminal() {
                (action("restart-allocation", "Restart…", "Restarts the tasks on the same node.", "restart", Some(field("Restart", &tasks))))
                (action("stop-allocation", "Replace…", "Stops the instance, and places a new one, possibly on another node.", "stop", None))
                (action("signal-allocation", "Signal…", "Sends a signal to the tasks.", "signal -s SIGHUP", Some(signal)))
                (terminal::action(context, row))
            }
            @if context.state.allows(Capability::ReadFs, resource(row)) { a class="button" href=(files::address(row.id, "")) { "Files" } }
            a class="button" href=(output_address(row)) { "Output by time" }
            a class="button" href={ (components::job_address(&row.job.key)) "/logs" } data-key="l" { "Output of all instances" }
        }
    }
}
