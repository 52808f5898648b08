//! The routes of a single agent.

use crate::routes::routes;
use crate::{agent, metrics};

routes! {
    Get "/v1/agent/self" AgentRead Agent -> AgentSelf = agent::own => "The agent's configuration, member and statistics";
    Get "/v1/agent/members" ServerList Server -> ServerMembers = agent::members => "List the servers with their status";
    Get "/v1/agent/servers" ServerList Server -> Vec<String> = agent::servers => "Addresses of the servers";
    Put "/v1/agent/servers" AgentWrite Server [address] agent::set_servers => "Check the addresses of servers; nodes get them from the cluster";
    Get "/v1/agent/health" Public Agent [type] -> AgentHealth = agent::health => "Read the health of the agent's server and node";
    Get "/v1/agent/host" AgentRead Agent -> AgentHost = agent::host => "Describe the machine that the agent runs on";
    Put "/v1/agent/join" AgentWrite Agent [address] -> AgentJoinResponse = agent::join => "Explain how a server joins: with a token";
    Get "/v1/agent/schedulers" AgentRead Agent -> AgentSchedulers = agent::schedulers => "The scheduler of the server";
    Get "/v1/agent/schedulers/config" AgentRead Agent -> AgentSchedulersConfig = agent::schedulers_config => "The scheduler's settings on the server";
    Get "/v1/agent/monitor" AgentMonitor Node [log_level log_json plain node_id server_id] -> Either<Binary, StreamFrame> = agent::monitor::monitor => "Follow the agent's log";
    Get "/v1/agent/program" AgentRead Node [node_id server_id] -> AgentProgram = agent::program::read => "Describe the program that an agent runs";
    Put "/v1/agent/program" AgentUpgrade Node + Program [node_id server_id sha256 downloaded] (Binary) agent::program::replace => "Restart an agent with the program in the request body";
    Put "/v1/agent/program/download" AgentUpgrade Node [node_id sha256 order] agent::program::download => "Let a node download the program of its upgrade from the servers";
    Put "/v1/agent/restrict-local" IssueCredentials Node [node_id server_id] agent::restrict_local => "Require a token from the users of an agent's machine who are not in the group pannier";
    Get "/v1/metrics" MetricsRead Node [format node_id] -> Either<MetricsSummary, PlainText> = metrics::read => "The metrics of this agent or of another node, as JSON or with format=prometheus";
}
