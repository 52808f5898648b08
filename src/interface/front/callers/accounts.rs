//! Looks up the user of a connection. That is done for each request, so a change of the group takes effect at once.

use axum::body::Body;
use axum::http::Request;
use nix::unistd::geteuid;
use tokio::sync::Semaphore;

use pannier_api::{Caller, Remote};
use pannier_model::Text;
use pannier_runtime::user;
use pannier_util::operator_group::OPERATOR_GROUP;

/// Limit of concurrent look-ups. Each occupies a thread, and may wait for a directory service.
static LOOK_UPS: Semaphore = Semaphore::const_new(4);

/// Who has sent a request over loopback. A user has its name, or its id if it has no entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LocalCaller {
    /// Root, the agent's user, or a member of [`OPERATOR_GROUP`].
    Operator(Text),
    OtherUser(Text),
    /// A task, or anybody who cannot be told from one.
    Task,
}

impl LocalCaller {
    pub(crate) fn name(&self) -> Option<&Text> {
        match self {
            Self::Operator(name) | Self::OtherUser(name) => Some(name),
            Self::Task => None,
        }
    }
}

/// With `trusts_all`, every user is an operator.
pub(crate) fn local_caller(request: &Request<Body>, trusts_all: bool) -> impl Future<Output = LocalCaller> + Send + use<> {
    let caller = request.extensions().get::<Remote>().map(|remote| remote.caller.clone());
    async move {
        let Some(caller) = caller else { return LocalCaller::Task };
        match caller.await {
            Caller::Task => LocalCaller::Task,
            Caller::Operator => LocalCaller::Operator("root".into()),
            Caller::User(id) => {
                let permit = LOOK_UPS.acquire().await;
                let search = move || {
                    let _permit = permit;
                    look_up(id, trusts_all)
                };
                tokio::task::spawn_blocking(search).await.unwrap_or(LocalCaller::Task)
            }
        }
    }
}

/// A user who cannot be looked up is no member of the group. Blocks.
fn look_up(id: u32, trusts_all: bool) -> LocalCaller {
    let report = |error: &user::UserError| tracing::warn!(%error, "a local user may be refused");
    let account = user::account(&id.to_string()).inspect_err(report).ok().flatten().filter(|account| account.uid == id);
    let name: Text = account.as_ref().map_or_else(|| id.to_string(), |account| account.name.clone()).into();
    let is_member = |account| user::is_member(&account, OPERATOR_GROUP).inspect_err(report).unwrap_or(false);
    if trusts_all || id == geteuid().as_raw() || account.is_some_and(is_member) {
        LocalCaller::Operator(name)
    } else {
        LocalCaller::OtherUser(name)
    }
}
