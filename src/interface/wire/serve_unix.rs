//! Serves the API over a Unix socket. The permissions of the socket's file decide who can connect.

use std::sync::Arc;

use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::first_request::FirstRequest;
use super::serve::{ServeConfig, http, http_io};
use pannier_util::accept;

/// Serves `router` until `shutdown` resolves. Running requests can then finish within the drain time-out. Connections above the limit wait.
/// Dropping the future closes all connections.
pub async fn serve_unix(listener: UnixListener, router: axum::Router, config: ServeConfig, shutdown: impl Future<Output = ()>) {
    let connections = Arc::new(Semaphore::new(config.max_connections));
    let builder = http(&config);
    let graceful = GracefulShutdown::new();
    let mut tasks = JoinSet::new();
    let accept = || async {
        let permit = Arc::clone(&connections).acquire_owned().await;
        listener.accept().await.map(|(stream, _)| (stream, permit))
    };
    let mut shutdown = std::pin::pin!(shutdown);
    loop {
        let (stream, permit) = tokio::select! {
            accepted = accept::retrying(accept) => accepted,
            Some(_) = tasks.join_next() => continue,
            () = &mut shutdown => break,
        };
        let service = TowerToHyperService::new(router.clone());
        let stream = http_io(FirstRequest::new(stream, config.header_read_timeout));
        let served = graceful.watch(builder.serve_connection_with_upgrades(stream, service).into_owned());
        tasks.spawn(async move {
            let _permit = permit;
            if let Err(error) = served.await {
                tracing::debug!(%error, "connection ended");
            }
        });
    }
    drop(listener);
    // Dropping the tasks closes the remaining connections.
    let _ = tokio::time::timeout(config.drain_timeout, graceful.shutdown()).await;
    tasks.shutdown().await;
}
