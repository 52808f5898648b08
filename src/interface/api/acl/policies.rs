//! Policies: the stored ones, and the built-in `read` and `submit`.

use std::collections::BTreeSet;

use serde_json::json;

use super::{check_length, check_name, manages, own_token, require_management, require_tokens, unknown_caller};
use crate::call::{Call, HandlerResult};
use crate::router::{add_warning, is_own_client};
use crate::{ApiError, page};
use pannier_auth::policy::Policy;
use pannier_auth::{Capability, Principal, Resource};
use pannier_model::Text;
use pannier_model::acl::{
    self, ANONYMOUS_POLICY, BUILT_IN_POLICIES, WorkloadSelector, built_in_policy, referenced_policy, stored_policy_reference,
};
use pannier_model::auth_method::{Binding, BindingRule};
use pannier_model::security::Access;
use pannier_state::objects::Write;
use pannier_state::{State, Table};
use pannier_wire::types::acl::{AclPolicy, JobAcl};

/// Roles decide which policies a caller may read.
const TABLES: &[Table] = &[Table::AclPolicies, Table::AclRoles];

pub(super) fn exists(state: &State, reference: &str) -> bool {
    built_in_policy(reference).is_some() || state.stored_policy(reference).is_some()
}

pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let view = call.view_of_tables(TABLES).await?;
    let names = readable_names(&call, view.state.unfiltered());
    call.rendered(&view, move |state| {
        let found = names.iter().filter(|name| name.starts_with(&list.prefix)).filter_map(|name| stub(state.unfiltered(), name));
        page::paginate(found.map(|policy| (policy.name.clone(), policy)).collect(), &list, |policy| list.keeps(|_| json!(policy)))
    })
    .await
}

/// The policies of the request's token or workload.
pub async fn own(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    let state = view.state.unfiltered();
    let names = own_names(&call, state).ok_or_else(unknown_caller)?;
    call.found(&view, &names.iter().filter_map(|name| stub(state, name)).collect::<Vec<_>>())
}

pub async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(TABLES).await?;
    let (state, name) = (view.state.unfiltered(), call.parameter());
    let reference = readable_names(&call, state).into_iter().find(|reference| referenced_policy(reference) == name);
    if reference.is_none() {
        require_management(&call)?;
    }
    let reference = reference.unwrap_or_else(|| state.policy_reference(name, &[]));
    call.found(&view, &find(state, &reference).ok_or_else(|| ApiError::not_found("ACL policy not found"))?)
}

pub async fn write(call: Call) -> HandlerResult {
    let name = call.parameter();
    let request: AclPolicy = call.json()?;
    // Nomad's clients create empty policies. An unknown field may be the misspelt `Rules`.
    let is_empty = request.rules.is_empty() && !is_own_client(&call.headers) && call.warnings.all().is_empty();
    let policy = wanted(&call.api.server.store().load(), name, request, is_empty)?;
    let hides_built_in = built_in_policy(name).is_some() && call.api.server.store().load().named::<acl::AclPolicy>(name).is_none();
    if hides_built_in {
        keep_computed_names(&call.api.server.store().load(), name)?;
    }
    let mut response = submit(&call, Write::put(policy)).await?;
    if hides_built_in {
        add_warning(
            &mut response,
            "tokens, roles and binding rules that have the built-in policy of this name keep it: create them again to give them this one",
        );
    }
    if is_empty {
        add_warning(&mut response, "the policy has no rules, so it grants nothing");
    }
    Ok(response)
}

/// The policy as the request would store it. `is_empty`: it has no rules on purpose.
pub(crate) fn wanted(state: &State, name: &str, request: AclPolicy, is_empty: bool) -> Result<acl::AclPolicy, ApiError> {
    check_name("policy", name)?;
    if !request.name.is_empty() && request.name != name {
        return Err(ApiError::bad_request("ACL policy name does not match request path"));
    }
    check_length("the description", &request.description)?;
    if !is_empty {
        Policy::parse(&request.rules, name).map_err(|error| ApiError::bad_request(format!("failed to parse rules: {error}")))?;
    }
    let workloads = selector(request.job_acl.unwrap_or_default())?;
    // The tasks of a standalone agent have identities, so only their policies have an effect there.
    if workloads.is_none() {
        require_tokens(state)?;
    }
    let (description, rules) = (request.description.as_str().into(), request.rules.as_str().into());
    Ok(acl::AclPolicy { name: name.into(), description, rules, workloads, create_index: 0, modify_index: 0 })
}

pub async fn delete(call: Call) -> HandlerResult {
    let name = call.parameter();
    if built_in_policy(name).is_some() && call.api.server.store().load().named::<acl::AclPolicy>(name).is_none() {
        return Err(ApiError::bad_request(format!("the policy {name:?} is built in and cannot be deleted")));
    }
    keep_computed_names(&call.api.server.store().load(), name)?;
    submit(&call, Write::delete(name.into())).await
}

/// A binding rule with a placeholder finds its policy at each login. It must not change between a stored policy and the built-in one.
fn keep_computed_names(state: &State, name: &str) -> Result<(), ApiError> {
    let may_give = |template: &str| template.split_once("${").is_some_and(|(start, _)| name.starts_with(start));
    let mut rules = state.objects::<BindingRule>().filter(|_| built_in_policy(name).is_some());
    match rules.find(|rule| matches!(&rule.binding, Binding::Policy(template) if may_give(template))) {
        Some(rule) => Err(ApiError::bad_request(format!(
            "the binding rule {} can give the name {name:?}, which is also that of a built-in policy: delete the rule first",
            rule.id
        ))),
        None => Ok(()),
    }
}

async fn submit(call: &Call, write: Write<acl::AclPolicy>) -> HandlerResult {
    let write = write.if_index(call.query.number("cas")?);
    let index = call.api.server.submit(write).await?;
    call.written(index, &())
}

fn selector(job_acl: JobAcl) -> Result<Option<WorkloadSelector>, ApiError> {
    let fields = [("Namespace", job_acl.namespace), ("JobID", job_acl.job_id), ("Group", job_acl.group), ("Task", job_acl.task)];
    for ((wider, wider_value), (name, value)) in fields.iter().zip(&fields[1..]) {
        if wider_value.is_empty() && !value.is_empty() {
            return Err(ApiError::bad_request(format!("JobACL: {name} needs {wider}")));
        }
        check_length(name, value)?;
    }
    let [namespace, job, group, task] = fields.map(|(_, value)| (!value.is_empty()).then(|| Text::from(value.as_str())));
    let Some(namespace) = namespace else { return Ok(None) };
    check_name("namespace", &namespace)?;
    Ok(Some(WorkloadSelector { namespace, job, group, task }))
}

/// The names of the caller's policies. `None` for a caller who cannot have any.
pub(super) fn own_names(call: &Call, state: &State) -> Option<BTreeSet<Text>> {
    match &call.principal {
        Principal::Workload(workload) => {
            let selects =
                |selector: &WorkloadSelector| selector.selects(&workload.namespace, &workload.job, &workload.group, &workload.task);
            let attached = state.objects::<acl::AclPolicy>().filter(|policy| policy.workloads.as_ref().is_some_and(selects));
            Some(attached.map(|policy| stored_policy_reference(&policy.name)).collect())
        }
        Principal::Client(client) if client.is_anonymous => Some(BTreeSet::from([ANONYMOUS_POLICY.into()])),
        // The operator's token is not stored.
        Principal::Token(Access::Manage) => Some(BTreeSet::new()),
        _ => own_token(call, state).map(|token| state.policy_names(&token)),
    }
}

fn readable_names(call: &Call, state: &State) -> BTreeSet<Text> {
    let mut names = if manages(call) {
        state.objects::<acl::AclPolicy>().map(|policy| stored_policy_reference(&policy.name)).collect()
    } else {
        own_names(call, state).unwrap_or_default()
    };
    if call.require(Capability::PolicyRead, Resource::Cluster).is_ok() {
        names.extend(BUILT_IN_POLICIES.map(|(name, _)| Text::from(name)));
    }
    // Each name stands for one policy.
    for (name, _) in BUILT_IN_POLICIES {
        let stored = stored_policy_reference(name);
        if names.contains(&stored) && exists(state, &stored) {
            names.remove(name);
        }
    }
    names
}

fn find(state: &State, name: &str) -> Option<AclPolicy> {
    built_in_policy(name).map(|access| built_in(name, access)).or_else(|| state.stored_policy(name).map(shown))
}

/// A policy as lists show it.
fn stub(state: &State, name: &str) -> Option<AclPolicy> {
    find(state, name).map(|policy| AclPolicy { rules: String::new(), ..policy })
}

pub(crate) fn shown(policy: &acl::AclPolicy) -> AclPolicy {
    let text = |value: &Option<Text>| value.as_deref().unwrap_or_default().to_owned();
    AclPolicy {
        name: policy.name.to_string(),
        description: policy.description.to_string(),
        rules: policy.rules.to_string(),
        job_acl: policy.workloads.as_ref().map(|selector| JobAcl {
            namespace: selector.namespace.to_string(),
            job_id: text(&selector.job),
            group: text(&selector.group),
            task: text(&selector.task),
        }),
        create_index: policy.create_index,
        modify_index: policy.modify_index,
    }
}

/// A built-in policy, with the nearest rules in Nomad's language.
fn built_in(name: &str, access: Access) -> AclPolicy {
    let (description, jobs) = match access {
        Access::Read => ("See jobs, nodes, allocations and services", "read"),
        Access::Submit | Access::Manage => ("The same, run and stop jobs, read their logs and files, run commands inside them", "write"),
    };
    let rules =
        format!("namespace \"*\" {{\n  policy = \"{jobs}\"\n}}\nnode {{\n  policy = \"read\"\n}}\nagent {{\n  policy = \"read\"\n}}\n");
    AclPolicy { name: name.to_owned(), description: description.to_owned(), rules, job_acl: None, create_index: 1, modify_index: 1 }
}
