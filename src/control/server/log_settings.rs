//! The settings for logs: their changes, the secrets of sinks, and what each node is told.

mod distributor;
mod nodes;

pub use self::distributor::distribute;
pub use self::nodes::{NoStatus, NodeLogs};
use super::{Server, ServerError, log_writers};
use pannier_logs::{NodeSettings, Sink};
use pannier_model::log_settings::{LogSettings, LogSink};
use pannier_model::variable::{Items, VariableKey};
use pannier_model::{NodeId, NodeStatus, Text};
use pannier_state::objects::Write;
use pannier_state::requests::ChangeLogSettings;
use pannier_state::{Command, State};
use pannier_util::clock::Timestamp;

/// Each sink reads the logs by itself.
const MAX_SINKS: usize = 8;

/// The only item of a sink's sealed target.
const ITEM: &str = "target";

/// No variable has this key, because no namespace has such a name.
fn key_of(sink: &Text) -> VariableKey {
    VariableKey { namespace: "log sink".into(), path: sink.clone() }
}

impl Server {
    fn log_settings(&self) -> LogSettings {
        self.store().load().object::<LogSettings>(&()).map(|row| LogSettings::clone(row)).unwrap_or_default()
    }

    /// Fails if the stored settings have changed since these were read.
    pub async fn write_log_settings(&self, settings: LogSettings) -> Result<u64, ServerError> {
        let index = settings.modify_index;
        Ok(Box::pin(self.propose(Write::put(settings).if_index(Some(index)).into())).await?.index)
    }

    pub(super) async fn change_log_settings(&self, change: ChangeLogSettings) -> Result<u64, ServerError> {
        let invalid = |problem| Err(ServerError::Invalid(vec![problem]));
        let mut settings = self.log_settings();
        let sinks_before = settings.sinks.clone();
        match change {
            ChangeLogSettings::Copies(has_copies) => (settings.has_copies, settings.copy_failure) = (has_copies, None),
            ChangeLogSettings::RemoveSink(name) => {
                let position = settings.sinks.iter().position(|sink| sink.name == name);
                settings.sinks.remove(position.ok_or(ServerError::NotFound("log sink not found".into()))?);
            }
            ChangeLogSettings::PutSink { name, address, target, ca, namespace, replace } => {
                let mut items = Items::new();
                items.insert(ITEM.to_owned(), target);
                let (target, added_at) = (self.sealed(&key_of(&name), &items).await?, Timestamp::now());
                let sink = LogSink {
                    name,
                    address,
                    target,
                    ca,
                    namespace,
                    added_at,
                    failure: None,
                    dropped: Default::default(),
                    dropped_at: None,
                };
                let count = settings.sinks.len();
                match settings.sinks.iter_mut().find(|known| known.name == sink.name) {
                    Some(known) if replace => {
                        *known = LogSink { added_at: known.added_at, dropped: std::mem::take(&mut known.dropped), ..sink }
                    }
                    Some(_) => return invalid(format!("the sink {} exists: choose another name, or add -replace", sink.name)),
                    None if count >= MAX_SINKS => return invalid(format!("a cluster has at most {MAX_SINKS} log sinks: remove one first")),
                    None => settings.sinks.push(sink),
                }
            }
        }
        let mut writes = log_writers::for_change(&self.store().load(), &sinks_before, &settings.sinks);
        if writes.is_empty() {
            return self.write_log_settings(settings).await;
        }
        let index = settings.modify_index;
        writes.push(Write::put(settings).if_index(Some(index)).into());
        Ok(Box::pin(self.propose(Command::WriteObjects { writes })).await?.index)
    }

    /// Encrypts the targets again that were not encrypted with the newest key.
    pub(super) async fn reencrypt_log_sinks(&self) -> Result<(), ServerError> {
        let (state, mut settings) = (self.store().load(), self.log_settings());
        let newest = state.root_keys().next_back().map(|key| key.id);
        if settings.sinks.iter().all(|sink| Some(sink.target.key) == newest) {
            return Ok(());
        }
        for sink in &mut settings.sinks {
            let key = key_of(&sink.name);
            sink.target = self.seal_items(&state, &key, &self.unseal_items(&state, &key, &sink.target)?)?;
        }
        self.write_log_settings(settings).await.map(drop)
    }

    /// The sinks that can be decrypted.
    pub fn open_log_sinks(&self, state: &State, settings: &LogSettings) -> Vec<Sink> {
        let open = |sink: &LogSink| {
            let target = serde_json::from_str(&self.unseal_items(state, &key_of(&sink.name), &sink.target).ok()?.remove(ITEM)?).ok()?;
            let [name, ca, namespace] = [&sink.name, &sink.ca, &sink.namespace].map(ToString::to_string);
            Some(Sink { name, target, ca, namespace, added_at: sink.added_at })
        };
        settings.sinks.iter().filter_map(open).collect()
    }
}

/// The settings of each node that is up, with those of `sinks` that it needs. A node's copies go to the next node by id, within its
/// datacenter if that has another one.
pub fn of_nodes(state: &State, settings: &LogSettings, sinks: &[Sink]) -> Vec<(NodeId, NodeSettings)> {
    let nodes: Vec<_> = state.nodes().filter(|node| node.status == NodeStatus::Ready).collect();
    let of_node = |position: usize| {
        // Copies would cross a metered link in either direction.
        let has_copies = settings.has_copies && !nodes[position].is_metered;
        let others = || nodes[position + 1..].iter().chain(&nodes[..position]).filter(|other| has_copies && !other.is_metered);
        let copy_node = others().find(|other| other.datacenter == nodes[position].datacenter).or_else(|| others().next());
        let copy_node = copy_node.map(|node| node.id.to_string());
        let node = nodes[position].id;
        let needed = sinks.iter().filter(|sink| log_writers::needs(state, node, &sink.namespace));
        (node, NodeSettings { copy_node, takes_copies: has_copies, sinks: needed.cloned().collect() })
    };
    (0..nodes.len()).map(of_node).collect()
}
