//! The routes that replace, add or retire the boxes of a site.

use crate::routes::routes;
use crate::sites::replacement;

routes! {
    Get "/v1/site/{name}/replacement" IssueCredentials Leader -> ReplacementStatus = replacement::read => "Read what is left of the replacement of a site's node";
    Put "/v1/site/{name}/replacement" IssueCredentials Leader (Optional<ReplacementRequest>) -> ReplacementStatus = replacement::start => "Plan or start to retire a site's node, and to give its volumes to another";
    Delete "/v1/site/{name}/replacement" IssueCredentials Leader -> ReplacementStatus = replacement::cancel => "Cancel the replacement of a site's node";
    Put "/v1/site/{name}/close" IssueCredentials Leader -> ReplacementStatus = replacement::close => "Retire all nodes of a site, and keep its data, backups and settings";
    Put "/v1/site/{name}/node/{id}" IssueCredentials Leader (Optional<SiteNodeRequest>) -> ReplacementStatus = replacement::add => "Let a node that waits for its site's data run with volumes of its own";
}
