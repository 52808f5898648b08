//! The conditions of the cluster with their alerts, the channels, and the silences.

use std::time::Duration;

use maud::{Html, html};

use super::{ingress, volumes};
use crate::action::{Action, field};
use crate::command_line::CommandLine;
use crate::components::{self, Severity};
use crate::layout;
use crate::page_context::PageContext;
use crate::pages::allocations::logs::time_parameter;
use crate::subject::Subject;
use pannier_auth::{Capability, Resource};
use pannier_model::JobKey;
use pannier_model::alert::WebhookFormat;
use pannier_model::run::IMAGE_RUNS;
use pannier_util::clock::Timestamp;
use pannier_util::shell::quoted;
use pannier_wire::types::alert::{AlertChannel, Condition, Silence};

pub const ADDRESS: &str = "/ui/alerts";

/// A page does not wait longer for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);

/// More conditions than this are only counted.
const MAX_SHOWN: usize = 200;

const FOR_OPERATORS: (Capability, Resource<'static>) = (Capability::OperatorWrite, Resource::Cluster);

/// What the viewer may see, causes first. Without a leader, the conditions of servers and disks are missing.
pub async fn conditions(context: &PageContext) -> Vec<Condition> {
    if (context.site.staleness)() < LEADER_TIMEOUT
        && let Ok(Ok(conditions)) = tokio::time::timeout(LEADER_TIMEOUT, context.get::<Vec<Condition>>("/v1/alerts")).await
    {
        return conditions;
    }
    context.state.conditions()
}

/// The address of the page about the condition's subject.
pub fn link(condition: &Condition) -> String {
    match condition.kind.as_str() {
        _ if !condition.batch_id.is_empty() => components::batch_address(&condition.namespace, &condition.batch_id),
        _ if condition.job_id == IMAGE_RUNS => "/ui/jobs".to_owned(),
        _ if !condition.job_id.is_empty() => components::job_address(&JobKey::new(&*condition.namespace, &*condition.job_id)),
        _ if !condition.node_id.is_empty() => format!("/ui/clients/{}", condition.node_id),
        _ if !condition.volume_id.is_empty() => format!("{}/{}", volumes::ADDRESS, condition.volume_id),
        "certificate-expiring" => ingress::ADDRESS.to_owned(),
        "channel-failing" => ADDRESS.to_owned(),
        "sync-failed" => super::sources::address(&condition.name),
        _ => "/ui/servers".to_owned(),
    }
}

pub async fn render(context: &PageContext) -> Html {
    let conditions = conditions(context).await;
    let nothing = html! {};
    let content = html! {
        (components::title("Alerts", &nothing, &nothing))
        (components::section("Conditions", "causes first", &nothing, &condition_table(context, &conditions)))
        @if context.state.allows(Capability::OperatorRead, Resource::Cluster) {
            (components::section("Channels", "", &add_channel(context), &channel_table(context, &context.state.alert_channels())))
        }
        (components::section("Silences", "", &nothing, &silence_table(context, &context.state.silences())))
    };
    layout::page(context, "Alerts", ADDRESS, &content)
}

fn condition_table(context: &PageContext, conditions: &[Condition]) -> Html {
    if conditions.is_empty() {
        let text = if context.lost_contact.is_some() { "This server knows of no problem." } else { "Nothing is wrong." };
        return components::empty(text, &html! {});
    }
    let rows = html! {
        @for condition in conditions.iter().take(MAX_SHOWN) {
            @let severity = if condition.critical && !condition.minor { Severity::Bad } else { Severity::Attention };
            tr {
                td { a class="name" href=(link(condition)) { (severity.label(&condition.title)) } }
                td class="extra" { (condition.kind) }
                td class="text" {
                    (condition.cause)
                    @if !condition.job_id.is_empty() && condition.job_id != IMAGE_RUNS {
                        @let job = components::job_address(&JobKey::new(&*condition.namespace, &*condition.job_id));
                        " · " a href={ (job) "/logs" @if condition.since > 0 { "?at=" (time_parameter(Timestamp(condition.since))) "#here" } } { "output" }
                    }
                    @if !condition.jobs.is_empty() {
                        ". Affected jobs:"
                        @for job in condition.jobs.iter().take(MAX_SHOWN) { " " (components::job(&JobKey::new(&*job.namespace, &*job.id))) }
                    }
                }
                td class="extra" { @if condition.since > 0 { (components::time(Timestamp(condition.since))) } }
                td class=[(!condition.silenced).then_some("wide")] { (condition.alert_status()) }
                td { @if !condition.silenced { (add_silence(context, condition)) } }
            }
        }
    };
    let headings = html! {
        th { "Condition" } th class="extra" { "Kind" } th { "Cause" } th class="extra" { "Began" } th class="wide" { "Alert" } th { "Actions" }
    };
    html! {
        (components::table(&headings, &rows))
        @if conditions.len() > MAX_SHOWN { p { "and " (conditions.len() - MAX_SHOWN) " more: " (components::command("pannier alert list")) } }
    }
}

/// A job or a node is silenced as a whole. Of other subjects, the kind is.
fn add_silence(context: &PageContext, condition: &Condition) -> Html {
    let key = JobKey::new(&*condition.namespace, &*condition.job_id);
    let (name, value, needs) = if !key.id.is_empty() {
        ("job", &condition.job_id, (Capability::SubmitJob, Resource::Job(&key)))
    } else if !condition.node_id.is_empty() || condition.kind == "server-down" {
        ("node", &condition.name, FOR_OPERATORS)
    } else {
        ("kind", &condition.kind, FOR_OPERATORS)
    };
    let namespace = if key.namespace.is_empty() { String::new() } else { format!(" -namespace {}", quoted(&key.namespace)) };
    let inputs = html! {
        (field("For", &html! { input name="for" value="1h" required; }))
        (field("Comment", &html! { input name="comment"; }))
    };
    let command = CommandLine::new(format!("pannier alert silence add{namespace} -{name} {}", quoted(value)));
    Action {
        name: "add-silence",
        target: &format!("{} {} {}", condition.kind, condition.namespace, condition.name),
        label: "Silence…",
        effect: format!("For this time, no channel is told about the {name} {value}."),
        command: command.required("-for", "for", "DURATION").optional("-comment", "comment"),
        subject: Subject::None,
        hidden: &[("namespace", condition.namespace.as_str()), (name, value.as_str())],
        inputs: Some(inputs),
        needs,
    }
    .render(context)
}

fn channel_table(context: &PageContext, channels: &[AlertChannel]) -> Html {
    if channels.is_empty() {
        let help = html! { p { "Add a webhook, such as one of Slack, Teams, Discord, Telegram, PagerDuty or ntfy." } (components::command("pannier alert channel add ops -webhook URL")) };
        return components::empty("Nobody is told when something breaks.", &help);
    }
    let action = |name, label, effect: &str, verb: &str, channel: &str| {
        let effect = effect.to_owned();
        let command = format!("pannier alert {verb} {}", quoted(channel)).into();
        let subject = Subject::Channel(channel.into());
        Action { name, target: channel, label, effect, command, subject, hidden: &[("name", channel)], inputs: None, needs: FOR_OPERATORS }
            .render(context)
    };
    let removal = |channel: &AlertChannel| match channel.open_incidents {
        0 => "The channel gets no more alerts, and its secret is deleted.",
        _ => "The channel gets no more alerts, and its secret is deleted. Its incidents stay open: resolve them in PagerDuty.",
    };
    let rows = html! {
        @for channel in channels {
            tr {
                td { b { (channel.name) } }
                td { (components::state(channel.status())) }
                td class="text" { (channel.kind) ", " (channel.target) @if !channel.error.is_empty() { ": " (channel.error) } }
                td class="wide" { (channel.filter.describe()) }
                td class="extra" { @if channel.sent_time > 0 { (components::time(Timestamp(channel.sent_time))) } }
                td {
                    div class="actions" {
                        (action("test-channel", "Test…", "A test message is sent now.", "test", &channel.name))
                        (action("remove-channel", "Remove…", removal(channel), "channel remove", &channel.name))
                    }
                }
            }
        }
    };
    let headings = html! {
        th { "Channel" } th { "State" } th { "Target" } th class="wide" { "About" } th class="extra" { "Last message" } th { "Actions" }
    };
    components::table(&headings, &rows)
}

fn add_channel(context: &PageContext) -> Html {
    let formats = html! { select name="format" { option value="" { "by the URL" } @for format in WebhookFormat::ALL { option { (format.name()) } } } };
    let inputs = html! {
        (field("Name", &html! { input name="name" required; }))
        (field("URL", &html! { input type="password" name="url" autocomplete="off" required; }))
        (field("Format", &formats))
        (field("Chat, for Telegram", &html! { input name="chat"; }))
        (field("Routing key, for PagerDuty", &html! { input type="password" name="routing-key" autocomplete="off"; }))
        (field("Only this namespace", &html! { input name="namespace"; }))
    };
    let command = CommandLine::new("pannier alert channel add").required("", "name", "NAME").text("-webhook URL");
    let command = command.optional("-format", "format").optional("-chat", "chat");
    Action {
        name: "add-channel",
        target: "",
        label: "Add a webhook…",
        effect: "Alerts are posted to this URL. It is stored encrypted. The command also adds mail, jobs and heartbeats.".to_owned(),
        command: command.switch("-routing-key KEY", "routing-key").optional("-namespace", "namespace"),
        subject: Subject::None,
        hidden: &[],
        inputs: Some(inputs),
        needs: FOR_OPERATORS,
    }
    .render(context)
}

fn silence_table(context: &PageContext, silences: &[Silence]) -> Html {
    if silences.is_empty() {
        return components::empty("Nothing is silenced.", &components::command("pannier alert silence add -job web -for 2h"));
    }
    let end = |silence: &Silence| {
        let namespace = silence.filter.namespace.as_str();
        Action {
            name: "remove-silence",
            target: &silence.id,
            label: "End…",
            effect: "What is still wrong is then sent.".to_owned(),
            command: format!("pannier alert silence remove {}", silence.id).into(),
            subject: Subject::None,
            hidden: &[("id", silence.id.as_str())],
            inputs: None,
            needs: if namespace.is_empty() { FOR_OPERATORS } else { (Capability::SubmitJob, Resource::AnyIn(namespace)) },
        }
        .render(context)
    };
    let rows = html! {
        @for silence in silences {
            tr {
                td { b { (silence.filter.describe()) } }
                td { (components::future_time(Timestamp(silence.end_time))) }
                td class="text" { (silence.comment) }
                td class="wide" { @if let Some(creator) = &silence.creator { (creator.to_string()) } }
                td { (end(silence)) }
            }
        }
    };
    components::table(&html! { th { "About" } th { "Ends" } th { "Comment" } th class="wide" { "By" } th { "Actions" } }, &rows)
}
