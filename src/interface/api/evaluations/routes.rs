//! The routes of evaluations.

use crate::evaluations;
use crate::routes::routes;

routes! {
    Get "/v1/evaluations" ListJobs(AnyIn) Server [blocking namespace list job status] -> Vec<Evaluation> = evaluations::list => "List evaluations";
    Delete "/v1/evaluations" ClusterManage Leader (EvalDeleteRequest) -> EvalCount = evaluations::delete => "Delete evaluations while the scheduler is paused";
    Get "/v1/evaluations/count" ReadJob(AnyIn) Server [blocking namespace prefix filter job status] -> EvalCount = evaluations::count => "Count evaluations";
    Get "/v1/evaluation/{id}" ReadJob(Evaluation) Server [blocking related] -> Evaluation = evaluations::read => "Read an evaluation";
    Get "/v1/evaluation/{id}/allocations" ReadJob(Evaluation) Server [blocking] -> Vec<AllocationListStub> = evaluations::allocations => "List the allocations an evaluation placed";
}
