//! The servers that are asked for an image: mirrors and the registry itself.

use super::RegistryConfig;
use crate::reference::DOCKER_HUB;
use pannier_download::is_loopback;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// With the port. Settings and credentials are found by it.
    pub host: String,
    /// The URL of the API, which ends with `/v2`.
    pub api: String,
    /// What precedes the names of repositories, such as the project of a cache in Harbor. Empty, or ends with a slash.
    pub prefix: String,
    pub is_mirror: bool,
}

impl Endpoint {
    pub fn of_registry(config: &RegistryConfig, registry: &str) -> Self {
        Self { is_mirror: false, ..Self::of_mirror(config, registry) }
    }

    /// `address`: `host:port` as in names of images, or a URL as in Docker's and containerd's configuration. Its path precedes `/v2`,
    /// unless it contains that.
    pub fn of_mirror(config: &RegistryConfig, address: &str) -> Self {
        let (scheme, rest) = address.trim().split_once("://").map_or((None, address.trim()), |(scheme, rest)| (Some(scheme), rest));
        let rest = format!("{}/", rest.trim_end_matches('/'));
        let (root, prefix) = rest.split_once("/v2/").unwrap_or((rest.trim_end_matches('/'), ""));
        let host = root.split('/').next().unwrap_or(root);
        let configured = config.options(host).and_then(|options| options.plain_http.or(options.ca.as_ref().map(|_| false)));
        let scheme = scheme.unwrap_or(if configured.unwrap_or_else(|| is_loopback(host)) { "http" } else { "https" });
        // Docker Hub has a separate host for its API.
        let root = if root == DOCKER_HUB { "registry-1.docker.io" } else { root };
        Self { host: host.to_owned(), api: format!("{scheme}://{root}/v2"), prefix: prefix.to_owned(), is_mirror: true }
    }
}

/// The registry that a key in a configuration means. Keys are hosts or URLs, and Docker Hub has several names.
pub fn registry_of(key: &str) -> &str {
    let key = key.split_once("://").map_or(key, |(_, rest)| rest);
    match key.split('/').next().unwrap_or(key) {
        "index.docker.io" | "registry-1.docker.io" | "registry.hub.docker.com" => DOCKER_HUB,
        host => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_are_hosts_or_urls() {
        for (address, host, api, prefix) in [
            ("mirror:5000", "mirror:5000", "https://mirror:5000/v2", ""),
            ("https://mirror.gcr.io", "mirror.gcr.io", "https://mirror.gcr.io/v2", ""),
            ("http://mirror:5000/", "mirror:5000", "http://mirror:5000/v2", ""),
            ("https://localhost:5000/v2/", "localhost:5000", "https://localhost:5000/v2", ""),
            ("https://nexus/repository/hub", "nexus", "https://nexus/repository/hub/v2", ""),
            ("https://harbor/v2/cache", "harbor", "https://harbor/v2", "cache/"),
        ] {
            let endpoint = Endpoint::of_mirror(&RegistryConfig::default(), address);
            assert_eq!((&*endpoint.host, &*endpoint.api, &*endpoint.prefix), (host, api, prefix));
        }
    }
}
