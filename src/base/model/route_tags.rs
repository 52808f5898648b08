//! What routes from the tags of Traefik and fabio have in addition to an `ingress` block.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Text;

/// The host of a rule that names none. It matches the hosts that no other namespace has claimed.
pub const ANY_HOST: &str = "*";

/// The path of such a route is a plain prefix: `/api` also matches `/apix`. It may end with a slash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Tagged {
    /// The path must be equal to the request's.
    pub is_exact: bool,
    /// The highest one wins among the routes of a host. 0: by the length of the path.
    pub priority: u32,
    /// The first of these prefixes that the request's path has is removed.
    pub strip: Vec<Text>,
    /// A regular expression for the path, and its replacement. It applies after `strip`.
    pub replace: Option<(Text, Text)>,
    pub audience: Audience,
    /// A disabled route is only listed. Its other fields mean nothing.
    pub disabled: Option<Disabled>,
}

/// The instances that have the tags of a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Audience {
    #[default]
    All,
    Stable,
    Canaries,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Disabled {
    /// Such as `router shop`.
    pub name: Text,
    pub reason: Text,
}

/// What the name of an entry point of Traefik stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryPoint {
    pub listener: Text,
    /// Its HTTP routers use TLS, also without a `tls` tag.
    pub is_tls: bool,
    /// For TCP and UDP routers.
    pub port: Option<u16>,
}

/// The operator's entry points, by their names in lower case.
pub type EntryPoints = BTreeMap<String, EntryPoint>;

impl Audience {
    pub fn includes(self, is_canary: bool) -> bool {
        self == Self::All || is_canary == (self == Self::Canaries)
    }
}

/// Whether a tag is meant for Traefik or fabio.
pub fn is_route_tag(tag: &str) -> bool {
    tag.starts_with("urlprefix-") || tag.get(..8).is_some_and(|start| start.eq_ignore_ascii_case("traefik."))
}
