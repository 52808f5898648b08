//! `node exec`: a shell or a command on a machine.

use anyhow::bail;
use clap::Args;

use crate::allocations::exec::TerminalFlags;
use crate::connection::{Connection, Session};
use crate::exit::Outcome;
use crate::{resolve, sites};
use pannier_wire::types::site::BoxState;

/// Open a shell on a node, or run a command there
///
/// It runs as the agent's user, which is usually root, over the node's connection to its server. The node must have been installed with
/// -allow-node-exec. It needs a management token, and the audit log records it.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier node exec worker-1
  pannier node exec worker-1 journalctl -u pannier -n 50
  pannier node exec -site shop-17
  pannier node exec -site shop-17 lsusb

The exit code is that of the command. If the session or the agent ends first, the command gets SIGHUP; `nohup` lets it go on.")]
pub struct ExecArgs {
    /// Name or id of the node, unless -site is given; then the program and its arguments [default: a login shell]
    #[arg(value_name = "NODE] [COMMAND", required_unless_present = "site", num_args = 1.., trailing_var_arg = true)]
    words: Vec<String>,
    /// Use the node of this site
    #[arg(long, value_name = "SITE")]
    site: Option<String>,
    #[command(flatten)]
    terminal: TerminalFlags,
    #[command(flatten)]
    connection: Connection,
}

impl ExecArgs {
    pub async fn run(self) -> Outcome {
        let terminal = self.terminal.resolve()?;
        let session = self.connection.open()?;
        let (node, command) = match (&self.site, &self.words[..]) {
            (Some(site), command) => (box_of(&session, site).await?, command),
            (None, [name, command @ ..]) => (resolve::node(&session, name).await?, command),
            (None, []) => bail!("name a node, or a site with -site"),
        };
        let command = command.strip_prefix(&["--".to_owned()]).unwrap_or(command);
        let (inputs, outputs) = session.client.exec_on_node(&node, command, terminal.has_terminal).await?;
        terminal.attach(inputs, outputs).await
    }
}

async fn box_of(session: &Session, name: &str) -> anyhow::Result<String> {
    let mut boxes = sites::find(&session.client, name).await?.boxes;
    // A closed site has only retired boxes.
    if boxes.iter().any(|node| node.state != BoxState::Retired) {
        boxes.retain(|node| node.state != BoxState::Retired);
    }
    match &boxes[..] {
        [] => bail!("the site {name} has no node"),
        [only] if only.state == BoxState::Offline => bail!("the node {} of the site {name} is offline", only.node_name),
        [only] => Ok(only.node_id.clone()),
        _ => bail!("the site {name} has several nodes: name one instead of the site. `pannier site status {name}` lists them"),
    }
}
