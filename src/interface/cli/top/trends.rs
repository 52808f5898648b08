//! Processor and memory of the last five minutes, for the rows of a view.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::fetch::View;
use crate::usage_history;
use pannier_client::Client;
use pannier_wire::types::history::{GroupBy, HistoryRequest, Metric};

/// Nodes take a sample every 10 s.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
const RANGE: Duration = Duration::from_secs(300);
const STEP: Duration = Duration::from_secs(30);

/// A line of sparklines by the id of a node or an instance, or by [`job_id`].
#[derive(Default)]
pub struct Trends(pub BTreeMap<String, String>);

pub fn job_id(namespace: &str, id: &str) -> String {
    format!("{namespace}/{id}")
}

pub async fn fetch(client: &Client, view: &View) -> Trends {
    let request =
        |by| HistoryRequest { by, metrics: vec![Metric::Cpu, Metric::Memory], range: RANGE, step: STEP, ..HistoryRequest::default() };
    let requests = match view {
        View::Overview => vec![request(GroupBy::Job), request(GroupBy::Node)],
        View::Job(job) => vec![HistoryRequest { namespace: job.namespace.clone(), job: job.id.clone(), ..request(GroupBy::Allocation) }],
        View::Output { .. } | View::Events => Vec::new(),
    };
    let mut trends = Trends::default();
    for request in requests {
        // The rows are shown without sparklines if the server is of an earlier release, or the caller may not read nodes.
        for series in client.history(&request).await.unwrap_or_default().series {
            let id = match request.by {
                GroupBy::Node => series.node_id.clone(),
                GroupBy::Allocation => series.alloc_id.clone(),
                _ => job_id(&series.namespace, &series.job_id),
            };
            trends.0.insert(id, usage_history::brief(&series));
        }
    }
    trends
}

/// Requests them again and again, and at once when the view changes. A slow node thus does not delay the other data.
pub async fn follow(client: Client, mut views: watch::Receiver<View>, sender: mpsc::Sender<Trends>) {
    loop {
        let view = views.borrow_and_update().clone();
        if sender.send(fetch(&client, &view).await).await.is_err() {
            return;
        }
        let _ = tokio::time::timeout(REFRESH_INTERVAL, views.changed()).await;
    }
}
