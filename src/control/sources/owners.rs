//! The requests of a sync. They go to the API, so they get its checks, its authorization and its audit records.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::Failure;
use pannier_auth::Principal;
use pannier_gitops::apply::{self, Plan, Written};
use pannier_gitops::directory::Directory;
use pannier_gitops::plan::Step;
use pannier_model::actor::{Actor, ActorKind};
use pannier_model::source::Source;
use pannier_model::{Text, VolumeId};

pub type ApiResult<'a, T> = BoxFuture<'a, Result<T, apply::Failure>>;

/// Each request has the rights that the source's owner has at that moment. It fails on a server that no longer leads.
pub trait Owners: Send + Sync {
    /// The owner, if it could still create the source.
    fn principal(&self, source: &Source) -> Result<Principal, Failure>;

    fn plan<'a>(&'a self, caller: &'a Caller<'a>, directory: &'a Directory) -> ApiResult<'a, Plan>;

    fn write<'a>(&'a self, caller: &'a Caller<'a>, directory: &'a Directory, step: &'a Step) -> ApiResult<'a, Written>;

    /// Writes a job without claiming its hosts and ports. Returns the step that then gives it these.
    fn write_parked<'a>(&'a self, caller: &'a Caller<'a>, directory: &'a Directory, step: &'a Step) -> ApiResult<'a, Step>;

    /// The status of the failure is [`WAITS_FOR_TURN`] if the release has to wait for another one.
    fn release<'a>(&'a self, caller: &'a Caller<'a>, order: &'a ReleaseOrder<'a>) -> ApiResult<'a, Released>;

    /// Stops a job in the source's namespace.
    fn prune<'a>(&'a self, caller: &'a Caller<'a>, job: &'a str) -> ApiResult<'a, ()>;

    /// Deletes a part of a preview. This alone has the rights of the cluster, because the owner may have lost its own.
    fn purge<'a>(&'a self, caller: &'a Caller<'a>, part: &'a PreviewPart) -> ApiResult<'a, ()>;
}

/// The HTTP status `Locked`.
pub const WAITS_FOR_TURN: u16 = 423;

pub struct Caller<'a> {
    pub source: &'a Source,
    /// The submitter of what is written.
    pub actor: Arc<Actor>,
}

pub struct ReleaseOrder<'a> {
    pub directory: &'a Directory,
    /// All steps of one Compose project.
    pub steps: &'a [Step],
    pub commit: &'a Text,
    pub routes: Routes,
    /// Unchanged services do not try again after a failure.
    pub keeps_failed: bool,
    /// A failure restores the previous release.
    pub goes_back: bool,
    pub switches_volumes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routes {
    Claimed,
    Parked,
}

pub struct Released {
    /// The release that was created, or that is still open.
    pub number: Option<u64>,
    /// The id and the `job_modify_index` of each job that was written.
    pub jobs: Vec<(Text, u64)>,
    /// The index of the state after the request.
    pub index: u64,
}

/// It is in the namespace of the preview's source.
pub enum PreviewPart {
    Job(Text),
    Volume(VolumeId),
    /// The id of the files that one of its containers has left.
    Copy(String),
    Variable(Text),
}

impl<'a> Caller<'a> {
    pub(crate) fn new(source: &'a Source, commit: &Text) -> Self {
        let accessor = source.creator.as_ref().and_then(|creator| creator.accessor);
        let actor = Actor { name: source.name.clone(), accessor, commit: Some(commit.clone()), ..ActorKind::Source.into() };
        Self { source, actor: Arc::new(actor) }
    }
}
