//! `cluster rebalance`: moves instances to better places, and follows the progress.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};

use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{print, print_json};
use crate::stdin;
use crate::style::{Style, printable};
use crate::table::{Table, section};
use crate::terminal::Stream;
use crate::wait::retry::retry;
use pannier_wire::types::rebalance::{InstanceMove, Rebalance, RebalanceRequest};
use pannier_wire::types::status::{MoveStatus, RebalanceStatus};

/// Duration of a blocking query.
const WAIT: Duration = Duration::from_secs(30);

#[derive(Subcommand)]
pub enum ClusterCommand {
    Rebalance(RebalanceArgs),
}

impl ClusterCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Rebalance(args) => args.run().await,
        }
    }
}

/// Move instances of service jobs to better places, for example after nodes have joined
#[derive(Args)]
#[command(after_help = "\
Instances move as in a drain, within the `migrate` block of their group. Those with a volume stay.

Examples:
  pannier cluster rebalance -dry-run
  pannier cluster rebalance
  pannier cluster rebalance -pack -json
  pannier cluster rebalance -cancel")]
pub struct RebalanceArgs {
    /// Only show the moves
    #[arg(long, conflicts_with_all = ["cancel", "monitor", "detach"])]
    dry_run: bool,
    /// Empty as many nodes as possible, instead of loading all evenly
    #[arg(long, conflicts_with_all = ["cancel", "monitor"])]
    pack: bool,
    /// Move no group that has only one instance, because that would interrupt it
    #[arg(long, conflicts_with_all = ["cancel", "monitor"])]
    keep_single: bool,
    /// Do not ask at a terminal before groups with only one instance are interrupted
    #[arg(long, conflicts_with_all = ["cancel", "monitor", "keep_single"])]
    yes: bool,
    /// Return as soon as the run has started
    #[arg(long, conflicts_with_all = ["cancel", "monitor"])]
    detach: bool,
    /// Follow the run that is in progress, or show how the last one ended
    #[arg(long, conflicts_with = "cancel")]
    monitor: bool,
    /// Start no further moves
    #[arg(long)]
    cancel: bool,
    /// Print the result as JSON instead of the progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

impl RebalanceArgs {
    /// The arguments for a run that loads all nodes evenly, and interrupts no service.
    pub fn even(json: bool, connection: Connection) -> Self {
        Self { dry_run: false, pack: false, keep_single: true, yes: false, detach: false, monitor: false, cancel: false, json, connection }
    }

    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let client = &session.client;
        let mut run = if self.cancel {
            client.cancel_rebalance().await?
        } else if self.monitor {
            client.await_rebalance(0, WAIT).await?.value
        } else {
            let keep_single = self.keep_single || Box::pin(self.declines_interruption(&session)).await?;
            client.rebalance(&RebalanceRequest { pack: self.pack, dry_run: self.dry_run, keep_single }).await?
        };
        let say = |text: &str| if self.json || text.is_empty() { Ok(()) } else { print(text) };
        if !self.cancel {
            say(&plan(&run, session.style))?;
        }
        let follows = !self.detach && !self.cancel;
        if follows && run.status == RebalanceStatus::Running {
            say("Ctrl-C stops monitoring, but the moves continue")?;
        }
        let (mut index, mut shown) = (0, Vec::new());
        while follows && run.status != RebalanceStatus::Planned {
            say(&progress(&shown, &run.moves))?;
            say(&new_waits(&shown, &run.moves))?;
            if run.status != RebalanceStatus::Running {
                break;
            }
            let latest = retry(|| client.await_rebalance(index, WAIT)).await?;
            if latest.value.start_time != run.start_time {
                bail!("this run has ended, and another one has started: pannier cluster rebalance -monitor");
            }
            (index, shown) = (latest.index, std::mem::replace(&mut run, latest.value).moves);
        }
        if self.json {
            print_json(&run)?;
        }
        if follows && matches!(run.status, RebalanceStatus::Failed | RebalanceStatus::Cancelled) {
            bail!("{}", printable(&result(&run)));
        }
        say(&result(&run))?;
        Ok(Exit::Ok)
    }

    /// Asks the user if the run would move groups with one instance. Scripts are not asked.
    async fn declines_interruption(&self, session: &Session) -> anyhow::Result<bool> {
        let is_interactive = Stream::Input.is_terminal() && Stream::Error.is_terminal();
        if self.yes || self.dry_run || self.json || !is_interactive {
            return Ok(false);
        }
        let client = &session.client;
        let moving_all = client.rebalance(&RebalanceRequest { pack: self.pack, dry_run: true, keep_single: false }).await?;
        let keeping_single = client.rebalance(&RebalanceRequest { pack: self.pack, dry_run: true, keep_single: true }).await?;
        let groups = interrupted_groups(&moving_all, &keeping_single);
        if groups.is_empty() {
            return Ok(false);
        }
        let names = groups.join(", ");
        let question = format!("A move interrupts groups with only one instance: {}. Move them too?", printable(&names));
        Ok(stdin::ask(&question).await? == Some(false))
    }
}

/// The groups that move in the first plan, and have to stay in the second.
fn interrupted_groups(moving_all: &Rebalance, keeping_single: &Rebalance) -> Vec<String> {
    let mut groups = Vec::new();
    for group in &keeping_single.pinned {
        let prefix = format!("{}[", group.name);
        if moving_all.moves.iter().any(|row| row.namespace == group.namespace && row.name.starts_with(&prefix)) {
            groups.push(name(&group.namespace, &group.name));
        }
    }
    groups
}

fn name(namespace: &str, name: &str) -> String {
    match (namespace, name) {
        (_, "") => "<hidden>".to_owned(),
        ("default", _) => name.to_owned(),
        _ => format!("{namespace}/{name}"),
    }
}

fn plan(run: &Rebalance, style: Style) -> String {
    let mut moves = Table::new(["Instance", "From", "To", "Why"]);
    for row in &run.moves {
        moves.row([
            name(&row.namespace, &row.name).into(),
            (&row.source_node_name).into(),
            (&row.target_node_name).into(),
            (&row.reason).into(),
        ]);
    }
    let mut pinned = Table::new(["Group", "Why"]);
    run.pinned.iter().for_each(|row| pinned.row([name(&row.namespace, &row.name).into(), (&row.reason).into()]));
    let tables = [("Moves", moves), ("Groups That Stay", pinned)];
    let text: String =
        tables.iter().filter(|(_, table)| !table.is_empty()).map(|(title, table)| section(style, title, &table.render(style))).collect();
    if text.is_empty() { text } else { format!("{}\n\n", text.trim()) }
}

/// A line for each move whose status is not the one in `shown`.
fn progress(shown: &[InstanceMove], moves: &[InstanceMove]) -> String {
    let has_ended = |row: &InstanceMove| !matches!(row.status, MoveStatus::Waiting | MoveStatus::Moving);
    let mut ended = shown.iter().filter(|row| has_ended(row)).count();
    let mut text = String::new();
    let is_new =
        |at: usize, row: &InstanceMove| row.status != MoveStatus::Waiting && shown.get(at).is_none_or(|old| old.status != row.status);
    for (_, row) in moves.iter().enumerate().filter(|(at, row)| is_new(*at, row)) {
        ended += usize::from(has_ended(row));
        let what = match row.status {
            MoveStatus::Moving => format!("moving from {} to {}", row.source_node_name, row.target_node_name),
            MoveStatus::Done => format!("healthy on {}", row.target_node_name),
            _ => format!("{}: {}", row.status, row.status_description),
        };
        let _ = writeln!(text, "[{ended}/{}] {}", moves.len(), printable(&format!("{}: {what}", name(&row.namespace, &row.name))));
    }
    text
}

/// A line for the first move with each reason to wait that `shown` does not have.
fn new_waits(shown: &[InstanceMove], moves: &[InstanceMove]) -> String {
    let mut known: BTreeSet<&str> = shown.iter().map(|row| row.status_description.as_str()).collect();
    let mut text = String::new();
    for row in moves.iter().filter(|row| row.status == MoveStatus::Waiting && !row.status_description.is_empty()) {
        if known.insert(&row.status_description) {
            let _ = writeln!(text, "Waiting: {}: {}", printable(&name(&row.namespace, &row.name)), printable(&row.status_description));
        }
    }
    text
}

fn result(run: &Rebalance) -> String {
    let count = |status: MoveStatus| run.moves.iter().filter(|row| row.status == status).count();
    let (all, done) = (run.moves.len(), count(MoveStatus::Done));
    let instances = if all == 1 { "instance" } else { "instances" };
    let text = match run.status {
        _ if all == 0 && run.pack => "Nothing to move: no further node can be emptied".to_owned(),
        _ if all == 0 => "Nothing to move: no instance has a better place".to_owned(),
        RebalanceStatus::Planned => format!("{all} {instances} would move. Nothing was changed"),
        RebalanceStatus::Running => {
            let open = count(MoveStatus::Waiting) + count(MoveStatus::Moving);
            format!("{open} of {all} moves are still open: pannier cluster rebalance -monitor")
        }
        RebalanceStatus::Failed => {
            let failed = run.moves.iter().find(|row| row.status == MoveStatus::Failed).map(|row| name(&row.namespace, &row.name));
            format!(
                "the run has stopped after {done} of {all} moves, because {} is not healthy: pannier job status",
                failed.unwrap_or_default()
            )
        }
        RebalanceStatus::Cancelled => format!("The run was cancelled after {done} of {all} moves"),
        _ => format!("Moved {done} of {all} {instances}"),
    };
    if run.partial { format!("{text}. The search has ended at its limit, so another run may find more") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_wire::types::rebalance::PinnedGroup;

    #[test]
    fn a_reason_to_wait_is_printed_once() {
        let waiting = |instance: &str| InstanceMove {
            namespace: "default".into(),
            name: instance.into(),
            status: MoveStatus::Waiting,
            status_description: "the target has no capacity".into(),
            ..InstanceMove::default()
        };
        let moves = [waiting("shop.web[0]"), waiting("shop.web[1]")];
        assert_eq!(new_waits(&[], &moves), "Waiting: shop.web[0]: the target has no capacity\n");
        assert_eq!(new_waits(&moves, &moves), "");
    }

    #[test]
    fn only_single_instances_that_would_move_are_interrupted() {
        let moved = |instance: &str| InstanceMove { namespace: "default".into(), name: instance.into(), ..InstanceMove::default() };
        let staying = |namespace: &str, group: &str| PinnedGroup { namespace: namespace.into(), name: group.into(), reason: String::new() };
        let moving_all = Rebalance { moves: vec![moved("wiki.app[0]"), moved("shop.website[0]")], ..Rebalance::default() };
        let pinned = vec![staying("default", "wiki.app"), staying("staging", "wiki.app"), staying("default", "shop.web")];
        let keeping_single = Rebalance { pinned, ..Rebalance::default() };
        assert_eq!(interrupted_groups(&moving_all, &keeping_single), ["wiki.app"]);
        assert!(interrupted_groups(&Rebalance::default(), &keeping_single).is_empty());
    }
}
