//! The requests that servers accept only from other members, over mTLS. They are no part of the API.

use pannier_api::matching;
use pannier_model::security::Role;

pub const RECORD_LOGOUT: &str = "/internal/web-logout";
pub const RECORD_TOKEN_USE: &str = "/internal/token-use";
pub const AUTHORIZE: &str = "/internal/authorize";
pub const AUDIT_COPY: &str = "/internal/audit-copy";
pub const AUDIT_SEARCH: &str = "/internal/audit-search";
pub const INGRESS_CONNECTION: &str = "/internal/ingress-connection";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InternalRoute {
    /// The leader stores the end of a web session.
    RecordLogout,
    /// The leader stores that a token was used.
    RecordTokenUse,
    /// A server tells a node whether a request is allowed.
    Authorize,
    /// A server takes a record of a node's audit log.
    AuditCopy,
    /// A server reads its audit log for another one.
    AuditSearch,
    /// A server serves a connection of a node's proxy.
    IngressConnection,
}

/// Each path with the members that may use it.
const ROUTES: [(&str, Role, InternalRoute); 6] = [
    (RECORD_LOGOUT, Role::Server, InternalRoute::RecordLogout),
    (AUTHORIZE, Role::Client, InternalRoute::Authorize),
    (AUDIT_COPY, Role::Client, InternalRoute::AuditCopy),
    (AUDIT_SEARCH, Role::Server, InternalRoute::AuditSearch),
    (RECORD_TOKEN_USE, Role::Server, InternalRoute::RecordTokenUse),
    (INGRESS_CONNECTION, Role::Client, InternalRoute::IngressConnection),
];

impl InternalRoute {
    pub fn of(sender: Role, path: &str) -> Option<Self> {
        ROUTES.into_iter().find(|(template, role, _)| *role == sender && matching::matches(template, path)).map(|(_, _, route)| route)
    }
}
