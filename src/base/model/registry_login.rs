//! The credentials for a registry that the cluster keeps. Each is a variable below `nomad/`, which no task can read.
//!
//! The logins of the job's namespace come before those of the cluster, and within each, the longest matching path comes first. An image
//! whose name begins with `${...}` counts for every registry.

use serde::{Deserialize, Serialize};

use crate::{Task, Text};

/// The beginning of the paths of the logins of one namespace.
pub const OF_NAMESPACE: &str = "nomad/registries/";

/// The same for the logins of all namespaces. They are in [`CLUSTER_NAMESPACE`].
pub const OF_CLUSTER: &str = "nomad/cluster-registries/";
pub const CLUSTER_NAMESPACE: &str = "default";

/// The items of the variable.
pub const USERNAME: &str = "username";
pub const PASSWORD: &str = "password";

#[derive(Clone, Serialize, Deserialize)]
pub struct RegistryLogin {
    pub username: String,
    pub password: String,
}

/// A node's request for the logins that apply to an image.
#[derive(Serialize, Deserialize)]
pub struct LoginsRequest {
    pub namespace: Text,
    pub registry: Text,
    pub repository: Text,
}

/// A path cannot have the colon before a port.
pub fn path(prefix: &str, registry: &str) -> String {
    format!("{prefix}{}", registry.to_ascii_lowercase().replace(':', "~"))
}

/// The paths of the logins that apply to a repository, from the most specific one to that of the whole registry.
fn paths(prefix: &str, registry: &str, repository: &str) -> Vec<String> {
    let mut scope = registry.to_owned();
    let mut paths = vec![path(prefix, &scope)];
    for part in repository.split_terminator('/') {
        scope = format!("{scope}/{part}");
        paths.push(path(prefix, &scope));
    }
    paths.reverse();
    paths
}

/// The paths of the logins for a repository, in the order in which they are tried. `stored` has the path and the modify index of each
/// login of the namespace and of the cluster.
///
/// A token often serves more than the path that it was stored for, so the newest login for another path comes last. Older ones are left
/// out, because registries lock out a client after many refusals.
pub fn search_order(registry: &str, repository: &str, stored: &[(String, u64)]) -> Vec<String> {
    let mut order = paths(OF_NAMESPACE, registry, repository);
    order.extend(paths(OF_CLUSTER, registry, repository));
    for prefix in [OF_NAMESPACE, OF_CLUSTER] {
        let below_host = format!("{}/", path(prefix, registry));
        let others = stored.iter().filter(|(path, _)| path.starts_with(&below_host) && !order.contains(path));
        let newest = others.max_by_key(|(_, index)| *index);
        order.extend(newest.map(|(path, _)| path.clone()));
    }
    order
}

/// The reverse of [`path`].
pub fn registry_in(prefix: &str, path: &str) -> Option<String> {
    Some(path.strip_prefix(prefix)?.replace('~', ":"))
}

/// The registry in the name of an image. Docker Hub has several names, and needs none.
pub fn registry_of_image(name: &str) -> &str {
    let name = name.split_once("://").map_or(name, |(_, rest)| rest);
    match name.split_once('/').map(|(first, _)| first).filter(|first| is_host(first)) {
        None | Some("index.docker.io" | "registry-1.docker.io" | "registry.hub.docker.com") => "docker.io",
        Some(host) => host,
    }
}

/// The name of an image without its registry, tag and digest.
pub fn repository_of_image(name: &str) -> String {
    let name = name.split_once("://").map_or(name, |(_, rest)| rest);
    let tagged = match name.split_once('/') {
        Some((first, rest)) if is_host(first) => rest,
        _ => name,
    };
    let repository = tagged.split([':', '@']).next().unwrap_or(tagged);
    let is_official = registry_of_image(name) == "docker.io" && !repository.contains('/');
    if is_official { format!("library/{repository}") } else { repository.to_owned() }
}

/// Whether the first part of an image's name is a registry.
pub fn is_host(part: &str) -> bool {
    part.contains(['.', ':']) || part == "localhost"
}

impl Task {
    /// Whether the task's image can come from this registry. Only the node resolves `${...}`, so it stands for any text.
    pub fn may_pull_from(&self, registry: &str) -> bool {
        let image = self.config.text("image").to_ascii_lowercase();
        if image.is_empty() || !matches!(&*self.driver, "docker" | "podman") {
            return false;
        }
        let registry = registry.to_ascii_lowercase();
        let name = image.split_once("://").map_or(image.as_str(), |(_, rest)| rest);
        let first_part = name.split('/').next().unwrap_or(name);
        match first_part.split_once("${") {
            Some((known, _)) => registry == "docker.io" || registry.starts_with(known),
            None => registry == first_part || registry == registry_of_image(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_login_for_another_path_of_the_host_comes_last() {
        let stored = [("a.io/old", 1), ("a.io/new", 2), ("a.io/app", 3), ("a.io.test/app", 4)];
        let order = search_order("a.io", "app", &stored.map(|(scope, index)| (path(OF_NAMESPACE, scope), index)));
        assert_eq!(order[3..], [path(OF_CLUSTER, "a.io"), path(OF_NAMESPACE, "a.io/new")]);
    }

    #[test]
    fn the_longest_path_comes_first() {
        for (image, expected) in [
            ("https://lab:5000/team/app:1", ["lab~5000/team/app", "lab~5000/team", "lab~5000"]),
            ("team/app@sha256:00", ["docker.io/team/app", "docker.io/team", "docker.io"]),
            ("redis:7", ["docker.io/library/redis", "docker.io/library", "docker.io"]),
        ] {
            assert_eq!(paths("", registry_of_image(image), &repository_of_image(image)), expected);
        }
        assert_eq!(paths("", "ghcr.io", ""), ["ghcr.io"]);
    }
}
