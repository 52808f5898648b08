//! `agent-info`: the statistics that an agent reports about itself.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::connection::Connection;
use super::exit::{Exit, Outcome};
use super::output::{print_json, show};
use super::output_template;

/// Show the state of an agent's parts
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier agent-info
  pannier agent-info -json")]
pub struct AgentInfoArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl AgentInfoArgs {
    pub async fn run(self) -> Outcome {
        let agent = self.connection.open()?.client.agent_self().await?;
        if output_template::is_set() {
            // The names of these fields in Go differ from those in JSON.
            print_json(&json!({"Config": agent.config, "Member": agent.member, "Stats": agent.stats}))?;
            return Ok(Exit::Ok);
        }
        show(self.json, &agent, || render(&agent.stats))?;
        Ok(Exit::Ok)
    }
}

fn render(parts: &BTreeMap<String, BTreeMap<String, String>>) -> String {
    let mut text = String::new();
    for (part, facts) in parts {
        text.push_str(&format!("{part}\n"));
        text.extend(facts.iter().map(|(name, value)| format!("  {name} = {value}\n")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stats_are_indented_below_their_component() {
        let facts = |name: &str| BTreeMap::from([(name.to_owned(), "1".to_owned())]);
        let parts = BTreeMap::from([("raft".to_owned(), facts("term")), ("client".to_owned(), facts("nodes"))]);
        assert_eq!(render(&parts), "client\n  nodes = 1\nraft\n  term = 1\n");
    }
}
