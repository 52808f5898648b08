//! The block `server` of the agent's configuration, and how files name servers to join.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Deserialize as _, Deserializer, Error as _};

use super::config_address;
use super::config_scheduler::SchedulerSection;
use pannier_model::job::MAX_INSTANCES;
use pannier_raft::{Multiplier, SnapshotThresholds};
use pannier_server::autoscaling::OperatorUrl;
use pannier_server::garbage::GarbageConfig;
use pannier_server::heartbeats::HeartbeatConfig;
use pannier_util::settings;
use pannier_util::settings::{HiddenText, Setting};

settings! {
    pub struct ServerSection {
        /// Whether the agent is a server, which stores the cluster's state.
        pub enabled: bool = false;
        /// Number of servers that create a new cluster together.
        pub bootstrap_expect: u32 = 1;
        /// Shared secret of these servers, such as `openssl rand -base64 32` prints.
        pub encrypt: Option<SharedSecret> = None, from |text: String| text.parse().map(Some);
        pub server_join: ServerJoin = ServerJoin::default();
        /// Another name for `server_join.retry_join`.
        pub retry_join: Servers = Servers::default();
        /// Another name for `server_join.retry_join`.
        pub start_join: Servers = Servers::default();
        /// How late a node's heartbeat can be before the node counts as down.
        pub heartbeat_grace: Duration = HeartbeatConfig::default().heartbeat_grace;
        /// Silence before `heartbeat_grace` begins; the heartbeat interval is a tenth.
        pub min_heartbeat_ttl: Duration = HeartbeatConfig::default().min_heartbeat_ttl;
        /// Time for nodes to contact a new leader; by default computed.
        pub failover_heartbeat_ttl: Option<Duration> = None;
        /// How long finished evaluations and allocations are kept.
        pub eval_gc_threshold: Duration = GarbageConfig::default().eval_threshold;
        /// How long finished evaluations and allocations of batch jobs are kept.
        pub batch_eval_gc_threshold: Duration = GarbageConfig::default().batch_eval_threshold;
        /// How long ended jobs are kept; by default 4h, and stopped services until a purge.
        pub job_gc_threshold: Option<Duration> = None;
        /// How often the leader deletes expired objects. 0 means the default.
        pub job_gc_interval: Duration = GarbageConfig::default().interval;
        /// How long nodes that are down are kept.
        pub node_gc_threshold: Duration = GarbageConfig::default().node_threshold;
        /// How long finished deployments are kept; failed ones stay with their version.
        pub deployment_gc_threshold: Duration = GarbageConfig::default().deployment_threshold;
        /// How long records of runs, batches and unused input files are kept.
        pub run_retention: Duration = GarbageConfig::default().run_retention;
        /// Disk space for records of runs, in MiB; the oldest are deleted first.
        pub run_records_mb: u64 = GarbageConfig::default().run_record_bytes >> 20;
        /// Disk space for input files of runs, in MiB; further uploads replace unused files.
        pub run_inputs_mb: u64 = GarbageConfig::default().input_bytes >> 20;
        /// `https://` address at which others get the keys to verify workload identities.
        pub oidc_issuer: Option<String> = None, from parse_issuer;
        /// Factor from 1 to 10 for the times of elections, for slow machines.
        pub raft_multiplier: u32 = 1, from parse_multiplier;
        /// Number of Raft log entries between two snapshots.
        pub raft_snapshot_threshold: u64 = SnapshotThresholds::default().entries;
        /// Number of state changes kept for event subscribers; by default 10000.
        pub event_buffer_size: Option<usize> = None;
        /// Maximum number of instances of a job; 0: no limit.
        pub job_max_count: u64 = MAX_INSTANCES;
        pub default_scheduler_config: SchedulerSection = SchedulerSection::default();
        /// Whether a new cluster starts with its cluster network on.
        pub cluster_network: bool = false;
        /// Address of the Prometheus that `scaling` policies ask.
        pub scaling_prometheus: Option<OperatorUrl> = None, from |text: String| text.parse().map(Some);
        /// Bearer token for that Prometheus.
        pub scaling_prometheus_token: Option<HiddenText> = None, from |text: String| parse_header(&text).map(|text| Some(HiddenText(text)));
        /// Tenant at that Prometheus, which is sent as `X-Scope-OrgID`.
        pub scaling_prometheus_tenant: Option<String> = None, from |text: String| parse_header(&text).map(Some);
        /// Addresses below which `scaling` policies may read a number.
        pub scaling_allowed_urls: Vec<OperatorUrl> = Vec::new(), from parse_urls;
    }
    check check_prometheus;
}

settings! {
    pub struct ServerJoin {
        /// Servers to join, as `host` or `host:port`.
        pub retry_join: Servers = Servers::default();
        /// Another name for `retry_join`.
        pub start_join: Servers = Servers::default();
    }
}

/// Addresses of servers. Each file adds to those of the files before.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Servers(pub Vec<String>);

impl Setting for Servers {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        for text in Vec::<String>::deserialize(value)? {
            self.0.push(config_address::expand(&text).map_err(D::Error::custom)?);
        }
        Ok(())
    }
}

/// The secret that several servers share to trust each other. It is hidden in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct SharedSecret(Vec<u8>);

impl SharedSecret {
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

impl std::fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(hidden)")
    }
}

impl std::str::FromStr for SharedSecret {
    type Err = &'static str;

    /// Accepts Nomad's gossip key: 16, 24 or 32 bytes in base64.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = STANDARD.decode(text.trim()).ok().filter(|bytes| matches!(bytes.len(), 16 | 24 | 32));
        bytes.map(Self).ok_or("expected 16, 24 or 32 bytes in base64, such as `openssl rand -base64 32` prints")
    }
}

fn parse_multiplier(factor: u32) -> Result<u32, String> {
    if factor <= Multiplier::MAX { Ok(factor) } else { Err(format!("expected a factor from 1 to {}", Multiplier::MAX)) }
}

fn parse_issuer(address: String) -> Result<Option<String>, String> {
    if address.starts_with("https://") || address.starts_with("http://") {
        return Ok(Some(address));
    }
    Err(format!("{address:?} is not an address such as https://cluster.example.org"))
}

fn parse_header(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid { Ok(text.to_owned()) } else { Err("expected one word of ASCII letters, digits and punctuation") }
}

fn check_prometheus(section: &ServerSection) -> Result<(), String> {
    let has_token = section.scaling_prometheus_token.is_some();
    match &section.scaling_prometheus {
        None if has_token || section.scaling_prometheus_tenant.is_some() => {
            Err("`scaling_prometheus_token` and `scaling_prometheus_tenant` need `scaling_prometheus`".to_owned())
        }
        Some(url) if has_token && url.has_credentials() => {
            Err("set either `scaling_prometheus_token` or a password in `scaling_prometheus`".to_owned())
        }
        _ => Ok(()),
    }
}

fn parse_urls(texts: Vec<String>) -> Result<Vec<OperatorUrl>, &'static str> {
    texts.iter().map(|text| text.parse()).collect()
}
