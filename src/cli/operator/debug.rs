//! `operator debug`: collects information for troubleshooting in one file.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use hyper::Method;

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{note, print};
use pannier_api::archive;
use pannier_api::client::ApiRequest;
use pannier_util::clock::Timestamp;
use pannier_util::go_duration;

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
    #[command(flatten)]
    connection: Connection,
}

impl DebugArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        // Fail early if the agent is unreachable, because the archive would contain only errors.
        session.client.agent_self().await?;
        let mut files = Vec::new();
        for (name, path) in ENDPOINTS {
            files.push((name.to_owned(), fetch(&session, path).await));
        }
        note(&format!("Following the log for {} ...", go_duration::format(self.duration)));
        let (log, metrics) = tokio::join!(self.log(&session), self.metrics(&session));
        files.push(("agent.log".to_owned(), log));
        files.extend(metrics);
        let name = format!("pannier-debug-{}", Timestamp::now().seconds());
        let path = self.output.join(format!("{name}.tar.gz"));
        let files: Vec<(String, Vec<u8>)> = files.into_iter().map(|(file, bytes)| (format!("{name}/{file}"), bytes)).collect();
        let bytes = archive::bundle(&files).context("cannot make the archive")?;
        fs::write(&path, bytes).with_context(|| format!("cannot write {}", path.display()))?;
        print(&format!("Created debug archive: {}", path.display()))?;
        Ok(Exit::Ok)
    }

    async fn log(&self, session: &Session) -> Vec<u8> {
        let mut log = Vec::new();
        let follow = async {
            match session.client.monitor(&[("log_level", self.log_level.as_str())]).await {
                Ok(mut lines) => {
                    while let Ok(Some(bytes)) = lines.next().await {
                        log.extend_from_slice(&bytes);
                    }
                }
                Err(error) => log.extend_from_slice(error.to_string().as_bytes()),
            }
        };
        // The log stream does not end, so the timeout is expected.
        let _ = tokio::time::timeout(self.duration, follow).await;
        log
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
        Ok::<_, pannier_api::client::ClientError>(bytes)
    };
    read.await.unwrap_or_else(|error| error.to_string().into_bytes())
}
