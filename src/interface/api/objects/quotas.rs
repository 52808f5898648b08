//! Quota specifications, and what their namespaces use.

use std::collections::BTreeSet;

use serde_json::json;

use super::{ApiObject, handlers};
use crate::call::{Call, HandlerResult};
use crate::handles::ServerError;
use crate::routes::routes;
use crate::{ApiError, page};
use pannier_auth::{Capability, Resource};
use pannier_model::Text;
use pannier_model::quota::{Quota, RegionLimit, TaskLimits};
use pannier_state::Table;
use pannier_state::objects::Object as _;
use pannier_wire::convert::quota;
use pannier_wire::types::quota::{QuotaDevice, QuotaLimit, QuotaResources, QuotaSpec};

// Whoever may read a namespace may read its quota, so the handlers of reads decide for each quota.
routes! {
    Get "/v1/quotas" NamespaceRead(Any) Server [blocking list] -> Vec<QuotaSpec> = list => "List quota specifications";
    Put "/v1/quota" QuotaWrite Leader [cas] (QuotaSpec) write => "Create or update a quota specification";
    Get "/v1/quota/{name}" NamespaceRead(Any) Server [blocking] -> QuotaSpec = read => "Read a quota specification";
    Put "/v1/quota/{name}" QuotaWrite Leader [cas] (QuotaSpec) write => "Create or update a quota specification";
    Delete "/v1/quota/{name}" QuotaWrite Leader [cas] handlers::delete::<QuotaSpec> => "Delete a quota specification that is not in use";
    Get "/v1/quota-usages" NamespaceRead(Any) Server [blocking list] -> Vec<QuotaUsage> = list_usages => "List the usage of quotas";
    Get "/v1/quota/usage/{name}" NamespaceRead(Any) Server [blocking] -> QuotaUsage = read_usage => "Read the usage of a quota";
}

const USAGE_TABLES: &[Table] = &[Table::Quotas, Table::Namespaces, Table::Allocations, Table::Variables, Table::Volumes];

/// The most device limits in one place, and the most node pools. The scheduler checks each limit for each job.
const MAX_ITEMS: usize = 64;

impl ApiObject for QuotaSpec {
    type Stored = Quota;

    const LIST: Capability = Capability::QuotaRead;
    const READ: Capability = Capability::QuotaRead;
    const WRITE: Capability = Capability::QuotaWrite;
    const TABLES: &[Table] = &[Table::Quotas, Table::Namespaces];

    fn resource(_: &str) -> Resource<'_> {
        Resource::Cluster
    }

    fn set_name(&mut self, name: String) {
        self.name = name;
    }

    fn from_stored(row: &Quota) -> Self {
        Self {
            name: row.name.to_string(),
            description: row.description.to_string(),
            limits: quota::limit(row).into_iter().collect(),
            create_index: row.create_index,
            modify_index: row.modify_index,
        }
    }

    fn into_stored(self) -> Result<Quota, ApiError> {
        super::namespaces::check_name_and_description(&self.name, &self.description)?;
        if self.limits.len() > 1 {
            return Err(ApiError::bad_request(
                "a quota has one limit, because a cluster is one region; apply the others in their clusters",
            ));
        }
        let limit = self.limits.first().map(region_limit).transpose().map_err(ApiError::bad_request)?;
        Ok(Quota { name: self.name.into(), description: self.description.into(), limit, ..Quota::default() })
    }
}

fn region_limit(limit: &QuotaLimit) -> Result<RegionLimit, String> {
    let resources = &limit.region_limit;
    if !resources.node_pool.is_empty() {
        return Err("the limits of a node pool belong in the list NodePools".to_owned());
    }
    check_names("node pool", resources.node_pools.iter().map(|pool| &*pool.node_pool).collect())?;
    let of_pool = |pool: &QuotaResources| -> Result<(Text, TaskLimits), String> {
        if pool.storage.is_some_and(|storage| storage != Default::default()) || !pool.node_pools.is_empty() {
            return Err(format!("node pool {:?} can only limit cpu, cores, memory, memory_max and devices", pool.node_pool));
        }
        Ok((pool.node_pool.as_str().into(), task_limits(pool)?))
    };
    let storage = resources.storage.unwrap_or_default();
    Ok(RegionLimit {
        region: limit.region.as_str().into(),
        total: task_limits(resources)?,
        variables: if storage.variables_mb == 0 { limit.variables_limit } else { storage.variables_mb },
        host_volumes: storage.host_volumes_mb,
        node_pools: resources.node_pools.iter().map(of_pool).collect::<Result<_, _>>()?,
    })
}

fn task_limits(resources: &QuotaResources) -> Result<TaskLimits, String> {
    check_names("device", resources.devices.iter().map(|device| &*device.name).collect())?;
    if let Some(device) = resources.devices.iter().find(|device| device.name.splitn(3, '/').any(str::is_empty)) {
        return Err(format!("device {:?} must be named as TYPE, VENDOR/TYPE or VENDOR/TYPE/MODEL", device.name));
    }
    let device = |device: &QuotaDevice| (device.name.as_str().into(), device.count.cast_signed());
    Ok(TaskLimits {
        cpu: resources.cpu,
        cores: resources.cores,
        memory: resources.memory_mb,
        memory_max: resources.memory_max_mb,
        devices: resources.devices.iter().map(device).collect(),
    })
}

fn check_names(noun: &str, names: Vec<&str>) -> Result<(), String> {
    if names.len() > MAX_ITEMS {
        return Err(format!("a quota can limit at most {MAX_ITEMS} {noun}s"));
    }
    let mut seen = BTreeSet::new();
    match names.into_iter().find(|name| name.is_empty() || !seen.insert(*name)) {
        Some("") => Err(format!("the limit of a {noun} needs its name")),
        Some(name) => Err(format!("{noun} {name:?} has two limits; keep one")),
        None => Ok(()),
    }
}

/// Refuses what would limit nothing: an unknown field with a value, and another region.
async fn write(call: Call) -> HandlerResult {
    let spec: QuotaSpec = call.strict_json("the quota was not applied, because a limit could be lost")?;
    let region = call.api.server.status().region;
    // `global` is Nomad's default and means the agent's region.
    if let Some(other) = spec.limits.iter().map(|limit| &limit.region).find(|named| **named != region && *named != "global") {
        return Err(ApiError::bad_request(format!("the limit is for region {other:?}, but this cluster is region {region:?}")));
    }
    handlers::put(&call, spec).await
}

async fn list(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let view = call.view_of_tables(QuotaSpec::TABLES).await?;
    call.rendered(&view, move |state| {
        let rows = state.quotas().into_iter().filter(|row| row.name.starts_with(&list.prefix)).map(|row| (row.name.clone(), row));
        page::paginate(rows.collect(), &list, |row| list.keeps(|_| json!(row)))
    })
    .await
}

async fn list_usages(call: Call) -> HandlerResult {
    let list = call.query.list()?;
    let view = call.view_of_tables(USAGE_TABLES).await?;
    call.rendered(&view, move |state| {
        let names = state.quotas().into_iter().map(|row| row.name).filter(|name| name.starts_with(&list.prefix));
        let rows = names.filter_map(|name| state.quota_usage(&name).map(|usage| (name, usage)));
        page::paginate(rows.collect(), &list, |row| list.keeps(|_| json!(row)))
    })
    .await
}

async fn read(call: Call) -> HandlerResult {
    let view = call.view_of_tables(QuotaSpec::TABLES).await?;
    call.found(&view, &view.state.quota(call.parameter()).ok_or_else(|| missing(&call))?)
}

async fn read_usage(call: Call) -> HandlerResult {
    let view = call.view_of_tables(USAGE_TABLES).await?;
    call.found(&view, &view.state.quota_usage(call.parameter()).ok_or_else(|| missing(&call))?)
}

/// Only a caller that may read all quotas learns that one does not exist.
fn missing(call: &Call) -> ApiError {
    let denied = call.require(Capability::QuotaRead, Resource::Cluster).err();
    denied.unwrap_or_else(|| ServerError::Rejected(Quota::not_found(&call.parameter().into())).into())
}
