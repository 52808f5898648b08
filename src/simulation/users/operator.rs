//! An operator holds or drains a node, or takes it out of service, for a while.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::client::{Client, Handler, Outcome, Refusal};
use crate::os::START_TIME;
use crate::scenario::NodeAct;
use crate::world::{Episode, node_id};
use pannier_model::fleet::Hold;
use pannier_model::maintenance::MaintenancePermissions;
use pannier_model::{NodeId, namespace};
use pannier_state::requests::maintenance::{MaintenanceStart, StartMaintenance};
use pannier_state::requests::{Drain, DrainNode, HoldNode};

const DEADLINE: Duration = Duration::from_secs(15);
const DAY: Duration = Duration::from_secs(86_400);

pub async fn act(client: Arc<Client>, act: NodeAct, episode: Episode) {
    let Episode { machine, from, until, .. } = episode;
    let id = node_id(machine);
    // The end of a second hold would also end the first one.
    if act == NodeAct::Hold && std::mem::replace(&mut client.context.world().machines[machine].is_held, true) {
        return;
    }
    let record = || {
        let mut world = client.context.world();
        let now = world.now;
        world.tell(format_args!("{act:?} begins on machine {machine}"));
        world.cover(&episode);
        world.episodes.push(Episode { from: now, until: now + (until - from), ..episode });
    };
    let is_accepted = if act == NodeAct::Hold {
        // A hold binds the cluster only from its confirmation on.
        let hold = Hold::new("sale".into(), START_TIME + DAY);
        client.submit(HoldNode { id, hold: Some(hold) }).await.inspect(|_| record()).is_ok()
    } else {
        record();
        begin_drain(&client, act, id).await.is_ok()
    };
    if is_accepted {
        tokio::time::sleep(until - from).await;
        client.context.world().tell(format_args!("{act:?} ends on machine {machine}"));
        let _ = if act == NodeAct::Hold { client.submit(HoldNode { id, hold: None }).await } else { set_drain(&client, id, None).await };
    }
    if act == NodeAct::Hold {
        client.context.world().machines[machine].is_held = false;
    }
}

async fn begin_drain(client: &Client, act: NodeAct, node: NodeId) -> Outcome {
    if act == NodeAct::Maintenance {
        return start_maintenance(client, node).await;
    }
    let deadline = (act == NodeAct::DrainWithDeadline).then_some(DEADLINE);
    set_drain(client, node, Some(Drain { deadline, ignore_system_jobs: false, meta: BTreeMap::new() })).await
}

async fn start_maintenance(client: &Client, node: NodeId) -> Outcome {
    let (sender, is_refused) = watch::channel(false);
    let receive = move |start: MaintenanceStart| _ = sender.send(!matches!(start, MaintenanceStart::Accepted(_)));
    let permissions = MaintenancePermissions { accessor: None, namespaces: vec![namespace::DEFAULT.into()], may_hand_over: true };
    let outcome = client.send(client.prepare(Handler::write(StartMaintenance { node, permissions }, receive))).await;
    if !*is_refused.borrow() {
        return outcome;
    }
    let reason = "the cluster needs this node";
    client.context.world().tell(format_args!("  refused: {reason}"));
    Err(Refusal(reason.to_owned()))
}

async fn set_drain(client: &Client, id: NodeId, drain: Option<Drain>) -> Outcome {
    client.submit(DrainNode { id, mark_eligible: drain.is_none(), drain, cancel_meta: BTreeMap::new(), accessor: None }).await
}
