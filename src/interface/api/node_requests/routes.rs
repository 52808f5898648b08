//! The routes of files, tasks and images on a node.

use crate::node_requests;
use crate::routes::routes;

routes! {
    Get "/v1/client/fs/ls/{alloc}" ReadFs(Allocation) Node [path node_id] -> Vec<FsEntry> = node_requests::files::list => "List a directory of an allocation";
    Get "/v1/client/fs/stat/{alloc}" ReadFs(Allocation) Node [path node_id] -> FsEntry = node_requests::files::stat => "Describe a file of an allocation";
    Get "/v1/client/fs/cat/{alloc}" ReadFs(Allocation) Node [path node_id] -> Binary = node_requests::files::cat => "Read a file of an allocation";
    Get "/v1/client/fs/readat/{alloc}" ReadFs(Allocation) Node [path offset limit node_id] -> Binary = node_requests::files::read_at => "Read a part of a file of an allocation";
    Get "/v1/client/fs/stream/{alloc}" ReadFs(Allocation) Node [path follow plain offset origin node_id] -> Either<Binary, StreamFrame> = node_requests::files::follow => "Follow a file of an allocation";
    Get "/v1/client/fs/result/{alloc}" ReadFs(Allocation) Node [node_id] -> Binary = node_requests::files::result => "Read the result directory of an allocation as a tar archive";
    Get "/v1/client/fs/logs/{alloc}" ReadLogs(Allocation) Node [task type follow plain offset origin at times node_id] -> Either<Binary, StreamFrame> = node_requests::files::logs => "Read or follow a task's output";
    Get "/v1/client/fs/search/{alloc}" ReadLogs(Allocation) Node [task type text at] -> LogSearchResponse = node_requests::log_search::search => "Find the lines of a task's output that contain a text";
    Put "/v1/client/results" LogManage Node [node_id] (Binary) -> Binary = node_requests::results::read => "Read the results of many runs on a node, for a server";
    Put "/v1/client/results/delete" LogManage Node [node_id] (Binary) node_requests::results::delete => "Delete the results of runs on a node, for a server";
    Get "/v1/client/images" NodeRead Node [node_id] -> Vec<NodeImage> = node_requests::images::list => "List a node's container images";
    Put "/v1/client/images/pull" NodeWrite Node [node_id] (ImagePullRequest) -> NodeImage = node_requests::images::pull => "Pull an image from its registry";
    Put "/v1/client/images/import" NodeWrite Node [node_id] (ImageImportRequest) -> Vec<NodeImage> = node_requests::images::import => "Import images from an archive on the node";
    Put "/v1/client/images/prune" NodeWrite Node [node_id] -> ImagePruneResponse = node_requests::images::prune => "Remove the images that no task uses";
    Get "/v1/client/stats" NodeRead Node [node_id] -> HostStats = node_requests::node_stats => "Usage of a node";
    Get "/v1/client/disks" NodeRead Node [node_id] -> Vec<NodeDisk> = node_requests::disks => "What the disks of a node hold, by kind";
    Get "/v1/client/exec" NodeExec Node [node_id command tty] node_requests::exec::not_a_socket => "Run a command on a node that allows it, over a WebSocket";
    Put "/v1/client/exec" NodeExec Node + Session [node_id command tty] (Optional<Binary>) -> Binary = node_requests::exec::on_node => "The same, with the messages as lines of the request and response bodies";
    Get "/v1/client/allocation/{id}/stats" ReadJob(Allocation) Node [task] -> AllocResourceUsage = node_requests::allocation_stats => "Usage of an allocation";
    Get "/v1/client/allocation/{id}/checks" ReadJob(Allocation) Node -> std::collections::BTreeMap<String, CheckResult> = node_requests::checks => "Read the results of an allocation's health checks";
    Get "/v1/client/allocation/{id}/refused-ports" AllocLifecycle(Allocation) Node -> Vec<u16> = node_requests::refused_ports => "List the ports of an allocation's routes that refuse TCP connections";
    Get "/v1/client/allocation/{id}/exec" AllocExec(Allocation) Node [task command tty] node_requests::exec::not_a_socket => "Run a command inside a running task, over a WebSocket";
    Put "/v1/client/allocation/{id}/exec" AllocExec(Allocation) Node + Session [task command tty] (Optional<Binary>) -> Binary = node_requests::exec::exec => "The same, with the messages as lines of the request and response bodies";
    Get "/v1/client/allocation/{id}/snapshot" AllocMigrate(Allocation) Node [copier] -> Binary = node_requests::data => "Read the data of an ended allocation for its replacement";
    Delete "/v1/client/allocation/{id}/snapshot" AllocMigrate(Allocation) Node node_requests::release_data => "Confirm that the replacement has this data, so that it is not kept";
    Get "/v1/client/metadata" NodeRead Node [node_id] -> NodeMetaResponse = node_requests::metadata => "Read a node's metadata";
    Put "/v1/client/metadata" NodeWrite Node [node_id] (NodeMetaRequest) -> NodeMetaResponse = node_requests::change_metadata => "Change a node's metadata while it runs";
    Get "/v1/client/gc" NodeWrite Node [node_id] node_requests::collect => "Remove the directories of a node's ended allocations";
    Put "/v1/client/gc" NodeWrite Node [node_id] node_requests::collect => "Remove the directories of a node's ended allocations";
    Get "/v1/client/allocation/{id}/gc" NodeWrite(Allocation) Node node_requests::collect_allocation => "Remove the directory of an ended allocation";
    Put "/v1/client/allocation/{id}/gc" NodeWrite(Allocation) Node node_requests::collect_allocation => "Remove the directory of an ended allocation";
    Put "/v1/client/allocation/{id}/restart" AllocLifecycle(Allocation) Node (Optional<AllocationRestartRequest>) node_requests::restart => "Restart tasks of an allocation in place";
    Put "/v1/client/allocation/{id}/control" AllocLifecycle(Allocation) Node (AllocationControlRequest) node_requests::control => "Stop, restart, pause or resume the tasks of an allocation in place";
    Put "/v1/client/allocation/{id}/signal" AllocLifecycle(Allocation) Node (AllocationSignalRequest) node_requests::signal => "Send a signal to tasks of an allocation";
}
