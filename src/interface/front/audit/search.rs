//! Finds the newest records that match a filter, in the files of all servers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use futures_util::future::join_all;
use tokio_util::sync::CancellationToken;

use super::Auditor;
use super::log::{AuditLog, Stream};
use super::reverse_lines::ReverseLines;
use crate::forwarding::{Role, wire};
use crate::internal_routes::AUDIT_SEARCH;
use crate::response::text;
use pannier_api::MAX_BODY;
use pannier_api::audit::AuditFilter;
use pannier_rpc::Channel;
use pannier_util::blocking;
use pannier_util::clock::Timestamp;
use pannier_wire::types::audit::{AuditGap, AuditPage, AuditRecord};

/// For the response of another server.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Auditor {
    /// One page of the records of the cluster.
    pub async fn search(&self, filter: &AuditFilter) -> AuditPage {
        let mut others = Vec::new();
        if let Role::Server { server, .. } = &self.role {
            let raft = server.raft();
            others
                .extend(raft.members().into_iter().filter_map(|member| Some((raft.channel_to(member.id, &member.address)?, member.name))));
        }
        let others = join_all(others.into_iter().map(|(channel, name)| async move {
            let asked = tokio::time::timeout(TIMEOUT, ask(&channel, filter)).await;
            asked.unwrap_or_else(|_| Err("it did not answer in time".to_owned())).unwrap_or_else(|reason| gap(name, reason))
        }));
        let (mut page, others) = tokio::join!(self.search_here(filter.clone()), others);
        for other in others {
            page.records.extend(other.records);
            page.gaps.extend(other.gaps);
        }
        if keep_newest(&mut page.records, filter.limit) {
            page.next_token = page.records.last().map(|record| time_of(record).0.to_string()).unwrap_or_default();
        }
        page
    }

    /// Serves the request of another server.
    pub(crate) async fn serve_search(&self, request: Request<Body>) -> Response<Body> {
        let body = axum::body::to_bytes(request.into_body(), MAX_BODY).await.unwrap_or_default();
        match serde_json::from_slice(&body) {
            Ok(filter) => Json(self.search_here(filter).await).into_response(),
            Err(error) => text(StatusCode::BAD_REQUEST, error.to_string()),
        }
    }

    /// It has one record more than the limit, which shows that there is a next page.
    async fn search_here(&self, filter: AuditFilter) -> AuditPage {
        let Some(log) = &self.log else { return gap(self.name.clone(), "its audit log is turned off".to_owned()) };
        let shared = Arc::clone(log);
        let cancellation = CancellationToken::new();
        let _waiting = cancellation.clone().drop_guard();
        let records = match blocking::run(move || read(&shared, &filter, &cancellation)).await {
            Ok(Ok(records)) => records,
            Ok(Err(error)) | Err(error) => return gap(self.name.clone(), format!("its audit log cannot be read: {error}")),
        };
        match log.lost() {
            0 => AuditPage { records, ..AuditPage::default() },
            lost => AuditPage { records, ..gap(self.name.clone(), format!("it could not write {lost} of its records since it started")) },
        }
    }
}

fn gap(server: String, reason: String) -> AuditPage {
    AuditPage { gaps: vec![AuditGap { server, reason }], ..AuditPage::default() }
}

/// The error is the reason to show.
async fn ask(channel: &Channel, filter: &AuditFilter) -> Result<AuditPage, String> {
    let body = Body::from(serde_json::to_vec(filter).unwrap_or_default());
    let request = Request::put(AUDIT_SEARCH).body(body).map_err(|error| error.to_string())?;
    let response = wire::send(channel, request, true).await.map_err(|error| format!("it cannot be reached: {error}"))?;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => return Err("it runs an earlier pannier, which has no audit log".to_owned()),
        status => return Err(format!("it answered with status {status}")),
    }
    let body = axum::body::to_bytes(response.into_body(), MAX_BODY).await.map_err(|error| format!("its answer broke off: {error}"))?;
    serde_json::from_slice(&body).map_err(|error| format!("its answer cannot be read: {error}"))
}

/// Blocks.
fn read(log: &AuditLog, filter: &AuditFilter, cancellation: &CancellationToken) -> io::Result<Vec<AuditRecord>> {
    let wanted = filter.limit.saturating_add(1);
    let mut records = Vec::new();
    for stream in Stream::ALL.into_iter().filter(|stream| !filter.only_denied || *stream == Stream::Denied) {
        records.extend(read_stream(log, stream, filter, wanted, cancellation)?);
    }
    keep_newest(&mut records, wanted);
    Ok(records)
}

fn read_stream(
    log: &AuditLog,
    stream: Stream,
    filter: &AuditFilter,
    wanted: usize,
    cancellation: &CancellationToken,
) -> io::Result<Vec<AuditRecord>> {
    let mut records = Vec::new();
    for file in log.open_files(stream)? {
        let mut lines = ReverseLines::new(file)?;
        while let Some(line) = lines.next_line()? {
            if cancellation.is_cancelled() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            // A line may be incomplete, or from another program that has used this path.
            let Ok(record) = serde_json::from_slice::<AuditRecord>(&line) else { continue };
            let Some(time) = Timestamp::from_rfc3339(&record.time) else { continue };
            if records.len() == wanted || filter.since.is_some_and(|since| time < since) {
                return Ok(records);
            }
            if filter.before.is_none_or(|before| time < before) && filter.selects(&record) {
                records.push(record);
            }
        }
    }
    Ok(records)
}

/// Sorts the records, the newest first. Returns whether some were removed.
fn keep_newest(records: &mut Vec<AuditRecord>, count: usize) -> bool {
    records.sort_by_cached_key(|record| std::cmp::Reverse(time_of(record)));
    let has_more = records.len() > count;
    records.truncate(count);
    has_more
}

fn time_of(record: &AuditRecord) -> Timestamp {
    Timestamp::from_rfc3339(&record.time).unwrap_or_default()
}
