//! The HTTP API for callers outside of the cluster: unencrypted on loopback, with TLS and a token elsewhere.

use std::io;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use axum::middleware::Next;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::forward;
use super::gateway::{Gateway, Place, served_by};
use super::local_api::servers_allow;
use super::web_access::WebAccess;
use crate::browser_guard::Pages;
use crate::callers::{self, Callers};
use pannier_api::query::{Namespace, Query};
use pannier_api::routes::{Permission, ServedBy, Verb};
use pannier_api::{Caller, Guard, PERMISSION_DENIED, Remote, Stream, percent};
use pannier_auth::Secret;
use pannier_model::Text;
use pannier_model::security::Access;
use pannier_server::identities::Workload;
use pannier_state::{State, Store};
use pannier_tls::TlsContext;
use pannier_util::clock::Timestamp;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The first byte of a TLS handshake. No HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Accepts every connection from loopback, and only encrypted ones from other machines.
pub struct EdgeGuard {
    pub tls: TlsContext,
    /// The operator disabled TLS for the API.
    pub plain_everywhere: bool,
    pub callers: Callers,
}

impl Guard for EdgeGuard {
    fn admit(&self, stream: TcpStream, remote: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let acceptor = TlsAcceptor::from(self.tls.api_server());
        let may_be_plain = self.plain_everywhere || is_local(remote);
        let admitting = async move {
            let mut first = [0];
            stream.peek(&mut first).await?;
            if first[0] == TLS_HANDSHAKE {
                return Ok(Box::new(acceptor.accept(stream).await?) as Box<dyn Stream>);
            }
            if may_be_plain {
                return Ok(Box::new(stream) as Box<dyn Stream>);
            }
            refuse_plain(stream).await?;
            Err(io::Error::new(io::ErrorKind::PermissionDenied, "it is not encrypted"))
        };
        async move { tokio::time::timeout(HANDSHAKE_TIMEOUT, admitting).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) }
            .boxed()
    }

    fn caller(&self, stream: &TcpStream, remote: SocketAddr) -> BoxFuture<'static, Caller> {
        self.callers.caller(stream, remote)
    }
}

/// On a socket for both address families, `127.0.0.1` appears as `::ffff:127.0.0.1`.
fn is_local(remote: SocketAddr) -> bool {
    remote.ip().to_canonical().is_loopback()
}

async fn refuse_plain(mut stream: TcpStream) -> io::Result<()> {
    use tokio::io::AsyncWriteExt as _;
    const TEXT: &str = "this agent speaks HTTPS here: use https:// and the cluster's CA certificate\n";
    let head =
        format!("HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", TEXT.len());
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(TEXT.as_bytes()).await?;
    stream.shutdown().await
}

/// The sender of a request, according to its token.
pub(super) enum TokenHolder {
    NoToken,
    /// The token is from another cluster, was revoked, or has expired.
    Unknown,
    Holder(Access),
    Workload(Box<Workload>),
}

impl TokenHolder {
    pub(super) fn of(state: &State, headers: &HeaderMap) -> Self {
        let Some(token) = pannier_api::token_of(headers) else { return Self::NoToken };
        let now = Timestamp::now();
        if let Ok(secret) = token.parse::<Secret>() {
            return state.security().access(&secret.digest(), now).map_or(Self::Unknown, Self::Holder);
        }
        Workload::of(state, token, now).map_or(Self::Unknown, |workload| Self::Workload(Box::new(workload)))
    }

    pub(super) fn allows(&self, state: &State, request: &Request<Body>) -> bool {
        let permission = permission(request);
        if permission == Some(Permission::Anyone) {
            return true;
        }
        match self {
            Self::NoToken | Self::Unknown => false,
            Self::Holder(Access::Manage) => true,
            // Unknown paths have no permission. They pass, and the API answers that they do not exist.
            Self::Holder(Access::Submit) => permission.is_none_or(|needed| needed <= Permission::Submit),
            Self::Holder(Access::Read) => permission.is_none_or(|needed| needed <= Permission::Read),
            Self::Workload(workload) => {
                permission.is_some_and(|needed| needed <= Permission::Discover)
                    || read_variable(request).is_some_and(|(namespace, path)| workload.may_read(state, &namespace, &path))
            }
        }
    }

    /// Whether the token allows less than a request without a token on this machine. A workload's token only adds permissions.
    fn is_limit(&self) -> bool {
        matches!(self, Self::Unknown | Self::Holder(_))
    }
}

/// The variable that a request reads, parsed in the same way as in its handler.
fn read_variable(request: &Request<Body>) -> Option<(Text, String)> {
    if Verb::of(request.method()) != Some(Verb::Get) {
        return None;
    }
    let path = percent::decode(request.uri().path().strip_prefix("/v1/var/")?, false).ok()?;
    match Query::parse(request.uri().query()).ok()?.namespace() {
        Namespace::One(namespace) => Some((namespace, path)),
        Namespace::All => None,
    }
}

/// The outermost layer of the API. It decides who may send a request.
pub struct Edge {
    pub gateway: Arc<Gateway>,
    pub store: Arc<Store>,
    pub token_needed: bool,
    /// Callers on this machine need a token, too (`acl { enabled = true }`).
    pub token_on_loopback: bool,
    pub data_dir: PathBuf,
    pub pages: Pages,
}

impl Edge {
    pub async fn answer(&self, mut request: Request<Body>) -> Response<Body> {
        let is_here = is_from_loopback(&request);
        let is_trusted = is_here && (!self.token_on_loopback || is_for_monitoring(&request));
        let state = self.store.load();
        let holder = TokenHolder::of(&state, request.headers());
        let is_open = holder.allows(&state, &request);
        // An agent without a server cannot check tokens. The servers check the requests that it forwards.
        let knows_tokens = matches!(self.gateway.place, Place::Server { .. });
        let needs_token = self.token_needed && (is_secret(&request) || (knows_tokens && holder.is_limit()));
        let needs_loopback = !is_open && is_trusted && !is_proxied(&request) && !needs_token;
        let is_beyond_task = needs_loopback && self.token_needed && callers::is_beyond_task(&request).await;
        if needs_loopback && !is_beyond_task {
            if let Some(refusal) = self.pages.refusal(&request) {
                return refusal;
            }
        } else if !is_open && self.token_needed {
            let is_checked_by_servers = !knows_tokens && matches!(served_by(&request), ServedBy::Server | ServedBy::Leader);
            let may_ask = is_here && !knows_tokens && (self.token_on_loopback || is_beyond_task);
            let is_allowed = is_checked_by_servers || (may_ask && servers_allow(Arc::clone(&self.gateway), &request).await);
            if is_beyond_task && !is_allowed {
                return callers::task_refusal("send a token, as NOMAD_TOKEN; `pannier acl token create` makes one");
            }
            if !(is_here && is_allowed) {
                return self.refusal(is_here && !is_proxied(&request));
            }
        }
        // Only agents may set these headers, over mTLS.
        for name in [forward::FORWARDED, forward::OF_ROOT] {
            request.headers_mut().remove(name);
        }
        self.gateway.serve(request).await
    }

    /// Root's commands on this machine repeat a refused request through the socket in the data directory.
    fn refusal(&self, is_of_this_machine: bool) -> Response<Body> {
        let mut refusal = permission_denied();
        if is_of_this_machine && let Ok(data_dir) = HeaderValue::from_bytes(self.data_dir.as_os_str().as_bytes()) {
            refusal.headers_mut().insert(pannier_api::DATA_DIR_HEADER, data_dir);
        }
        refusal
    }

    /// The HTTP service, with the headers that the operator configured. `web` serves the pages of the web interface, on agents that have
    /// it.
    pub fn router(self: Arc<Self>, web: Option<Arc<WebAccess>>) -> axum::Router {
        let headers = Arc::new(self.pages.clone());
        let router = axum::Router::new().fallback(move |request: Request<Body>| {
            let (edge, web) = (Arc::clone(&self), web.clone());
            async move {
                match web {
                    Some(web) if is_page(request.uri().path()) => web.answer(request).await,
                    None if is_page(request.uri().path()) => forward::answer(StatusCode::NOT_FOUND, NO_PAGES),
                    _ => edge.answer(request).await,
                }
            }
        });
        router.layer(axum::middleware::from_fn(move |request, next| Arc::clone(&headers).add_headers(request, next)))
    }
}

const NO_PAGES: &str = "This agent is no server: the web interface is at the servers' addresses, at /ui/";

pub fn is_page(path: &str) -> bool {
    path == "/" || path == "/ui" || path.starts_with("/ui/")
}

/// Whether the request arrived over loopback.
pub fn is_from_loopback(request: &Request<Body>) -> bool {
    request.extensions().get::<Remote>().is_some_and(|remote| is_local(remote.address))
}

/// Whether a proxy on this machine forwarded the request for somebody else.
pub fn is_proxied(request: &Request<Body>) -> bool {
    [HeaderName::from_static("x-forwarded-for"), header::FORWARDED].iter().any(|name| request.headers().contains_key(name))
}

/// Whether the route needs no permission, or the request's token has it.
pub fn is_allowed(state: &State, request: &Request<Body>) -> bool {
    TokenHolder::of(state, request.headers()).allows(state, request)
}

/// The permission that the route of a request needs.
fn permission(request: &Request<Body>) -> Option<Permission> {
    pannier_api::route_of(request.method(), request.uri().path()).map(|route| route.permission)
}

/// Whether the response contains secrets. These need a token even on loopback, because any user of the machine can connect there.
fn is_secret(request: &Request<Body>) -> bool {
    permission(request).is_some_and(|needed| needed >= Permission::Secrets)
}

/// Whether Nomad answers the request without a token, too. Monitoring on the machine itself relies on it.
fn is_for_monitoring(request: &Request<Body>) -> bool {
    const TEMPLATES: [&str; 4] = ["/v1/metrics", "/v1/regions", "/v1/status/leader", "/v1/status/peers"];
    pannier_api::route_of(request.method(), request.uri().path()).is_some_and(|route| TEMPLATES.contains(&route.template))
}

/// Rejects requests that need [`Permission::RootSecrets`]: those for variables, and for replacing the program.
pub async fn reject_root_secrets(request: Request<Body>, next: Next) -> Response<Body> {
    if permission(&request) == Some(Permission::RootSecrets) { permission_denied() } else { next.run(request).await }
}

pub fn permission_denied() -> Response<Body> {
    forward::answer(StatusCode::FORBIDDEN, PERMISSION_DENIED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::TokenId;
    use pannier_model::security::{ApiToken, Authority, ClusterSecurity, SecurityChange};
    use pannier_state::Command;

    fn request(method: &str, path: &str, token: Option<(&str, String)>) -> Request<Body> {
        let request = Request::builder().method(method).uri(path);
        token.into_iter().fold(request, |request, (name, value)| request.header(name, value)).body(Body::empty()).unwrap()
    }

    fn state(security: ClusterSecurity) -> State {
        let mut state = State::default();
        state.must(Command::ChangeSecurity { change: SecurityChange::Initialize(Box::new(security)) });
        state
    }

    #[test]
    fn a_token_opens_what_it_is_for() {
        let [operator, reader, submitter] = [(); 3].map(|()| Secret::generate());
        let token = |access| ApiToken {
            id: TokenId::random(),
            name: "x".into(),
            access,
            created_at: Timestamp(0),
            expires_at: None,
            create_index: 1,
        };
        let authority = Authority { certificate: vec![1], sealed_key: vec![1] };
        let api_tokens = [(reader.digest(), token(Access::Read)), (submitter.digest(), token(Access::Submit))].into();
        let security =
            ClusterSecurity { authorities: vec![authority], operator_token: operator.digest(), api_tokens, ..ClusterSecurity::default() };
        let state = state(security);
        let allows = |secret: &Secret, method: &str, path: &str| {
            let allowed = is_allowed(&state, &request(method, path, Some(("x-nomad-token", secret.reveal()))));
            let bearer = Some(("authorization", format!("Bearer {}", secret.reveal())));
            assert_eq!(is_allowed(&state, &request(method, path, bearer)), allowed);
            allowed
        };
        let asked = [("GET", "/v1/jobs"), ("PUT", "/v1/jobs"), ("PUT", "/v1/system/gc"), ("GET", "/v1/var/x")];
        for (secret, expected) in [
            (&operator, [true; 4]),
            (&submitter, [true, true, false, false]),
            (&reader, [true, false, false, false]),
            (&Secret::generate(), [false; 4]),
        ] {
            assert_eq!(asked.map(|(method, path)| allows(secret, method, path)), expected);
        }
        assert!(!is_allowed(&state, &request("GET", "/v1/jobs", None)));
        // Without a token in the state, no token is accepted.
        assert!(!is_allowed(&State::default(), &request("GET", "/v1/jobs", Some(("x-nomad-token", operator.reveal())))));
    }
}
