//! The requests that servers accept only from other members, over mTLS. They are no part of the API.

use pannier_api::matching;
use pannier_model::security::Role;

pub const RECORD_LOGOUT: &str = "/internal/web-logout";
pub const AUTHORIZE: &str = "/internal/authorize";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InternalRoute {
    /// The leader stores the end of a web session.
    RecordLogout,
    /// A server tells a node whether a request is allowed.
    Authorize,
}

/// Each path with the members that may use it.
const ROUTES: [(&str, Role, InternalRoute); 2] =
    [(RECORD_LOGOUT, Role::Server, InternalRoute::RecordLogout), (AUTHORIZE, Role::Client, InternalRoute::Authorize)];

impl InternalRoute {
    pub fn of(sender: Role, path: &str) -> Option<Self> {
        ROUTES.into_iter().find(|(template, role, _)| *role == sender && matching::matches(template, path)).map(|(_, _, route)| route)
    }
}
