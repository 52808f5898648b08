//! What a stored object must define to appear in the API.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::ApiError;
use crate::routes::Route;
use pannier_auth::{Capability, Resource};
use pannier_model::Text;
use pannier_state::objects::{Listed, Object};
use pannier_state::{Change, State, Table};
use pannier_wire::NamedObject;

/// The JSON form of a stored object whose name is unique in the cluster.
pub trait ApiObject: NamedObject {
    type Stored: Listed<Key = Text>;

    /// The capability to find an object in lists and searches. It is checked for each object's [`Self::resource`].
    const LIST: Capability;

    /// The capability to read an object by its name.
    const READ: Capability;

    /// The capability to create or replace an object. It is checked for the name in the body.
    const WRITE: Capability;

    /// The segments after `/v1/` of the list.
    const LIST_PATH: &[&str] = Self::COLLECTION;

    /// The segments between `/v1/` and the name of an object.
    const PATH: &[&str] = Self::ITEM;

    /// The path for an object whose name is only in the body.
    const WRITE_PATH: &[&str] = Self::UPSERT;

    /// The topic of its events, and the capability to get them. They contain the whole object. `None`: it has no events.
    const EVENTS: Option<(&str, Capability)> = None;

    /// Whether writes and deletes have the parameter `cas`.
    const HAS_CHECK_AND_SET: bool = true;

    /// The tables that blocking queries wait for.
    const TABLES: &[Table] = &[Self::Stored::TABLE];

    /// The object with this name, for [`pannier_auth::authorize()`].
    fn resource(name: &str) -> Resource<'_>;

    fn name(&self) -> &str {
        self.object_name()
    }

    fn set_name(&mut self, name: String);

    fn from_stored(stored: &Self::Stored) -> Self;

    /// Validates the object of a request.
    fn into_stored(self) -> Result<Self::Stored, ApiError>;

    /// Objects that exist without being stored, such as built-in ones. A stored object replaces the one with its name.
    fn implicit(_state: &State) -> Vec<Self> {
        Vec::new()
    }

    /// The name of the type in messages.
    fn noun() -> &'static str {
        Self::Stored::NOUN
    }
}

/// What the route table and the event stream know of a type.
pub(crate) struct Kind {
    pub routes: &'static [Route],
    pub events: Option<(&'static str, Capability)>,
    /// `None` for changes of other types.
    pub event: fn(&Change) -> Option<ObjectEvent>,
    /// The paths of the client: list, object, write.
    #[cfg(test)]
    paths: [&'static [&'static str]; 3],
}

impl Kind {
    pub(super) const fn of<T: ApiObject>(routes: &'static [Route]) -> Self {
        Self {
            routes,
            events: T::EVENTS,
            event: ObjectEvent::of::<T>,
            #[cfg(test)]
            paths: [T::LIST_PATH, T::PATH, T::WRITE_PATH],
        }
    }
}

/// The event for a change of an object.
pub(crate) struct ObjectEvent {
    pub topic: &'static str,
    pub capability: Capability,
    /// Such as `NodePoolUpserted`.
    pub kind: String,
    pub name: Text,
    pub resource: fn(&str) -> Resource<'_>,
    /// Only called for a follower that gets the event.
    pub payload: Box<dyn Fn() -> Value + Send + Sync>,
}

impl ObjectEvent {
    fn of<T: ApiObject>(change: &Change) -> Option<Self> {
        let (topic, capability) = T::EVENTS?;
        let change = change.of_object::<T::Stored>()?;
        let stored = Arc::clone(change.after.or(change.before)?);
        let kind = format!("{topic}{}", if change.after.is_some() { "Upserted" } else { "Deleted" });
        let name = stored.key();
        let payload = Box::new(move || json!({ topic: T::from_stored(&stored) }));
        Some(Self { topic, capability, kind, name, resource: T::resource, payload })
    }
}

#[cfg(test)]
mod tests {
    use crate::routes::Verb;

    #[test]
    fn every_request_of_the_client_has_a_route() {
        for kind in crate::objects::KINDS {
            let [list, object, write] = kind.paths.map(|segments| format!("/v1/{}", segments.join("/")));
            let object = object + "/{name}";
            for (verb, path) in [(Verb::Get, &list), (Verb::Get, &object), (Verb::Delete, &object), (Verb::Put, &write)] {
                assert!(kind.routes.iter().any(|route| route.verb == verb && route.template == path), "{verb:?} {path}");
            }
        }
    }
}
