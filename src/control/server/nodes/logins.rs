//! Decides which logins for registries a node may receive.

use pannier_model::{Allocation, NodeId};
use pannier_state::State;

/// Whether the node runs a task of the namespace with an image from this registry, or downloads that image ahead of the task.
pub(super) fn is_needed(state: &State, node: NodeId, namespace: &str, registry: &str) -> bool {
    let pulls = |allocation: &Allocation| {
        let group = state.specification(&allocation.job).and_then(|job| job.group(&allocation.group));
        group.is_some_and(|group| group.tasks.iter().any(|task| task.may_pull_from(registry)))
    };
    state.workloads_on_node(node).any(|allocation| *allocation.job.key.namespace == *namespace && pulls(&allocation))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_model::{ConfigValue, JobType, fixtures};
    use pannier_util::clock::Timestamp;

    #[test]
    fn a_node_gets_only_the_logins_for_its_own_images() {
        for (image, registry, expected) in [
            ("a.example/shop:1", "a.example", true),
            ("a.example/shop:1", "b.example", false),
            ("a.example/shop:1", "docker.io", false),
            ("https://A.example:5000/shop", "A.example:5000", true),
            ("team/shop", "docker.io", true),
            ("index.docker.io/team/shop", "docker.io", true),
            ("a.example/shop:${TAG}", "a.example", true),
            ("a.example/shop:${TAG}", "b.example", false),
            ("shop:${TAG}", "docker.io", true),
            ("shop:${TAG}", "b.example", false),
            ("${meta.registry}/shop", "b.example", true),
        ] {
            let mut state = State::default();
            state.add_node(1, Timestamp(1));
            let mut job = fixtures::job("shop", JobType::Service, 1);
            job.groups[0].tasks[0].driver = "docker".into();
            job.groups[0].tasks[0].config = ConfigValue::Map([("image".to_owned(), ConfigValue::String(image.to_owned()))].into());
            let job = state.register(job, Timestamp(1));
            state.execute(fixtures::placing(&job, NodeId(1), 0, 1, 100));
            assert_eq!(is_needed(&state, NodeId(1), "default", registry), expected, "{image} from {registry}");
            assert!(!is_needed(&state, NodeId(1), "other", registry));
            assert!(!is_needed(&state, NodeId(2), "default", registry));
        }
    }
}
