//! Ends streams, `exec` connections and blocking queries when their caller loses its rights.
//!
//! A server authenticates the caller again when a token, policy or role changes, and when the token expires. An agent without a server
//! repeats its question to the servers. Both begin only when a response waits or streams.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderMap, Method, Request, Response, Uri, header};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::time::Instant;

use crate::authentication;
use crate::forwarding::wire::unavailable;
use crate::remote_check::{self, Question, Verdict};
use pannier_api::Target;
use pannier_api::routes::{ServedBy, Transfer, Verb};
use pannier_auth::Principal;
use pannier_rpc::RemoteLink;
use pannier_state::Store;
use pannier_util::clock::Timestamp;
use pannier_util::query_string;

/// A server checks at least this often. Nothing signals the end of a task's identity, or a step of the clock.
const SERVER_INTERVAL: Duration = Duration::from_secs(30);

/// How often a node asks the servers whether the caller of a stream still has its rights.
const NODE_INTERVAL: Duration = Duration::from_secs(2);

/// A node ends a stream that the servers have not confirmed for this long. An election must not end it.
const UNCONFIRMED_LIMIT: Duration = Duration::from_secs(60);

/// An extension of an admitted request whose rights can end.
#[derive(Clone)]
pub struct Revocation(Arc<Check>);

enum Check {
    OnServer(Admission),
    OnNode { link: Arc<RemoteLink>, question: Question, headers: HeaderMap, verdict: Verdict },
}

/// A request that this server has admitted.
struct Admission {
    store: Arc<Store>,
    method: Method,
    uri: Uri,
    /// `None`: the policy `anonymous` has admitted it.
    token: Option<String>,
    principal: Principal,
}

/// Why a request cannot go on.
enum End {
    /// A blocking query gets a 403, and a stream is cut off.
    Denied,
    /// It is still allowed, but its response is filtered with rights that the caller no longer has. A blocking query gets a 503, and can be
    /// repeated.
    RightsChanged,
}

impl Revocation {
    /// `None` if the request changes something, or the rights of the principal do not depend on the state.
    pub fn on_server(store: &Arc<Store>, target: &Target, principal: &Principal, request: &Request<Body>) -> Option<Self> {
        let can_end = matches!(principal, Principal::Token(_) | Principal::Client(_) | Principal::Workload(_));
        (can_end && can_last(target)).then(|| {
            Self(Arc::new(Check::OnServer(Admission {
                store: Arc::clone(store),
                method: request.method().clone(),
                uri: request.uri().clone(),
                token: pannier_api::token_of(request.headers()).map(str::to_owned),
                principal: principal.clone(),
            })))
        })
    }

    pub fn on_node(link: &Arc<RemoteLink>, target: &Target, question: Question, headers: &HeaderMap, verdict: Verdict) -> Option<Self> {
        can_last(target).then(|| Self(Arc::new(Check::OnNode { link: Arc::clone(link), question, headers: headers.clone(), verdict })))
    }

    /// Serves the request with `next`, for as long as its caller has the rights.
    pub async fn serve<'a>(
        self,
        mut request: Request<Body>,
        next: impl FnOnce(Request<Body>) -> BoxFuture<'a, Response<Body>>,
    ) -> Response<Body> {
        // The input of a command must end by itself: nobody polls the output while the client does not read it.
        if request.method() != Method::GET && Target::of(&request).transfer() == Transfer::Session {
            request = request.map(|input| self.limit(input));
        }
        let is_blocking = request.uri().query().is_some_and(|query| query_string::parse(query).is_ok_and(|pairs| has_index(&pairs)));
        let awaits_end = Target::of(&request).awaits_end(request.uri());
        let response = if is_blocking || awaits_end {
            let denial = Target::of(&request).denial();
            tokio::select! {
                biased;
                end = self.clone().ended() => return match end {
                    End::Denied => denial.into_response(),
                    End::RightsChanged => unavailable("the rights of the token have changed: send the request again"),
                },
                response = next(request) => response,
            }
        } else {
            next(request).await
        };
        // Only complete responses are compressed.
        let is_complete = response.body().size_hint().exact().is_some() || response.headers().contains_key(header::CONTENT_ENCODING);
        if is_complete { response } else { response.map(|output| self.limit(output)) }
    }

    /// The body ends with an error, so that no client takes it for complete.
    fn limit(&self, body: Body) -> Body {
        let start = Some((body.into_data_stream(), self.clone().ended()));
        let pieces = stream::unfold(start, |state| async move {
            let (mut pieces, mut ended) = state?;
            let piece: Result<Bytes, axum::Error> = tokio::select! {
                biased;
                _ = &mut ended => return Some((Err(axum::Error::new("the token no longer allows this request")), None)),
                piece = pieces.next() => piece?,
            };
            Some((piece, Some((pieces, ended))))
        });
        // The compression of pages polls a body once more after its end.
        Body::from_stream(pieces.fuse())
    }

    fn ended(self) -> BoxFuture<'static, End> {
        async move {
            match &*self.0 {
                Check::OnServer(admission) => admission.ended().await,
                Check::OnNode { link, question, headers, verdict } => verdict_changed(link, question, headers, verdict).boxed().await,
            }
        }
        .boxed()
    }
}

/// Whether the route can wait or stream. A write is never interrupted.
fn can_last(target: &Target) -> bool {
    target.route.is_some_and(|route| route.verb == Verb::Get) || target.transfer() == Transfer::Session || target.has_parameter("blocking")
}

fn has_index(pairs: &[(String, String)]) -> bool {
    pairs.iter().any(|(name, _)| name == "index")
}

impl Admission {
    async fn ended(&self) -> End {
        let mut changes = self.store.watch_credentials();
        loop {
            let now = Timestamp::now();
            let Some(principal) = authentication::caller(&self.store.load(), self.token.as_deref(), now) else { return End::Denied };
            if principal != self.principal {
                let target = Target::new(&self.method, &self.uri);
                if !target.allows(&principal) || target.check_owner(&principal, &self.store, async { Ok(()) }).await.is_err() {
                    return End::Denied;
                }
                // A node responds about a single object.
                if target.served_by() != ServedBy::Node {
                    return End::RightsChanged;
                }
            }
            let expiry = self.token.as_deref().and_then(|token| authentication::expiry(&self.store.load(), token));
            let wait = expiry.map_or(SERVER_INTERVAL, |end| end.since(now).min(SERVER_INTERVAL));
            // The sender lives as long as the store.
            let _ = tokio::time::timeout(wait, changes.changed()).await;
        }
    }
}

async fn verdict_changed(link: &RemoteLink, question: &Question, headers: &HeaderMap, first: &Verdict) -> End {
    let mut confirmed = Instant::now();
    loop {
        tokio::time::sleep(NODE_INTERVAL).await;
        match remote_check::ask(link, question, headers).await {
            Some(verdict) if verdict == *first => confirmed = Instant::now(),
            None if confirmed.elapsed() < UNCONFIRMED_LIMIT => {}
            _ => return End::Denied,
        }
    }
}
