//! Sums of what each namespace uses, for quotas and fair shares. They are updated together with the rows, and no snapshot contains them.
//!
//! Nothing is counted while no namespace is stored. A namespace without a quota has only the three numbers for fair shares.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::OrdMap;

use crate::{Rejection, State};
use pannier_model::namespace::{DEFAULT, Namespace};
use pannier_model::quota::{ExceededLimit, Quota, QuotaDimension, QuotaExhausted, QuotaResource};
use pannier_model::quota_usage::{QuotaState, QuotaUsage, ShareUsage};
use pannier_model::variable::{SealedItems, Variable, VariableKey};
use pannier_model::{Allocation, EvalId, Evaluation, Job, JobKey, Text};

const VARIABLES: QuotaDimension = QuotaDimension { node_pool: None, resource: QuotaResource::Variables };

#[derive(Clone, Default, PartialEq)]
pub(crate) struct NamespaceUsage {
    share: ShareUsage,
    /// Only if the namespace has a quota.
    quota: Option<QuotaPart>,
}

#[derive(Clone, Default, PartialEq)]
struct QuotaPart {
    used: QuotaUsage,
    /// See [`Evaluation::reserves_quota`].
    reservations: BTreeSet<EvalId>,
}

impl State {
    /// `None` while `default` is the only namespace and is not stored.
    pub fn share_usage(&self, namespace: &str) -> Option<ShareUsage> {
        self.namespace_usage.get(namespace).map(|usage| usage.share)
    }

    pub fn quota_state(&self, quota: &Arc<Quota>) -> QuotaState {
        let namespaces: Vec<Text> = self.namespaces_of_quota(&quota.name).cloned().collect();
        let (mut used, mut reservations) = (QuotaUsage::default(), Vec::new());
        for part in namespaces.iter().filter_map(|name| self.namespace_usage.get(name)?.quota.as_ref()) {
            used.add_times(&part.used, 1);
            reservations.extend(part.reservations.iter().filter_map(|id| self.evaluations.get(id)).cloned());
        }
        let volumes = namespaces.iter().flat_map(|name| self.volumes_with_prefix(name, "")).filter(|volume| !volume.is_deleted());
        used.add(QuotaDimension::total(QuotaResource::HostVolumes), volumes.map(|volume| i128::from(volume.capacity().0) << 20).sum());
        QuotaState { quota: Arc::clone(quota), namespaces, used, reservations }
    }

    /// To be called when namespaces were written or removed. Reads the rows of those that were not counted in this way before.
    pub(crate) fn settle_namespace_usage(&mut self) {
        let mut counted: Vec<(Text, bool)> = self.objects::<Namespace>().map(|row| (row.name.clone(), row.quota.is_some())).collect();
        if !counted.is_empty() && self.namespace(DEFAULT).is_none() {
            counted.push((DEFAULT.into(), false));
        }
        let known = std::mem::take(&mut self.namespace_usage);
        for (name, has_quota) in counted {
            let usage = known.get(&name).filter(|usage| usage.quota.is_some() == has_quota).cloned();
            let usage = usage.unwrap_or_else(|| Arc::new(self.count_namespace(&name, has_quota)));
            self.namespace_usage.insert(name, usage);
        }
    }

    fn count_namespace(&self, name: &Text, has_quota: bool) -> NamespaceUsage {
        let mut usage = NamespaceUsage { share: ShareUsage::default(), quota: has_quota.then(QuotaPart::default) };
        let jobs = self.allocations_by_job.range(JobKey::new(name.clone(), "")..).take_while(|(key, _)| key.namespace == *name);
        for row in jobs.flat_map(|(_, ids)| ids.iter()).filter_map(|id| self.allocations.get(id)).filter(|row| row.is_counted()) {
            usage.add(&self.specifications, row, 1);
        }
        if let Some(part) = &mut usage.quota {
            let variables = self.variables.values().filter(|row| row.key.namespace == *name);
            part.used.add(VARIABLES, variables.map(|row| size(&row.items)).sum());
            let reserving = self.open_evaluations().filter(|row| row.job.namespace == *name && row.reserves_quota());
            part.reservations = reserving.map(|row| row.id).collect();
        }
        usage
    }

    /// To be called when an allocation was inserted, replaced or removed.
    pub(crate) fn count_for_namespace(&mut self, before: Option<&Allocation>, after: Option<&Allocation>) {
        if self.namespace_usage.is_empty() {
            return;
        }
        let [before, after] = [before, after].map(|row| row.filter(|row| row.is_counted()));
        // An update in place can change the node pool of the job.
        if before.map(|row| row.job.modify_index) == after.map(|row| row.job.modify_index) {
            return;
        }
        for (row, times) in [(before, -1), (after, 1)] {
            if let Some(row) = row
                && let Some(usage) = self.namespace_usage.get_mut(&row.job.key.namespace)
            {
                Arc::make_mut(usage).add(&self.specifications, row, times);
            }
        }
    }

    /// To be called when an evaluation was inserted or replaced.
    pub(crate) fn count_reservation(&mut self, before: Option<&Evaluation>, after: &Evaluation) {
        if before.is_some_and(Evaluation::reserves_quota) != after.reserves_quota()
            && let Some(part) = self.quota_part(&after.job.namespace)
        {
            _ = if after.reserves_quota() { part.reservations.insert(after.id) } else { part.reservations.remove(&after.id) };
        }
    }

    /// Replaces or removes a variable.
    pub(crate) fn set_variable(&mut self, key: &VariableKey, row: Option<Arc<Variable>>) {
        let added = row.as_ref().map_or(0, |row| size(&row.items));
        let before = match row {
            Some(row) => self.variables.insert(key.clone(), row),
            None => self.variables.remove(key),
        };
        if let Some(part) = self.quota_part(&key.namespace) {
            part.used.add(VARIABLES, added - before.map_or(0, |row| size(&row.items)));
        }
    }

    /// Rejects items that take more space than the variable has now, if they exceed the quota.
    pub(crate) fn check_variable_quota(&self, key: &VariableKey, items: &SealedItems) -> Result<(), Rejection> {
        let Some(quota) = self.quota_of(&key.namespace) else { return Ok(()) };
        let Some((dimension, limit)) = quota.limits().into_iter().find(|(dimension, _)| *dimension == VARIABLES) else { return Ok(()) };
        let added = size(items) - self.variables.get(key).map_or(0, |row| size(&row.items));
        let needed = self.quota_state(quota).used.of(&dimension) + added;
        if added <= 0 || needed <= limit {
            return Ok(());
        }
        let limits = vec![ExceededLimit::new(dimension, limit, needed, added)];
        let exhausted = QuotaExhausted { quota: quota.name.clone(), instances: 0, limits };
        Err(Rejection::ObjectCheckFailed(format!("{exhausted}; purge other variables, or raise the quota").into()))
    }

    fn quota_part(&mut self, namespace: &str) -> Option<&mut QuotaPart> {
        // Looks first, because `get_mut` copies a part of the map.
        self.namespace_usage.get(namespace)?.quota.as_ref()?;
        Arc::make_mut(self.namespace_usage.get_mut(namespace)?).quota.as_mut()
    }
}

impl NamespaceUsage {
    fn add(&mut self, specifications: &OrdMap<(JobKey, u64), Arc<Job>>, row: &Allocation, times: i128) {
        self.share.add_times(ShareUsage::of(row.requested, &row.devices), times);
        // A specification is kept as long as an allocation refers to it.
        if let Some(part) = &mut self.quota
            && let Some(job) = specifications.get(&(row.job.key.clone(), row.job.modify_index))
            && let Some(group) = job.group(&row.group)
        {
            part.used.add_instances(job, group, row.requested, times);
        }
    }
}

/// The encrypted size, in bytes.
fn size(items: &SealedItems) -> i128 {
    items.bytes.len() as i128
}
