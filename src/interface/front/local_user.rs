//! Identifies a user of this machine for the routes of access control. They admit callers with few rights, and then do more for such a user.

use axum::body::Body;
use axum::http::Request;

use crate::browser_guard::BrowserGuard;
use crate::callers::is_of_task;
use crate::protection::is_local;
use pannier_api::Target;
use pannier_auth::{Capability, Loopback, Principal};

/// Replaces `admitted` by the user if the route tells them apart, and the request comes from loopback, but not from a task, a proxy or
/// another site's page.
pub fn identify(
    admitted: Principal,
    target: &Target,
    request: &Request<Body>,
    browser_guard: &BrowserGuard,
) -> impl Future<Output = Principal> + Send + use<> {
    let is_bootstrap = target.route.is_some_and(|route| route.template == "/v1/acl/bootstrap");
    let reads_policies = target.capability() == Capability::PolicyRead && admitted == Principal::Loopback(Loopback::Unverified);
    let may_be_user = (is_bootstrap || reads_policies) && is_local(request) && browser_guard.rejection(request).is_none();
    let is_of_task = may_be_user.then(|| is_of_task(request));
    async move {
        let Some(is_of_task) = is_of_task else { return admitted };
        if is_of_task.await { admitted } else { Principal::Loopback(Loopback::User) }
    }
}
