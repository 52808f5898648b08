//! Networks of allocations, with real namespaces, connections and firewall rules.

#![allow(clippy::unwrap_used)] // A panic fails the test.

mod changes;
mod cluster;
mod cni;
mod connections;
mod guests;
mod machine;
mod names;
mod nft_builds;
mod proxies;
mod recovery;
mod rejections;
mod routing;
mod wildcards;
