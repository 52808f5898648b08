//! Selects the principal of a request.
//!
//! A request may prove two principals: one by its token, and one by its origin. It runs as the first that is authorized for its route.
//! The policy `anonymous` comes last, for a request without a token.

use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use axum::response::IntoResponse as _;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use crate::audit;
use crate::authentication;
use crate::browser_guard::BrowserGuard;
use crate::callers::LocalCaller;
use crate::cluster_creation;
use crate::forwarding::caller::ForwardedCaller;
use crate::forwarding::wire::{FORWARDED, OF_ROOT, no_leader};
use crate::forwarding::{Forwarder, Role, read_barrier};
use crate::protection::{ConnectionRights, LocalUsers, Protection, is_local};
use crate::remote_check::{self, Question, Verdict};
use crate::response::text;
use crate::revocation::Revocation;
use crate::web::is_of_another_site;
use pannier_api::call::Source;
use pannier_api::routes::ServedBy;
use pannier_api::{
    ApiError, DATA_DIR_HEADER, INVALID_TOKEN_HEADER, MISSING_CAPABILITY_HEADER, Remote, SOCKET_HEADER, Target, socket_identity,
};
use pannier_auth::{Loopback, Principal};
use pannier_model::NodeId;
use pannier_model::actor::Actor;
use pannier_util::clock::Timestamp;

/// The way by which a request has arrived.
#[derive(Clone, Copy)]
pub enum Origin {
    /// A TCP listener.
    Network,
    RootSocket,
    TaskSocket,
    /// Forwarded by a node, for one of its users or for itself.
    Node(NodeId),
    /// Forwarded by a server, which has authorized it.
    Server,
}

/// What the token of a request proves.
enum Token {
    Missing,
    Invalid,
    /// This agent has no server, so it knows no tokens.
    Unchecked,
    Valid(Principal),
}

/// Why a request is rejected.
enum Denial {
    Forbidden,
    /// Forbidden for a process on a cluster's machine. Root's commands then repeat the request through the socket.
    ForbiddenLocally,
    /// A task or another user on loopback tries what the operator may do.
    NoOperator(LocalCaller),
    /// The socket of a task always needs a valid token.
    MissingToken,
    InvalidToken,
    /// Another reason than missing rights, such as that of the [`BrowserGuard`].
    Response(Box<Response<Body>>),
}

pub struct AccessControl {
    pub forwarder: Arc<Forwarder>,
    pub protection: Protection,
    pub local_users: LocalUsers,
    pub browser_guard: BrowserGuard,
    pub data_dir: PathBuf,
    pub token_uses: crate::token_uses::TokenUses,
}

impl AccessControl {
    /// Authorizes a request of the API and serves it.
    pub async fn serve(&self, origin: Origin, request: Request<Body>) -> Response<Body> {
        if let Role::Server { server, .. } = &self.forwarder.role
            && cluster_creation::is_too_early(server, &request)
            && let Some(response) = cluster_creation::wait(server).boxed().await
        {
            return response;
        }
        let token = pannier_api::token_of(request.headers()).map(str::to_owned);
        // Commands find root's socket by this route, which denies nobody.
        let names_data_dir = request.uri().path() == "/v1/agent/health" && is_local(&request);
        let mut response = self.admit_and_serve(origin, request).await;
        if response.status() == StatusCode::FORBIDDEN && token.is_some_and(|token| self.is_invalid(&token)) {
            response.headers_mut().insert(INVALID_TOKEN_HEADER, HeaderValue::from_static("1"));
        }
        if names_data_dir {
            self.name_data_dir(&mut response);
        }
        response
    }

    /// Whether this agent checks tokens, and does not accept this one.
    fn is_invalid(&self, token: &str) -> bool {
        let Some(server) = self.forwarder.role.server() else { return false };
        self.protection.checks_tokens() && authentication::token(&server.store().load(), token, Timestamp::now()).is_none()
    }

    fn name_data_dir(&self, response: &mut Response<Body>) {
        if let Ok(data_dir) = HeaderValue::from_bytes(self.data_dir.as_os_str().as_bytes()) {
            response.headers_mut().insert(DATA_DIR_HEADER, data_dir);
        }
        if let Some(identity) = socket_identity(&self.data_dir).and_then(|identity| HeaderValue::try_from(identity).ok()) {
            response.headers_mut().insert(SOCKET_HEADER, identity);
        }
    }

    async fn admit_and_serve(&self, origin: Origin, mut request: Request<Body>) -> Response<Body> {
        // Only agents may set these headers, over mTLS.
        let is_of_root = request.headers_mut().remove(OF_ROOT).is_some();
        if !matches!(origin, Origin::Server) {
            request.headers_mut().remove(FORWARDED);
        }
        let target = Target::of(&request);
        let admitted = match origin {
            Origin::Network => {
                if let Some(source) = request.extensions().get::<Remote>().map(|remote| Source(remote.address.ip().to_canonical())) {
                    request.extensions_mut().insert(source);
                }
                self.admit_network(&target, &mut request).await
            }
            Origin::RootSocket => self.admit_root(&target, &mut request).await,
            Origin::TaskSocket => self.admit_task(&target, &mut request).await,
            Origin::Node(node) => self.admit_node(&target, node, is_of_root, &mut request).await,
            Origin::Server => self.admit_server(&mut request).await,
        };
        let principal = match admitted {
            Ok(principal) => principal,
            Err(denial) => return self.response_to(denial, &target),
        };
        self.token_uses.note(pannier_api::token_of(request.headers()));
        // A node trusts the server that forwards a request. For all other routes, the API of a server makes this check.
        if target.served_by() == ServedBy::Node
            && let Some(server) = self.forwarder.role.server()
            && let Err(error) = target.check_owner(&principal, server.store(), read_barrier(server)).await
        {
            return error.into_response();
        }
        let is_first_server = self.forwarder.role.server().is_some() && !matches!(origin, Origin::Server);
        if is_first_server && target.starts_run() && target.awaits_end(request.uri()) {
            return self.start_run_and_wait(principal, request).boxed().await;
        }
        self.serve_admitted(&target, principal, request).await
    }

    /// Serves a request for as long as its caller has the rights.
    pub(crate) fn serve_admitted(
        &self,
        target: &Target,
        principal: Principal,
        mut request: Request<Body>,
    ) -> BoxFuture<'_, Response<Body>> {
        if let Role::Server { server, .. } = &self.forwarder.role
            && let Some(revocation) = Revocation::on_server(server.store(), target, &principal, &request)
        {
            request.extensions_mut().insert(revocation);
        }
        if crate::image_list::is_target(target) && matches!(principal, Principal::Client(_) | Principal::Workload(_)) {
            return crate::image_list::serve(&self.forwarder, principal, request).boxed();
        }
        self.forwarder.serve(principal, request)
    }

    /// The reference is mutable only because a request cannot be shared between threads.
    async fn admit_network(&self, target: &Target, request: &mut Request<Body>) -> Result<Principal, Denial> {
        let protection = self.protection.of_request(request);
        let is_standalone = protection.is_standalone();
        let token = match protection {
            Protection::Tokens | Protection::TokensEverywhere => self.token(target, request.headers()).await,
            // Only tasks have tokens here. Scripts for other clusters send theirs, too.
            Protection::Standalone { limits_tasks: true } => match self.token(target, request.headers()).await {
                token @ Token::Valid(Principal::Workload(_)) => token,
                _ => Token::Missing,
            },
            Protection::Standalone { limits_tasks: false } | Protection::Development | Protection::Off => Token::Missing,
        };
        // A proxy or a tunnel passes a webhook on with its public host name.
        if is_standalone && !target.is_webhook() {
            self.check_browser(request)?;
        }
        // The route is public, because it exists where the operator needs a token, too. Its handler refuses all others.
        if target.is_bootstrap() && is_local(request) && self.check_browser(request).is_ok() {
            let caller = self.local_users.identify(request).await;
            note_user(&caller, request);
            if matches!(caller, LocalCaller::Operator(_)) {
                return Ok(Principal::Loopback(Loopback::User));
            }
        }
        let holder = token.principal();
        if target.allows(&holder) {
            return Ok(holder);
        }
        // An API token is a limit, even an invalid one. A workload's token only adds rights.
        let is_limit = matches!(token, Token::Invalid | Token::Valid(Principal::Token(_) | Principal::Client(_)));
        let mut denial = if !is_standalone && is_local(request) { Denial::ForbiddenLocally } else { Denial::Forbidden };
        if !is_limit && let Some(rights) = protection.without_token(&self.local_users, request) {
            let ConnectionRights { principal, caller } = rights.await;
            if let Some(caller) = &caller {
                note_user(caller, request);
            }
            // The token may allow what amounts to root, and only the servers know that.
            let prefers_token = matches!(token, Token::Unchecked) && principal.is_other_user();
            if target.allows(&principal) && !prefers_token {
                if !is_standalone && is_local(request) {
                    self.check_browser(request)?;
                }
                return Ok(principal);
            }
            if let Some(caller) = caller
                && target.allows(&Principal::Loopback(protection.rights_of_operator()))
            {
                denial = Denial::NoOperator(caller);
            }
        }
        if self.forwarder.role.server().is_some() {
            let anonymous = self.anonymous(request).filter(|anonymous| target.allows(anonymous)).ok_or(denial)?;
            if is_local(request) {
                self.check_browser(request)?;
            }
            return Ok(anonymous);
        }
        // Where the operator needs no token, a node asks the servers only for other callers and for the requests that it forwards.
        let may_use_token =
            is_for_servers(target) || self.protection == Protection::TokensEverywhere || matches!(denial, Denial::NoOperator(_));
        if may_use_token { self.admit_by_servers(target, request, denial).await } else { Err(denial) }
    }

    /// A token limits a request over root's socket, as it does over loopback.
    async fn admit_root(&self, target: &Target, request: &mut Request<Body>) -> Result<Principal, Denial> {
        let token = if self.protection.checks_tokens() { self.token(target, request.headers()).await } else { Token::Missing };
        match token {
            Token::Missing => {
                // The servers limit what root on a node may read.
                request.headers_mut().insert(OF_ROOT, HeaderValue::from_static("1"));
                Ok(Principal::Root)
            }
            Token::Unchecked => self.admit_by_servers(target, request, Denial::Forbidden).await,
            Token::Valid(_) | Token::Invalid => Some(token.principal()).filter(|holder| target.allows(holder)).ok_or(Denial::Forbidden),
        }
    }

    async fn admit_task(&self, target: &Target, request: &mut Request<Body>) -> Result<Principal, Denial> {
        if pannier_api::token_of(request.headers()).is_none_or(str::is_empty) {
            return Err(Denial::MissingToken);
        }
        let token = self.token(target, request.headers()).await;
        match token {
            Token::Missing | Token::Invalid => Err(Denial::InvalidToken),
            Token::Unchecked => self.admit_by_servers(target, request, Denial::Forbidden).await,
            Token::Valid(holder) if target.allows(&holder) => Ok(holder),
            Token::Valid(_) if self.protection == Protection::Off => Ok(Principal::Unrestricted),
            Token::Valid(_) => Err(Denial::Forbidden),
        }
    }

    async fn admit_node(&self, target: &Target, node: NodeId, is_of_root: bool, request: &mut Request<Body>) -> Result<Principal, Denial> {
        if self.protection == Protection::Off {
            return Ok(Principal::Unrestricted);
        }
        let holder = self.token(target, request.headers()).await.principal();
        if target.allows(&holder) {
            return Ok(holder);
        }
        let member = self.forwarder.role.server().map(|server| authentication::node(&server.store().load(), node, is_of_root));
        member.into_iter().chain(self.anonymous(request)).find(|principal| target.allows(principal)).ok_or(Denial::Forbidden)
    }

    /// The caller of a request that another server has admitted and forwarded.
    async fn admit_server(&self, request: &mut Request<Body>) -> Result<Principal, Denial> {
        let (caller, server) = ForwardedCaller::read(request.headers()).zip(self.forwarder.role.server()).ok_or(Denial::Forbidden)?;
        if let Some(address) = caller.source {
            request.extensions_mut().insert(Source(address));
        }
        if let Some(name) = &caller.local_user {
            request.extensions_mut().insert(Arc::new(Actor::local_user(name.clone())));
        }
        let token = pannier_api::token_of(request.headers());
        if let Some(principal) = caller.principal(&server.store().load(), token) {
            return Ok(principal);
        }
        // The other server knows the token, so the state of this one may be older.
        read_barrier(server).await.map_err(|_| Denial::Response(Box::new(no_leader())))?;
        caller.principal(&server.store().load(), token).ok_or(Denial::Forbidden)
    }

    /// On an agent without a server. The servers authorize the requests that it forwards. For the others, it asks them.
    async fn admit_by_servers(&self, target: &Target, request: &mut Request<Body>, denial: Denial) -> Result<Principal, Denial> {
        if is_for_servers(target) || target.route.is_none() || target.allows(&Principal::Anonymous) {
            return Ok(Principal::Anonymous);
        }
        let Role::Client { link } = &self.forwarder.role else { return Err(denial) };
        let question = Question::about(request);
        let Some(verdict) = remote_check::ask(link, &question, request.headers()).boxed().await else {
            // Nobody knows whether a capability is missing. The status stays 403, so that root's commands try the socket.
            let mut response = self.response_to(denial, target);
            response.headers_mut().remove(MISSING_CAPABILITY_HEADER);
            return Err(Denial::Response(Box::new(response)));
        };
        if let Verdict::NotFound(message) = verdict {
            return Err(Denial::Response(Box::new(text(StatusCode::NOT_FOUND, message))));
        }
        let principal = verdict.principal(target).filter(|principal| target.allows(principal)).ok_or(denial)?;
        if pannier_api::token_of(request.headers()).is_none() && is_local(request) {
            self.check_browser(request)?;
        }
        if let Some(revocation) = Revocation::on_node(link, target, question, request.headers(), verdict) {
            request.extensions_mut().insert(revocation);
        }
        Ok(principal)
    }

    async fn token(&self, target: &Target, headers: &HeaderMap) -> Token {
        let Some(token) = pannier_api::token_of(headers) else { return Token::Missing };
        let Some(server) = self.forwarder.role.server() else { return Token::Unchecked };
        let find = || authentication::token(&server.store().load(), token, Timestamp::now());
        let mut holder = find();
        if !target.allows(holder.as_ref().unwrap_or(&Principal::Anonymous)) && !self.protection.is_standalone() {
            // The token, or the policy that allows the request, may have been written a moment ago.
            authentication::catch_up(server).boxed().await;
            holder = find();
        }
        holder.map_or(Token::Invalid, Token::Valid)
    }

    /// The policy `anonymous`, for a request without a token. Pages of other sites must not make a browser change something with it.
    pub(crate) fn anonymous(&self, request: &Request<Body>) -> Option<Principal> {
        if pannier_api::token_of(request.headers()).is_some() || is_of_another_site(request) {
            return None;
        }
        pannier_server::rights::of_anonymous(&self.forwarder.role.server()?.store().load())
    }

    fn check_browser(&self, request: &Request<Body>) -> Result<(), Denial> {
        self.browser_guard.rejection(request).map_or(Ok(()), |response| Err(Denial::Response(Box::new(response))))
    }

    fn response_to(&self, denial: Denial, target: &Target) -> Response<Body> {
        match denial {
            Denial::Forbidden => target.denial().into_response(),
            Denial::ForbiddenLocally => {
                let mut response = target.denial().into_response();
                self.name_data_dir(&mut response);
                response
            }
            Denial::NoOperator(caller) => ApiError { message: self.protection.explain_refusal(&caller), ..target.denial() }.into_response(),
            // The texts are Nomad's.
            Denial::MissingToken => text(StatusCode::UNAUTHORIZED, "Unauthorized"),
            Denial::InvalidToken => text(StatusCode::FORBIDDEN, "Forbidden"),
            Denial::Response(response) => *response,
        }
    }
}

impl Token {
    fn principal(&self) -> Principal {
        match self {
            Self::Valid(holder) => holder.clone(),
            Self::Missing | Self::Invalid | Self::Unchecked => Principal::Anonymous,
        }
    }
}

/// Names the user in the audit log, and in what the request stores.
fn note_user(caller: &LocalCaller, request: &mut Request<Body>) {
    let Some(name) = caller.name() else { return };
    let user = Arc::new(Actor::local_user(name.clone()));
    audit::note_local_user(&user);
    request.extensions_mut().insert(user);
}

fn is_for_servers(target: &Target) -> bool {
    matches!(target.served_by(), ServedBy::Server | ServedBy::Leader)
}
