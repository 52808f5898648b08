//! The task drivers and their registry.

pub mod config;
pub mod docker;
pub mod exec;
pub mod isolated;
pub mod java;
mod limits;
pub mod mock;
pub mod qemu;
pub mod raw_exec;
mod reader;
mod resources;
mod scratch;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

pub use self::config::has_reference;
use self::docker::{DockerDriver, DockerOptions, Images};
use self::exec::{ExecDriver, UnisolatedExecDriver};
use self::isolated::IsolationOptions;
use self::java::JavaDriver;
use self::mock::MockDriver;
use self::qemu::{QemuDriver, QemuOptions};
use self::raw_exec::{RawExecDriver, RawExecOptions};
use super::driver::TaskDriver;
use super::shim::plan::Credentials;
use pannier_isolation::Capabilities;

/// Ranges of ids of users or groups.
type Ids = Vec<RangeInclusive<u32>>;

/// Parses ranges of ids, such as `0,1000-1999`.
fn parse_ids(text: String) -> Result<Ids, String> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|range| !range.is_empty())
    };
    let parts = text.split(',').filter(|part| !part.trim().is_empty());
    parts.map(|part| range(part).ok_or_else(|| format!("{part:?} is no range of ids, such as 0-999"))).collect()
}

fn parse_capabilities(names: Vec<String>) -> Result<Capabilities, String> {
    Capabilities::from_names(names).map_err(|error| error.to_string())
}

/// Whether the user or one of its groups is in the operator's lists.
fn is_denied(user: &Credentials, uids: &Ids, gids: &Ids) -> bool {
    let mut groups = user.groups.iter().chain([&user.gid]);
    uids.iter().any(|range| range.contains(&user.uid)) || groups.any(|group| gids.iter().any(|range| range.contains(group)))
}

/// The operator's settings for all drivers.
#[derive(Clone, Debug, Default)]
pub struct DriversConfig {
    pub raw_exec: RawExecOptions,
    pub exec: IsolationOptions,
    pub java: IsolationOptions,
    pub docker: DockerOptions,
    pub qemu: QemuOptions,
    /// `None`: jobs with containers are only checked, as on servers.
    pub images: Option<Arc<Images>>,
    /// Enables the mock driver, for tests and simulations.
    pub mock: bool,
    /// Whether `exec` runs its tasks as `raw_exec` does if the agent is not root. Only a dev agent allows this.
    pub may_skip_isolation: bool,
    /// The speed of one core in MHz, for `cpu_hard_limit`. Zero: unknown.
    pub core_mhz: u64,
}

/// The drivers of a node.
#[derive(Clone, Default)]
pub struct DriverRegistry {
    drivers: BTreeMap<&'static str, Arc<dyn TaskDriver>>,
}

impl DriverRegistry {
    /// Adds a driver under its own name. Replaces a driver with the same name.
    pub fn register(&mut self, driver: Arc<dyn TaskDriver>) {
        self.drivers.insert(driver.name(), driver);
    }

    pub fn retain(&mut self, is_offered: impl Fn(&str) -> bool) {
        self.drivers.retain(|name, _| is_offered(name));
    }

    pub fn get(&self, name: &str) -> Option<&Arc<dyn TaskDriver>> {
        self.drivers.get(name)
    }

    /// Ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<dyn TaskDriver>> {
        self.drivers.values()
    }
}

/// All drivers of this binary. The fingerprints of disabled drivers report that.
pub fn builtin(config: &DriversConfig) -> DriverRegistry {
    let mut registry = DriverRegistry::default();
    let isolation = |options: &IsolationOptions| IsolationOptions { core_mhz: config.core_mhz, ..options.clone() };
    registry.register(Arc::new(RawExecDriver::new(config)));
    if config.may_skip_isolation && config.raw_exec.enabled && !nix::unistd::Uid::effective().is_root() {
        registry.register(Arc::new(UnisolatedExecDriver::new(config)));
    } else {
        registry.register(Arc::new(ExecDriver::new(isolation(&config.exec))));
    }
    registry.register(Arc::new(JavaDriver::new(isolation(&config.java))));
    for driver in DockerDriver::both(&config.docker, config.images.as_ref(), config.core_mhz) {
        registry.register(Arc::new(driver));
    }
    for driver in QemuDriver::both(&config.qemu, config.core_mhz) {
        registry.register(Arc::new(driver));
    }
    if config.mock {
        registry.register(Arc::new(MockDriver));
    }
    registry
}
