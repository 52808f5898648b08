//! A backup belongs to its volume. It takes a right to begin, change or end it, and none to mount the volume in one more place.

use pannier_model::Job;
use pannier_model::backup_policy::BackupPolicy;
use pannier_model::group::VolumeRequest;

use super::{Privilege, Use};

/// The stored jobs that describe the volumes, and the submitted jobs, which replace those with the same keys.
pub struct BackupChange<'a> {
    pub stored: Vec<&'a Job>,
    pub submitted: Vec<&'a Job>,
    /// The other stored jobs stop, as in a release.
    pub stops_others: bool,
}

/// A `backup` block in a job.
struct Block<'a> {
    volume: &'a VolumeRequest,
    policy: &'a BackupPolicy,
    place: String,
}

impl<'a> BackupChange<'a> {
    /// The privileges for the backups that begin, change or end. No task sees the variable of a backup, so the others need none.
    pub fn uses(&self) -> Vec<Use> {
        let mut uses = Vec::new();
        for job in &self.submitted {
            let current = self.current(job);
            for Block { volume, policy, place } in blocks(job) {
                let is_untouched = policies(current.as_slice(), volume) == policies(&[job], volume);
                if !is_untouched && policies(&self.stored, volume) != [policy] {
                    uses.push(Use { privilege: Privilege::Variable(policy.variable.to_string()), place });
                }
            }
            for Block { volume, policy, place } in current.into_iter().flat_map(blocks) {
                let keeps_variable = policies(&[job], volume).iter().any(|kept| kept.variable == policy.variable);
                if !keeps_variable && policies(&self.submitted, volume) != [policy] {
                    uses.push(Use { privilege: Privilege::EndBackups { variable: policy.variable.to_string() }, place });
                }
            }
        }
        for Block { volume, policy, place } in self.stopped().flat_map(blocks) {
            if policies(&self.submitted, volume) != [policy] {
                uses.push(Use { privilege: Privilege::EndBackups { variable: policy.variable.to_string() }, place });
            }
        }
        uses
    }

    /// The names of the volumes that the submitted jobs no longer back up.
    pub fn ended(&self) -> impl Iterator<Item = &'a str> {
        let replaced = self.submitted.iter().filter_map(|job| self.current(job)).chain(self.stopped());
        let ended = replaced.flat_map(blocks).filter(|block| policies(&self.submitted, block.volume).is_empty());
        ended.map(|block| &*block.volume.source)
    }

    /// Without any submitted job, the whole project stops, and keeps its volumes and their backups.
    fn stopped(&self) -> impl Iterator<Item = &'a Job> {
        let stops_others = self.stops_others && !self.submitted.is_empty();
        self.stored.iter().copied().filter(move |stored| stops_others && self.submitted.iter().all(|job| job.key != stored.key))
    }

    fn current(&self, job: &Job) -> Option<&'a Job> {
        self.stored.iter().copied().find(|stored| stored.key == job.key)
    }
}

fn blocks(job: &Job) -> Vec<Block<'_>> {
    let mut blocks = Vec::new();
    for group in &job.groups {
        for (label, volume) in &group.volumes {
            if let Some(policy) = volume.backup.as_deref() {
                blocks.push(Block { volume, policy, place: format!("group[{}].volume[{label}].backup", group.name) });
            }
        }
    }
    blocks
}

/// What the jobs say about the backup of a volume, in their order. If they agree, that is one policy.
fn policies<'a>(jobs: &[&'a Job], volume: &VolumeRequest) -> Vec<&'a BackupPolicy> {
    let requests = jobs.iter().flat_map(|job| &job.groups).flat_map(|group| group.volumes.values());
    let same = requests.filter(|other| other.source == volume.source && other.per_alloc == volume.per_alloc);
    let mut policies: Vec<&BackupPolicy> = same.filter_map(|other| other.backup.as_deref()).collect();
    policies.dedup();
    policies
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{VariableSources, parse_hcl};

    const OURS: &str = "backup {\ntarget = \"s3://ours\"\n}";
    const THEIRS: &str = "backup {\ntarget = \"s3://theirs\"\n}";
    const OTHER_VARIABLE: &str = "backup {\ntarget = \"s3://ours\"\nvariable = \"app\"\n}";

    /// A job with one group for each pair of a volume's name and its block.
    fn job(id: &str, volumes: &[(&str, &str)]) -> Job {
        let mut text = format!("job {id:?} {{\n");
        for (index, (source, block)) in volumes.iter().enumerate() {
            let volume = format!("volume \"v\" {{\ntype = \"host\"\nsource = {source:?}\n{block}\n}}");
            text += &format!("group \"g{index}\" {{\n{volume}\ntask \"t\" {{\ndriver = \"docker\"\n}}\n}}\n");
        }
        parse_hcl(&(text + "}"), "job.hcl", &VariableSources::default()).unwrap().job
    }

    fn needs(stored: &[&Job], submitted: &[&Job]) -> Vec<Privilege> {
        let change = BackupChange { stored: stored.to_vec(), submitted: submitted.to_vec(), stops_others: true };
        let mut privileges: Vec<Privilege> = change.uses().into_iter().map(|found| found.privilege).collect();
        privileges.dedup();
        privileges
    }

    fn reads(variable: &str) -> Privilege {
        Privilege::Variable(variable.to_owned())
    }

    fn ends() -> Privilege {
        Privilege::EndBackups { variable: "backup".to_owned() }
    }

    #[test]
    fn mounting_a_volume_in_more_or_fewer_places_needs_no_right() {
        let shop = job("shop", &[("db", OURS)]);
        let nightly = job("nightly", &[("db", OURS)]);
        assert_eq!(needs(&[&shop], &[&shop]), []);
        assert_eq!(needs(&[&shop], &[&job("shop", &[("other", ""), ("db", OURS), ("db", OURS)])]), []);
        assert_eq!(needs(&[&shop], &[&shop, &nightly]), []);
        assert_eq!(needs(&[&shop, &nightly], &[&shop, &job("nightly", &[("other", "")])]), []);
    }

    #[test]
    fn beginning_or_changing_a_backup_needs_its_variable() {
        let shop = job("shop", &[("db", OURS)]);
        assert_eq!(needs(&[], &[&shop]), [reads("backup")]);
        assert_eq!(needs(&[&shop], &[&job("shop", &[("db", THEIRS)])]), [reads("backup")]);
        assert_eq!(needs(&[&shop], &[&job("shop", &[("db", THEIRS), ("db", OURS)])]), [reads("backup")]);
        assert_eq!(needs(&[&shop], &[&job("shop", &[("db", OURS), ("other", OURS)])]), [reads("backup")]);
        assert_eq!(needs(&[&shop], &[&shop, &job("nightly", &[("db", THEIRS)])]), [reads("backup")]);
        assert_eq!(needs(&[&shop], &[&job("shop", &[("db", OTHER_VARIABLE)])]), [reads("app"), ends()]);
    }

    #[test]
    fn choosing_between_stored_blocks_that_differ_needs_the_variable() {
        let shop = job("shop", &[("db", OURS)]);
        let nightly = job("nightly", &[("db", THEIRS)]);
        assert_eq!(needs(&[&shop, &nightly], &[&shop, &nightly]), []);
        assert_eq!(needs(&[&shop, &nightly], &[&job("shop", &[("db", THEIRS)]), &nightly]), [reads("backup")]);
        assert_eq!(needs(&[&shop, &nightly], &[&job("shop", &[("db", "")]), &nightly]), [ends()]);
    }

    #[test]
    fn ending_a_backup_needs_its_variable() {
        let shop = job("shop", &[("db", OURS)]);
        let nightly = job("nightly", &[("db", OURS)]);
        let plain_shop = job("shop", &[("db", "")]);
        assert_eq!(needs(&[&shop], &[&plain_shop]), [ends()]);
        assert_eq!(needs(&[&shop], &[&job("shop", &[("other", "")])]), [ends()]);
        assert_eq!(needs(&[&shop, &nightly], &[&plain_shop, &job("nightly", &[("db", "")])]), [ends()]);
        // A job that is left out stops, and is then collected.
        assert_eq!(needs(&[&shop, &nightly], &[&plain_shop]), [ends()]);
        assert_eq!(needs(&[&plain_shop, &nightly], &[&plain_shop]), [ends()]);
        assert_eq!(needs(&[&shop, &nightly], &[&shop]), []);
    }

    #[test]
    fn a_backup_ends_with_its_last_block() {
        let shop = job("shop", &[("db", OURS), ("logs", OURS)]);
        let nightly = job("nightly", &[("db", OURS)]);
        let plain_shop = job("shop", &[("db", ""), ("logs", "")]);
        let change = BackupChange { stored: vec![&shop, &nightly], submitted: vec![&plain_shop, &nightly], stops_others: true };
        assert_eq!(change.ended().collect::<Vec<_>>(), ["logs"]);
    }
}
