//! The routes of runs and batches.

use super::{batches, ending, list, live_output, results, single, start, start_batch};
use crate::routes::routes;

routes! {
    Put "/v1/runs" RegisterJob(NewRun) Leader [namespace wait output] (RunRequest) -> AlsoWith<Run, 202> = start::start => "Run a command or a parameterized job once; the status is 202 unless it ends within `wait`";
    Get "/v1/runs" ReadJob(AnyIn) Server [namespace job batch status prefix filter per_page next_token reverse] -> Vec<Run> = list::list => "List the records of runs, in pages";
    Get "/v1/run/{*id}" ReadJob(Job) Server [namespace wait output] -> AlsoWith<Run, 202> = single::read => "Read a run with its output; the status is 202 if `wait` passes before its end";
    Delete "/v1/run/{*id}" PurgeJob(Job) Leader [namespace] ending::delete => "Delete the record and the result of a run";
    Put "/v1/run/{*id}/cancel" DeregisterJob(Run) Leader [namespace] -> Run = ending::cancel => "Cancel a run";
    Get "/v1/run/{*id}/logs" ReadLogs(Job) Server [namespace type follow] -> Binary = live_output::stream => "Read the output of a run, also while it runs";
    Get "/v1/run/{*id}/result" ReadFs(Job) Server [namespace allocation] -> Binary = single::result => "Download the result directory of a run as a tar archive; a run with several allocations needs `allocation`";
    Get "/v1/batches" ReadJob(AnyIn) Server [blocking namespace list job] -> Vec<Batch> = batches::list => "List batches of runs";
    Put "/v1/batches" RegisterJob(NewRun) Leader [namespace wait] (BatchRequest) -> AlsoWith<Batch, 202> = start_batch::start => "Start many runs as one batch; the status is 202 unless it ends within `wait`";
    Get "/v1/batch/{id}" ReadJob(AnyIn) Server [namespace wait] -> AlsoWith<Batch, 202> = batches::read => "Count the runs of a batch by outcome; the status is 202 if `wait` passes before its end";
    Delete "/v1/batch/{id}" PurgeJob(AnyIn) Leader [namespace] batches::delete => "Delete a batch, with the records and the results of its runs";
    Get "/v1/batch/{id}/results" ReadJob(AnyIn) Server [namespace from wait follow] -> Either<Binary, Run> = results::stream => "Stream the runs of a batch with their output, as lines of JSON";
    Put "/v1/batch/{id}/cancel" DeregisterJob(Batch) Leader [namespace] -> Batch = batches::cancel => "Cancel the runs of a batch that have not ended";
    Put "/v1/batch/{id}/retry" DispatchJob(Batch) Leader [namespace] (Optional<BatchRetryRequest>) -> BatchRetryResponse = batches::retry => "Repeat the failed runs of a batch";
}
