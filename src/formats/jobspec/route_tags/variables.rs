//! Replaces the variables in tags that have the same value in all instances of a service.

use std::collections::BTreeMap;

use pannier_model::{Job, Task, TaskGroup, Text};

/// Longer values are not inserted, so that a small job cannot grow large.
const MAX_VALUE: usize = 256;

pub struct Variables(BTreeMap<String, Text>);

impl Variables {
    /// `task`: `None` for the services of the group.
    pub fn new(job: &Job, group: &TaskGroup, task: Option<&Task>) -> Self {
        let mut values = BTreeMap::new();
        for (key, value) in job.meta.iter().chain(&group.meta).chain(task.iter().flat_map(|task| &task.meta)) {
            values.insert(format!("NOMAD_META_{}", key.to_uppercase()), value.clone());
            values.insert(format!("NOMAD_META_{key}"), value.clone());
        }
        // `NOMAD_DC` is known only in a job with one datacenter.
        let datacenter = job.datacenters.first().filter(|name| job.datacenters.len() == 1 && !name.contains('*'));
        let named = [
            ("NOMAD_JOB_NAME", Some(&job.name)),
            ("NOMAD_JOB_ID", Some(&job.key.id)),
            ("NOMAD_NAMESPACE", Some(&job.key.namespace)),
            ("NOMAD_GROUP_NAME", Some(&group.name)),
            ("NOMAD_TASK_NAME", task.map(|task| &task.name)),
            ("NOMAD_DC", datacenter),
        ];
        values.extend(named.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.clone()))));
        values.retain(|_, value| value.len() <= MAX_VALUE);
        Self(values)
    }

    /// Other variables stay as they are.
    pub fn replace(&self, text: &str) -> String {
        let mut pieces = text.split("${");
        let mut result = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            match piece.split_once('}').and_then(|(name, rest)| Some((self.0.get(name)?, rest))) {
                Some((value, rest)) => result.extend([&**value, rest]),
                None => result.extend(["${", piece]),
            }
        }
        result
    }
}

/// Refuses a text that still has a variable. `${1}` is a group of a regular expression.
pub fn require_none(text: &str) -> Result<(), String> {
    let mut names = text.split("${").skip(1).map(|piece| piece.split('}').next().unwrap_or_default());
    match names.find(|name| name.parse::<u8>().is_err()) {
        Some(name) => Err(format!("the variable {name:?} is not known before an instance runs: use a variable of the job file")),
        None => Ok(()),
    }
}
