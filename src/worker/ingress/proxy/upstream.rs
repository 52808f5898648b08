//! Sends a request to an instance. A request that was not sent goes to the next instance. One that was sent is repeated only if it is
//! idempotent, has no body, and may have met a stale connection or a dead machine. It is repeated once at most: a request that crashes
//! instances must not reach all of them. A request that an HTTP/2 instance has refused unprocessed counts as not sent.

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use hyper::body::{Body as _, Incoming};
use hyper::client::conn::TrySendError;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue, TE, TRANSFER_ENCODING, UPGRADE};
use hyper::{Request, Response, StatusCode, Uri, Version};
use rustls::pki_types::ServerName;
use tokio::time::{Instant, sleep_until};

use super::balance::{Balancer, Preference};
use super::body::{Download, RequestBody, Upload, UploadState};
use super::delivery::{Delivery, Unedited};
use super::exchange::Stage;
use super::instance::{Connection, Instance, Needs, Traffic, Transport};
use super::page::Page;
use super::replay::{self, Replay};
use super::{Proxy, instance_tls, ports};
use crate::failures::FailureCause;
use crate::parse::{host, proxy_protocol};

/// The largest body that counts as [`Traffic::Small`].
const SMALL_BODY: u64 = 16 * 1024;

/// The first refusal is routine: servers end a connection after a number of requests. From this one on, the pool is not used.
const REFUSALS_FOR_NEW_CONNECTION: u8 = 2;
/// From this refusal on, the request goes to another instance, even that of a sticky client.
const REFUSALS_FOR_NEXT_INSTANCE: u8 = 3;
/// A request that is refused unprocessed gets this many attempts, with any method.
const MAX_REFUSALS: u8 = 8;

const REFUSED: &str = "the instance refused the request without processing it; send it again";
const NO_RESPONSE: &str = "the request was sent to an instance, which did not respond";

pub struct Plan<'a> {
    pub proxy: &'a Proxy,
    pub balancer: &'a Balancer,
    pub unedited: Option<&'a Unedited<'a>>,
    pub preference: Preference,
    /// Source and destination for the PROXY protocol.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    /// The protocols that the client wants to switch to.
    pub upgrade: Option<&'a HeaderValue>,
    pub response_timeout: Duration,
    pub idle_timeout: Duration,
    pub retries: &'a AtomicU64,
    pub stage: &'a Stage,
}

/// How a request is sent to the instance that was chosen for it.
struct Attempt {
    delivery: Arc<Delivery>,
    needs: Needs,
    /// A header of the PROXY protocol. Such a connection belongs to one client, and is not used again.
    preamble: Vec<u8>,
    /// Whether the connection may come from the pool, and return to it.
    is_shared: bool,
    /// Whether the next handshake may offer HTTP/2 if the instance refuses this one.
    may_fall_back: bool,
}

impl Attempt {
    /// Also edits the request for the instance.
    fn prepare(plan: &Plan<'_>, instance: &Instance, request: &mut Request<RequestBody>, refuses_http1: bool) -> Result<Self, Page> {
        let delivery = instance.delivery.load_full();
        match plan.unedited {
            Some(unedited) => unedited.edit_for(&delivery, request)?,
            None => restore_host(request),
        }
        let (is_upgrade, negotiates) = (plan.upgrade.is_some(), delivery.transport.negotiates);
        let is_small = !is_upgrade && request.body().size_hint().upper().is_some_and(|length| length <= SMALL_BODY);
        // An HTTP/2 server always reads its socket.
        let traffic = if is_small || delivery.transport.is_http2 { Traffic::Small } else { Traffic::Bulk };
        let name = if negotiates { server_name(request) } else { None };
        // HTTP/2 costs a copy of each request, because the server may refuse it. So only gRPC asks for it.
        let has_choice = negotiates && !is_upgrade;
        let may_choose_http2 = has_choice && (is_grpc(request) || refuses_http1);
        let preamble = match plan.addresses {
            Some((source, destination)) if delivery.proxy_protocol => proxy_protocol::encode(source, destination),
            _ => Vec::new(),
        };
        // An upgrade needs HTTP/1. Other requests must not get that connection, because the instance may need HTTP/2 for them.
        let is_shared = preamble.is_empty() && (!negotiates || !is_upgrade);
        let needs = Needs { traffic, name, may_choose_http2 };
        Ok(Self { delivery, needs, preamble, is_shared, may_fall_back: has_choice && !may_choose_http2 })
    }
}

/// Counts an error if it is dropped with its request: clients give up on an instance that hangs long before `response_timeout`.
struct Unanswered<'a> {
    /// `None`: the request has ended in another way.
    instance: Option<&'a Instance>,
    upload: Option<&'a Upload>,
    sent: Instant,
    patience: Duration,
}

impl Unanswered<'_> {
    fn disarm(mut self) {
        self.instance = None;
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let Some(instance) = self.instance else { return };
        let (state, since) = self.upload.map_or((UploadState::Complete, self.sent), Upload::state);
        if matches!(state, UploadState::Complete | UploadState::WaitsForInstance) && since.max(self.sent).elapsed() >= self.patience {
            instance.count_response(true);
        }
    }
}

pub fn no_instance() -> Page {
    Page::new(StatusCode::SERVICE_UNAVAILABLE, "the service has no healthy instance")
}

pub fn unreachable(proxy: &Proxy, error: &io::Error) -> Page {
    if ports::is_shortage(error) {
        proxy.evict_idle_connections();
        return Page::new(StatusCode::SERVICE_UNAVAILABLE, "the ingress has too many connections; try again later");
    }
    if let Some(cause) = instance_tls::cause(error) {
        return Page::new(StatusCode::BAD_GATEWAY, cause.describe("the instance"));
    }
    Page::new(StatusCode::BAD_GATEWAY, format!("no instance of the service takes a connection: {}", error.kind()))
}

/// Takes the content of `request`. An owned argument would be stored twice in the future.
pub async fn send(plan: &Plan<'_>, request: &mut Request<RequestBody>) -> Result<Response<Box<Download>>, Page> {
    let upload = request.body().upload();
    let is_repeatable = upload.is_none() && request.method().is_idempotent();
    let (mut tried, mut was_sent, mut may_reuse, mut failure) = (Vec::new(), false, true, None);
    let mut refuses_http1 = false;
    let mut refusals = 0;
    let mut waits_since = None;
    loop {
        let Some((lease, is_last)) = plan.balancer.pick(plan.preference, &tried) else {
            if tried.is_empty() {
                plan.stage.set(FailureCause::NoInstance, None);
            }
            if !Box::pin(plan.balancer.pause(plan.proxy, &mut waits_since)).await {
                let sent = was_sent.then(|| Page::new(StatusCode::BAD_GATEWAY, NO_RESPONSE));
                let refusal = || plan.balancer.demand.refusal(plan.balancer.outage.expects_instance());
                return Err(sent.or_else(refusal).or(failure).unwrap_or_else(no_instance));
            }
            (tried, failure) = (Vec::new(), None);
            continue;
        };
        if failure.is_some() {
            plan.retries.fetch_add(1, Relaxed);
        }
        let mut now = Instant::now();
        let attempt = Attempt::prepare(plan, &lease, request, refuses_http1)?;
        let transport = &attempt.delivery.transport;
        let pooled = if may_reuse && attempt.is_shared { lease.take(transport, &attempt.needs, is_repeatable, now) } else { None };
        let is_reused = pooled.is_some();
        let mut connection = match pooled {
            Some(connection) => connection,
            None => match Box::pin(open(plan, &lease, &attempt, is_last)).await {
                Ok(connection) => {
                    now = Instant::now();
                    connection
                }
                Err(error) if attempt.may_fall_back && instance_tls::refuses_protocol(&error) => {
                    refuses_http1 = true;
                    continue;
                }
                Err(error) => {
                    // A request that waits tries the same instance again and again.
                    if waits_since.is_none() && !ports::is_shortage(&error) {
                        lease.count_refusal(&plan.proxy.limits);
                    }
                    if let Some(cause) = instance_tls::cause(&error) {
                        plan.stage.set(cause, Some(&lease));
                    }
                    failure = Some(unreachable(plan.proxy, &error));
                    tried.push(Arc::clone(&lease.0));
                    continue;
                }
            },
        };
        match &connection {
            Connection::Http1(_) => frame_for_http1(request, plan.upgrade),
            Connection::Http2(_) => {
                frame_for_http2(request, transport).ok_or_else(|| Page::bad_request("the host is malformed"))?;
            }
        }
        plan.stage.set(FailureCause::NoResponse, Some(&lease));
        let is_http2 = matches!(connection, Connection::Http2(_));
        let may_repeat = is_repeatable && !was_sent;
        let copy = (may_repeat || is_http2).then(|| copy_head(request));
        let replay = if is_http2 { Replay::record(request.body_mut()) } else { None };
        let unanswered = Unanswered { instance: Some(&lease), upload: upload.as_deref(), sent: now, patience: plan.proxy.limits.patience };
        let result = tokio::select! {
            biased;
            result = transmit(&mut connection, request) => result,
            page = time_out(plan, upload.as_deref(), now) => {
                unanswered.disarm();
                lease.count_response(page.status.is_server_error());
                return Err(page);
            }
        };
        unanswered.disarm();
        let mut error = match result {
            Ok(response) => {
                lease.count_response(response.status().is_server_error());
                let is_reusable = attempt.is_shared && response.status() != StatusCode::SWITCHING_PROTOCOLS;
                return Ok(response.map(|body| Box::new(Download::new(body, lease, connection, is_reusable, upload, plan.idle_timeout))));
            }
            Err(error) => error,
        };
        match upload.as_ref().map(|upload| upload.state().0) {
            Some(UploadState::TooLarge(limit)) => return Err(Page::too_large(limit)),
            Some(UploadState::Broken) => return Err(Page::bad_request("the body of the request is malformed or incomplete")),
            _ => {}
        }
        if let Connection::Http2(refusing) = &connection
            && replay::is_refusal(error.error(), &refusing.go_away)
        {
            lease.retire(refusing);
            if !is_reused {
                lease.count_response(true);
            }
            refusals += 1;
            if refusals == MAX_REFUSALS {
                return Err(refused());
            }
            if refusals >= REFUSALS_FOR_NEW_CONNECTION {
                may_reuse = false;
            }
            if refusals >= REFUSALS_FOR_NEXT_INSTANCE {
                tried.push(Arc::clone(&lease.0));
            }
            *request = rewind(copy.ok_or_else(refused)?, replay)?;
            failure = Some(refused());
            continue;
        }
        let is_dead = is_silence(error.error());
        if is_dead {
            lease.skip();
            // The next instance may be on the same machine. A new connection finds that out without using up the repetition.
            may_reuse = false;
        }
        // An instance may close an idle connection at any time. That says nothing about the instance.
        let was_stale = is_reused && !is_dead;
        if was_stale {
            may_reuse = false;
        } else {
            lease.count_response(true);
            tried.push(Arc::clone(&lease.0));
        }
        // With TLS 1.3, the refusal of a client without a certificate comes after the handshake.
        let cause = io_causes(error.error()).find_map(instance_tls::cause);
        let page = match cause {
            Some(cause) => {
                plan.stage.set(cause, Some(&lease));
                Page::new(StatusCode::BAD_GATEWAY, cause.describe("the instance"))
            }
            None => no_valid_response(error.error()),
        };
        *request = match (error.take_message(), copy) {
            (Some(unsent), _) => rewind(unsent, replay)?,
            (None, Some(copy)) if may_repeat && (was_stale || is_dead) => {
                was_sent = true;
                copy
            }
            (None, _) => return Err(page),
        };
        failure = Some(page);
    }
}

fn refused() -> Page {
    Page::new(StatusCode::BAD_GATEWAY, REFUSED)
}

/// Gives `request` the recorded body, if there is one.
fn rewind(mut request: Request<RequestBody>, replay: Option<Replay>) -> Result<Request<RequestBody>, Page> {
    if let Some(replay) = replay {
        *request.body_mut() = replay.rewind().ok_or_else(refused)?;
    }
    Ok(request)
}

fn no_valid_response(error: &hyper::Error) -> Page {
    let text = if error.is_parse_too_large() {
        "the head of the instance's response has more than 1,000 fields or 128 KiB"
    } else if error.is_parse() {
        "the response of the instance is not valid HTTP"
    } else {
        NO_RESPONSE
    };
    Page::new(StatusCode::BAD_GATEWAY, text)
}

fn is_grpc(request: &Request<RequestBody>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    kind.starts_with(b"application/grpc") && !kind.starts_with(b"application/grpc-web")
}

fn server_name(request: &Request<RequestBody>) -> Option<ServerName<'static>> {
    let name = host::name(request.headers().get(HOST)?.to_str().ok()?)?;
    // A handshake names no address.
    ServerName::try_from(name.into_owned()).ok().filter(|name| matches!(name, ServerName::DnsName(_)))
}

/// The request may have been framed for HTTP/2 in an earlier attempt.
fn restore_host(request: &mut Request<RequestBody>) {
    if let Some(host) = request.uri().authority().and_then(|authority| HeaderValue::from_str(authority.as_str()).ok()) {
        request.headers_mut().insert(HOST, host);
        *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
    }
}

fn frame_for_http1(request: &mut Request<RequestBody>, upgrade: Option<&HeaderValue>) {
    if let Some(protocols) = upgrade {
        request.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        request.headers_mut().insert(UPGRADE, protocols.clone());
    }
    *request.version_mut() = Version::HTTP_11;
    // hyper would drop the body of a GET.
    if !request.body().is_end_stream() && request.body().size_hint().exact().is_none() {
        request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    if request.headers().contains_key(TE) {
        request.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("te"));
    }
}

/// The request may have been framed for HTTP/1 in an earlier attempt.
fn frame_for_http2(request: &mut Request<RequestBody>, transport: &Transport) -> Option<()> {
    let headers = request.headers_mut();
    headers.remove(CONNECTION);
    headers.remove(UPGRADE);
    headers.remove(TRANSFER_ENCODING);
    let host = headers.remove(HOST);
    let uri = Uri::builder().scheme(if transport.tls.is_some() { "https" } else { "http" });
    let uri = uri.authority(host.as_ref().map_or(&b"localhost"[..], HeaderValue::as_bytes));
    let uri = uri.path_and_query(request.uri().path_and_query()?.clone()).build().ok()?;
    *request.uri_mut() = uri;
    *request.version_mut() = Version::HTTP_2;
    Some(())
}

async fn open(plan: &Plan<'_>, instance: &Instance, attempt: &Attempt, is_last: bool) -> io::Result<Connection> {
    let Attempt { delivery, needs, preamble, .. } = attempt;
    plan.stage.set(FailureCause::Unreachable, Some(instance));
    let (stream, is_http2) = instance.connect(&delivery.transport, needs, preamble, &plan.proxy.limits, is_last).await?;
    plan.balancer.outage.end();
    let connection = Connection::start(stream, is_http2, needs).await.map_err(io::Error::other)?;
    if let Connection::Http2(shared) = &connection
        && preamble.is_empty()
    {
        instance.keep(Connection::Http2(shared.clone()));
    }
    Ok(connection)
}

#[allow(clippy::result_large_err, reason = "hyper returns the request in the error")]
async fn transmit(
    connection: &mut Connection,
    request: &mut Request<RequestBody>,
) -> Result<Response<Incoming>, TrySendError<Request<RequestBody>>> {
    match connection {
        Connection::Http1(connection) => connection.sender.try_send_request(std::mem::take(request)).await,
        Connection::Http2(connection) => connection.sender.try_send_request(std::mem::take(request)).await,
    }
}

/// Returns when the upload has been silent for too long, or the response is late after its end.
async fn time_out(plan: &Plan<'_>, upload: Option<&Upload>, start: Instant) -> Page {
    let mut now = start;
    loop {
        let (state, since) = upload.map_or((UploadState::Complete, start), Upload::state);
        let deadline = since.max(start) + if state == UploadState::Complete { plan.response_timeout } else { plan.idle_timeout };
        if deadline <= now {
            return match state {
                UploadState::WaitsForClient => Page::new(StatusCode::REQUEST_TIMEOUT, "the body of the request did not continue in time"),
                UploadState::Complete => Page::new(StatusCode::GATEWAY_TIMEOUT, "the instance did not respond within `response_timeout`"),
                _ => Page::new(StatusCode::GATEWAY_TIMEOUT, "the instance did not read the request within `idle_timeout`"),
            };
        }
        // The upload may end meanwhile.
        sleep_until(deadline.min(now + plan.response_timeout)).await;
        now = Instant::now();
    }
}

fn copy_head(request: &Request<RequestBody>) -> Request<RequestBody> {
    let mut copy = Request::new(RequestBody::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    copy
}

/// Whether the kernel gave up on the machine of the instance.
fn is_silence(error: &hyper::Error) -> bool {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    io_causes(error).any(|cause| matches!(cause.kind(), TimedOut | HostUnreachable | NetworkUnreachable))
}

fn io_causes(error: &hyper::Error) -> impl Iterator<Item = &io::Error> {
    std::iter::successors(error.source(), |cause| (*cause).source()).filter_map(|cause| cause.downcast_ref::<io::Error>())
}
