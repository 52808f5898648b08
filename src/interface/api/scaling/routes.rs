//! The routes of scaling policies.

use crate::routes::routes;
use crate::scaling;

routes! {
    Get "/v1/scaling/policies" ListScalingPolicies(AnyIn) Server [blocking namespace job type] -> Vec<ScalingPolicyListStub> = scaling::list => "List the scaling blocks of jobs for an autoscaler";
    Get "/v1/scaling/policy/{id}" ReadScalingPolicy(ScalingPolicy) Server [blocking] -> ScalingPolicy = scaling::read => "Read a group's scaling block";
}
