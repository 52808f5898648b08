//! Finds fixed ports that cannot pass from one service to another in a single update.
//!
//! An old container stops only when its replacement has a place. That needs its ports, and the new versions of its dependencies.

use std::collections::BTreeSet;

use serde_json::Value;

use super::deployed::{items, name_of};
use super::merge;

/// A port that one service gives up and another one takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PortMove<'a> {
    port: u64,
    from: &'a str,
    to: &'a str,
}

/// `runs_old`: whether a service has a container of the job `old`.
///
/// # Errors
/// When services of the job `new` would wait for each other.
pub fn require_possible(old: &Value, new: &Value, runs_old: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let blocked = blocked(old, new, runs_old);
    let lines: Vec<String> = blocked.iter().map(|PortMove { port, from, to }| format!("  {port} from {from} to {to}")).collect();
    anyhow::ensure!(
        lines.is_empty(),
        "these ports cannot move in one step, because the services would wait for each other:\n{}\n\n\
         The project is unchanged. Run `up` once without these ports in the file, and then with them.",
        lines.join("\n")
    );
    Ok(())
}

fn blocked<'a>(old: &Value, new: &'a Value, runs_old: impl Fn(&str) -> bool) -> Vec<PortMove<'a>> {
    let moves = moves(old, new, runs_old);
    let waits_for = |first: &'a str, goal: &str| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![first]);
        while let Some(service) = open.pop() {
            let dependencies = merge::group(new, service).into_iter().flat_map(|group| items(group, "DependsOn")).map(name_of);
            let holders = moves.iter().filter(|other| other.to == service).map(|other| other.from);
            open.extend(dependencies.chain(holders).filter(|next| seen.insert(*next)));
        }
        seen.contains(goal)
    };
    moves.iter().filter(|PortMove { from, to, .. }| waits_for(from, to)).copied().collect()
}

fn moves<'a>(old: &Value, new: &'a Value, runs_old: impl Fn(&str) -> bool) -> Vec<PortMove<'a>> {
    // Replicas that spread may find the port free on another node.
    let groups = || items(new, "TaskGroups").iter().filter(|group| group["AnyNode"] != true && group["Count"] != 0);
    let former_ports = |group: &Value| merge::group(old, name_of(group)).map(fixed_ports).unwrap_or_default();
    let mut moves = Vec::new();
    for holder in groups() {
        for port in &former_ports(holder) - &fixed_ports(holder) {
            let takes = |group: &&Value| fixed_ports(group).contains(&port) && !former_ports(group).contains(&port);
            moves.extend(groups().filter(takes).map(|taker| PortMove { port, from: name_of(holder), to: name_of(taker) }));
        }
    }
    moves.retain(|found| runs_old(found.from));
    moves
}

fn fixed_ports(group: &Value) -> BTreeSet<u64> {
    items(group, "Networks").iter().flat_map(|network| items(network, "ReservedPorts")).filter_map(|port| port["Value"].as_u64()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Each service has a name, a port and a dependency.
    fn job(services: &[(&str, u16, Option<&str>)]) -> Value {
        let group = |(name, port, dependency): &(&str, u16, Option<&str>)| {
            let dependencies: Vec<Value> = dependency.iter().map(|name| json!({"Name": name})).collect();
            json!({"Name": name, "Networks": [{"ReservedPorts": [{"Value": port}]}], "DependsOn": dependencies})
        };
        json!({"TaskGroups": services.iter().map(group).collect::<Vec<_>>()})
    }

    #[test]
    fn only_moves_in_a_cycle_are_blocked() {
        let old = job(&[("a", 1, None), ("b", 2, None), ("c", 3, None)]);
        let ports = |new: &[_]| blocked(&old, &job(new), |_| true).iter().map(|found| found.port).collect::<Vec<_>>();
        assert_eq!(ports(&[("a", 2, None), ("b", 3, None), ("c", 1, None)]), [1, 2, 3]);
        assert_eq!(ports(&[("a", 9, Some("b")), ("b", 1, None), ("c", 2, None)]), [1]);
        assert_eq!(ports(&[("a", 9, Some("b")), ("b", 2, Some("c")), ("c", 1, None)]), [1]);
        assert_eq!(ports(&[("a", 9, None), ("b", 1, Some("a")), ("c", 2, Some("b"))]), [0; 0]);
        assert_eq!(ports(&[("b", 1, None), ("c", 2, None)]), [0; 0]);
        assert_eq!(blocked(&old, &job(&[("a", 2, None), ("b", 1, None)]), |service| service == "a"), []);
    }
}
