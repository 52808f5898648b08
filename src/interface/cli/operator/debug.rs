//! `operator debug`: collects information for troubleshooting in one file.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args;
use futures_util::future::join_all;
use hyper::Method;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, print};
use pannier_client::{ApiRequest, Client};
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;
use pannier_wire::archive;

/// Requests whose responses are stored once, by file name. Variables and the state are left out, because they contain secrets.
const ENDPOINTS: [(&str, &str); 16] = [
    ("agent-self.json", "/v1/agent/self"),
    ("agent-host.json", "/v1/agent/host"),
    ("members.json", "/v1/agent/members"),
    ("health.json", "/v1/agent/health"),
    ("leader.json", "/v1/status/leader"),
    ("raft-configuration.json", "/v1/operator/raft/configuration"),
    ("autopilot-configuration.json", "/v1/operator/autopilot/configuration"),
    ("autopilot-health.json", "/v1/operator/autopilot/health"),
    ("scheduler-configuration.json", "/v1/operator/scheduler/configuration"),
    ("nodes.json", "/v1/nodes?resources=true"),
    ("node-pools.json", "/v1/node/pools"),
    ("jobs.json", "/v1/jobs?namespace=*"),
    ("allocations.json", "/v1/allocations?namespace=*"),
    ("evaluations.json", "/v1/evaluations?namespace=*"),
    ("deployments.json", "/v1/deployments?namespace=*"),
    ("services.json", "/v1/services?namespace=*"),
];

/// Collect information for troubleshooting in one file: cluster state, metrics, and the agent's log over some time
///
/// The file contains neither variables nor job specifications. Logs may contain addresses and ids.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator debug
  pannier operator debug -duration 30s -log-level TRACE -output /tmp")]
pub struct DebugArgs {
    /// How long the log is followed
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = go_duration::parse)]
    duration: Duration,
    /// Interval between two collections of metrics
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = go_duration::parse)]
    interval: Duration,
    /// Lowest log level to include
    #[arg(long, value_name = "LEVEL", default_value = "DEBUG")]
    log_level: String,
    /// Directory for the file
    #[arg(long, value_name = "DIRECTORY", default_value = ".")]
    output: PathBuf,
    /// Also include the logs of these nodes: beginnings of ids, separated by commas, or `all`
    #[arg(long, value_name = "NODES")]
    node_id: Option<String>,
    /// Also include the logs of the nodes of this class
    #[arg(long, value_name = "CLASS")]
    node_class: Option<String>,
    /// The largest number of nodes whose logs are included; 0 means all
    #[arg(long, value_name = "COUNT", default_value = "10")]
    max_nodes: u64,
    /// Also include the logs of these servers: names, separated by commas, `leader` or `all`
    #[arg(long, value_name = "SERVERS")]
    server_id: Option<String>,
    /// Also include these events, which may contain job specifications: `all`, or a list such as Job:web,Node
    #[arg(long, value_name = "TOPICS", default_value = "none")]
    event_topic: String,
    /// Index at which the events begin
    #[arg(long, value_name = "INDEX", default_value = "0")]
    event_index: u64,
    /// Collect what the connected server knows, even if there is no leader
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    connection: Connection,
}

impl DebugArgs {
    pub async fn run(self) -> Outcome {
        let mut session = self.connection.open()?;
        if self.stale {
            session.client = session.client.stale();
        }
        // Fail early if the agent is unreachable, because the archive would contain only errors.
        session.client.agent_self().await?;
        let streams = self.streams(&session.client).await?;
        let mut files = Vec::new();
        for (name, path) in ENDPOINTS {
            files.push((name.to_owned(), fetch(&session, path).await));
        }
        note(&format!("Following the log for {} ...", go_duration::format(self.duration)));
        let recordings = join_all(streams.into_iter().map(|(file, request)| self.record(&session.client, file, request)));
        let (recorded, metrics) = tokio::join!(recordings, self.metrics(&session));
        files.extend(recorded);
        files.extend(metrics);
        let name = format!("pannier-debug-{}", Timestamp::now().seconds());
        let path = self.output.join(format!("{name}.tar.gz"));
        let files: Vec<(String, Vec<u8>)> = files.into_iter().map(|(file, bytes)| (format!("{name}/{file}"), bytes)).collect();
        let bytes = archive::bundle(&files).context("cannot make the archive")?;
        fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))?;
        print(&format!("Created debug archive: {}", path.display()))?;
        Ok(Exit::Ok)
    }

    /// The requests whose responses are recorded for the duration, by file name.
    async fn streams(&self, client: &Client) -> anyhow::Result<Vec<(String, ApiRequest)>> {
        let log = ApiRequest::get(&["agent", "monitor"]).flag("plain", true).query("log_level", &self.log_level);
        let mut streams = vec![("agent.log".to_owned(), log.clone())];
        if self.node_id.is_some() || self.node_class.is_some() {
            let prefixes = self.node_id.as_deref().unwrap_or("all");
            let mut nodes = client.list_nodes("").await?;
            nodes.retain(|node| {
                prefixes.split(',').any(|prefix| prefix == "all" || node.id.starts_with(prefix))
                    && self.node_class.as_ref().is_none_or(|class| *class == node.node_class)
            });
            ensure!(!nodes.is_empty(), "no node matches -node-id and -node-class; `pannier node status` lists the nodes");
            let limit = usize::try_from(self.max_nodes).unwrap_or(usize::MAX);
            if limit != 0 && nodes.len() > limit {
                note(&format!("The logs of only {limit} of {} nodes are included (-max-nodes)", nodes.len()));
                nodes.truncate(limit);
            }
            streams.extend(nodes.iter().map(|node| (format!("node-{}.log", node.id), log.clone().query("node_id", &node.id))));
        }
        let servers: Vec<String> = match self.server_id.as_deref() {
            None => Vec::new(),
            Some("all") => client.server_members().await?.members.into_iter().map(|member| member.name).collect(),
            Some(names) => names.split(',').map(str::to_owned).collect(),
        };
        streams.extend(servers.iter().map(|name| (format!("server-{name}.log"), log.clone().query("server_id", name))));
        if self.event_topic != "none" {
            let events = ApiRequest::get(&["event", "stream"]).query("namespace", "*").query("index", self.event_index.to_string());
            let topics = self.event_topic.split(',').filter(|topic| *topic != "all");
            streams.push(("events.json".to_owned(), topics.fold(events, |events, topic| events.query("topic", topic))));
        }
        Ok(streams)
    }

    /// The file with what a stream sends for the duration, or with the text of its error.
    async fn record(&self, client: &Client, file: String, request: ApiRequest) -> (String, Vec<u8>) {
        let mut recorded = Vec::new();
        let follow = async {
            match client.open(request).await {
                Ok(mut stream) => {
                    while let Ok(Some(bytes)) = stream.next().await {
                        recorded.extend_from_slice(&bytes);
                    }
                }
                Err(error) => recorded.extend_from_slice(error.to_string().as_bytes()),
            }
        };
        // The stream does not end, so the timeout is expected.
        let _ = tokio::time::timeout(self.duration, follow).await;
        (file, recorded)
    }

    async fn metrics(&self, session: &Session) -> Vec<(String, Vec<u8>)> {
        let end = tokio::time::Instant::now() + self.duration;
        let interval = self.interval.max(Duration::from_secs(1));
        let mut samples = Vec::new();
        loop {
            samples.push((format!("metrics-{:04}.json", samples.len()), fetch(session, "/v1/metrics").await));
            if tokio::time::Instant::now() + interval >= end {
                return samples;
            }
            tokio::time::sleep(interval).await;
        }
    }
}

/// The body of the response, or the text of the error, which is also useful for troubleshooting.
async fn fetch(session: &Session, path: &str) -> Vec<u8> {
    let read = async {
        let mut stream = session.client.open(ApiRequest::raw(Method::GET, path)).await?;
        let mut bytes = Vec::new();
        while let Some(piece) = stream.next().await? {
            bytes.extend_from_slice(&piece);
        }
        Ok::<_, pannier_client::ClientError>(bytes)
    };
    read.await.unwrap_or_else(|error| error.to_string().into_bytes())
}
