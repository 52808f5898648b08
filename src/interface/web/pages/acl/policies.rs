//! The list of policies, and the page that shows and edits one.

use maud::{Html, html};

use crate::action::{Action, field};
use crate::command_line::CommandLine;
use crate::components::{self, encoded_segment};
use crate::layout;
use crate::page_context::{PageContext, RequestError};
use crate::pages::acl::{MANAGE, POLICIES, TOKENS};
use crate::subject::Subject;
use pannier_model::acl::built_in_policy;
use pannier_util::shell::quoted;
use pannier_wire::types::acl::{AclPolicy, JobAcl};

pub const NEW: &str = "/ui/administration/new-policy";

const EXAMPLE: &str = "namespace \"default\" {\n  policy = \"read\"\n}\n";

pub async fn list(context: &PageContext) -> Result<Html, RequestError> {
    let policies: Vec<AclPolicy> = context.get("/v1/acl/policies?stale=true").await?;
    let rows = html! {
        @for policy in &policies {
            tr {
                td {
                    a class="name" href=(crate::pages::acl::policy_address(&policy.name)) { (policy.name) }
                    @if is_built_in(policy) { " " span class="tag" { "built in" } }
                }
                td class="text" { (policy.description) }
                td { @if let Some(tasks) = &policy.job_acl { (path_of(tasks)) } }
            }
        }
    };
    let table = components::table(&html! { th { "Policy" } th { "Description" } th { "Attached to tasks of" } }, &rows);
    Ok(crate::pages::acl::page(context, "Policies", &html! { a class="button" href=(NEW) { "Create a policy" } }, &table))
}

/// A stored policy may have the same name, but not the first index.
fn is_built_in(policy: &AclPolicy) -> bool {
    built_in_policy(&policy.name).is_some() && policy.create_index == 1
}

fn path_of(tasks: &JobAcl) -> String {
    let parts = [&tasks.namespace, &tasks.job_id, &tasks.group, &tasks.task].map(String::as_str);
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" / ")
}

pub async fn one(context: &PageContext, name: &str) -> Result<Html, RequestError> {
    let policy: AclPolicy = context.get(&format!("/v1/acl/policy/{}?stale=true", encoded_segment(name))).await?;
    if !is_built_in(&policy) {
        return Ok(editor(context, &policy, None));
    }
    let title = format!("Policy {name}");
    let content = html! {
        h1 { (title) }
        p class="quiet" { (policy.description) ". This policy is built in and cannot be changed. The nearest rules are:" }
        div class="card pad" { pre class="output" tabindex="0" { (policy.rules) } }
        p { a href=(POLICIES) { "All policies" } }
    };
    Ok(layout::page(context, &title, TOKENS, &content))
}

pub fn new(context: &PageContext) -> Html {
    editor(context, &AclPolicy { rules: EXAMPLE.to_owned(), ..AclPolicy::default() }, None)
}

/// A policy with the index 0 is new. `problem` is the reason why it was not saved.
pub fn editor(context: &PageContext, policy: &AclPolicy, problem: Option<&str>) -> Html {
    let is_new = policy.modify_index == 0;
    let title = if is_new { "New policy".to_owned() } else { format!("Policy {}", policy.name) };
    let tasks = policy.job_acl.clone().unwrap_or_default();
    let selector = [
        ("Namespace", "namespace", &tasks.namespace),
        ("Job", "job", &tasks.job_id),
        ("Group", "group", &tasks.group),
        ("Task", "task", &tasks.task),
    ];
    let command = CommandLine::new("pannier acl policy apply").optional("-description", "description").optional("-namespace", "namespace");
    let command = command.optional("-job", "job").optional("-group", "group").optional("-task", "task");
    let content = html! {
        (components::title(&title, &html! {}, &html! { @if !is_new { (delete(context, &policy.name)) } }))
        @if let Some(problem) = problem {
            @let problem = html! { div class="pad" role="alert" { pre class="output" tabindex="0" { (problem) } } };
            (components::lead(components::Severity::Bad, "The policy was not saved", &html! {}, &html! {}, &problem))
        }
        form class="card pad form" method="post" action="/ui/do/save-policy" {
            (context.form_fields())
            input type="hidden" name="index" value=(policy.modify_index);
            div class="filter stacked" {
                @if is_new { (field("Name", &html! { input name="name" value=(policy.name) required autocomplete="off"; })) }
                @else { input type="hidden" name="name" value=(policy.name); }
                (field("Description", &html! { input name="description" value=(policy.description); }))
            }
            label for="rules" { "Rules as HCL or JSON" }
            textarea id="rules" name="rules" rows="14" spellcheck="false" required { "\n" (policy.rules) }
            details open[policy.job_acl.is_some()] {
                summary { "Attach to the identities of tasks" }
                div class="filter stacked" { @for (label, name, value) in selector { (field(label, &html! { input name=(name) value=(value); })) } }
            }
            (crate::pages::acl::operator_token_field(context))
            div class="row" { button class="go" { "Save" } span class="quiet" { "It applies to all tokens with this policy at once." } }
            (command.required("", "name", "NAME").text("rules.hcl").render())
        }
        p { a href=(POLICIES) { "All policies" } }
    };
    layout::still(context, &title, TOKENS, &content)
}

fn delete(context: &PageContext, name: &str) -> Html {
    let action = Action {
        name: "delete-policy",
        target: name,
        label: "Delete…",
        effect: "All tokens and roles with this policy lose its rights at once.".to_owned(),
        command: format!("pannier acl policy delete {}", quoted(name)).into(),
        subject: Subject::Policy(name.into()),
        hidden: &[("name", name)],
        inputs: Some(crate::pages::acl::operator_token_field(context)),
        needs: MANAGE,
    };
    action.render(context)
}
