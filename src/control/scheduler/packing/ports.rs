//! Chooses the host ports that an instance gets on a node.

use pannier_model::Node;
use pannier_model::fit::Usage;

use super::demand::PortDemand;

/// The first fixed port that is already held, or else the first port of a range without a free one. `usage` counts the operator's
/// reserved ports as held.
pub fn first_collision(usage: &Usage, ports: &PortDemand) -> Option<u16> {
    let taken = |(port, shared): &(u16, bool)| usage.ports.contains(port) || (!shared && usage.shared_ports.contains_key(port));
    let fixed = ports.fixed.iter().find(|fixed| taken(fixed)).map(|(port, _)| *port);
    fixed.or_else(|| choose_in_ranges(usage, ports).err())
}

/// A free port of each range, followed by those of the dynamic range; `None` if there are not enough. The search in the dynamic range
/// starts at a port that depends on `salt`, so that a port that was just released is not assigned again at once.
pub fn choose_dynamic(node: &Node, usage: &Usage, ports: &PortDemand, salt: u64) -> Option<Vec<u16>> {
    let mut chosen = choose_in_ranges(usage, ports).ok()?;
    if ports.dynamic == 0 {
        return Some(chosen);
    }
    let wanted = usize::from(ports.dynamic);
    let (first, last) = node.dynamic_ports().into_inner();
    let size = u64::from(last - first) + 1;
    let candidates = (0..size).map(|step| first + u16::try_from((salt % size + step) % size).unwrap_or(0));
    let mut dynamic: Vec<u16> = candidates.filter(|port| is_free(usage, ports, *port) && !chosen.contains(port)).take(wanted).collect();
    if dynamic.len() < wanted {
        return None;
    }
    if chosen.is_empty() {
        return Some(dynamic);
    }
    chosen.append(&mut dynamic);
    Some(chosen)
}

/// The lowest free port of each range. The error is the first port of a range that has none.
fn choose_in_ranges(usage: &Usage, ports: &PortDemand) -> Result<Vec<u16>, u16> {
    let mut chosen = Vec::new();
    for range in &ports.ranges {
        let port = range.ports().find(|port| is_free(usage, ports, *port) && !chosen.contains(port)).ok_or(range.first)?;
        chosen.push(port);
    }
    Ok(chosen)
}

fn is_free(usage: &Usage, ports: &PortDemand, port: u16) -> bool {
    !usage.ports.contains(&port) && !usage.shared_ports.contains_key(&port) && !ports.fixed.iter().any(|(fixed, _)| *fixed == port)
}
