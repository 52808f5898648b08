//! Finds the variable that a task gets for `nomad/site`.
//!
//! Only nodes that are assigned to the site get its settings, whatever a job's policy says. Previews, and machines without a site, get only
//! the defaults from `environment` and `env_file`. If a new value lacks a name that has no default, the node keeps the former value, also
//! in a release.

use std::sync::Arc;

use super::access::job_of;
use pannier_model::variable::Variable;
use pannier_model::{Job, NodeId, site};
use pannier_rpc::node_data::{Reader, Subject};
use pannier_state::State;
use pannier_template::{paths, site_env};

#[derive(Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refusal {
    #[error("a task reads \"nomad/site\" only on its own node, and in its own namespace")]
    ForeignTask,
    #[error("this node is not assigned to a site: run `pannier node site -set SITE {0}` on a server")]
    NoSite(NodeId),
    #[error("this site has no variable for the job: run `pannier var put -merge -namespace {namespace} {path} NAME=VALUE`")]
    Missing { namespace: String, path: String },
    #[error("{}", missing_values(.namespace, .path, .names))]
    MissingValues { namespace: String, path: String, names: Vec<String> },
}

fn missing_values(namespace: &str, path: &str, names: &[String]) -> String {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    paths::missing_site_items(namespace, path, &names)
}

pub fn is_asked_for(subject: &Subject) -> bool {
    matches!(subject, Subject::Variable { path, .. } if **path == *site::OWN_VARIABLE)
}

/// The variable of the asking task's job for the site to which the node is assigned.
///
/// `None`: there is no such variable or no site at all, and the task has a default for each name of its `site_env`.
pub fn variable<'a>(state: &'a State, node: NodeId, subject: &Subject) -> Result<Option<&'a Arc<Variable>>, Refusal> {
    let Subject::Variable { namespace, .. } = subject else { return Err(Refusal::ForeignTask) };
    let (reader, namespace) = Reader::split(namespace);
    let reader = reader.filter(|reader| reader.namespace == namespace).ok_or(Refusal::ForeignTask)?;
    let job = job_of(state, node, reader).ok_or(Refusal::ForeignTask)?;
    let Some(name) = state.security().sites.nodes.get(&node) else {
        let has_defaults = required_names(&job, reader).is_some_and(|names| names.is_empty());
        return if has_defaults && !expects_site(state, node, &job) { Ok(None) } else { Err(Refusal::NoSite(node)) };
    };
    let path = site::variable_path(name, &job.owner().id);
    if let Some(row) = state.variable(namespace, &path) {
        return Ok(Some(row));
    }
    let namespace = namespace.to_owned();
    match required_names(&job, reader) {
        None => Err(Refusal::Missing { namespace, path }),
        Some(names) if names.is_empty() => Ok(None),
        Some(names) => Err(Refusal::MissingValues { namespace, path, names }),
    }
}

/// Whether the node's label or the job's `sites` says that a site's values apply. Defaults would then hide the missing assignment.
///
/// A box keeps its label when the servers lose its assignment. One that leaves its site loses the label before its projects stop.
fn expects_site(state: &State, node: NodeId, job: &Job) -> bool {
    job.is_project_at_sites() || state.node(node).is_none_or(|row| row.site().is_some())
}

/// The names of the task's `site_env` that have no default. `None` if it has no `site_env`.
fn required_names(job: &Job, reader: Reader<'_>) -> Option<Vec<String>> {
    let task = job.group(reader.group)?.task(reader.task)?;
    let template =
        task.templates.iter().find(|template| site_env::is_template(&template.destination, &template.data, site::OWN_VARIABLE))?;
    let names = site_env::required_names(&template.data, |name| task.env.contains_key(name));
    Some(names.into_iter().map(str::to_owned).collect())
}

/// Whether the path is that of another site's variable. No policy lets a node have it.
pub fn is_foreign(state: &State, node: NodeId, path: &str) -> bool {
    let own = state.security().sites.nodes.get(&node).map(|name| &**name);
    site::split_path(path).is_some_and(|(name, _)| own != Some(name))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use pannier_model::fleet::SITE_KEY;
    use pannier_model::project::PROJECT_KEY;
    use pannier_model::security::SecurityChange;
    use pannier_model::task::Template;
    use pannier_model::{JobType, fixtures};
    use pannier_state::Command;
    use pannier_util::clock::Timestamp;

    #[test]
    fn a_node_needs_the_task_and_an_assigned_site() {
        let mut state = State::default();
        state.add_node(1, Timestamp(1));
        let job = fixtures::job("till", JobType::Service, 1);
        let group = &job.groups[0];
        let reader = Reader { namespace: "default", job: "till", group: &group.name, task: &group.tasks[0].name };
        let subject = Subject::Variable { namespace: reader.qualify("default"), path: site::OWN_VARIABLE.into() };
        let job = state.register(job, Timestamp(1));
        assert_eq!(variable(&state, NodeId(1), &subject), Err(Refusal::ForeignTask));

        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
        assert_eq!(variable(&state, NodeId(1), &subject), Err(Refusal::NoSite(NodeId(1))));

        state.must(Command::ChangeSecurity { change: SecurityChange::SetNodeSite(NodeId(1), Some("north".into())) });
        let missing = Refusal::Missing { namespace: "default".to_owned(), path: "nomad/sites/north/till".to_owned() };
        assert_eq!(variable(&state, NodeId(1), &subject), Err(missing));
        assert!(is_foreign(&state, NodeId(1), "nomad/sites/south/till"));
        assert!(!is_foreign(&state, NodeId(1), "nomad/sites/north/till"));
    }

    /// What a task with `site_env: [PRINTER]` gets on a node without an assignment. `Ok(None)`: its defaults apply.
    fn without_assignment(label: Option<&str>, default: Option<&str>) -> Result<Option<Arc<Variable>>, Refusal> {
        let mut state = State::default();
        let mut node = fixtures::node(1);
        node.meta.extend(label.map(|label| (SITE_KEY.into(), label.into())));
        state.must(Command::RegisterNode { node: Box::new(node), evaluations: Vec::new(), at: Timestamp(1) });
        let mut job = fixtures::job("till", JobType::Service, 1);
        let task = &mut job.groups[0].tasks[0];
        task.env.extend(default.map(|value| ("PRINTER".into(), value.into())));
        task.templates.push(Template {
            source: "".into(),
            destination: site_env::DESTINATION.into(),
            data: site_env::text(site::OWN_VARIABLE, std::iter::once("PRINTER")).as_str().into(),
            change_mode: "restart".into(),
            change_signal: "".into(),
            perms: "0644".into(),
            left_delimiter: "{{".into(),
            right_delimiter: "}}".into(),
            splay: Duration::ZERO,
            env: true,
            once: false,
            error_on_missing_key: true,
        });
        let group = &job.groups[0];
        let reader = Reader { namespace: "default", job: "till", group: &group.name, task: &group.tasks[0].name };
        let subject = Subject::Variable { namespace: reader.qualify("default"), path: site::OWN_VARIABLE.into() };
        let job = state.register(job, Timestamp(1));
        state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
        variable(&state, NodeId(1), &subject).map(Option::<&Arc<Variable>>::cloned)
    }

    #[test]
    fn defaults_apply_on_a_node_without_any_site() {
        assert_eq!(without_assignment(None, Some("lp0")), Ok(None));
        assert_eq!(without_assignment(None, None), Err(Refusal::NoSite(NodeId(1))));
        assert_eq!(without_assignment(Some("north"), Some("lp0")), Err(Refusal::NoSite(NodeId(1))));
    }

    #[test]
    fn a_project_with_sites_expects_a_site_also_without_a_label() {
        let mut state = State::default();
        state.add_node(1, Timestamp(1));
        let mut job = fixtures::job("shop-global", JobType::System, 1);
        job.meta.insert(PROJECT_KEY.into(), "shop".into());
        assert!(!expects_site(&state, NodeId(1), &job));

        job.staging = Some(Arc::default());
        assert!(expects_site(&state, NodeId(1), &job));
    }
}
