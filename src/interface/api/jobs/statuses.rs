//! `/v1/jobs/statuses`: jobs with the states of their allocations. The last changed job is first.

use crate::VisibleState;
use crate::call::{Call, HandlerResult};
use crate::page;
use pannier_auth::Capability;
use pannier_model::{Job, JobKey};
use pannier_state::Table;
use pannier_wire::convert;
use pannier_wire::types::job_state::{AllocationState, JobState, JobStatusesRequest, LatestDeployment};

const TABLES: [Table; 3] = [Table::Jobs, Table::Allocations, Table::Deployments];

pub async fn statuses(call: Call) -> HandlerResult {
    let request: JobStatusesRequest = call.json_or_default()?;
    let mut list = call.query.list()?;
    // The default order is newest first.
    list.reverse = !list.reverse;
    let namespace = call.query.namespace();
    let view = call.view_of_tables(&TABLES).await?;
    call.rendered(&view, move |state| {
        let rows: Vec<_> = match &request.jobs {
            Some(named) if !named.is_empty() => {
                let keys = named
                    .iter()
                    .map(|job| JobKey::new(if job.namespace.is_empty() { "default" } else { job.namespace.as_str() }, job.id.as_str()));
                keys.filter_map(|key| state.job_for(Capability::ListJobs, &key)).map(|job| (job.modify_index, job)).collect()
            }
            _ => {
                let wanted = |job: &Job| {
                    namespace.includes(&job.key.namespace)
                        && job.key.id.starts_with(&list.prefix)
                        && (request.include_children || job.parent_id.is_none())
                };
                state.jobs().filter(|job| wanted(job)).map(|job| (job.modify_index, job)).collect()
            }
        };
        let page = page::paginate(rows, &list, |job| list.keeps(|_| state.job_for_filter(job)))?;
        Ok(page.map(|job| job_state(state, job)))
    })
    .await
}

fn job_state(state: &VisibleState, job: &Job) -> JobState {
    let allocations = state.allocations_of_job(&job.key).map(|row| AllocationState {
        id: row.id.to_string(),
        group: row.group.to_string(),
        client_status: row.client_status.into(),
        node_id: row.node_id.to_string(),
        job_version: row.job.version,
        followup_eval_id: convert::optional_id(row.history.follow_up_eval),
        has_paused_task: false,
        deployment_status: row.deployment_health.as_ref().map(Into::into).unwrap_or_default(),
    });
    JobState {
        id: job.key.id.to_string(),
        namespace: job.key.namespace.to_string(),
        name: job.name.to_string(),
        r#type: job.job_type.into(),
        priority: job.priority,
        node_pool: job.node_pool.to_string(),
        datacenters: job.datacenters.iter().map(ToString::to_string).collect(),
        version: job.version,
        stop: job.stop,
        status: job.status.into(),
        parent_id: job.parent_id.as_deref().unwrap_or_default().to_owned(),
        submit_time: job.submit_time.0,
        modify_index: job.modify_index,
        group_count_sum: job.groups.iter().map(|group| u64::from(group.count)).sum(),
        child_statuses: job.is_template().then(|| state.children(&job.key).map(|child| child.status.into()).collect()),
        latest_deployment: latest_deployment(state, job),
        allocs: allocations.collect(),
    }
}

fn latest_deployment(state: &VisibleState, job: &Job) -> Option<LatestDeployment> {
    let latest = state.latest_deployment(&job.key)?;
    let awaiting = |group: &pannier_model::DeploymentGroup| group.desired_canaries > 0 && !group.promoted;
    Some(LatestDeployment {
        id: latest.id.to_string(),
        is_active: latest.status.is_active(),
        job_version: latest.job.version,
        status: latest.status.into(),
        status_description: latest.status_description.to_string(),
        all_auto_promote: latest.groups.values().all(|group| group.auto_promote),
        requires_promotion: latest.status.is_active() && latest.groups.values().any(awaiting),
    })
}
