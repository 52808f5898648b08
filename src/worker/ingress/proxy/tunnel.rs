//! Copies bytes in both directions: for TCP ports, TLS passthrough, and upgraded connections such as WebSockets. A half-close is passed
//! on. There is no time-out; TCP's keep-alive ends the tunnel of a vanished peer.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use hyper::StatusCode;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::TcpStream;

use super::balance::{self, Preference};
use super::body::Content;
use super::connection::{Client, Io, Stream};
use super::drain::StreamLease;
use super::exchange::Exchange;
use super::instance::{Lease, Needs, Traffic};
use super::page::Page;
use super::route::{Group, Route};
use super::upstream;
use crate::failures::FailureCause;
use crate::parse::proxy_protocol;
use crate::table::Sticky;
use pannier_util::task;

const BUFFER: usize = 16 * 1024;

/// `received` are the first bytes of the client.
pub async fn serve(client: Arc<Client>, mut stream: TcpStream, received: Vec<u8>, group: Group) {
    let mut exchange = Exchange::begin(client);
    let (route, preference) = choose_route(&mut exchange, &group);
    match connect(&exchange, &route, preference, received).await {
        Ok((lease, mut instance)) => {
            exchange.record(StatusCode::OK, Some(&lease));
            copy(&mut stream, &mut *instance, &StreamLease::new(lease), &mut exchange).await;
        }
        Err(page) => exchange.record(page.status, None),
    }
}

/// For a client of which only the address is known.
pub fn choose_route(exchange: &mut Exchange, group: &Group) -> (Arc<Route>, Preference) {
    let address = exchange.address;
    let key = |route: &Route| (route.options.sticky == Some(Sticky::Address)).then(|| balance::hash_address(address));
    let route = group.choose(key(group.oldest()));
    exchange.set_route(route);
    (Arc::clone(route), Preference { key: key(route), ..Preference::default() })
}

async fn connect(exchange: &Exchange, route: &Route, preference: Preference, received: Vec<u8>) -> Result<(Lease, Stream), Page> {
    let client = &exchange.client;
    route.admit(client.peer.ip(), &client.proxy().limits)?;
    let (mut tried, mut failure) = (Vec::new(), upstream::no_instance());
    let (needs, mut waits_since) = (Needs::plain(Traffic::Bulk), None);
    loop {
        let Some((lease, is_last)) = route.balancer.pick(preference, &tried) else {
            if tried.is_empty() {
                exchange.stage.set(FailureCause::NoInstance, None);
            }
            if !route.balancer.pause(client.proxy(), &mut waits_since).await {
                return Err(failure);
            }
            tried.clear();
            continue;
        };
        route.counters.retries.fetch_add(u64::from(!tried.is_empty()), Relaxed);
        exchange.stage.set(FailureCause::Unreachable, Some(&lease));
        let delivery = lease.delivery.load_full();
        let mut preamble = if delivery.proxy_protocol { proxy_protocol::encode(client.peer, client.local) } else { Vec::new() };
        preamble.extend_from_slice(&received);
        match lease.connect(&delivery.transport, &needs, &preamble, &client.proxy().limits, is_last).await {
            Ok((stream, _)) => {
                route.balancer.outage.end();
                return Ok((lease, stream));
            }
            Err(error) => failure = upstream::unreachable(client.proxy(), &error),
        }
        tried.push(Arc::clone(&lease.0));
    }
}

/// `content` keeps the request in flight.
pub fn after_upgrade(client: OnUpgrade, instance: OnUpgrade, content: Content, mut exchange: Exchange) {
    // The tunnel outlives hyper's connection. It ends when its peers close it.
    task::detach(async move {
        if let (Ok(client), Ok(instance), Content::Instance(download)) = (client.await, instance.await, &content) {
            copy(&mut TokioIo::new(client), &mut TokioIo::new(instance), &download.lease, &mut exchange).await;
        }
        drop(content);
    });
}

async fn copy(client: &mut dyn Io, instance: &mut dyn Io, lease: &StreamLease, exchange: &mut Exchange) {
    tokio::select! {
        copied = copy_bidirectional_with_sizes(client, instance, BUFFER, BUFFER) => {
            exchange.bytes = copied.map_or(0, |(_, to_client)| to_client);
        }
        () = lease.streams.closed() => {}
    }
}
