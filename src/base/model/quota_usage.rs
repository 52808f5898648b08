//! What namespaces use. The state keeps these sums, and the scheduler adds its plans to them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use super::plan::Placement;
use super::quota::{ExceededLimit, Quota, QuotaDimension, QuotaExhausted, QuotaResource};
use super::volume_access::AddedCapacity;
use super::{AllocClientStatus, Allocation, AssignedDevice, EvalStatus, Evaluation, Job, ResourceRequest, TaskGroup, Text, fit};

/// Amounts by what was requested. They are wider than any request, so that adding and subtracting are exact. There are no zeros, so that
/// equal usages compare as equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaUsage(BTreeMap<QuotaDimension, i128>);

impl QuotaUsage {
    /// The amount that counts for a limit.
    pub fn of(&self, limit: &QuotaDimension) -> i128 {
        self.0.iter().filter(|(requested, _)| limit.counts(requested)).map(|(_, amount)| amount).sum()
    }

    pub fn add(&mut self, dimension: QuotaDimension, amount: i128) {
        match self.0.entry(dimension) {
            _ if amount == 0 => {}
            Entry::Vacant(entry) => _ = entry.insert(amount),
            Entry::Occupied(entry) if *entry.get() == -amount => _ = entry.remove(),
            Entry::Occupied(mut entry) => *entry.get_mut() += amount,
        }
    }

    /// Adds `other` a number of times, which may be negative.
    pub fn add_times(&mut self, other: &Self, times: i128) {
        other.0.iter().for_each(|(dimension, amount)| self.add(dimension.clone(), amount * times));
    }

    /// Adds `count` instances of a group; subtracts them if it is negative. `requested` includes the compute of whole cores.
    pub fn add_instances(&mut self, job: &Job, group: &TaskGroup, requested: ResourceRequest, count: i128) {
        let mut add = |resource, amount: u64| {
            self.add(QuotaDimension { node_pool: Some(job.node_pool.clone()), resource }, i128::from(amount) * count);
        };
        add(QuotaResource::Cpu, requested.cpu.0);
        add(QuotaResource::Cores, requested.cores.into());
        add(QuotaResource::Memory, requested.memory.0);
        // It counts also while oversubscription is off.
        add(QuotaResource::MemoryMax, group.memory_max().0);
        for device in group.tasks.iter().flat_map(|task| &task.resources.devices) {
            add(QuotaResource::Device(device.name.clone()), device.count.saturating_mul(device.share.0.into()));
        }
    }
}

/// A quota, and what its namespaces use.
#[derive(Clone, Debug)]
pub struct QuotaState {
    pub quota: Arc<Quota>,
    pub namespaces: Vec<Text>,
    pub used: QuotaUsage,
    /// See [`Evaluation::reserves_quota`]. They are not part of `used`.
    pub reservations: Vec<Arc<Evaluation>>,
}

impl QuotaState {
    /// Whether the quota has room for new or enlarged volumes.
    ///
    /// # Errors
    /// The reason, for users.
    pub fn check_volumes(&self, added: AddedCapacity) -> Result<(), String> {
        let dimension = QuotaDimension::total(QuotaResource::HostVolumes);
        let Some((_, limit)) = self.quota.limits().into_iter().find(|(limited, _)| *limited == dimension) else { return Ok(()) };
        if added.is_unlimited {
            return Err(format!("quota {:?} limits host_volumes, so a volume needs a capacity", self.quota.name));
        }
        let added = i128::from(added.total.0) << 20;
        let needed = self.used.of(&dimension) + added;
        if added == 0 || needed <= limit {
            return Ok(());
        }
        let limits = vec![ExceededLimit::new(dimension, limit, needed, added)];
        Err(QuotaExhausted { quota: self.quota.name.clone(), instances: 0, limits }.to_string())
    }
}

/// The amounts by which fair shares compare namespaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareUsage {
    pub cpu: i128,
    pub memory: i128,
    /// In shares of devices of any kind.
    pub devices: i128,
}

impl ShareUsage {
    pub fn of(requested: ResourceRequest, devices: &[AssignedDevice]) -> Self {
        let devices = devices.iter().map(|device| i128::from(device.share.0)).sum();
        Self { cpu: requested.cpu.0.into(), memory: requested.memory.0.into(), devices }
    }

    /// What the instances of a placement take.
    pub fn of_placement(placement: &Placement) -> Self {
        let mut usage = Self::default();
        for run in &placement.runs {
            usage.add_times(Self::of(fit::times(placement.requested, run.count), &run.devices), 1);
        }
        usage
    }

    /// Adds `other` a number of times, which may be negative.
    pub fn add_times(&mut self, other: Self, times: i128) {
        self.cpu += other.cpu * times;
        self.memory += other.memory * times;
        self.devices += other.devices * times;
    }
}

impl Allocation {
    /// Whether it counts for its namespace. One that is being stopped, or whose node is away, does not: its replacement takes its part.
    pub fn is_counted(&self) -> bool {
        !self.is_server_terminal() && matches!(self.client_status, AllocClientStatus::Pending | AllocClientStatus::Running)
    }
}

impl Evaluation {
    /// Whether its instances only wait until old instances of their job have ended. Other jobs must not take their part of the quota
    /// meanwhile, or the update could never finish.
    pub fn reserves_quota(&self) -> bool {
        self.status == EvalStatus::Blocked && self.failed_groups.is_empty()
    }
}
