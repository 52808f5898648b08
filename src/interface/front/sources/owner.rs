//! A source acts with the rights that its owner has at that moment.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{self, Request};

use super::{Context, Failure};
use crate::audit::{self, Via};
use crate::{Protection, authentication};
use pannier_auth::{Capability, Loopback, Principal, Resource, authorize};
use pannier_gitops::apply::{self, Api, Method};
use pannier_gitops::git::Credentials;
use pannier_model::Text;
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::source::{Source, SourceOwner, SyncStage};
use pannier_util::clock::Timestamp;

/// Sends the requests of one sync to this server's API.
pub(super) struct OwnerApi<'a> {
    context: &'a Context,
    source: &'a Source,
    actor: Arc<Actor>,
    /// The requests have root's rights instead.
    is_of_cluster: bool,
}

fn refusal(source: &Source, problem: &str) -> Failure {
    let message = format!("{problem}; `pannier source update {}` gives the source the rights of another token", source.name);
    Failure::new(SyncStage::Rights, &message)
}

/// The owner, if it could still create the source.
pub(super) fn principal(context: &Context, source: &Source) -> Result<Principal, Failure> {
    let principal = match (&source.owner, context.protection) {
        (SourceOwner::Token(digest), _) => authentication::holder_of(&context.server.store().load(), digest, Timestamp::now())
            .ok_or_else(|| refusal(source, "the token of the source's owner was deleted or has expired"))?,
        (SourceOwner::Root, _) => Principal::Root,
        (SourceOwner::WithoutToken, Protection::Development | Protection::Off) => Principal::Unrestricted,
        (SourceOwner::WithoutToken, Protection::Standalone { limits_tasks: true } | Protection::Tokens) if is_of_unknown_user(source) => {
            return Ok(Principal::Loopback(Loopback::OtherUser));
        }
        (SourceOwner::WithoutToken, Protection::Standalone { .. }) => Principal::Loopback(Loopback::StandaloneUser),
        (SourceOwner::WithoutToken, Protection::Tokens) => Principal::Loopback(Loopback::User),
        (SourceOwner::WithoutToken, Protection::TokensEverywhere) => {
            return Err(refusal(source, "the source was created without a token, and the leader now requires one"));
        }
    };
    if !authorize(&principal, Capability::SourceWrite, Resource::Namespace(&source.namespace)) {
        return Err(refusal(source, &format!("the source's owner no longer has source-write in the namespace {}", source.namespace)));
    }
    Ok(principal)
}

/// Versions before 0.18 let every user of a server's machine create a source, and did not record which one.
fn is_of_unknown_user(source: &Source) -> bool {
    source.creator.as_ref().is_none_or(|creator| creator.name.is_empty())
}

/// Only secrets that the owner may read are sent to the host that the owner has chosen.
pub(super) fn credentials(context: &Context, source: &Source, principal: &Principal) -> Result<Credentials, Failure> {
    let Some(path) = &source.settings.credentials else { return Ok(Credentials::default()) };
    if !authorize(principal, Capability::VariablesRead, Resource::Variable { namespace: &source.namespace, path }) {
        return Err(refusal(source, &format!("the source's owner may no longer read the variable {path}")));
    }
    let failure = |problem: &dyn std::fmt::Display| Failure::new(SyncStage::Rights, &format_args!("the variable {path}: {problem}"));
    let found = context.server.variable_items(&source.namespace, path).map_err(|error| failure(&error))?;
    let (_, items) = found.ok_or_else(|| failure(&"it does not exist; store the credentials with `pannier var put`"))?;
    Credentials::from_items(items.iter().map(|(name, value)| (name.as_str(), value.as_str()))).map_err(|error| failure(&error))
}

impl<'a> OwnerApi<'a> {
    pub(super) fn new(context: &'a Context, source: &'a Source, commit: &Text) -> Self {
        let accessor = source.creator.as_ref().and_then(|creator| creator.accessor);
        let actor = Actor { name: source.name.clone(), accessor, commit: Some(commit.clone()), ..ActorKind::Source.into() };
        Self { context, source, actor: Arc::new(actor), is_of_cluster: false }
    }

    pub(super) fn of_cluster(context: &'a Context, source: &'a Source, commit: &Text) -> Self {
        Self { is_of_cluster: true, ..Self::new(context, source, commit) }
    }

    /// For versions with parked routes. They name no commit, so a later sync does not take them for the applied file.
    pub(super) fn without_commit(&self) -> Self {
        let actor = Arc::new(Actor { commit: None, ..Actor::clone(&self.actor) });
        Self { context: self.context, source: self.source, actor, is_of_cluster: self.is_of_cluster }
    }

    /// The request is never forwarded: a server that no longer leads must not write.
    async fn respond(&self, request: apply::Request) -> Result<Vec<u8>, apply::Failure> {
        let unanswered = |message: String| apply::Failure { status: None, message };
        let principal = if self.is_of_cluster { Ok(Principal::Root) } else { principal(self.context, self.source) };
        let principal = principal.map_err(|failure| unanswered(failure.message))?;
        let method = match request.method {
            Method::Get => http::Method::GET,
            Method::Put => http::Method::PUT,
            Method::Delete => http::Method::DELETE,
        };
        let builder = Request::builder().method(method).uri(request.target).extension(principal.clone()).extension(Arc::clone(&self.actor));
        let request = builder.body(Body::from(request.body)).map_err(|error| unanswered(error.to_string()))?;
        let forwarder = &*self.context.forwarder;
        let response = forwarder.auditor.around(
            Via::Source,
            None,
            request,
            Box::new(move |request| {
                audit::note_admission(&principal);
                Box::pin(forwarder.local(request))
            }),
        );
        let (head, body) = response.await.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.map_err(|error| unanswered(error.to_string()))?;
        if !head.status.is_success() {
            return Err(apply::Failure { status: Some(head.status.as_u16()), message: String::from_utf8_lossy(&body).into_owned() });
        }
        Ok(body.into())
    }
}

impl Api for OwnerApi<'_> {
    fn send(&self, request: apply::Request) -> apply::Response<'_> {
        Box::pin(self.respond(request))
    }
}
