//! `operator ...`: tools for cluster operators.

mod authority;
mod autopilot;
mod backup;
mod debug;
mod keyring;
mod metrics;
mod raft;
mod recover;
mod resume;
mod saved_images;
mod scheduler;
mod snapshot;
mod token;
mod upgrade;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use http_body_util::BodyExt as _;
use hyper::Method;

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{note, print, print_bytes};
use super::stopped_agent::Repairs;
use crate::output::print_verbatim;
use crate::terminal::Stream;
use pannier_client::{Address, ApiRequest};
pub(crate) use resume::ResumeArgs;

#[derive(Subcommand)]
pub enum OperatorCommand {
    Api(ApiArgs),
    Metrics(metrics::MetricsArgs),
    Debug(debug::DebugArgs),
    /// Show and change the servers of the Raft group
    #[command(subcommand, after_help = "Examples:\n  pannier operator raft list-peers")]
    Raft(raft::RaftCommand),
    /// Show the servers' health, and configure how dead servers are removed
    #[command(subcommand, after_help = "Examples:\n  pannier operator autopilot health")]
    Autopilot(autopilot::AutopilotCommand),
    /// Show and change the scheduler's settings
    #[command(subcommand, after_help = "Examples:\n  pannier operator scheduler get-config")]
    Scheduler(scheduler::SchedulerCommand),
    /// Replace the cluster's certificate authority
    #[command(subcommand, name = "ca", after_help = "Examples:\n  pannier operator ca rotate")]
    Authority(authority::AuthorityCommand),
    /// Replace the operator's token, which allows all requests
    #[command(subcommand, after_help = "Examples:\n  pannier operator token rotate")]
    Token(token::TokenCommand),
    /// Show and replace the keys that encrypt variables
    #[command(
        subcommand,
        name = "root",
        after_help = "Examples:\n  pannier operator root keyring list\n  pannier operator root keyring rotate"
    )]
    Root(keyring::RootCommand),
    Upgrade(upgrade::UpgradeArgs),
    /// Save and restore the cluster's state
    #[command(subcommand, after_help = "Examples:\n  pannier operator snapshot save backup.snap")]
    Snapshot(snapshot::SnapshotCommand),
    /// Save the cluster's state on a schedule, to a directory or to S3
    #[command(subcommand, after_help = "Examples:\n  pannier operator backup enable s3://acme-backups\n  pannier operator backup status")]
    Backup(backup::BackupCommand),
    Recover(recover::RecoverArgs),
    Resume(ResumeArgs),
}

impl OperatorCommand {
    pub async fn run(self, repairs: Repairs) -> Outcome {
        match self {
            Self::Api(args) => args.run().await,
            Self::Metrics(args) => args.run().await,
            Self::Debug(args) => args.run().await,
            Self::Raft(command) => command.run().await,
            Self::Autopilot(command) => command.run().await,
            Self::Scheduler(command) => command.run().await,
            Self::Authority(command) => command.run().await,
            Self::Token(command) => command.run().await,
            Self::Root(command) => command.run().await,
            Self::Upgrade(args) => Box::pin(args.run()).await,
            Self::Snapshot(command) => command.run(repairs.state_reader).await,
            Self::Recover(args) => Box::pin(args.run(repairs)).await,
            Self::Resume(args) => args.run().await,
            Self::Backup(command) => Box::pin(command.run(repairs.state_reader)).await,
        }
    }
}

/// Call the HTTP API as curl would, with the address, token and namespace of this command line
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier operator api /v1/jobs
  pannier operator api '/v1/allocations?prefix=0a' | jq '.[].ID'
  pannier operator api -X PUT /v1/system/gc
  pannier operator api -d @job.json /v1/jobs
  pannier operator api -dryrun /v1/nodes")]
pub struct ApiArgs {
    /// Path of the request, with or without /v1/, or a whole URL
    #[arg(value_name = "PATH")]
    path: String,
    /// HTTP method [default: GET, or PUT with a body]
    #[arg(short = 'X', value_name = "METHOD")]
    method: Option<String>,
    /// Request body: text, @FILE for a file, or - for standard input
    #[arg(short = 'd', value_name = "DATA")]
    data: Option<String>,
    /// Header to add; may be given several times
    #[arg(short = 'H', value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// Also print the headers of request and response, to standard error
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Print the equivalent curl command instead of sending the request
    #[arg(long)]
    dryrun: bool,
    /// Add this as the `filter` parameter
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

impl ApiArgs {
    pub async fn run(self) -> Outcome {
        let (address, path) = split_url(&self.path);
        let session = address.map_or_else(|| self.connection.open(), |address| self.connection.with_address(address).open())?;
        let body = match &self.data {
            Some(data) if !self.dryrun => Some(read_data(data).await?),
            Some(_) => Some(Vec::new()),
            // Nomad's command sends what is piped into it.
            None if crate::nomad::is_active() && !self.dryrun && !Stream::Input.is_terminal() => {
                Some(read_data("-").await?).filter(|body| !body.is_empty())
            }
            None => None,
        };
        let method = match &self.method {
            Some(name) => name.to_uppercase().parse().with_context(|| format!("invalid method {name:?}"))?,
            None if body.is_some() => Method::PUT,
            None => Method::GET,
        };
        let path = full_path(path);
        let mut headers = Vec::new();
        for header in &self.header {
            let Some((name, value)) = header.split_once(':') else { bail!("invalid header {header:?}: expected name: value") };
            headers.push((name.trim(), value.trim()));
        }
        let mut request = ApiRequest::raw(method.clone(), path.as_str()).bytes(body.unwrap_or_default());
        for (name, value) in headers {
            request = request.header(name, value);
        }
        if let Some(filter) = &self.filter {
            request = request.query("filter", filter);
        }
        let target = session.client.scoped(request.clone()).target();
        if self.dryrun {
            print_verbatim(&self.curl(&method, &session.client.find_address().await, &target))?;
            return Ok(Exit::Ok);
        }
        if self.verbose {
            note(&format!("> {method} {}{target}", session.client.address()));
        }
        let response = session.client.send(request).await?;
        let status = response.status();
        if self.verbose {
            note(&format!("< {:?} {status}", response.version()));
            for (name, value) in response.headers() {
                note(&format!("< {name}: {}", String::from_utf8_lossy(value.as_bytes())));
            }
        }
        let mut body = response.into_body();
        let mut ends_line = true;
        while let Some(frame) = body.frame().await {
            if frame.is_err()
                && let Some(error) = session.client.ended_token().await
            {
                return Err(error.into());
            }
            if let Ok(bytes) = frame.context("the connection to the agent broke")?.into_data() {
                print_bytes(&bytes)?;
                ends_line = bytes.last().map_or(ends_line, |byte| *byte == b'\n');
            }
        }
        // Nomad's command succeeds with every status, so its scripts read the body.
        if !status.is_success() && !crate::nomad::is_active() {
            if !ends_line {
                print("")?;
            }
            bail!("the agent answered {status}");
        }
        Ok(Exit::Ok)
    }

    /// The equivalent curl command. It refers to the token by its environment variable.
    fn curl(&self, method: &Method, address: &Address, path: &str) -> String {
        let mut words = vec!["curl".to_owned(), "-X".to_owned(), method.to_string()];
        let base = match address {
            Address::Unix { path } => {
                words.extend(["--unix-socket".to_owned(), quoted(&path.to_string_lossy())]);
                "http://localhost".to_owned()
            }
            Address::Http { .. } | Address::Https { .. } => address.to_string(),
        };
        words.push("-H \"X-Nomad-Token: ${NOMAD_TOKEN}\"".to_owned());
        for header in &self.header {
            words.extend(["-H".to_owned(), quoted(header)]);
        }
        if let Some(data) = &self.data {
            // curl treats `-` as literal text, and reads standard input for `@-`.
            words.extend(["--data-binary".to_owned(), if data == "-" { "@-".to_owned() } else { quoted(data) }]);
        }
        words.push(quoted(&format!("{base}{path}")));
        words.join(" ")
    }
}

/// The agent's address, if the text begins with one, and the path. Without a scheme, an address needs its port.
fn split_url(text: &str) -> (Option<&str>, &str) {
    let host = ["http://", "https://"].into_iter().find(|scheme| text.starts_with(scheme)).map_or(0, str::len);
    let (address, path) = text.split_at(text[host..].find(['/', '?']).map_or(text.len(), |length| host + length));
    if address.contains(':') { (Some(address), path) } else { (None, text) }
}

fn full_path(path: &str) -> String {
    let rest = path.trim_start_matches('/');
    if rest.starts_with("v1/") || rest.starts_with(".well-known/") { format!("/{rest}") } else { format!("/v1/{rest}") }
}

async fn read_data(data: &str) -> anyhow::Result<Vec<u8>> {
    if data == "-" || data == "@-" {
        return crate::stdin::read_to_end().await.context("cannot read the body from standard input");
    }
    match data.strip_prefix('@') {
        Some(path) => std::fs::read(path).with_context(|| format!("cannot read {path:?}")),
        None => Ok(data.as_bytes().to_vec()),
    }
}

/// Quotes `text` as one shell word.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_may_leave_out_the_version() {
        assert_eq!(full_path("/v1/jobs?prefix=a"), "/v1/jobs?prefix=a");
        assert_eq!(full_path("jobs"), "/v1/jobs");
        assert_eq!(full_path("/.well-known/jwks.json"), "/.well-known/jwks.json");
    }

    #[test]
    fn a_path_may_begin_with_an_address() {
        assert_eq!(split_url("https://a/v1/jobs"), (Some("https://a"), "/v1/jobs"));
        assert_eq!(split_url("localhost:4646/v1/jobs"), (Some("localhost:4646"), "/v1/jobs"));
        for path in ["/v1/job/a:b", "jobs?filter=http://a/b", "job/a:b", "jobs", ""] {
            assert_eq!(split_url(path), (None, path));
        }
    }

    #[test]
    fn a_dry_run_never_shows_the_token() {
        let connection = Connection::default();
        let args = ApiArgs {
            path: "/v1/jobs".into(),
            method: None,
            data: Some("it's".into()),
            header: vec!["A: b".into()],
            verbose: false,
            dryrun: true,
            filter: None,
            connection,
        };
        let address = "http://127.0.0.1:4646".parse().unwrap();
        assert_eq!(
            args.curl(&Method::PUT, &address, "/v1/jobs"),
            "curl -X PUT -H \"X-Nomad-Token: ${NOMAD_TOKEN}\" -H 'A: b' --data-binary 'it'\\''s' 'http://127.0.0.1:4646/v1/jobs'"
        );
    }
}
