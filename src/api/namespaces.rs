//! Namespaces: `default`, which always exists, and those that users create.

use serde_json::json;

use super::ApiError;
use super::call::{Answer, Call};
use super::page::{self, IdKey};
use super::types::namespace::{Namespace, NamespaceCapabilities, NamespaceNodePools};
use pannier_model::namespace::{self, DEFAULT};
use pannier_model::{Job, Text};
use pannier_state::{Command, State, Table};

/// In characters.
const MAX_NAME_LENGTH: usize = 128;
const MAX_DESCRIPTION_LENGTH: usize = 256;

impl From<&namespace::Namespace> for Namespace {
    fn from(row: &namespace::Namespace) -> Self {
        Self {
            name: row.name.to_string(),
            description: row.description.to_string(),
            capabilities: (row.capabilities != namespace::Capabilities::default()).then(|| (&row.capabilities).into()),
            meta: Some(row.meta.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()),
            create_index: row.create_index,
            modify_index: row.modify_index,
            ..Self::default()
        }
    }
}

impl From<&namespace::Capabilities> for NamespaceCapabilities {
    fn from(row: &namespace::Capabilities) -> Self {
        let shown = |names: &[Text]| names.iter().map(ToString::to_string).collect();
        Self {
            enabled_task_drivers: shown(&row.drivers.enabled),
            disabled_task_drivers: shown(&row.drivers.disabled),
            enabled_network_modes: shown(&row.network_modes.enabled),
            disabled_network_modes: shown(&row.network_modes.disabled),
        }
    }
}

impl From<NamespaceCapabilities> for namespace::Capabilities {
    fn from(asked: NamespaceCapabilities) -> Self {
        let names = |enabled: Vec<String>, disabled: Vec<String>| {
            let texts = |names: Vec<String>| names.into_iter().map(Into::into).collect();
            namespace::AllowedNames { enabled: texts(enabled), disabled: texts(disabled) }
        };
        Self {
            drivers: names(asked.enabled_task_drivers, asked.disabled_task_drivers),
            network_modes: names(asked.enabled_network_modes, asked.disabled_network_modes),
        }
    }
}

/// All names. `default` is the first.
pub fn names(state: &State) -> impl Iterator<Item = &str> {
    let others = state.objects::<namespace::Namespace>().map(|row| &*row.name).filter(|name| *name != DEFAULT);
    std::iter::once(DEFAULT).chain(others)
}

/// `None` if the namespace does not exist.
fn find(state: &State, name: &str) -> Option<Namespace> {
    let built_in = || Namespace {
        name: DEFAULT.to_owned(),
        description: "Default shared namespace".to_owned(),
        create_index: 1,
        modify_index: 1,
        ..Namespace::default()
    };
    state.namespace(name).map(|row| Namespace::from(&**row)).or_else(|| (name == DEFAULT).then(built_in))
}

pub async fn list(call: Call) -> Answer {
    let list = call.query.list()?;
    let view = call.view_of_tables(&[Table::Namespaces]).await?;
    call.rendered(&view, move |state| {
        let found = names(state).filter(|name| name.starts_with(&list.prefix));
        let rows = found.filter_map(|name| Some((IdKey(name.to_owned()), find(state, name)?))).collect();
        page::paginate(rows, &list, |row| list.keeps(|_| json!(row)))
    })
    .await
}

pub async fn read(call: Call) -> Answer {
    let view = call.view_of_tables(&[Table::Namespaces]).await?;
    let found = find(&view.state, call.parameter()).ok_or_else(|| ApiError::not_found("Namespace not found"))?;
    call.found(&view, &found)
}

/// The name is in the path or in the body.
pub async fn write(call: Call) -> Answer {
    let mut request: Namespace = call.json()?;
    if !call.parameter().is_empty() {
        if request.name.is_empty() {
            request.name = call.parameter().to_owned();
        }
        if request.name != call.parameter() {
            return Err(ApiError::bad_request("Namespace name does not match request path"));
        }
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if request.name.is_empty() || request.name.len() > MAX_NAME_LENGTH || !request.name.chars().all(is_name) {
        let message = format!("invalid name {:?}. Must match regex ^[a-zA-Z0-9-]{{1,{MAX_NAME_LENGTH}}}$", request.name);
        return Err(ApiError::bad_request(message));
    }
    if request.description.chars().count() > MAX_DESCRIPTION_LENGTH {
        return Err(ApiError::bad_request(format!("description longer than {MAX_DESCRIPTION_LENGTH}")));
    }
    if !request.quota.is_empty() {
        return Err(ApiError::bad_request("there are no quotas: leave `Quota` out"));
    }
    if request.node_pool_configuration.is_some_and(|pools| pools != NamespaceNodePools::default()) {
        return Err(ApiError::bad_request("node pools are open to every namespace: leave `NodePoolConfiguration` out"));
    }
    let namespace = namespace::Namespace {
        name: request.name.as_str().into(),
        description: request.description.as_str().into(),
        capabilities: request.capabilities.unwrap_or_default().into(),
        meta: request.meta.iter().flatten().map(|(key, value)| (key.as_str().into(), value.as_str().into())).collect(),
        ..namespace::Namespace::default()
    };
    let index = call.api.server.submit(Command::UpsertNamespace { namespace: Box::new(namespace) }).await?;
    call.written(index, &())
}

pub async fn delete(call: Call) -> Answer {
    let index = call.api.server.submit(Command::DeleteNamespace { name: call.parameter().into() }).await?;
    call.written(index, &())
}

/// Returns an error if the namespace does not exist. `what` names the new object in the error.
pub fn require(state: &State, name: &str, what: &str) -> Result<(), ApiError> {
    if state.has_namespace(name) {
        return Ok(());
    }
    Err(ApiError::bad_request(format!("{what} is in nonexistent namespace {name:?}; `pannier namespace apply {name}` makes it")))
}

/// See [`namespace::Namespace::problems`].
pub fn problems(state: &State, job: &Job) -> Vec<String> {
    state.namespace(&job.key.namespace).map(|row| row.problems(job)).unwrap_or_default()
}
