//! Sites: their rows, and the replacement of their boxes.
//!
//! A replacement is an order in the row of its site, which the existing moves and restores carry out. `plan`, `step` and `rows` are
//! pure; `requests` and `controller` propose what they return. The state itself decides which boxes wait, and stops a retired one.
//!
//! A working node stops only when the new one has the images, and the new one gets no older release. A copy continues after a broken link;
//! in its last pass, the old node stays stopped until then. A restore begins again after a restart of the agent. A retired node that is
//! assigned again waits for the site's data. An assignment replaces the node's label everywhere, also in `${meta.site}`, and outlasts a
//! recovery.

mod controller;
mod plan;
mod requests;
mod rows;
mod step;
#[cfg(test)]
mod tests;
mod wait;

pub(crate) use controller::SiteKeeper;

use pannier_model::NodeId;
use pannier_model::site::Site;
use pannier_state::State;
use pannier_state::objects::{AnyWrite, Write};
use pannier_util::clock::Timestamp;

/// The write of a changed row. It is rejected if the row has changed since it was read.
fn write_of(site: Site, now: Timestamp) -> AnyWrite {
    let index = site.modify_index;
    Write::put(Site { modified_at: now, ..site }).if_index(Some(index)).into()
}

/// Two boxes may have one name.
fn name_of(state: &State, id: NodeId) -> String {
    state.node(id).map_or_else(|| id.short(), |node| format!("{} ({})", node.name, id.short()))
}

fn is_assigned(state: &State, node: NodeId, site: &Site) -> bool {
    state.security().sites.nodes.get(&node) == Some(&site.name)
}

/// A box that an operator has assigned to another site only gives its data back, and goes on working there.
fn may_retire(state: &State, node: NodeId, site: &Site) -> bool {
    state.security().sites.nodes.get(&node).is_none_or(|assigned| *assigned == site.name)
}
