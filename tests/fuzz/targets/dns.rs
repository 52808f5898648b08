//! DNS messages. Every input must result in a valid response or none.

use std::future::ready;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use pannier_dns::{Catalogue, Host, Lookup, NodeRecord, Resolver, ServiceAddress, ServiceQuery, Settings, Transport};

/// A catalogue in which every requested name exists.
struct Everything;

type Future<'a, T> = std::pin::Pin<Box<dyn std::future::Future<Output = Lookup<T>> + Send + 'a>>;

impl Catalogue for Everything {
    fn version(&self) -> u64 {
        0
    }

    fn service_at_hand(&self, _: ServiceQuery<'_>) -> Option<Arc<[ServiceAddress]>> {
        None
    }

    fn service<'a>(&'a self, query: ServiceQuery<'a>) -> Future<'a, Arc<[ServiceAddress]>> {
        let hosts = [Host::Address([10, 0, 0, 1].into()), Host::Address([0u16; 8].into()), Host::Name(query.name.to_owned())];
        let instances = hosts.into_iter().cycle().take(100).map(|host| ServiceAddress {
            host,
            port: 80,
            node: query.tag.map(str::to_owned),
            datacenter: query.datacenter.unwrap_or("dc1").to_owned(),
        });
        Box::pin(ready(Lookup::Found(instances.collect())))
    }

    fn node<'a>(&'a self, name: &'a str, datacenter: Option<&'a str>) -> Future<'a, NodeRecord> {
        let addresses = vec![[10, 0, 0, 1].into(), [0u16; 8].into()];
        let meta = vec![(name.to_owned(), name.to_owned())];
        Box::pin(ready(Lookup::Found(NodeRecord {
            name: name.to_owned(),
            datacenter: datacenter.unwrap_or("dc1").to_owned(),
            addresses,
            meta,
        })))
    }

    fn node_of(&self, address: IpAddr) -> Future<'_, NodeRecord> {
        let node = NodeRecord { name: address.to_string(), datacenter: "dc1".to_owned(), addresses: vec![address], meta: Vec::new() };
        Box::pin(ready(Lookup::Found(node)))
    }
}

static RESOLVER: LazyLock<Resolver> = LazyLock::new(|| Resolver::new(Settings::default(), Arc::new(Everything)));

pub fn run(bytes: &[u8]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    for (transport, most) in [(Transport::Udp, 1232), (Transport::Tcp, usize::from(u16::MAX))] {
        if let Some(response) = runtime.block_on(RESOLVER.answer(bytes, transport)) {
            assert!(response.len() <= most && response[..2] == bytes[..2] && response[2] & 0x80 != 0);
        }
    }
}
