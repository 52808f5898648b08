//! A controller is a loop that runs on the leader, in a task of its own. It acts in rounds and waits between them.
//!
//! A controller is cancelled at any await point when leadership ends. So a new leader must find all open work in the state.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{Instrument as _, debug, debug_span, warn};

use super::Server;
use pannier_util::clock::Timestamp;

/// The wall clock can be set, or the machine suspended. So a controller that waits for a time decides again at least this often.
pub const MAX_SLEEP: Duration = Duration::from_secs(60);

/// `Context` is what the controller is made from.
pub trait Controller<Context = Server>: Send + 'static {
    /// The name in logs and in the `controller` label of metrics.
    const NAME: &'static str;
    const ON_ERROR: OnError;

    /// Called when this server becomes the leader, and after a snapshot was restored.
    fn new(context: &Context) -> Self;

    /// Does what is due now.
    fn round(&mut self, server: &Arc<Server>) -> impl Future<Output = Result<(), RoundError>> + Send;

    /// Resolves when the next round is due.
    fn wait(&mut self, server: &Server) -> impl Future<Output = ()> + Send;
}

/// When the round after a failed one starts.
#[derive(Clone, Copy, Debug)]
pub enum OnError {
    RetryAfter(Duration),
    /// At its usual time.
    Wait,
}

impl OnError {
    /// For work that a user is waiting for.
    pub const RETRY_SOON: Self = Self::RetryAfter(Duration::from_millis(200));
}

/// What a round could not do, and why.
#[derive(Debug, thiserror::Error)]
#[error("{problem}: {cause}")]
pub struct RoundError {
    problem: String,
    cause: Box<dyn Error + Send + Sync>,
}

impl RoundError {
    pub fn new(problem: impl Into<String>, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { problem: problem.into(), cause: cause.into() }
    }
}

/// Runs a controller until its task is cancelled. All controllers have one type of future, so they share tokio's code for a task.
pub(super) fn run<C: Controller>(server: Arc<Server>) -> BoxFuture<'static, ()> {
    let task: BoxFuture<'static, ()> = Box::pin(async move { rounds::<C, _>(&server, &*server).await });
    #[cfg(test)]
    let task = crate::tests::visited_rows::counted(C::NAME, task);
    task
}

/// Runs a controller of another crate whenever this server leads. Returns when the server shuts down.
pub async fn while_leading<C: Controller<Context>, Context>(server: &Arc<Server>, context: &Context) {
    let (mut leadership, mut replacements) = (server.raft().watch_leader(), server.store().watch_replacements());
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        replacements.mark_unchanged();
        tokio::select! {
            is_running = async { leadership.wait_for(|leads| !*leads).await.is_ok() } => if !is_running { return },
            () = changed(&mut replacements) => {}
            () = rounds::<C, _>(server, context) => {}
        }
    }
}

async fn rounds<C: Controller<Context>, Context>(server: &Arc<Server>, context: &Context) {
    let (metrics, labels) = (&server.config().metrics, [("controller", C::NAME)]);
    let last_round = metrics.gauge("nomad.nomad.controller.last_round", &labels);
    let round_time = metrics.timing("nomad.nomad.controller.round", &labels);
    let errors = metrics.counter("nomad.nomad.controller.errors", &labels);
    let mut controller = C::new(context);
    let mut last_error = None;
    loop {
        let began = Instant::now();
        let error =
            controller.round(server).instrument(debug_span!("round", controller = C::NAME)).await.err().map(|error| error.to_string());
        round_time.record(began.elapsed());
        last_round.set(Timestamp::now().seconds() as f64);
        if let Some(message) = &error {
            errors.add(1);
            // A problem can last for hours, for example while one server runs an older release.
            if error == last_error {
                debug!(controller = C::NAME, "{message}");
            } else {
                warn!(controller = C::NAME, "{message}");
            }
        }
        last_error = error;
        match C::ON_ERROR {
            OnError::RetryAfter(pause) if last_error.is_some() => tokio::time::sleep(pause).await,
            _ => controller.wait(server).await,
        }
    }
}

/// Resolves when the value changes. It never does after the sender is gone.
pub async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Resolves at this time of the wall clock, or after [`MAX_SLEEP`]; never for `None`.
pub async fn until(time: Option<Timestamp>) {
    match time {
        Some(time) => tokio::time::sleep(time.since(Timestamp::now()).min(MAX_SLEEP)).await,
        None => std::future::pending().await,
    }
}
