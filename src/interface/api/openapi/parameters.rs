//! Descriptions of all query parameters, for the document.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::parameter_names::expanded;
use crate::routes;

/// One parameter of query strings.
#[derive(Debug)]
pub struct Parameter {
    pub name: &'static str,
    /// A type of JSON Schema, or `strings` for a parameter that may be repeated.
    kind: &'static str,
    text: &'static str,
}

macro_rules! parameters {
    ($($name:literal $kind:ident $text:literal;)*) => {
        &[$(Parameter { name: $name, kind: stringify!($kind), text: $text }),*]
    };
}

/// All parameters by name. A name has the same meaning in all routes.
pub static PARAMETERS: &[Parameter] = parameters! {
    "accessor" string "The accessor of a token; without it, the token of the request";
    "action" string "The action's name";
    "address" string "A server's address, host:port";
    "all" boolean "Also what belongs to an earlier job of the same name";
    "allocID" string "The allocation; without it, any running one that has the action";
    "allocation" string "The whole id of an allocation; for logs, also its beginning";
    "at" string "A time in the output (RFC 3339). `offset` counts from there, backwards with `origin=end`. A search returns the matches around it";
    "base" integer "The id of the last pass that the receiver has completed";
    "batch" string "Only those of this batch";
    "buckets" integer "Instead of lines, their number in this many equal spans of the range";
    "by" string "One series for each `node`, `job`, `group`, `task` or `allocation`, or one `total` (the default)";
    "caller" string "Only those of this caller: its kind, its name, or the accessor of its token";
    "capability" string "The name of a capability, such as `submit-job`";
    "cas" integer "Only if the object was last changed at this index";
    "choose" string "`N|key`: N of the instances, for the same key the same ones as long as they are there";
    "command" string "The program and its arguments as a list in JSON";
    "commit" string "The commit of the files, for the history";
    "confirm_retention" boolean "Put a lower retention into effect, although it deletes existing backups";
    "consistent" boolean "Have the leader confirm with a quorum that it still leads before it answers";
    "context" integer "Also this many lines before and after each match";
    "deleted" boolean "The deleted ones instead of the others";
    "copier" boolean "In the format of pannier's copier instead of as a tar archive";
    "copy_number" integer "The `Number` of a copy of a volume";
    "denied" boolean "Only denied requests";
    "diagnostics" boolean "Answer errors as a list of diagnostics in JSON";
    "diff_tag" string "Compare all versions with the one of this name";
    "diff_version" integer "Compare all versions with this one";
    "diffs" boolean "Also what changed from version to version";
    "digest" string "The digest of a part of an image";
    "downloaded" boolean "Use the program that the node has downloaded instead of the body";
    "dry_run" boolean "Return the plan, and change nothing";
    "enable" boolean "Drain the node immediately, or end its drain. The body is ignored";
    "eval_priority" integer "Priority of the evaluation, 1 to 100";
    "field" strings "Only lines of JSON with this value, as `NAME=VALUE`";
    "filter" string "An expression that rows must fulfil, such as `Status == \"running\"`";
    "follow" boolean "Go on as the file or the logs grow. For the results of a batch: send each run as it ends";
    "force" boolean "Without waiting for members that have not heard of the last step. Delete a volume that may be in use on a node that does not answer. Back up although the repository is missing or has other backups, or the volume has become empty. Restore a snapshot that leaves sticky disks behind. Disable the cluster network although jobs need it. Retry a job although a step still handles its failure. Sync a source to an older commit, and also its drifted and rolled-back jobs";
    "format" string "`prometheus` for its text format";
    "from" string "The caller: a service or job, as `NAME` or `NAMESPACE/NAME`. For the results of a batch: the first position";
    "global" boolean "Only global tokens. No effect on a job: a cluster has one region";
    "grep" string "A regular expression that a line must match";
    "group" string "The group of a job";
    "health" string "Which instances: `passing` (the default), `warning` (these too) or `any`";
    "host_volume" string "The name of a host volume";
    "id" string "A server's id";
    "idempotency_token" string "A second request with the same token launches nothing";
    "ignore_case" boolean "`grep` ignores the case of letters";
    "index" integer "Wait until the answer is newer than this index (X-Nomad-Index of an earlier answer)";
    "job" string "Only those of this job";
    "job_id" string "Only those of this job";
    "jobs" boolean "Include the job of each allocation (default: true)";
    "full" boolean "Also encrypt anew what is there already";
    "last" boolean "The last pass, which needs the volume to be unused";
    "layers" string "The digests and sizes of the wanted layer and of its base, in JSON";
    "limit" integer "At most this many bytes";
    "lock-acquire" string "Take the variable's lock";
    "lock-release" string "Give the variable's lock back";
    "lock-renew" string "Keep the variable's lock";
    "log_json" boolean "Lines of JSON";
    "log_level" string "The least severe level shown: trace, debug, info, warn or error";
    "member" string "The identity in the certificate of the agent that asks";
    "meta" boolean "Also the metadata of jobs";
    "metrics" string "Names with commas between them, such as `cpu,memory`; all without it";
    "min_healthy_time" string "Judge the groups with `max_parallel = 0` with this observation time, such as `10s`. The result is `Condition.Observed`";
    "move_number" integer "The number of a move";
    "namespace" string "The namespace; `*` for all of them in lists. `default` when left out";
    "new_project" string "What a failure does to a project that did not run: `keeps-trying` (the default), `stops-unless-started` or `stops-unless-healthy`";
    "next_token" string "Where the page begins (X-Nomad-NextToken or `NextToken` of the page before)";
    "no_rollback" boolean "A failure leaves the project as it is";
    "no_shutdown_delay" boolean "Stop without waiting for `shutdown_delay`";
    "node" string "Id or name of a server or node";
    "node_id" string "The node that is asked; in a list, only those on this node";
    "node_pool" string "The name of a node pool";
    "object" string "Only those whose object begins with this";
    "offset" integer "Begin at this byte";
    "order" integer "The `StartTime` of the upgrade. A download that has failed begins again only with another one";
    "origin" string "What `offset` counts from: `start` or `end`";
    "os" boolean "Also the operating system of nodes";
    "output" boolean "`false` leaves out `Stdout` and `Stderr`";
    "parent" string "A snapshot that the standby has; only the differences from it are sent";
    "path" string "A path below the allocation's directory";
    "per_page" integer "At most this many rows";
    "plain" boolean "The bytes themselves instead of frames of JSON";
    "plugin_id" string "Only those whose plugin begins with this";
    "prefix" string "Only ids that begin with this";
    "profile" strings "An active profile of the Compose file";
    "prune" boolean "No effect: the member is always removed from the list";
    "purge" boolean "Forget the job instead of keeping it as stopped; remove the data of the volume at once";
    "range" string "How far back from now, such as `24h`; an hour without it";
    "raw" boolean "The exact bytes of each line instead of its text";
    "related" boolean "Also the evaluations that came of the same cause";
    "replaceable" boolean "Let jobs create an empty volume of this name while the deleted one can still be recovered";
    "reschedule" boolean "Place another one as after a failure";
    "resources" boolean "Also resources";
    "retry" boolean "Deploy an unchanged Compose project again if its deployment has failed";
    "reverse" boolean "The last first";
    "runs" boolean "List the instances with their exit codes";
    "selection" string "What the node is to send, in an internal format";
    "server_id" string "The server that is asked";
    "service" string "A service, as `NAME` or `NAMESPACE/NAME`, optionally with `:PORT`";
    "sha256" string "SHA-256 of the body or of the program, in hexadecimal";
    "since" string "Only those from this time on: an age such as `24h`, a date, or a time in RFC 3339";
    "snapshot" string "The name of a snapshot of a volume";
    "sort" string "The field that rows are ordered by, such as `ModifyIndex`; `-ModifyIndex` for the largest first";
    "stale" boolean "Any server may answer from what it has";
    "standby" string "The id of the node that is the standby";
    "start_empty" boolean "Let jobs start on empty volumes in place of volumes with data";
    "status" string "Only those of this status";
    "step" string "The time between two values, such as `5m`. It is rounded up to what nodes keep";
    "switch_volumes" boolean "A service may get another volume in the place of one with data";
    "task" string "The task";
    "task_group" string "Only those of this group";
    "task_states" boolean "Also the states of tasks (the default)";
    "text" string "What a line must contain, in any letter case";
    "times" boolean "Frames say when they were written";
    "topic" strings "What is followed, `Topic:key` or `Topic`";
    "transfer" string "The request of a transfer between members, in base64url";
    "tty" boolean "Give the command a terminal";
    "type" string "Which one: `stdout` or `stderr` of logs, `server` or `client` of an agent, `horizontal` of scaling policies, `host` of volumes";
    "until" string "Only those before this time, written as for `since`";
    "upload" integer "A random number that the pieces of one upload share";
    "variable" string "The path of a variable";
    "verify" boolean "Also read all saved data back, and check it";
    "version" integer "A version of the job";
    "volume_id" string "The whole id of a volume";
    "volume_name" string "Only those of volumes with this name";
    "wait" string "How long `index` waits at most, such as `30s`; 5 minutes by default and at most. For a new release, a run or a batch: how long to wait for its end";
};

/// The parameters of a route. A test checks that each of them is described.
pub fn named(names: &[&'static str]) -> Vec<&'static Parameter> {
    expanded(names).filter_map(|name| PARAMETERS.iter().find(|parameter| parameter.name == name)).collect()
}

impl Parameter {
    pub fn describe(&self) -> Value {
        let schema = match self.kind {
            "strings" => json!({ "type": "array", "items": { "type": "string" } }),
            kind => json!({ "type": kind }),
        };
        json!({ "name": self.name, "in": "query", "description": self.text, "schema": schema })
    }
}

/// The first string literal after each occurrence of `call`.
fn names_after<'a>(text: &'a str, call: &str) -> Vec<&'a str> {
    text.match_indices(call).filter_map(|(at, _)| text[at + call.len()..].split('"').next()).collect()
}

fn read_by(directory: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("tests") && !path.ends_with("client") {
            read_by(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            for call in ["query.get(\"", "query.flag(\"", "query.number(\"", "query.all(\""] {
                found.extend(names_after(&text, call).into_iter().map(str::to_owned));
            }
        }
    }
}

#[test]
fn every_parameter_that_is_read_is_described_and_every_described_one_used() {
    let mut read = BTreeSet::new();
    read_by(Path::new(env!("CARGO_MANIFEST_DIR")), &mut read);
    assert!(read.contains("purge"), "{read:?}");
    // The router reads it for all routes.
    read.remove("region");
    let used: BTreeSet<String> = routes::all().flat_map(|route| expanded(route.parameters)).map(str::to_owned).collect();
    assert_eq!(read.difference(&used).collect::<Vec<_>>(), Vec::<&String>::new(), "read, but in no route of the list");
    let described: BTreeSet<String> = PARAMETERS.iter().map(|parameter| parameter.name.to_owned()).collect();
    assert_eq!(described, used, "described (left) and used in the list of routes (right)");
}
