//! `check`, `node config` and `server join`: verbs about one agent that only scripts written for Nomad need.

use anyhow::ensure;
use clap::Args;
use hyper::Method;

use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::output::print;
use pannier_client::ApiRequest;
use pannier_wire::types::agent::AgentJoinResponse;

/// Check an agent for a monitoring system: the exit code is 0 if it works, otherwise 2
#[derive(Args)]
#[command(hide = true, after_help = "Examples:\n  pannier check -min-peers 2")]
pub struct CheckArgs {
    /// Number of other servers that a server must know
    #[arg(long, value_name = "COUNT", default_value = "0")]
    min_peers: u64,
    /// Number of servers that a node must know
    #[arg(long, value_name = "COUNT", default_value = "1")]
    min_servers: u64,
    #[command(flatten)]
    connection: Connection,
}

impl CheckArgs {
    pub async fn run(self) -> Outcome {
        let Err(problem) = self.check().await else { return Ok(Exit::Ok) };
        // Monitoring systems show the standard output.
        print(&problem.to_string())?;
        Ok(Exit::NotAchieved)
    }

    async fn check(&self) -> anyhow::Result<()> {
        let stats = self.connection.open()?.client.agent_self().await?.stats;
        let value = |part: &str, name: &str| stats.get(part).and_then(|part| part.get(name)).map_or("", String::as_str);
        let (what, known, needed) = match value("nomad", "server") {
            "true" => ("peers", value("raft", "num_peers"), self.min_peers),
            _ => ("servers", value("client", "known_servers"), self.min_servers),
        };
        let known: u64 = known.parse().unwrap_or(0);
        ensure!(known >= needed, "the agent knows {known} {what}, and should know at least {needed}");
        Ok(())
    }
}

/// List the servers that a node knows
#[derive(Args)]
#[command(hide = true, after_help = "Examples:\n  pannier node config -servers")]
pub struct NodeConfigArgs {
    /// Print their addresses
    #[arg(long, conflicts_with_all = ["update_servers", "addresses"])]
    servers: bool,
    /// Check that the addresses are servers of the cluster; a node learns all of them from the cluster
    #[arg(long, requires = "addresses")]
    update_servers: bool,
    #[arg(value_name = "ADDR")]
    addresses: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

impl NodeConfigArgs {
    pub async fn run(self) -> Outcome {
        ensure!(self.servers || self.update_servers, "one of -servers and -update-servers must be given");
        let client = self.connection.open()?.client;
        if self.servers {
            print(&client.fetch::<Vec<String>>(ApiRequest::get(&["agent", "servers"])).await?.join("\n"))?;
        } else {
            client.execute(with_addresses("servers", &self.addresses)).await?;
            print("The node knows these servers, and learns all others from the cluster")?;
        }
        Ok(Exit::Ok)
    }
}

/// Check that servers are members of the cluster; a new server joins with a token
#[derive(Args)]
#[command(hide = true, after_help = "Examples:\n  pannier server join 10.0.0.1")]
pub struct JoinArgs {
    #[arg(value_name = "ADDR", required = true)]
    addresses: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

impl JoinArgs {
    pub async fn run(self) -> Outcome {
        let response: AgentJoinResponse = self.connection.open()?.client.fetch(with_addresses("join", &self.addresses)).await?;
        ensure!(response.error.is_empty(), "{}", response.error);
        print(&format!("Joined {} servers successfully", response.num_joined))?;
        Ok(Exit::Ok)
    }
}

fn with_addresses(route: &str, addresses: &[String]) -> ApiRequest {
    addresses.iter().fold(ApiRequest::new(Method::PUT, &["agent", route]), |request, address| request.query("address", address))
}
