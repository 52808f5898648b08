//! The network between servers, nodes and users. Whole messages take time, get lost, or arrive long after the sender has given up.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{self, BoxFuture};
use hyper::StatusCode;
use tokio::sync::oneshot;

use super::rng::Rng;
use super::trace::{Trace, digest};
use pannier_rpc::{Channel, RpcError, Wire};
use pannier_util::sync::lock;

/// A sender or receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    Server(usize),
    Node(usize),
    /// All users together. Their connections are never cut.
    Users,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(number) => write!(f, "server-{number}"),
            Self::Node(number) => write!(f, "node-{number}"),
            Self::Users => f.write_str("users"),
        }
    }
}

/// The current condition of the network.
#[derive(Clone, Debug)]
pub struct Conditions {
    /// Latency of a message in milliseconds.
    pub latency: Range<u64>,
    /// How many of a thousand messages are lost.
    pub lost: u64,
    /// How many of a thousand messages take seconds, as after many retransmissions.
    pub late: u64,
}

impl Conditions {
    pub const NORMAL: Self = Self { latency: 1..4, lost: 0, late: 0 };
}

pub type CallResult = Result<(StatusCode, Bytes), RpcError>;

/// A message that arrives at a server.
pub struct Arrival {
    pub number: u64,
    pub from: Address,
    /// Number of the server.
    pub to: usize,
    /// `None`: the sender no longer waits for the response.
    pub call: Option<Call>,
}

pub struct Call {
    pub path: String,
    pub body: Bytes,
}

/// All clones are the same network.
#[derive(Clone)]
pub struct Network(Arc<Mutex<Links>>);

struct Links {
    now: Duration,
    rng: Rng,
    conditions: Conditions,
    /// Cut connections, each in one direction.
    cut: BTreeSet<(Address, Address)>,
    sent: u64,
    under_way: BTreeMap<(Duration, u64), Message>,
    waiting_callers: BTreeMap<u64, oneshot::Sender<CallResult>>,
    trace: Trace,
}

struct Message {
    from: Address,
    to: Address,
    /// The number of the question that the message belongs to.
    number: u64,
    content: Content,
}

enum Content {
    Call(Call),
    CallResult(CallResult),
    Withdrawal,
}

impl Network {
    pub fn new(rng: Rng, trace: Trace) -> Self {
        Self(Arc::new(Mutex::new(Links {
            now: Duration::ZERO,
            rng,
            conditions: Conditions::NORMAL,
            cut: BTreeSet::new(),
            sent: 0,
            under_way: BTreeMap::new(),
            waiting_callers: BTreeMap::new(),
            trace,
        })))
    }

    /// A channel from one place to a server.
    pub fn channel(&self, from: Address, address: &str) -> Channel {
        let number = address.trim_start_matches("server-").parse().expect("an address of a simulated server");
        Channel::simulated(address, Arc::new(Link { network: self.clone(), from, to: Address::Server(number) }))
    }

    pub fn respond(&self, number: u64, from: Address, to: Address, response: CallResult) {
        self.links().send(Message { from, to, number, content: Content::CallResult(response) });
    }

    /// `asker` gets no response, and only notices later that the connection broke.
    pub fn leave_unanswered(&self, number: u64, asker: Address) {
        self.links().leave_unanswered(number, asker);
    }

    /// Delivers the responses that have arrived by `now`, and returns all other messages.
    pub fn arrivals(&self, now: Duration) -> Vec<Arrival> {
        let mut links = self.links();
        links.now = now;
        let later = links.under_way.split_off(&(now, u64::MAX));
        let arrived = std::mem::replace(&mut links.under_way, later);
        let mut arrivals = Vec::new();
        for message in arrived.into_values() {
            if links.cut.contains(&(message.from, message.to)) {
                links.lose(message);
                continue;
            }
            let Message { from, to, number, content } = message;
            match content {
                Content::CallResult(response) => {
                    let Some(asker) = links.waiting_callers.remove(&number) else { continue };
                    match &response {
                        Ok((status, body)) => links.note(format_args!("{from} > {to} {number} {status} {:016x}", digest(0, body))),
                        Err(error) => links.note(format_args!("{from} > {to} {number} {error}")),
                    }
                    let _ = asker.send(response);
                }
                content => {
                    let Address::Server(to) = to else { continue };
                    let call = if let Content::Call(call) = content { Some(call) } else { None };
                    if let Some(Call { path, body }) = &call {
                        links.note(format_args!("{from} > server-{to} {number} {path} {:016x}", digest(0, body)));
                    }
                    arrivals.push(Arrival { number, from, to, call });
                }
            }
        }
        arrivals
    }

    pub fn set_conditions(&self, conditions: Conditions) {
        self.links().conditions = conditions;
    }

    pub fn cut(&self, from: Address, to: Address) {
        self.links().cut.insert((from, to));
    }

    /// Restores all connections.
    pub fn restore_links(&self) {
        self.links().cut.clear();
    }

    pub fn note(&self, event: fmt::Arguments<'_>) {
        self.links().note(event);
    }

    pub fn with_trace<T>(&self, read: impl FnOnce(&Trace) -> T) -> T {
        read(&self.links().trace)
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        lock(&self.0)
    }
}

impl Links {
    fn send(&mut self, message: Message) {
        let Conditions { latency, lost, late } = self.conditions.clone();
        if self.rng.per_mille(lost) {
            return self.lose(message);
        }
        // A message on a cut connection is sent again and again.
        let is_late = self.rng.per_mille(late) || self.cut.contains(&(message.from, message.to));
        let takes = self.rng.milliseconds(if is_late { 500..15_000 } else { latency });
        self.put_under_way(takes, message);
    }

    fn lose(&mut self, message: Message) {
        match message.content {
            Content::Call(_) => self.leave_unanswered(message.number, message.from),
            Content::CallResult(_) => self.leave_unanswered(message.number, message.to),
            Content::Withdrawal => {}
        }
    }

    /// HTTP/2 regularly checks whether the other side is still there. This is how `asker` notices.
    fn leave_unanswered(&mut self, number: u64, asker: Address) {
        let takes = self.rng.milliseconds(5_000..10_000);
        let content = Content::CallResult(Err(RpcError::Unreachable("the connection broke".to_owned())));
        self.put_under_way(takes, Message { from: asker, to: asker, number, content });
    }

    fn put_under_way(&mut self, takes: Duration, message: Message) {
        self.sent += 1;
        self.under_way.insert((self.now + takes, self.sent), message);
    }

    fn note(&mut self, event: fmt::Arguments<'_>) {
        self.trace.note(self.now, event);
    }
}

struct Link {
    network: Network,
    from: Address,
    to: Address,
}

impl Wire for Link {
    fn round_trip(&self, path: &str, body: Bytes) -> BoxFuture<'static, CallResult> {
        let (sender, answered) = oneshot::channel();
        let number = {
            let mut links = self.network.links();
            links.sent += 1;
            let number = links.sent;
            links.waiting_callers.insert(number, sender);
            let content = Content::Call(Call { path: path.to_owned(), body });
            links.send(Message { from: self.from, to: self.to, number, content });
            number
        };
        let waiting = Waiting { network: self.network.clone(), number, from: self.from, to: self.to };
        async move {
            let _waiting = waiting;
            match answered.await {
                Ok(response) => response,
                Err(_) => future::pending().await,
            }
        }
        .boxed()
    }
}

/// Exists while somebody waits for a response. If it is dropped before the response arrives, the receiver is told.
struct Waiting {
    network: Network,
    number: u64,
    from: Address,
    to: Address,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut links = self.network.links();
        if links.waiting_callers.remove(&self.number).is_some() {
            links.send(Message { from: self.from, to: self.to, number: self.number, content: Content::Withdrawal });
        }
    }
}
