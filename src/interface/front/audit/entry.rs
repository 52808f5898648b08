//! The record of one request, from its arrival to its response.

use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::http::{Method, Request, Response, StatusCode, Uri, header};

use super::body_copy::BodyCopy;
use super::log::Stream;
use super::{Auditor, NOTES, Via};
use crate::authentication;
use crate::protection::is_local;
use pannier_api::audit::{self, JOB_HEADER, Sensitivity};
use pannier_api::call::Source;
use pannier_api::routes::Route;
use pannier_api::{MISSING_CAPABILITY_HEADER, Remote, Target, actors};
use pannier_auth::{Capability, Principal, Secret};
use pannier_model::NodeId;
use pannier_model::actor::{Actor, ActorKind};
use pannier_state::State;
use pannier_util::clock::Timestamp;
use pannier_wire::types::audit::{AuditRecord, AuditResult};

/// A larger response is no token.
const MAX_TOKEN_RESPONSE: usize = 64 << 10;

/// An extension of a page's response: the token of the session that the request has used or begun.
#[derive(Clone)]
pub struct SessionToken {
    pub token: String,
    /// The request was a login or a logout.
    pub is_changed: bool,
}

/// It is also written when it is dropped: a client cannot hide a change by leaving before the response.
pub struct Entry<'a> {
    auditor: &'a Auditor,
    via: Via,
    node: Option<NodeId>,
    method: Method,
    uri: Uri,
    route: Option<&'static Route>,
    sensitivity: Option<Sensitivity>,
    token: Option<String>,
    /// It is looked up at the beginning, because the request may delete its own token.
    holder: Option<Actor>,
    /// The source that has sent the request.
    actor: Option<Arc<Actor>>,
    is_local: bool,
    source: Option<Source>,
    body: Option<BodyCopy>,
    /// The parts that the response has filled in.
    record: AuditRecord,
    job: Option<header::HeaderValue>,
    is_written: bool,
}

impl<'a> Entry<'a> {
    pub fn begin(auditor: &'a Auditor, via: Via, node: Option<NodeId>, request: &mut Request<Body>) -> Self {
        let route = Target::of(request).route;
        let sensitivity = route.and_then(|route| Sensitivity::of(route, request.uri()));
        let token = pannier_api::token_of(request.headers()).filter(|token| !token.is_empty());
        let server = auditor.role.server().filter(|_| sensitivity.is_some());
        let holder = server.zip(token).and_then(|(server, token)| api_token_holder(&server.store().load(), token));
        let token = token.map(str::to_owned);
        let remote = request.extensions().get::<Remote>().map(|remote| Source(remote.address.ip().to_canonical()));
        Self {
            auditor,
            via,
            node,
            method: request.method().clone(),
            uri: request.uri().clone(),
            route,
            sensitivity,
            token,
            holder,
            actor: request.extensions().get().cloned(),
            is_local: is_local(request),
            source: remote.or_else(|| request.extensions().get().copied()),
            body: route.is_some_and(audit::names_object_in_body).then(|| BodyCopy::of(request.body_mut())),
            record: AuditRecord::default(),
            job: None,
            is_written: false,
        }
    }

    /// Takes the result from the response.
    pub async fn complete(&mut self, mut response: Response<Body>) -> Response<Body> {
        let status = response.status();
        self.record.status = status.as_u16();
        self.record.result = match status {
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => AuditResult::Denied,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => AuditResult::Unknown,
            _ if status.is_client_error() || status.is_server_error() => AuditResult::Failed,
            _ => AuditResult::Ok,
        };
        self.job = response.headers_mut().remove(JOB_HEADER);
        if let Some(missing) = response.headers().get(MISSING_CAPABILITY_HEADER) {
            self.record.missing_capability = String::from_utf8_lossy(missing.as_bytes()).into_owned();
        }
        if let Some(session) = response.extensions_mut().remove::<SessionToken>() {
            self.token = Some(session.token);
            self.sensitivity = session.is_changed.then_some(Sensitivity::Read);
        }
        if let Some(body) = self.body.as_ref().filter(|_| self.record.result == AuditResult::Denied) {
            body.read_rest().await;
        }
        let is_small = response.body().size_hint().exact().is_some_and(|size| size <= MAX_TOKEN_RESPONSE as u64);
        if status.is_success() && is_small && self.route.is_some_and(audit::issues_token) {
            let (head, body) = response.into_parts();
            let Ok(body) = axum::body::to_bytes(body, MAX_TOKEN_RESPONSE).await else {
                return crate::response::text(StatusCode::BAD_GATEWAY, "the leader's response broke off");
            };
            audit::describe_issued_token(&mut self.record, &body);
            return Response::from_parts(head, body.into());
        }
        response
    }

    /// Returns whether the request has a record.
    pub fn write(&mut self) -> bool {
        if std::mem::replace(&mut self.is_written, true) {
            return false;
        }
        let (principal, is_recorded) = NOTES.try_with(|notes| (notes.principal.take(), notes.is_recorded.get())).unwrap_or_default();
        if is_recorded && (self.route.is_some() || self.sensitivity.is_none()) {
            return true;
        }
        let Some(stream) = self.stream(principal.as_ref().is_some_and(|principal| *principal != Principal::Anonymous)) else {
            return false;
        };
        let state = self.auditor.role.server().map(|server| server.store().load()).unwrap_or_default();
        let mut record = std::mem::take(&mut self.record);
        audit::describe(&mut record, &self.method, &self.uri, &state);
        match (&self.job, &self.body) {
            (Some(job), _) => audit::describe_job(&mut record, job),
            (None, Some(body)) => audit::describe_body(&mut record, &body.bytes()),
            (None, None) => {}
        }
        // What a page does as the agent says nothing about its viewer.
        record.caller = (&self.caller(&state, principal.filter(|_| self.route.is_some()).as_ref())).into();
        self.via.name().clone_into(&mut record.via);
        record.source = self.source.map(|source| source.0.to_string()).unwrap_or_default();
        record.node = self.node.map(|node| actors::node_name(&state, node).to_string()).unwrap_or_default();
        self.auditor.write(stream, record, self.token.take());
        true
    }

    /// Whatever a caller without rights can cause goes to the file of denied requests, and so does a change that was refused.
    /// `None` if the request is not recorded.
    fn stream(&self, is_admitted: bool) -> Option<Stream> {
        let result = self.record.result;
        let has_shown_rights = is_admitted && self.route.is_some_and(|route| route.capability != Capability::Public);
        match self.sensitivity {
            _ if result == AuditResult::Denied => Some(Stream::Denied),
            None => None,
            // The failures of callers without any rights, and changes that are refused with a 4xx, go with the denied requests.
            Some(_) if result != AuditResult::Ok && !has_shown_rights => Some(Stream::Denied),
            Some(Sensitivity::Change) if (400..500).contains(&self.record.status) => Some(Stream::Denied),
            Some(Sensitivity::Change) => Some(Stream::Changes),
            Some(Sensitivity::Read) => Some(Stream::Reads),
        }
    }

    fn caller(&mut self, state: &State, principal: Option<&Principal>) -> Actor {
        let local_user = NOTES.try_with(|notes| notes.local_user.take()).unwrap_or_default();
        if matches!(principal, Some(Principal::Loopback(_)))
            && let Some(user) = &local_user
        {
            return Actor::clone(user);
        }
        let admitted = self.actor.as_deref().cloned().or_else(|| actors::of_principal(state, principal?));
        let known = admitted.or_else(|| self.holder.take()).or_else(|| holder(state, self.token.as_ref()?));
        known.unwrap_or_else(|| match self.via {
            _ if self.token.is_some() => ActorKind::UnknownToken.into(),
            Via::RootSocket => ActorKind::Root.into(),
            _ if self.is_local => local_user.map_or_else(|| ActorKind::Local.into(), Arc::unwrap_or_clone),
            _ => ActorKind::Anonymous.into(),
        })
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.write();
    }
}

/// The holder of an API token or of a task's identity.
pub fn holder(state: &State, token: &str) -> Option<Actor> {
    api_token_holder(state, token).or_else(|| actors::of_principal(state, &authentication::token(state, token, Timestamp::now())?))
}

fn api_token_holder(state: &State, token: &str) -> Option<Actor> {
    actors::of_token(state, &token.parse::<Secret>().ok()?.digest())
}
