//! The one decision about access: whether a principal may use a capability on a resource.

use crate::capability::{Capability, Level};
use crate::principal::{Loopback, NodeScope, Principal, Workload};
use pannier_model::security::Access;
use pannier_model::{AllocId, JobKey, NodeId, site};

/// The object of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// Every object. Rights that are limited to certain objects do not apply.
    Cluster,
    /// At least one object. Whoever asks this must still decide for each object that it shows or changes.
    Any,
    /// A namespace, with every object in it.
    Namespace(&'a str),
    /// As `Any`, within a namespace.
    AnyIn(&'a str),
    Job(&'a JobKey),
    /// Without its job, a policy must grant the capability for every job.
    Allocation {
        id: AllocId,
        job: Option<&'a JobKey>,
    },
    Node(NodeId),
    NodePool(&'a str),
    HostVolume(&'a str),
    /// The repository of an image.
    Image(&'a str),
    /// A path that ends with `*` stands for all variables that begin like it.
    Variable {
        namespace: &'a str,
        path: &'a str,
    },
}

/// Whether `principal` has `capability` for `resource`. Whatever is not granted here is denied.
#[must_use]
pub fn authorize(principal: &Principal, capability: Capability, resource: Resource<'_>) -> bool {
    if principal.is_other_user() && capability.amounts_to_root() {
        return false;
    }
    capability.level() <= level_of(principal) || has_grant(principal, capability, resource)
}

/// The rights that a principal has for all resources.
fn level_of(principal: &Principal) -> Level {
    match principal {
        Principal::Anonymous
        | Principal::Approved(_)
        | Principal::Client(_)
        | Principal::Node(_)
        | Principal::Loopback(Loopback::Monitoring) => Level::Public,
        Principal::Token(access) => level_of_access(*access),
        Principal::Workload(_) => Level::Discover,
        // The specifications of jobs on other nodes may contain secrets.
        Principal::RootOfNode(_) => Level::List,
        Principal::Loopback(Loopback::Unverified) => Level::Read,
        // A program of such a user can be made to send a request to loopback, so secrets need a token or root's socket.
        Principal::Loopback(Loopback::User | Loopback::OtherUser) => Level::Operate,
        Principal::Loopback(Loopback::StandaloneUser | Loopback::StandaloneOtherUser) => Level::Credentials,
        Principal::Root | Principal::Agent | Principal::Unrestricted => Level::Everything,
    }
}

pub(crate) fn level_of_access(access: Access) -> Level {
    match access {
        Access::Read => Level::Read,
        Access::Submit => Level::Submit,
        Access::Manage => Level::Everything,
    }
}

/// The rights that a principal has above its level.
fn has_grant(principal: &Principal, capability: Capability, resource: Resource<'_>) -> bool {
    match (principal, capability, resource) {
        (Principal::Client(client), _, _) => client.rights.allows(capability, resource),
        (Principal::Approved(approved), _, _) => capability == *approved,
        (Principal::Loopback(Loopback::Monitoring), Capability::MetricsRead | Capability::StatusRead, _) => true,
        (Principal::Workload(workload), Capability::VariablesRead, Resource::Variable { namespace, path })
            if owns_variable(workload, namespace, path) =>
        {
            true
        }
        // The job's policies are the same at every site, so they would let one site read, list or change the variables of all.
        (Principal::Workload(_), _, Resource::Variable { path, .. }) if path.starts_with(site::VARIABLES) => false,
        (Principal::Workload(workload), _, _) => {
            workload.policies.as_ref().is_some_and(|client| client.rights.allows(capability, resource))
        }
        (Principal::Node(scope) | Principal::RootOfNode(scope), Capability::AllocMigrate, Resource::Allocation { id, .. }) => {
            scope.predecessors.contains(&id)
        }
        (Principal::Node(scope) | Principal::RootOfNode(scope), Capability::VolumeMigrate, Resource::HostVolume(id)) => {
            id.parse().is_ok_and(|id| scope.incoming_volumes.contains(&id))
        }
        (Principal::Node(scope) | Principal::RootOfNode(scope), Capability::ImageCopy, Resource::Image(repository)) => {
            scope.images.contains(repository)
        }
        (Principal::Node(scope) | Principal::RootOfNode(scope), Capability::ImageCopy, Resource::AnyIn(namespace)) => {
            scope.jobs.iter().any(|job| *job.namespace == *namespace)
        }
        (Principal::Node(_) | Principal::RootOfNode(_), Capability::LogCopy, _) => true,
        (Principal::RootOfNode(scope), _, _) => capability.level() <= Level::Read && is_on_node(scope, resource),
        _ => false,
    }
}

/// A workload may read the variables of its own job, like templates do. With a `vault` block it may instead read `secret/` in its
/// namespace.
fn owns_variable(workload: &Workload, namespace: &str, path: &str) -> bool {
    if namespace != &*workload.namespace {
        return false;
    }
    if workload.reads_secrets {
        return path.starts_with("secret/");
    }
    let own = ["nomad/jobs", &*workload.job, &*workload.group, &*workload.task];
    (1..=own.len()).any(|depth| own[..depth].join("/") == path)
}

fn is_on_node(scope: &NodeScope, resource: Resource<'_>) -> bool {
    match resource {
        Resource::Node(id) => id == scope.node,
        Resource::Job(key) => scope.jobs.contains(key),
        Resource::Allocation { id, .. } => scope.allocations.contains(&id),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn the_default_principal_has_only_public_rights() {
        assert!(authorize(&Principal::default(), Capability::Public, Resource::Cluster));
        for capability in [Capability::ReadServices, Capability::StatusRead, Capability::ListJobs] {
            assert!(!authorize(&Principal::default(), capability, Resource::Cluster), "{capability:?}");
        }
    }

    #[test]
    fn another_user_lacks_exactly_what_amounts_to_root() {
        let lacking = |user, other| {
            let has = |kind, capability| authorize(&Principal::Loopback(kind), capability, Resource::Cluster);
            let differing = Capability::ALL.iter().filter(|capability| has(user, **capability) != has(other, **capability));
            differing.map(|capability| capability.name()).collect::<Vec<_>>()
        };
        let in_cluster = ["alloc-node-exec", "use-raw-exec", "use-privileged", "use-host-paths", "host-volume-register", "source-write"];
        assert_eq!(lacking(Loopback::User, Loopback::OtherUser), in_cluster);
        let alone = [in_cluster.as_slice(), &["snapshot-restore", "issue-credentials"]].concat();
        assert_eq!(lacking(Loopback::StandaloneUser, Loopback::StandaloneOtherUser), alone);
    }

    #[test]
    fn a_workload_reads_its_own_variables_and_with_vault_the_secrets() {
        let may = |reads_secrets, capability, namespace, path| {
            let workload = Workload {
                namespace: "default".into(),
                job: "web".into(),
                group: "g".into(),
                task: "t".into(),
                reads_secrets,
                policies: None,
            };
            authorize(&Principal::Workload(Arc::new(workload)), capability, Resource::Variable { namespace, path })
        };
        let paths = ["nomad/jobs", "nomad/jobs/web/g/t", "nomad/jobs/db", "nomad/jobs/web/x", "secret/db", "secretive"];
        let readable = |reads_secrets| paths.map(|path| may(reads_secrets, Capability::VariablesRead, "default", path));
        assert_eq!(readable(false), [true, true, false, false, false, false]);
        assert_eq!(readable(true), [false, false, false, false, true, false]);
        assert!(!may(true, Capability::VariablesRead, "other", "secret/db"));
        assert!(!may(false, Capability::VariablesWrite, "default", "nomad/jobs/web"));
    }

    #[test]
    fn a_node_and_its_root_are_limited_to_what_is_placed_on_it() {
        let (own, other) = (JobKey::new("default", "web"), JobKey::new("other", "web"));
        let scope = Arc::new(NodeScope {
            node: NodeId(1),
            jobs: [own.clone()].into(),
            allocations: [AllocId(1)].into(),
            predecessors: [AllocId(2)].into(),
            incoming_volumes: [pannier_model::VolumeId(3)].into(),
            images: ["lab/own".to_owned()].into(),
        });
        let allocation = |id| Resource::Allocation { id: AllocId(id), job: None };
        let principals = [Principal::Node(Arc::clone(&scope)), Principal::RootOfNode(scope)];
        for (capability, resource, expected) in [
            (Capability::ListJobs, Resource::Cluster, [false, true]),
            (Capability::ReadJob, Resource::Job(&own), [false, true]),
            (Capability::ReadJob, allocation(1), [false, true]),
            (Capability::ReadJob, Resource::Node(NodeId(1)), [false, true]),
            (Capability::AllocMigrate, allocation(2), [true, true]),
            (Capability::AllocMigrate, allocation(1), [false, false]),
            (Capability::VolumeMigrate, Resource::HostVolume("00000000-0000-0000-0000-000000000003"), [true, true]),
            (Capability::VolumeMigrate, Resource::HostVolume("00000000-0000-0000-0000-000000000004"), [false, false]),
            (Capability::ImageCopy, Resource::Image("lab/own"), [true, true]),
            (Capability::ImageCopy, Resource::Image("lab/other"), [false, false]),
            (Capability::ImageCopy, Resource::AnyIn("default"), [true, true]),
            (Capability::ImageCopy, Resource::AnyIn("other"), [false, false]),
            (Capability::ImageCopy, Resource::Cluster, [false, false]),
            (Capability::ReadJob, Resource::Job(&other), [false, false]),
            (Capability::ReadJob, allocation(2), [false, false]),
            (Capability::ReadJob, Resource::Node(NodeId(2)), [false, false]),
            (Capability::ReadJob, Resource::Cluster, [false, false]),
            (Capability::SubmitJob, Resource::Job(&own), [false, false]),
        ] {
            let allowed = principals.each_ref().map(|principal| authorize(principal, capability, resource));
            assert_eq!(allowed, expected, "{capability:?} {resource:?}");
        }
    }

    fn client(policy: &str) -> Arc<crate::principal::Client> {
        let rights = crate::policy::Rights::of_policies(&["own".into()], |_| Some(policy.into()));
        Arc::new(crate::principal::Client { rights, is_anonymous: false })
    }

    #[test]
    fn a_limited_principal_has_its_grants_and_no_others() {
        let job = JobKey::new("default", "web");
        let node = Principal::Node(Arc::new(NodeScope {
            node: NodeId(1),
            jobs: [].into(),
            allocations: [].into(),
            predecessors: [].into(),
            incoming_volumes: [].into(),
            images: [].into(),
        }));
        for (principal, granted) in [
            (Principal::Client(client(r#"namespace "default" { policy = "read" }"#)), Capability::ReadJob),
            (Principal::Approved(Capability::ReadLogs), Capability::ReadLogs),
            (Principal::Loopback(Loopback::Monitoring), Capability::MetricsRead),
            (node, Capability::LogCopy),
        ] {
            assert!(authorize(&principal, granted, Resource::Job(&job)), "{granted:?}");
            assert!(!authorize(&principal, Capability::RegisterJob, Resource::Job(&job)), "{granted:?}");
        }
    }

    #[test]
    fn the_policies_of_a_workload_do_not_reach_the_variables_of_sites() {
        let workload = Principal::Workload(Arc::new(Workload {
            namespace: "default".into(),
            job: "web".into(),
            group: "g".into(),
            task: "t".into(),
            reads_secrets: false,
            policies: Some(client(r#"namespace "default" { variables { path "*" { capabilities = ["read"] } } }"#)),
        }));
        let reads = |path| authorize(&workload, Capability::VariablesRead, Resource::Variable { namespace: "default", path });
        assert_eq!([reads("shared/key"), reads("nomad/sites/north")], [true, false]);
    }
}
