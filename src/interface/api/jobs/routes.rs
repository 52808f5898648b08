//! The routes of jobs.

use crate::routes::routes;
use crate::{apply, jobs, node_requests, services};

routes! {
    Get "/v1/jobs" ListJobs(AnyIn) Server [blocking namespace list meta] -> Vec<JobListStub> = jobs::list::list => "List jobs";
    Put "/v1/jobs" RegisterJob(Any) Leader [namespace retry] (JobRegisterRequest) -> JobRegisterResponse = jobs::register::register => "Register a job";
    Put "/v1/jobs/parse" ParseJob(Any) Server [diagnostics] (JobParseRequest) -> ApiJob = jobs::parse::parse => "Parse a job's HCL into its JSON";
    Get "/v1/jobs/statuses" ListJobs(AnyIn) Server [blocking namespace list] -> Vec<JobState> = jobs::statuses::statuses => "List the states of jobs and their allocations, the latest change first";
    Put "/v1/jobs/statuses" ListJobs(Any) Server [blocking namespace list] (Optional<JobStatusesRequest>) -> Vec<JobState> = jobs::statuses::statuses => "List the states of the jobs in the request body";
    Get "/v1/jobs/results" ReadJob(AnyIn) Server [blocking namespace list] -> Vec<JobResult> = jobs::results::list => "List the results of jobs that were garbage-collected";
    Put "/v1/validate/job" ReadJob(Any) Server [namespace] (JobValidateRequest) -> JobValidateResponse = jobs::parse::validate => "Check a job without registering it";
    Get "/v1/job/{*id}" ReadJob(Job) Server [blocking namespace] -> ApiJob = jobs::read::read => "Read a job";
    Put "/v1/job/{*id}" RegisterJob(Any) Leader [namespace retry] (JobRegisterRequest) -> JobRegisterResponse = jobs::register::update => "Update a job";
    Delete "/v1/job/{*id}" DeregisterJob(Job) Leader [namespace purge global no_shutdown_delay eval_priority] -> JobDeregisterResponse = jobs::register::deregister => "Stop a job, or delete it with purge=true";
    Put "/v1/job/{*id}/evaluate" EvaluateJob(Job) Leader [namespace] (Optional<JobEvaluateRequest>) -> JobRegisterResponse = jobs::register::evaluate => "Evaluate a job again";
    Put "/v1/job/{*id}/retry" EvaluateJob(Job) Leader [namespace force] -> JobRegisterResponse = jobs::register::retry => "Repeat what has failed or was skipped in a job";
    Get "/v1/job/{*id}/restart" ReadJob(Job) Server [blocking namespace] -> Vec<JobRestart> = jobs::restart::read => "List a job's latest requested restart, and that for a changed template";
    Put "/v1/job/{*id}/restart" AllocLifecycle(Job) Leader [namespace] (Optional<JobRestartRequest>) -> JobRestart = jobs::restart::start => "Restart a job's instances in batches; this replaces a restart in progress";
    Put "/v1/job/{*id}/restart/extended" AllocLifecycle(Job) Leader [namespace] (Optional<JobRestartRequest>) -> JobRestart = jobs::restart::start => "Restart a job's instances; servers that would ignore Timeout or Nodes refuse this path";
    Put "/v1/job/{*id}/restart/continue" AllocLifecycle(Job) Leader [namespace] -> JobRestart = jobs::restart::proceed => "Let a restart go on past a failure, a stage, its windows or a confirmation";
    Put "/v1/job/{*id}/restart/cancel" AllocLifecycle(Job) Leader [namespace] -> JobRestart = jobs::restart::cancel => "Cancel a job's requested restart";
    Get "/v1/job/{*id}/allocations" ReadJob(Job) Server [blocking namespace all resources] -> Vec<AllocationListStub> = jobs::read::allocations => "List a job's allocations";
    Get "/v1/job/{*id}/evaluations" ReadJob(Job) Server [blocking namespace] -> Vec<Evaluation> = jobs::read::evaluations => "List a job's evaluations";
    Get "/v1/job/{*id}/deployments" ReadJob(Job) Server [blocking namespace all] -> Vec<Deployment> = jobs::read::deployments => "List a job's deployments";
    Get "/v1/job/{*id}/deployment" ReadJob(Job) Server [blocking namespace] -> Option<Deployment> = jobs::read::latest_deployment => "Read a job's latest deployment";
    Get "/v1/job/{*id}/summary" ReadJob(Job) Server [blocking namespace min_healthy_time] -> JobSummary = jobs::read::summary => "Count a job's allocations by state";
    Put "/v1/job/{*id}/dispatch" DispatchJob(Job) Leader [namespace idempotency_token] (Optional<JobDispatchRequest>) -> JobDispatchResponse = jobs::launch::dispatch => "Run a parameterized job once";
    Put "/v1/job/{*id}/dispatch/batch" DispatchJob(Job) Leader [namespace idempotency_token] (Optional<JobDispatchBatchRequest>) -> JobDispatchBatchResponse = jobs::launch::dispatch_batch => "Run a parameterized job many times";
    Put "/v1/job/{*id}/dispatch/payload" DispatchJob(Job) Leader [namespace idempotency_token] (Optional<Binary>) -> JobDispatchResponse = jobs::launch::dispatch_payload => "Run a parameterized job once, with the request body as payload";
    Put "/v1/job/{*id}/periodic/force" ForcePeriodicJob(Job) Leader [namespace] -> PeriodicForceResponse = jobs::launch::force_periodic => "Run a periodic job now";
    Put "/v1/job/{*id}/plan" PlanJob(Any) Leader [namespace] (JobPlanRequest) -> JobPlanResponse = jobs::plan::plan => "Show what registering a job would change";
    Put "/v1/apply/plan" PlanJob(Any) Leader [namespace] (ApplyPlanRequest) -> ApplyPlanResponse = apply::plan => "Show what writing several jobs and other objects would change";
    Get "/v1/job/{*id}/fleet" ReadJob(Job) Server [blocking namespace] -> JobFleet = jobs::fleet::read => "List the nodes of a job by site, each with its state in the latest deployment";
    Get "/v1/job/{*id}/explain" ReadJob(Job) Server [namespace] -> JobExplanation = jobs::explain::explain => "Explain where a job's instances were placed, or why they could not be placed";
    Get "/v1/job/{*id}/versions" ReadJob(Job) Server [blocking namespace diffs diff_tag diff_version] -> JobVersionsResponse = jobs::versions::versions => "List a job's versions, newest first";
    Put "/v1/job/{*id}/versions/{*name}/tag" TagJobVersion(Job) Leader [namespace] (JobTagRequest) -> JobTagResponse = jobs::tags::tag => "Give a job version a name; named versions are not deleted";
    Delete "/v1/job/{*id}/versions/{*name}/tag" TagJobVersion(Job) Leader [namespace] -> JobTagResponse = jobs::tags::untag => "Remove the name of a job version";
    Get "/v1/job/{*id}/actions" ReadJob(Job) Server [blocking namespace] -> Vec<JobAction> = jobs::actions::list => "List the actions of a job's tasks";
    Get "/v1/job/{*id}/action" AllocExec(Job) Node [namespace action allocID group task tty] node_requests::exec::not_a_socket => "Run an action inside its task, over a WebSocket";
    Put "/v1/job/{*id}/action" AllocExec(Job) Node + Session [namespace action allocID group task tty] (Optional<Binary>) -> Binary = node_requests::exec::action => "The same, with the messages as lines of the request and response bodies";
    Put "/v1/job/{*id}/revert" RevertJob(Job) Leader [namespace] (JobRevertRequest) -> JobRegisterResponse = jobs::versions::revert => "Roll back to an earlier version";
    Put "/v1/job/{*id}/stable" StableJob(Job) Leader [namespace] (JobStabilityRequest) -> JobStabilityResponse = jobs::versions::stable => "Mark a version as stable";
    Get "/v1/job/{*id}/submission" ReadJob(Job) Server [blocking namespace version] -> JobSubmission = jobs::versions::submission => "Read the source text of a job";
    Get "/v1/job/{*id}/scale" ReadJobScaling(Job) Server [blocking namespace] -> ScaleStatus = jobs::scale::status => "Read the counts of a job's groups";
    Get "/v1/job/{*id}/services" ReadJob(Job) Server [blocking namespace] -> Vec<ServiceRegistration> = services::of_job => "List the instances of a job's services";
    Put "/v1/job/{*id}/scale" ScaleJob(Job) Leader [namespace] (ScaleRequest) -> JobRegisterResponse = jobs::scale::scale => "Change the count of a group";
}
