//! Variables, which jobs read by their paths.

pub(crate) mod convert;
pub(crate) mod routes;

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use serde_json::json;

use super::ApiError;
use super::call::{Call, HandlerResult};
use super::handles::{ChangeVariable, ServerError};
use super::page::{self, Page};
use crate::objects::namespaces;
use pannier_auth::{Capability, Resource, authorize};
use pannier_model::JobKey;
use pannier_model::variable::{LockId, VariableKey, VariableRequest};
use pannier_state::{Rejection, State, Table};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::types::variable::{Variable, VariableLock};

const DEFAULT_TTL: Duration = Duration::from_secs(15);
const MIN_TTL: Duration = Duration::from_secs(10);
const MAX_TTL: Duration = Duration::from_secs(24 * 60 * 60);

pub async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let namespace = call.query.namespace();
    let view = call.view_of_tables(&[Table::Variables]).await?;
    let (principal, now) = (call.principal.clone(), Timestamp::now());
    call.rendered(&view, move |state| {
        let rows = state.variables(&list.prefix).filter(|row| namespace.includes(&row.key.namespace));
        let rows = rows.map(|row| {
            let may_read = row.lock.is_some() && authorize(&principal, Capability::VariablesRead, resource(&row.key));
            (JobKey::new(row.key.namespace.clone(), row.key.path.clone()), crate::variables::convert::metadata(row, may_read, now))
        });
        let page: Page<_> = page::paginate(rows.collect(), &list, |row| list.keeps(|_| json!(row)))?;
        Ok(page)
    })
    .await
}

pub async fn read(call: Call) -> HandlerResult {
    let key = VariableKey { namespace: call.one_namespace()?, path: call.parameter().into() };
    let index_of = |state: &State| {
        let row = state.variable(&key.namespace, &key.path);
        row.map_or_else(|| state.table_index(Table::Variables), |row| row.modify_index)
    };
    let view = call.view(&[Table::Variables], index_of).await?;
    let row = view.state.variable(&key).ok_or_else(|| ApiError::not_found("variable not found"))?;
    let items = call.api.server.variable_items(view.state.unfiltered(), row)?;
    call.found(&view, &crate::variables::convert::full(row, items, Timestamp::now()))
}

/// Writes the variable in the body, or changes its lock according to the query.
pub async fn write(call: Call) -> HandlerResult {
    let body: Variable = call.json()?;
    let key = key_of(&call, &body)?;
    call.require(Capability::VariablesWrite, resource(&key))?;
    crate::jobs::operator_paths::require_for_variable(&call.principal, &call.api.server.store().load(), &key.namespace, &key.path)?;
    namespaces::require(&call.api.server.store().load(), &key.namespace, &format!("variable {:?}", &*key.path))?;
    let has = |name| call.query.written(name).is_some();
    let (acquire, renew, release) = (has("lock-acquire"), has("lock-renew"), has("lock-release"));
    let check_index = call.query.number("cas")?;
    if [acquire, renew, release].into_iter().filter(|asked| *asked).count() + usize::from(check_index.is_some()) > 1 {
        return Err(ApiError::bad_request("only one of cas, lock-acquire, lock-renew and lock-release can be used at a time"));
    }
    let lock = lock_id(body.lock.as_ref())?;
    let holds_lock = acquire || lock.is_some();
    let request = if acquire {
        let (ttl, delay) = durations(&body.lock.unwrap_or_default())?;
        VariableRequest::Lock { id: lock, ttl, delay, items: body.items.unwrap_or_default() }
    } else if renew || release {
        let id = lock.ok_or_else(|| ApiError::bad_request("missing lock information"))?;
        if renew { VariableRequest::Renew(id) } else { VariableRequest::Release(id) }
    } else {
        let items = body.items.ok_or_else(|| ApiError::bad_request("variable missing required Items object"))?;
        VariableRequest::Write { items, check_index, lock }
    };
    let index = match call.api.server.submit(ChangeVariable { key: key.clone(), change: request }).await {
        Ok(index) => index,
        Err(error) => return rejection(&call, &key, error),
    };
    let state = call.api.server.store().load();
    let mut written = present(&call, &state, &key)?.unwrap_or_else(|| crate::variables::convert::missing(&key));
    if renew || release {
        written.items = None;
    }
    if !may_read(&call, &key) {
        written.items = None;
        // Only the holder of the lock may learn its id.
        written.lock = written.lock.filter(|_| holds_lock);
    }
    call.written(index, &written)
}

pub async fn delete(call: Call) -> HandlerResult {
    let key = VariableKey { namespace: call.one_namespace()?, path: call.parameter().into() };
    let check_index = call.query.number("cas")?;
    match call.api.server.submit(ChangeVariable { key: key.clone(), change: VariableRequest::Delete { check_index } }).await {
        Ok(index) => {
            let mut response = call.written(index, &())?;
            *response.status_mut() = StatusCode::NO_CONTENT;
            *response.body_mut() = axum::body::Body::empty();
            response.headers_mut().remove(axum::http::header::CONTENT_TYPE);
            Ok(response)
        }
        Err(error) => rejection(&call, &key, error),
    }
}

fn present(call: &Call, state: &State, key: &VariableKey) -> Result<Option<Variable>, ApiError> {
    let Some(row) = state.variable(&key.namespace, &key.path) else { return Ok(None) };
    Ok(Some(crate::variables::convert::full(row, call.api.server.variable_items(state, row)?, Timestamp::now())))
}

/// The response to a conflict has the existing variable.
fn rejection(call: &Call, key: &VariableKey, error: ServerError) -> HandlerResult {
    if error != ServerError::Rejected(Rejection::VariableConflict) {
        return Err(error.into());
    }
    let state = call.api.server.store().load();
    let found = present(call, &state, key)?.unwrap_or_else(|| crate::variables::convert::missing(key));
    let found = if may_read(call, key) { found } else { Variable { items: None, lock: None, ..found } };
    Ok((StatusCode::CONFLICT, call.plain(&found)?).into_response())
}

fn resource(key: &VariableKey) -> Resource<'_> {
    Resource::Variable { namespace: &key.namespace, path: &key.path }
}

/// The right to write or destroy a variable does not include the right to read it.
fn may_read(call: &Call, key: &VariableKey) -> bool {
    authorize(&call.principal, Capability::VariablesRead, resource(key))
}

/// The path and the namespace can also be in the body, and must then be the same.
fn key_of(call: &Call, body: &Variable) -> Result<VariableKey, ApiError> {
    let path = call.parameter();
    if !body.path.is_empty() && body.path != path {
        return Err(ApiError::bad_request(format!("the body's path {:?} is not that of the request", body.path)));
    }
    let is_named = call.query.get("namespace").is_some();
    if body.namespace.is_empty() {
        return Ok(VariableKey { namespace: call.one_namespace()?, path: path.into() });
    }
    if is_named && *call.one_namespace()? != *body.namespace {
        return Err(ApiError::bad_request(format!("the body's namespace {:?} is not that of the request", body.namespace)));
    }
    Ok(VariableKey { namespace: body.namespace.as_str().into(), path: path.into() })
}

fn lock_id(lock: Option<&VariableLock>) -> Result<Option<LockId>, ApiError> {
    let id = lock.map(|lock| lock.id.as_str()).filter(|id| !id.is_empty());
    id.map(|id| LockId::parse(id).ok_or_else(|| ApiError::bad_request("the lock's ID is not one that was given out"))).transpose()
}

fn durations(lock: &VariableLock) -> Result<(Duration, Duration), ApiError> {
    let read = |text: &str, name: &str| match text {
        "" => Ok(DEFAULT_TTL),
        text => {
            go_duration::parse(text).map_err(|_| ApiError::bad_request(format!("the lock's {name} {text:?} is no duration such as 15s")))
        }
    };
    let (ttl, delay) = (read(&lock.ttl, "TTL")?, read(&lock.lock_delay, "LockDelay")?);
    if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
        return Err(ApiError::bad_request("a lock's TTL is 10s to 24h"));
    }
    if delay > MAX_TTL {
        return Err(ApiError::bad_request("a lock's LockDelay is at most 24h"));
    }
    Ok((ttl, delay))
}
