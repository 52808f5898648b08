//! A source acts with the rights that its owner has at that moment.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{self, Request};

use super::releases;
use crate::audit::{self, Via};
use crate::{Forwarder, Protection, authentication};
use pannier_auth::{Capability, Loopback, Principal, Resource, authorize};
use pannier_gitops::apply::{self, Api, Method, Plan, Written};
use pannier_gitops::directory::Directory;
use pannier_gitops::plan::Step;
use pannier_model::source::{Source, SourceOwner};
use pannier_server::Server;
use pannier_sources::{ApiResult, Caller, Failure, Owners, PreviewPart, ReleaseOrder, Released};
use pannier_util::clock::Timestamp;
use pannier_util::percent;

/// Sends the requests of sources to this server's API.
pub(super) struct LocalOwners {
    pub forwarder: Arc<Forwarder>,
    pub server: Arc<Server>,
    pub protection: Protection,
}

/// The API for one caller.
struct OwnerApi<'a> {
    owners: &'a LocalOwners,
    caller: &'a Caller<'a>,
    /// The requests have root's rights instead.
    is_of_cluster: bool,
}

impl LocalOwners {
    fn api<'a>(&'a self, caller: &'a Caller<'a>) -> OwnerApi<'a> {
        OwnerApi { owners: self, caller, is_of_cluster: false }
    }
}

impl Owners for LocalOwners {
    fn principal(&self, source: &Source) -> Result<Principal, Failure> {
        let principal = match (&source.owner, self.protection) {
            (SourceOwner::Token(digest), _) => authentication::holder_of(&self.server.store().load(), digest, Timestamp::now())
                .ok_or_else(|| Failure::of_rights(source, "the token of the source's owner was deleted or has expired"))?,
            (SourceOwner::Root, _) => Principal::Root,
            (SourceOwner::WithoutToken, Protection::Development | Protection::Off) => Principal::Unrestricted,
            (SourceOwner::WithoutToken, Protection::Standalone { limits_tasks: true } | Protection::Tokens)
                if is_of_unknown_user(source) =>
            {
                return Ok(Principal::Loopback(Loopback::OtherUser));
            }
            (SourceOwner::WithoutToken, Protection::Standalone { .. }) => Principal::Loopback(Loopback::StandaloneUser),
            (SourceOwner::WithoutToken, Protection::Tokens) => Principal::Loopback(Loopback::User),
            (SourceOwner::WithoutToken, Protection::TokensEverywhere) => {
                return Err(Failure::of_rights(source, "the source was created without a token, and the leader now requires one"));
            }
        };
        if !authorize(&principal, Capability::SourceWrite, Resource::Namespace(&source.namespace)) {
            return Err(Failure::of_rights(
                source,
                &format!("the source's owner no longer has source-write in the namespace {}", source.namespace),
            ));
        }
        Ok(principal)
    }

    fn plan<'a>(&'a self, caller: &'a Caller<'a>, directory: &'a Directory) -> ApiResult<'a, Plan> {
        Box::pin(async move { apply::plan(&self.api(caller), directory, false, None).await })
    }

    fn write<'a>(&'a self, caller: &'a Caller<'a>, directory: &'a Directory, step: &'a Step) -> ApiResult<'a, Written> {
        Box::pin(async move { apply::write(&self.api(caller), directory, step).await })
    }

    fn write_parked<'a>(&'a self, caller: &'a Caller<'a>, directory: &'a Directory, step: &'a Step) -> ApiResult<'a, Step> {
        Box::pin(async move { apply::write_parked(&self.api(caller), directory, step).await })
    }

    fn release<'a>(&'a self, caller: &'a Caller<'a>, order: &'a ReleaseOrder<'a>) -> ApiResult<'a, Released> {
        Box::pin(async move { releases::submit(&self.api(caller), order).await })
    }

    fn prune<'a>(&'a self, caller: &'a Caller<'a>, job: &'a str) -> ApiResult<'a, ()> {
        let target = format!("/v1/job/{}?namespace={}", percent::encode(job), percent::encode(&caller.source.namespace));
        Box::pin(async move { self.api(caller).delete(target).await })
    }

    fn purge<'a>(&'a self, caller: &'a Caller<'a>, part: &'a PreviewPart) -> ApiResult<'a, ()> {
        let namespace = percent::encode(&caller.source.namespace);
        let target = match part {
            PreviewPart::Job(id) => format!("/v1/job/{}?purge=true&namespace={namespace}", percent::encode(id)),
            PreviewPart::Volume(id) => format!("/v1/volume/host/{id}?purge=true&namespace={namespace}"),
            PreviewPart::Copy(id) => format!("/v1/volumes/copy/{id}?namespace={namespace}"),
            PreviewPart::Variable(path) => format!("/v1/var/{}?namespace={namespace}", percent::encode_path(path)),
        };
        Box::pin(async move { OwnerApi { is_of_cluster: true, ..self.api(caller) }.delete(target).await })
    }
}

/// Versions before 0.18 let every user of a server's machine create a source, and did not record which one.
fn is_of_unknown_user(source: &Source) -> bool {
    source.creator.as_ref().is_none_or(|creator| creator.name.is_empty())
}

impl OwnerApi<'_> {
    async fn delete(&self, target: String) -> Result<(), apply::Failure> {
        self.send(apply::Request { method: Method::Delete, target, body: Vec::new() }).await.map(drop)
    }

    /// The request is never forwarded: a server that no longer leads must not write.
    async fn respond(&self, request: apply::Request) -> Result<Vec<u8>, apply::Failure> {
        let unanswered = |message: String| apply::Failure { status: None, message };
        let principal = if self.is_of_cluster { Ok(Principal::Root) } else { self.owners.principal(self.caller.source) };
        let principal = principal.map_err(|failure| unanswered(failure.message))?;
        let method = match request.method {
            Method::Get => http::Method::GET,
            Method::Put => http::Method::PUT,
            Method::Delete => http::Method::DELETE,
        };
        let builder =
            Request::builder().method(method).uri(request.target).extension(principal.clone()).extension(Arc::clone(&self.caller.actor));
        let request = builder.body(Body::from(request.body)).map_err(|error| unanswered(error.to_string()))?;
        let forwarder = &*self.owners.forwarder;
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
