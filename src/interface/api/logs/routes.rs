//! The routes about the logs of whole jobs.

use crate::logs::{self, node, settings};
use crate::routes::routes;

routes! {
    Get "/v1/logs" ReadLogs(Any) Server [namespace job allocation group task type node version since until grep text ignore_case field context reverse follow per_page next_token raw buckets runs] -> LogPage = logs::search => "Search the logs of a job's instances and runs during the last eight days";
    Delete "/v1/logs" OperatorWrite Leader [namespace job] -> LogDeletion = logs::delete => "Delete the logs of a job and its runs on all nodes";
    Get "/v1/logs/settings" OperatorRead Server [blocking] -> LogSettings = settings::read => "Read where logs are copied and forwarded";
    Put "/v1/logs/copies" OperatorWrite Leader (LogCopiesRequest) -> LogSettings = settings::set_copies => "Switch the copies of logs on a second node on or off";
    Put "/v1/logs/sink/{name}" OperatorWrite Leader (LogSinkRequest) -> LogSink = settings::put_sink => "Add or replace a receiver of logs";
    Delete "/v1/logs/sink/{name}" OperatorWrite Leader settings::delete_sink => "Remove a receiver of logs";
    Get "/v1/client/logs" LogManage Node [node_id selection] -> AnyJson = node::search => "Search a node's logs, for a server";
    Delete "/v1/client/logs" LogManage Node [node_id namespace job] node::delete => "Delete a job's logs on a node, for a server";
    Put "/v1/client/logs/settings" LogManage Node [node_id] (AnyJson) -> AnyJson = node::configure => "Tell a node about copies and sinks, for the leader";
    Put "/v1/client/logs/copies" LogCopy Node [node_id] (Binary) node::store_copies => "Give a node the new logs of another one";
}
