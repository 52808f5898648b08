//! The table that says whether `POST /v1/acl/bootstrap` may still be used. It has at most one row.

use super::Object;
use pannier_model::acl::AclBootstrap;

impl Object for AclBootstrap {
    type Key = ();

    const NOUN: &str = "ACL bootstrap";
    const SINCE: u32 = 6;
    /// The restore of a backup must not open it again.
    const IN_BACKUPS: bool = false;

    fn key(&self) {}

    #[cfg(test)]
    fn sample() -> Self {
        Self { is_open: true, ..Self::default() }
    }
}
