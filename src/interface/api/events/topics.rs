//! The topics of a subscription: `topic=Job:web&topic=Node`.

use std::cell::LazyCell;

use super::event::Event;
use crate::ApiError;
use crate::query::{Namespace, Query};

const ANY: &str = "*";

/// `Scaling`, `Network`, `Source`, and Nomad's topics. Some of those have no events in pannier.
const KNOWN: [&str; 21] = [
    ANY,
    "Scaling",
    "Network",
    "Source",
    "Job",
    "Allocation",
    "Evaluation",
    "Deployment",
    "Node",
    "NodePool",
    "Service",
    "Variable",
    "HostVolume",
    "CSIVolume",
    "CSIPlugin",
    "Operator",
    "ACLToken",
    "ACLPolicy",
    "ACLRole",
    "ACLAuthMethod",
    "ACLBindingRule",
];

/// The requested topics, each with a key or `*`.
#[derive(Debug)]
pub struct Topics {
    wanted: Vec<(String, String)>,
    namespace: Namespace,
}

impl Topics {
    pub fn of(query: &Query) -> Result<Self, ApiError> {
        let mut wanted = Vec::new();
        for topic in query.all("topic") {
            let (topic, key) = topic.split_once(':').unwrap_or((topic, ANY));
            if topic.is_empty() || key.is_empty() || key.contains(':') {
                return Err(ApiError::bad_request("Invalid key value pair for topic"));
            }
            if !KNOWN.contains(&topic) && !crate::objects::KINDS.iter().filter_map(|kind| kind.events).any(|(known, _)| known == topic) {
                return Err(ApiError::bad_request(format!("there is no topic {topic:?}: `pannier docs http-api` lists them")));
            }
            wanted.push((topic.to_owned(), key.to_owned()));
        }
        if wanted.is_empty() {
            wanted.push((ANY.to_owned(), ANY.to_owned()));
        }
        Ok(Self { wanted, namespace: query.namespace() })
    }

    pub fn include(&self, event: &Event) -> bool {
        if event.namespace().is_some_and(|namespace| !self.namespace.includes(namespace)) {
            return false;
        }
        let keys = LazyCell::new(|| event.keys());
        self.wanted
            .iter()
            .any(|(topic, key)| (topic == ANY || topic == event.topic()) && (key == ANY || *key == keys.0 || keys.1.contains(key)))
    }
}
