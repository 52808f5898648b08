//! ACL policies. A text is refused with a message, or gives rights that can be asked and explained.

use pannier::auth::policy::{Policy, Rights};
use pannier::auth::{Capability, Resource};
use pannier::model::JobKey;

pub fn run(text: &str) {
    match Policy::parse(text, "policy.hcl") {
        Ok(policy) => {
            let mut rights = Rights::default();
            rights.add(&"policy".into(), &policy);
            let job = JobKey::new("default", "shöp/periodic-1");
            let variables = Resource::Variable { namespace: "default", path: "kv/*" };
            for resource in [Resource::Cluster, Resource::Any, Resource::Job(&job), variables] {
                for capability in Capability::ALL.iter().copied() {
                    assert_eq!(rights.explain(capability, resource).is_allowed, rights.allows(capability, resource));
                }
                assert!(!rights.allows(Capability::IssueCredentials, resource), "a policy gives the rights of a management token");
            }
        }
        Err(error) => assert!(!error.to_string().is_empty(), "refused without a reason"),
    }
}
