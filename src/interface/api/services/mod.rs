//! Services, and the addresses of their instances.

pub(crate) mod convert;
pub(crate) mod routes;
pub(crate) mod shared_names;

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest as _, Sha256};

use super::ApiError;
use super::call::{Call, HandlerResult, is_short};
use super::page::{self, Page};
use super::query::Namespace;
use crate::VisibleState;
use pannier_auth::{Capability, Resource};
use pannier_model::AllocId;
use pannier_model::endpoint::ServiceStatus;
use pannier_state::{FoundInstance, Table};
use pannier_wire::types::service::{ServiceListStub, ServiceRegistration, ServiceStub};

pub async fn list(call: Call) -> HandlerResult {
    let namespace = call.query.namespace();
    let prefix = call.query.get("prefix").unwrap_or_default().to_owned();
    let view = call.view_of_tables(&[Table::Services]).await?;
    call.rendered(&view, move |state| Ok(Page { rows: names(state, &namespace, &prefix), next_token: None })).await
}

/// Lists services by namespace, with the tags of all their instances.
fn names(state: &VisibleState, namespace: &Namespace, prefix: &str) -> Vec<ServiceListStub> {
    let mut found: BTreeMap<&str, Vec<ServiceStub>> = BTreeMap::new();
    for (name, in_namespace) in
        state.service_names().filter(|(name, in_namespace)| namespace.includes(in_namespace) && name.starts_with(prefix))
    {
        let instances = state.service_instances(name, Some(in_namespace));
        let tags: BTreeSet<&str> = instances.flat_map(|found| found.tags()).map(|tag| &**tag).collect();
        let stub = ServiceStub { service_name: name.to_string(), tags: tags.into_iter().map(str::to_owned).collect() };
        found.entry(in_namespace).or_default().push(stub);
    }
    found.into_iter().map(|(namespace, services)| ServiceListStub { namespace: namespace.to_owned(), services }).collect()
}

/// Lists the instances that get traffic, as DNS does. `health` can select others.
pub async fn read(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let name = call.parameter().to_owned();
    let namespace = call.query.namespace();
    let wanted = call.query.get("health").filter(|text| !text.is_empty()).map(Health::parse).transpose()?;
    let choice = call.query.get("choose").map(Choice::parse).transpose()?;
    let view = call.view_of_tables(&[Table::Services]).await?;
    call.rendered(&view, move |state| {
        let one = match &namespace {
            Namespace::All => None,
            Namespace::One(namespace) => Some(&**namespace),
        };
        let all = state.service_instances(&name, one);
        let found = match &wanted {
            Some(wanted) => all.filter(|found| wanted.includes(found.instance.status)).collect(),
            None => pannier_model::readiness::serving(all.map(|found| (state.readiness(found), found))),
        };
        let mut rows: Vec<ServiceRegistration> = found.into_iter().map(|found| state.registration(found)).collect();
        if let Some(choice) = &choice {
            choice.paginate(&mut rows);
            return Ok(Page { rows, next_token: None });
        }
        let rows = rows.into_iter().map(|row| (row.id.clone(), row)).collect();
        page::paginate(rows, &list, |row| list.keeps(|_| serde_json::json!(row)))
    })
    .await
}

/// Does nothing. An instance is listed only while it runs, so there are no old registrations to delete.
pub async fn delete(call: Call) -> HandlerResult {
    let id = call.parameters.get(1).map(String::as_str).unwrap_or_default();
    let view = call.view_of_tables(&[Table::Services]).await?;
    let names: Vec<String> = view.state.service_names().map(|(name, _)| name.to_string()).collect();
    let mut all = names.iter().flat_map(|name| view.state.service_instances(name, None));
    match all.find(|found| view.state.registration(*found).id == id) {
        None => Err(ApiError::not_found("service registration not found")),
        Some(FoundInstance { allocation, .. }) => {
            call.require(Capability::DeleteServiceRegistration, Resource::Job(&allocation.job.key))?;
            Err(ApiError::bad_request(format!(
                "the instance runs, and is listed for as long as it does; `pannier alloc stop {}` stops it",
                allocation.id.short()
            )))
        }
    }
}

pub async fn of_job(call: Call) -> HandlerResult {
    let key = call.job_key()?;
    let view = call.view_of_tables(&[Table::Jobs, Table::Services]).await?;
    if view.state.job(&key).is_none() {
        return Err(ApiError::not_found("job not found"));
    }
    call.rendered_unless(is_short(view.state.allocations_of_job(&key)), &view, move |state| {
        let rows = state.allocations_of_job(&key).flat_map(|row| state.registrations_of(row)).collect();
        Ok(Page { rows, next_token: None })
    })
    .await
}

pub async fn of_allocation(call: Call) -> HandlerResult {
    let id: AllocId = call.id("alloc not found")?;
    let view = call.view_of_tables(&[Table::Services]).await?;
    let row = view.state.allocation(id).ok_or_else(|| ApiError::not_found("alloc not found"))?;
    call.found(&view, &view.state.registrations_of(row))
}

/// The requested instances.
struct Health(Vec<ServiceStatus>);

impl Health {
    fn parse(text: &str) -> Result<Self, ApiError> {
        use ServiceStatus::{Critical, Passing, Pending, Warning};
        Ok(Self(match text {
            "passing" => vec![Passing],
            "warning" => vec![Passing, Warning],
            "any" => vec![Passing, Warning, Pending, Critical],
            other => return Err(ApiError::bad_request(format!("invalid health {other:?}: expected passing, warning or any"))),
        }))
    }

    fn includes(&self, status: ServiceStatus) -> bool {
        self.0.contains(&status)
    }
}

/// `choose=N|key` selects N instances by rendezvous hashing: the same key gets the same instances as long as they exist.
struct Choice {
    count: usize,
    key: String,
}

impl Choice {
    fn parse(text: &str) -> Result<Self, ApiError> {
        let malformed = || ApiError::bad_request("Parameter for choose must be in form '<number>|<key>'");
        let (count, key) = text.split_once('|').ok_or_else(malformed)?;
        Ok(Self { count: count.trim().parse().map_err(|_| malformed())?, key: key.to_owned() })
    }

    fn paginate(&self, rows: &mut Vec<ServiceRegistration>) {
        rows.sort_by_cached_key(|row| {
            let mut hash = Sha256::new();
            hash.update(u64::from(row.port).to_be_bytes());
            for text in [&row.alloc_id, &row.id, &row.namespace, &row.address, &row.service_name] {
                hash.update(text);
            }
            row.tags.iter().for_each(|tag| hash.update(tag));
            hash.update(&self.key);
            hash.finalize()
        });
        rows.truncate(self.count);
    }
}
