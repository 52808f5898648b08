//! A node with one file and one task.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{self, StreamExt as _};

use crate::handles::{ByteStream, FileFrame, FileInfo, FrameStream, LogRequest, NodeApi, NodeDirectory, NodeError, Origin};
use crate::handles::{ExecInput, ExecInputs, ExecOutput, ExecOutputs, ExecRequest};
use pannier_model::task_event::EventBody;
use pannier_model::{AllocId, NodeId, TaskEvent, TaskRunState, TaskState, TaskStates, event_kind};
use pannier_util::clock::Timestamp;
use pannier_wire::types::check::CheckResult;
use pannier_wire::types::node::NodeMetaResponse;
use pannier_wire::types::stats::{AllocResourceUsage, HostStats};

/// Node 1 runs in this agent. No other node can be reached.
#[derive(Default)]
pub struct FakeNodes {
    pub suspended: Vec<AllocId>,
}

impl NodeDirectory for FakeNodes {
    fn node(&self, id: NodeId) -> Option<Arc<dyn NodeApi>> {
        (id == NodeId(1)).then(|| Arc::new(FakeNode { suspended: self.suspended.clone() }) as Arc<dyn NodeApi>)
    }

    fn local(&self) -> Option<Arc<dyn NodeApi>> {
        self.node(NodeId(1))
    }
}

/// Its only file is `alloc/greeting` with this text; its logs are the same text, in two frames.
pub const GREETING: &str = "hello, world";

struct FakeNode {
    suspended: Vec<AllocId>,
}

fn from_node<'a, T: Send + 'a>(result: Result<T, NodeError>) -> BoxFuture<'a, Result<T, NodeError>> {
    async move { result }.boxed()
}

fn greeting(path: &str) -> Result<(), NodeError> {
    if path == "alloc/greeting" { Ok(()) } else { Err(NodeError::FileNotFound(format!("no file {path:?}"))) }
}

fn frames(follow: bool) -> FrameStream {
    let frame = |range: std::ops::Range<usize>| {
        Ok(FileFrame {
            file: "greeting".into(),
            offset: range.end as u64,
            data: Bytes::from_static(&GREETING.as_bytes()[range]),
            event: None,
            time: None,
        })
    };
    let known = stream::iter([frame(0..7), frame(7..GREETING.len())]);
    if follow { known.chain(stream::pending()).boxed() } else { known.boxed() }
}

impl NodeApi for FakeNode {
    fn node_id(&self) -> NodeId {
        NodeId(1)
    }

    fn has_allocation(&self, _: AllocId) -> bool {
        false
    }

    fn suspended(&self) -> Vec<(AllocId, TaskStates)> {
        let body = EventBody { kind: event_kind::SUSPENDED.into(), message: "".into(), details: Default::default(), fails_task: false };
        let events = vec![TaskEvent { time: Timestamp(2), body: body.into() }];
        let task = TaskState { state: TaskRunState::Running, events, ..TaskState::default() };
        let tasks: TaskStates = [("main".into(), task)].into_iter().collect();
        self.suspended.iter().map(|id| (*id, tasks.clone())).collect()
    }

    fn restart_task(&self, _: AllocId, task: Option<String>, _: bool) -> BoxFuture<'_, Result<(), NodeError>> {
        from_node(match task {
            Some(task) if task != "main" => Err(NodeError::UnknownTask(task)),
            _ => Ok(()),
        })
    }

    fn signal_task(&self, _: AllocId, _: Option<String>, signal: String) -> BoxFuture<'_, Result<(), NodeError>> {
        from_node(if signal == "SIGHUP" { Ok(()) } else { Err(NodeError::Invalid(format!("unknown signal {signal:?}"))) })
    }

    /// Runs nothing but `cat`.
    fn exec(&self, request: ExecRequest, inputs: ExecInputs) -> BoxFuture<'_, Result<ExecOutputs, NodeError>> {
        let output = |input| match input {
            ExecInput::Stdin(bytes) => ExecOutput::Stdout(bytes),
            ExecInput::CloseStdin => ExecOutput::Exited(7),
            ExecInput::Resize { rows, columns } => ExecOutput::Stderr(format!("{rows}x{columns}").into()),
        };
        from_node(match request.command[0].as_str() {
            "cat" => Ok(inputs.map(move |input| Ok(output(input))).boxed()),
            other => Err(NodeError::Invalid(format!("no {other}"))),
        })
    }

    fn alloc_stats(&self, _: AllocId, _: Option<String>) -> BoxFuture<'_, Result<AllocResourceUsage, NodeError>> {
        from_node(Ok(AllocResourceUsage::default()))
    }

    fn meta(&self) -> NodeMetaResponse {
        NodeMetaResponse { meta: BTreeMap::from([("rack".to_owned(), "r1".to_owned())]), ..NodeMetaResponse::default() }
    }

    fn change_meta(&self, changes: BTreeMap<String, Option<String>>) -> Result<(), NodeError> {
        if changes.contains_key("rack") { Ok(()) } else { Err(NodeError::Internal("another key".to_owned())) }
    }

    fn collect(&self, _: Option<AllocId>) -> BoxFuture<'_, Result<(), NodeError>> {
        from_node(Ok(()))
    }

    fn alloc_checks(&self, _: AllocId) -> BoxFuture<'_, Result<BTreeMap<String, CheckResult>, NodeError>> {
        from_node(Ok(BTreeMap::from([("a".to_owned(), CheckResult { check: "alive".to_owned(), ..CheckResult::default() })])))
    }

    fn host_stats(&self) -> BoxFuture<'_, Result<HostStats, NodeError>> {
        from_node(Ok(HostStats { uptime: 12, ..HostStats::default() }))
    }

    fn list_files(&self, _: AllocId, _: String) -> BoxFuture<'_, Result<Vec<FileInfo>, NodeError>> {
        async move { Ok(vec![self.stat_file(AllocId(0), "alloc/greeting".into()).await?]) }.boxed()
    }

    fn stat_file(&self, _: AllocId, path: String) -> BoxFuture<'_, Result<FileInfo, NodeError>> {
        from_node(greeting(&path).map(|()| FileInfo {
            name: "greeting".into(),
            is_dir: false,
            size: GREETING.len() as u64,
            mode: "-rw-r--r--".into(),
            modified: Timestamp(0),
            content_type: "text/plain".into(),
        }))
    }

    fn read_file(&self, _: AllocId, path: String, offset: u64, limit: Option<u64>) -> BoxFuture<'_, Result<ByteStream, NodeError>> {
        let start = usize::try_from(offset).unwrap().min(GREETING.len());
        let end = limit.map_or(GREETING.len(), |limit| (start + usize::try_from(limit).unwrap()).min(GREETING.len()));
        let bytes = Bytes::from_static(&GREETING.as_bytes()[start..end]);
        from_node(greeting(&path).map(|()| stream::iter([Ok(bytes)]).boxed()))
    }

    fn follow_file(&self, _: AllocId, path: String, _: Origin, _: u64, follow: bool) -> BoxFuture<'_, Result<FrameStream, NodeError>> {
        from_node(greeting(&path).map(|()| frames(follow)))
    }

    fn logs(&self, request: LogRequest) -> BoxFuture<'_, Result<FrameStream, NodeError>> {
        from_node(if request.task == "main" { Ok(frames(request.follow)) } else { Err(NodeError::UnknownTask(request.task)) })
    }
}
