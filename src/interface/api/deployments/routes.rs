//! The routes of deployments.

use crate::deployments;
use crate::routes::routes;

routes! {
    Get "/v1/deployments" ListJobs(AnyIn) Server [blocking namespace list] -> Vec<Deployment> = deployments::list => "List deployments";
    Get "/v1/deployment/{id}" ReadJob(Deployment) Server [blocking] -> Deployment = deployments::read => "Read a deployment";
    Get "/v1/deployment/allocations/{id}" ReadJob(Deployment) Server [blocking] -> Vec<AllocationListStub> = deployments::allocations => "List a deployment's allocations";
    Put "/v1/deployment/fail/{id}" FailDeployment(Deployment) Leader -> DeploymentUpdateResponse = deployments::fail => "Fail a deployment";
    Put "/v1/deployment/pause/{id}" PauseDeployment(Deployment) Leader (DeploymentPauseRequest) -> DeploymentUpdateResponse = deployments::pause => "Pause or resume a deployment";
    Put "/v1/deployment/promote/{id}" PromoteDeployment(Deployment) Leader (DeploymentPromoteRequest) -> DeploymentUpdateResponse = deployments::promote => "Promote the canaries of a deployment, or start its next stage";
    Put "/v1/deployment/skip-windows/{id}" PromoteDeployment(Deployment) Leader -> DeploymentUpdateResponse = deployments::skip_windows => "Let an urgent deployment pass over its windows";
    Put "/v1/deployment/skip-windows/{id}/{site}" PromoteDeployment(Deployment) Leader -> DeploymentUpdateResponse = deployments::skip_windows => "Let a deployment pass over the windows of one site";
    Put "/v1/deployment/weight/{id}" PromoteDeployment(Deployment) Leader (DeploymentWeightRequest) -> DeploymentUpdateResponse = deployments::set_weight => "Set the percentage of requests that the canaries of a deployment get";
    Put "/v1/deployment/allocation-health/{id}" SetAllocHealthDeployment(Deployment) Leader (DeploymentAllocHealthRequest) -> DeploymentUpdateResponse = deployments::set_health => "Mark allocations of a deployment as healthy or unhealthy";
    Put "/v1/deployment/unblock/{id}" UnblockDeployment(Deployment) Leader deployments::unblock => "Rejected: only deployments in several regions can be unblocked";
}
