//! Limits that hold for all routes, and a timer for time-outs that move.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Tests shorten these.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Of clients, including UDP sessions.
    pub connections: usize,
    /// Requests or connections in flight on one route. The rest of the descriptors stays free for other routes.
    pub in_flight: u64,
    /// For the head of a request. For the first one, it includes the TLS handshake.
    pub head: Duration,
    /// Between requests. It is longer than the 60 s after which common load balancers close their idle connections.
    pub keep_alive: Duration,
    /// Replaces `keep_alive` when the proxy drains or is short of file descriptors.
    pub short_keep_alive: Duration,
    /// For a connection to an instance while others remain to be tried. It allows for one lost SYN.
    pub connect: Duration,
    pub last_connect: Duration,
    /// A machine that acknowledges nothing for so long is dead.
    pub acknowledgement: Duration,
    /// A request that its client gives up counts as an error of the instance if it has waited so long for the response.
    pub patience: Duration,
    /// An instance without a check is listed before it listens. For so long, its refusals are no errors until it has responded.
    pub start: Duration,
    /// For the streams of a withdrawn instance while its route has no other one.
    pub stream_grace: Duration,
}

impl Limits {
    /// A connection needs a second descriptor for its instance.
    pub fn for_descriptors(count: u64) -> Self {
        let connections = count.min(1 << 20) * 2 / 5;
        Self {
            connections: connections as usize,
            in_flight: connections * 3 / 4,
            head: Duration::from_secs(10),
            keep_alive: Duration::from_secs(75),
            short_keep_alive: Duration::from_secs(1),
            connect: Duration::from_millis(1_500),
            last_connect: Duration::from_secs(10),
            acknowledgement: Duration::from_secs(5),
            patience: Duration::from_secs(2),
            start: Duration::from_secs(10),
            stream_grace: Duration::from_secs(5),
        }
    }
}

/// A timer whose deadline may be postponed at no cost. It allocates when it is first polled.
#[derive(Default)]
pub struct Timer(Option<Pin<Box<Sleep>>>);

impl Timer {
    pub fn poll_until(&mut self, context: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let sleep = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if deadline < sleep.deadline() {
            sleep.as_mut().reset(deadline);
        }
        loop {
            ready!(sleep.as_mut().poll(context));
            if sleep.deadline() >= deadline {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(deadline);
        }
    }
}
