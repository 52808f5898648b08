//! A route table whose versions share their unchanged parts, and the difference between two versions that a server sends.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ingress::{Certificate, Challenge, Route, TableVersion};
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::ingress_address::AddressOrder;
use pannier_model::{NodeId, Text};
use pannier_util::splice::Splice;

/// Everything that an ingress serves. Shared parts are compared by their addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedRoutes {
    pub routes: Vec<Arc<Route>>,
    pub extras: Arc<TableExtras>,
}

pub type VersionedRoutes = (TableVersion, Arc<SharedRoutes>);

/// What a table has besides its routes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableExtras {
    pub certificates: Vec<Certificate>,
    pub challenges: Vec<Challenge>,
    pub addresses: Vec<AddressOrder>,
    pub maintenance: Vec<HostMaintenance>,
    /// Some ingresses of each listener. A proxy without its agent leaves its visitors to them.
    #[serde(default)]
    pub ingresses: Vec<IngressListener>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IngressListener {
    pub node: NodeId,
    pub name: Text,
    /// `ip:port`.
    pub address: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RouteChange {
    /// The hash of the table that is changed. `None`: the change is a whole table.
    base: Option<u64>,
    version: TableVersion,
    routes: Splice<Arc<Route>>,
    /// `None`: unchanged.
    extras: Option<Arc<TableExtras>>,
}

/// Servers of the previous release must compute the same hash, so the length of `ingresses` is no part of it.
impl Hash for TableExtras {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { certificates, challenges, addresses, maintenance, ingresses } = self;
        (certificates, challenges, addresses, maintenance).hash(hasher);
        for ingress in ingresses {
            ingress.hash(hasher);
        }
    }
}

impl RouteChange {
    pub fn between((known, old): &VersionedRoutes, (version, new): &VersionedRoutes) -> Self {
        let extras = (old.extras != new.extras).then(|| Arc::clone(&new.extras));
        Self { base: Some(known.hash), version: *version, routes: Splice::between(&old.routes, &new.routes), extras }
    }

    pub fn whole((version, table): &VersionedRoutes) -> Self {
        Self { base: None, version: *version, routes: Splice::between(&[], &table.routes), extras: Some(Arc::clone(&table.extras)) }
    }

    /// How many routes it carries.
    pub fn route_count(&self) -> usize {
        self.routes.inserted.len()
    }

    /// `None` if the change was made for another table.
    pub fn apply(self, (known, old): &VersionedRoutes) -> Option<VersionedRoutes> {
        let mut table = match self.base {
            None => SharedRoutes::default(),
            Some(hash) if hash == known.hash => SharedRoutes::clone(old),
            Some(_) => return None,
        };
        self.routes.apply(&mut table.routes)?;
        if let Some(extras) = self.extras {
            table.extras = extras;
        }
        Some((self.version, Arc::new(table)))
    }
}
