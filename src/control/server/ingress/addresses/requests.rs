//! The operator's changes of floating addresses and zones, and the credentials of zones.

use std::time::Duration;

use crate::{Server, ServerError};
use pannier_model::Text;
use pannier_model::host_maintenance::HostMaintenance;
use pannier_model::ingress_address::{DnsZone, FloatingAddress};
use pannier_model::variable::{Items, VariableKey};
use pannier_state::command::Request;
use pannier_state::objects::{AnyWrite, Object as _, Write};
use pannier_state::requests::ChangeAddresses;
use pannier_state::{Command, Rejection, State};
use pannier_zones::{Provider, Zone, ZoneError};

const MAX_ADDRESSES: usize = 32;
const MAX_ZONES: usize = 100;

/// The test of a new zone must end before the request for it does.
const TEST_TIMEOUT: Duration = Duration::from_secs(45);

/// The leader's own writes may come between the reading and the writing of a row.
const MAX_ATTEMPTS: u32 = 5;

/// The only item of a zone's credentials.
const ITEM: &str = "provider";

/// No variable has this key, because no namespace has such a name.
fn key_of(zone: &Text) -> VariableKey {
    VariableKey { namespace: "dns zone".into(), path: zone.clone() }
}

fn invalid(problem: String) -> ServerError {
    ServerError::Invalid(vec![problem])
}

/// The writes that pause or resume all addresses and zones.
fn pausing(state: &State, is_paused: bool) -> Vec<AnyWrite> {
    let addresses = state.objects::<FloatingAddress>().filter(|row| row.is_paused != is_paused);
    let addresses =
        addresses.map(|row| Write::put(FloatingAddress { is_paused, holder: None, problem: None, ..FloatingAddress::clone(row) }).into());
    let zones = state.objects::<DnsZone>().filter(|row| row.is_paused != is_paused);
    addresses.chain(zones.map(|row| Write::put(DnsZone { is_paused, ..DnsZone::clone(row) }).into())).collect()
}

/// For the state of another cluster. Otherwise the rehearsal of a recovery would take the visitors from the real site.
pub(crate) fn with_paused_addresses(mut state: State) -> State {
    if super::is_needed(&state) {
        let _ = state.apply(state.index() + 1, &Request { id: 0, command: Command::WriteObjects { writes: pausing(&state, true) } });
    }
    state
}

/// Lets a snapshot of this cluster keep the present addresses, and know which records are the cluster's. Visitors and the providers do not
/// go back in time. Returns whether the snapshot was changed.
pub(crate) fn keep_addresses(saved: &mut State, current: &State) -> bool {
    let dropped = saved.objects::<FloatingAddress>().filter(|row| current.object::<FloatingAddress>(&row.ip).is_none());
    let mut writes: Vec<AnyWrite> = dropped.map(|row| Write::<FloatingAddress>::delete(row.ip).into()).collect();
    writes.extend(current.objects::<FloatingAddress>().map(|row| Write::put(FloatingAddress::clone(row)).into()));
    for (zone, now) in saved.objects::<DnsZone>().filter_map(|zone| Some((zone, current.object::<DnsZone>(&zone.name)?))) {
        writes.push(Write::put(DnsZone { hosts: now.hosts.clone(), ..DnsZone::clone(zone) }).into());
    }
    // The restore of the state is often what the maintenance is for.
    let ended = saved.objects::<HostMaintenance>().filter(|row| current.object::<HostMaintenance>(&row.key()).is_none());
    writes.extend(ended.map(|row| Write::<HostMaintenance>::delete(row.key()).into()));
    writes.extend(current.objects::<HostMaintenance>().map(|row| Write::put(HostMaintenance::clone(row)).into()));
    !writes.is_empty() && saved.apply(saved.index() + 1, &Request { id: 0, command: Command::WriteObjects { writes } }).0.is_ok()
}

impl Server {
    pub(crate) async fn change_addresses(&self, change: ChangeAddresses) -> Result<u64, ServerError> {
        match change {
            ChangeAddresses::AddFloating(address) => self.add_floating(address).await,
            ChangeAddresses::Resume => self.take_over().await,
            ChangeAddresses::PutZone { name, provider, ttl, publishes_private, exceptions, replace } => {
                let state = self.store().load();
                match state.object::<DnsZone>(&name) {
                    Some(_) if !replace => return Err(invalid(format!("the cluster has the zone {name}: add -replace to change it"))),
                    None if state.objects::<DnsZone>().count() >= MAX_ZONES => {
                        return Err(invalid(format!("a cluster has at most {MAX_ZONES} zones")));
                    }
                    _ => {}
                }
                let kind =
                    self.test_provider(&name, &provider).await.map_err(|error| invalid(format!("the zone was not saved: {error}")))?;
                let mut items = Items::new();
                items.insert(ITEM.to_owned(), provider);
                let credentials = self.sealed(&key_of(&name), &items).await?;
                // The hosts say which addresses the cluster has published. Until it is resumed, a zone stays paused.
                let stored = self.store().load().object::<DnsZone>(&name).cloned();
                let (hosts, is_paused) = stored.map(|zone| (zone.hosts.clone(), zone.is_paused)).unwrap_or_default();
                let zone = DnsZone {
                    name,
                    provider: kind.into(),
                    credentials,
                    ttl,
                    publishes_private,
                    exceptions,
                    is_paused,
                    hosts,
                    failure: None,
                    warning: None,
                    create_index: 0,
                    modify_index: 0,
                };
                Ok(self.propose(Write::put(zone).into()).await?.index)
            }
        }
    }

    /// Resumes all that a recovered cluster has left to the lost one: addresses, zones and backups.
    async fn take_over(&self) -> Result<u64, ServerError> {
        for _ in 0..MAX_ATTEMPTS {
            let state = self.store().load();
            let writes = [pausing(&state, false), crate::volumes::backups::resume_backups(&state)].concat();
            match self.propose(Command::WriteObjects { writes }).await {
                Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                result => return Ok(result?.index),
            }
        }
        Err(ServerError::Timeout)
    }

    async fn add_floating(&self, address: FloatingAddress) -> Result<u64, ServerError> {
        let (state, ip) = (self.store().load(), address.ip);
        if let Some(node) = state.nodes().find(|node| node.own_addresses().any(|own| own == ip)) {
            return Err(invalid(format!("{ip} is an address of the node {}: choose an unused one, or remove it there", node.name)));
        }
        if address.uses_program && self.config.address_programs.assign.is_none() {
            return Err(invalid("set `ingress { address_program }` on all servers first".to_owned()));
        }
        match state.object::<FloatingAddress>(&ip) {
            Some(known) if (&known.interface, known.uses_program) == (&address.interface, address.uses_program) => Ok(known.modify_index),
            Some(_) => Err(invalid(format!("the cluster has {ip} with other settings: remove it first"))),
            None if state.objects::<FloatingAddress>().count() >= MAX_ADDRESSES => {
                Err(invalid(format!("a cluster has at most {MAX_ADDRESSES} floating addresses")))
            }
            None => Ok(self.propose(Write::put(address).if_index(Some(0)).into()).await?.index),
        }
    }

    /// Returns the name of the provider.
    async fn test_provider(&self, zone: &str, provider: &str) -> Result<&'static str, ZoneError> {
        let provider = parse(provider)?;
        let kind = provider.name();
        let test = async { Zone::open(zone, provider, self.config.address_programs.records.clone()).await?.test().await };
        tokio::time::timeout(TEST_TIMEOUT, Box::pin(test))
            .await
            .map_err(|_| ZoneError::Failed("the provider is too slow".to_owned()))??;
        Ok(kind)
    }

    pub(crate) async fn open_zone(&self, zone: &DnsZone) -> Result<Zone, ZoneError> {
        let items = self.unseal_items(&self.store().load(), &key_of(&zone.name), &zone.credentials);
        let provider = parse(&items.ok().and_then(|mut items| items.remove(ITEM)).unwrap_or_default())?;
        Box::pin(Zone::open(&zone.name, provider, self.config.address_programs.records.clone())).await
    }

    /// Encrypts the credentials again that were not encrypted with the newest key.
    pub(crate) async fn reencrypt_zones(&self) -> Result<(), ServerError> {
        for _ in 0..MAX_ATTEMPTS {
            let (state, mut writes) = (self.store().load(), Vec::new());
            let newest = state.root_keys().next_back().map(|key| key.id);
            for zone in state.objects::<DnsZone>().filter(|zone| Some(zone.credentials.key) != newest) {
                let key = key_of(&zone.name);
                let credentials = self.seal_items(&state, &key, &self.unseal_items(&state, &key, &zone.credentials)?)?;
                writes.push(Write::put(DnsZone { credentials, ..DnsZone::clone(zone) }).if_index(Some(zone.modify_index)).into());
            }
            if writes.is_empty() {
                return Ok(());
            }
            match self.propose(Command::WriteObjects { writes }).await {
                Err(ServerError::Rejected(Rejection::ObjectConflict { .. })) => {}
                result => return result.map(drop),
            }
        }
        Err(ServerError::Timeout)
    }
}

fn parse(provider: &str) -> Result<Provider, ZoneError> {
    serde_json::from_str(provider)
        .map_err(|_| ZoneError::Failed("its credentials cannot be decrypted: add it again with -replace".to_owned()))
}
