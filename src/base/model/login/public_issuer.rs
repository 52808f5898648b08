//! The issuers that sign a token for each of their customers, with any audience.

/// Only the `customer_claims` tell its customers apart. Anybody can give the others the same value: the name of a
/// branch, a workflow that is called, or the user who has triggered a pipeline.
#[derive(Debug, PartialEq, Eq)]
pub struct PublicIssuer {
    pub host: &'static str,
    /// The best one is first.
    pub customer_claims: &'static [&'static str],
}

const ALL: [PublicIssuer; 5] = [
    PublicIssuer {
        host: "token.actions.githubusercontent.com",
        customer_claims: &[
            "repository_id",
            "repository",
            "repository_owner_id",
            "repository_owner",
            "enterprise_id",
            "enterprise",
            "workflow_ref",
            "sub",
        ],
    },
    PublicIssuer {
        host: "gitlab.com",
        customer_claims: &[
            "project_id",
            "project_path",
            "namespace_id",
            "namespace_path",
            "job_project_id",
            "job_project_path",
            "job_namespace_id",
            "job_namespace_path",
            "email",
            "nickname",
            "preferred_username",
            "groups",
            "groups_direct",
            "https://gitlab.org/claims/groups/owner",
            "https://gitlab.org/claims/groups/maintainer",
            "https://gitlab.org/claims/groups/developer",
            "sub",
        ],
    },
    PublicIssuer { host: "accounts.google.com", customer_claims: &["hd", "email", "sub"] },
    PublicIssuer {
        host: "app.terraform.io",
        customer_claims: &[
            "terraform_organization_id",
            "terraform_organization_name",
            "terraform_project_id",
            "terraform_workspace_id",
            "terraform_full_workspace",
            "sub",
        ],
    },
    PublicIssuer { host: "agent.buildkite.com", customer_claims: &["organization_id", "organization_slug", "pipeline_id", "sub"] },
];

impl PublicIssuer {
    /// The issuer with this name. One with a path, such as that of an enterprise at GitHub, has a single customer.
    pub fn named(issuer: &str) -> Option<&'static Self> {
        let host = issuer.strip_prefix("https://").unwrap_or(issuer).trim_end_matches('/');
        ALL.iter().find(|known| known.host.eq_ignore_ascii_case(host))
    }

    /// Whether `claim`, a name or a JSON pointer, names a customer.
    pub fn is_customer_claim(&self, claim: &str) -> bool {
        self.customer_claims.contains(&claim.strip_prefix('/').unwrap_or(claim))
    }
}
