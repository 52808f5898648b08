//! The routes of allocations.

use crate::routes::routes;
use crate::{allocations, node_requests, services};

routes! {
    Get "/v1/allocations" ListJobs(AnyIn) Server [blocking namespace list resources task_states] -> Vec<AllocationListStub> = allocations::list => "List allocations";
    Get "/v1/allocation/{id}" ReadJob(Allocation) Server [blocking] -> Allocation = allocations::read => "Read an allocation with its job";
    Get "/v1/allocation/{id}/checks" ReadJob(Allocation) Node -> std::collections::BTreeMap<String, CheckResult> = node_requests::checks => "Read the results of an allocation's health checks";
    Get "/v1/allocation/{id}/services" ReadJob(Allocation) Server [blocking] -> Vec<ServiceRegistration> = services::of_allocation => "List the services of an allocation";
    Put "/v1/allocation/{id}/stop" AllocLifecycle(Allocation) Leader [no_shutdown_delay reschedule] -> AllocationStopResponse = allocations::stop => "Stop an allocation and start a replacement";
}
