//! The page of an instance: its usage, and the events and output of its tasks.

pub(crate) mod details;
pub(crate) mod files;
pub(crate) mod logs;

use maud::{Html, html};

use crate::action::{Action, field};
use crate::command_line::CommandLine;
use crate::page_context::PageContext;
use crate::subject::Subject;
use crate::{components, layout, terminal};
use pannier_auth::{Capability, Resource};
use pannier_model::{Allocation, TaskGroup, TaskState};

pub async fn render(context: &PageContext, id: &str) -> Option<Html> {
    let row = context.state.allocation(id.parse().ok()?)?;
    let job = context.state.job_versions(&row.job.key).into_iter().find(|job| job.job_modify_index == row.job.modify_index);
    let group = job.as_ref().and_then(|job| job.group(&row.group));
    let (usage, checks) = tokio::join!(
        crate::pages::allocations::details::usage(context, row, group),
        crate::pages::allocations::details::checks(context, row)
    );
    let content = html! {
        (components::title(&row.name(), &components::instance(&context.state, row), &actions(context, row)))
        (facts(context, row, group))
        nav class="tabs" aria-label="Sections" {
            a href={ "/ui/allocations/" (row.id) } aria-current="true" { "Summary" }
            a href=(output_address(row)) { "Logs" }
            @if context.state.allows(Capability::ReadFs, resource(row)) { a href=(files::address(row.id, "")) { "Files" } }
            a href={ (components::job_address(&row.job.key)) "/logs" } data-key="l" { "Job's logs" }
        }
        (checks)
        @for (name, state) in row.task_states.iter() { (task(context, row, group, name, state)) }
        (usage)
        (crate::pages::allocations::details::placement(&context.state, row))
    };
    Some(layout::page(context, &row.name(), "/ui/jobs", &content))
}

fn facts(context: &PageContext, row: &Allocation, group: Option<&TaskGroup>) -> Html {
    let ports: Vec<(String, Html)> = row
        .ports
        .iter()
        .map(|port| {
            let inner = html! { @if port.to != 0 && port.to != port.value { " → " (port.to) } };
            let address = match pannier_api::private_address(row, group, &port.label) {
                Some(address) => html! { code { (address.to_string()) } " (not published)" },
                None => html! { code { (crate::pages::jobs::facts::socket(&port.host_ip, port.value)) (inner) } },
            };
            (format!("Port {}", port.label), address)
        })
        .collect();
    let mut facts = vec![
        (
            "Job",
            html! { (components::job(&row.job.key)) span class="quiet" { " · " (context.state.version_name(&row.job.key, row.job.version).short()) } @if row.is_canary() { " " span class="tag" { "canary" } } },
        ),
        ("Node", node(context, row)),
        ("ID", html! { code { (row.id) } }),
        ("Placed", components::time(row.create_time)),
        ("Replaces", row.history.previous.map(components::allocation).unwrap_or_default()),
        ("Replaced by", row.history.next.map(components::allocation).unwrap_or_default()),
        ("Status", html! { (row.client_description) }),
    ];
    facts.extend(ports.iter().map(|(name, address)| (name.as_str(), address.clone())));
    components::facts(&facts)
}

/// The name of its node; a link for viewers who may open it.
pub fn node(context: &PageContext, row: &Allocation) -> Html {
    html! { @if context.state.allows(Capability::NodeRead, Resource::Any) { a href={ "/ui/clients/" (row.node_id) } { (row.node_name) } } @else { (row.node_name) } }
}

/// The time of an event is a link to the output at that time.
fn task(context: &PageContext, row: &Allocation, group: Option<&TaskGroup>, name: &str, state: &TaskState) -> Html {
    html! {
        section {
            div class="head row" {
                h2 { "Task " (name) } " " (components::state(components::task_state(&context.state, row, name, state))) " "
                @if state.restarts > 0 { small { "restarted " (components::count(state.restarts as usize, "time")) } }
                @if let Some(task) = group.and_then(|group| group.task(name)) { p class="end" { (crate::pages::jobs::facts::image(crate::pages::jobs::facts::program(task))) } }
            }
            div class="card" {
                table {
                    thead { tr { th { "Event" } th { "Description" } th class="number" { "Time" } } }
                    tbody {
                        @for event in state.events.iter().rev() {
                            tr {
                                td { b { (event.kind) } }
                                td class="text" { (event.message) }
                                td class="number" { a href={ (output_address(row)) "&at=" (logs::time_parameter(event.time)) } { (components::time(event.time)) } }
                            }
                        }
                    }
                }
                @if context.state.allows(Capability::ReadLogs, resource(row)) {
                    div class="cells two streams" {
                        @for stream in ["stdout", "stderr"] {
                            @let address = format!("/ui/output/{}?task={}&type={stream}", row.id, components::encoded_segment(name));
                            div {
                                // The script puts the output here. Without JavaScript, the link leads to it.
                                h3 { a href=(address) { (stream) } }
                                pre class="output" tabindex="0" data-source=(address) {}
                                (components::command(&format!("pannier alloc logs -f {}{} {name}", if stream == "stderr" { "-stderr " } else { "" }, row.id.short())))
                            }
                        }
                    }
                }
            }
        }
    }
}

pub fn output_address(row: &Allocation) -> String {
    format!("{}/logs?allocation={}", components::job_address(&row.job.key), row.id)
}

pub fn resource(row: &Allocation) -> Resource<'_> {
    Resource::Allocation { id: row.id, job: Some(&row.job.key) }
}

fn actions(context: &PageContext, row: &Allocation) -> Html {
    let id = row.id.to_string();
    let short = row.id.short();
    let start =
        |verb: &str| CommandLine::new(format!("pannier alloc {verb}{}", pannier_util::shell::namespace_flag(&row.job.key.namespace)));
    let action = |name, label, effect: &str, start: CommandLine, inputs| {
        let command = start.text(&short).optional("", "task");
        Action {
            name,
            target: &id,
            label,
            effect: effect.to_owned(),
            command,
            subject: Subject::None,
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
        @if !row.is_terminal() {
            (terminal::action(context, row))
            (action("restart-allocation", "Restart…", "Restarts the tasks on the same node.", start("restart"), Some(field("Restart", &tasks))))
            (action("signal-allocation", "Signal…", "Sends a signal to the tasks.", start("signal").required("-s", "signal", "SIGNAL"), Some(signal)))
            (action("stop-allocation", "Replace…", "Stops the instance, and places a new one, possibly on another node.", start("stop"), None))
        }
    }
}
