//! The types of stored objects, which share their requests.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::types::namespace::Namespace;
use crate::types::node::NodePool;
use crate::types::quota::QuotaSpec;

/// An object whose name is unique in the cluster. Paths are the segments after `/v1/`.
pub trait NamedObject: Serialize + DeserializeOwned + Send + 'static {
    /// The name of the type in messages.
    const KIND: &str;
    const COLLECTION: &[&str];
    /// The name of an object follows this path.
    const ITEM: &[&str];
    /// The path for an object whose name is only in the body.
    const UPSERT: &[&str] = Self::ITEM;

    fn object_name(&self) -> &str;
}

impl NamedObject for Namespace {
    const KIND: &str = "namespace";
    const COLLECTION: &[&str] = &["namespaces"];
    const ITEM: &[&str] = &["namespace"];

    fn object_name(&self) -> &str {
        &self.name
    }
}

impl NamedObject for NodePool {
    const KIND: &str = "node pool";
    const COLLECTION: &[&str] = &["node", "pools"];
    const ITEM: &[&str] = &["node", "pool"];
    const UPSERT: &[&str] = Self::COLLECTION;

    fn object_name(&self) -> &str {
        &self.name
    }
}

impl NamedObject for QuotaSpec {
    const KIND: &str = "quota specification";
    const COLLECTION: &[&str] = &["quotas"];
    const ITEM: &[&str] = &["quota"];

    fn object_name(&self) -> &str {
        &self.name
    }
}
