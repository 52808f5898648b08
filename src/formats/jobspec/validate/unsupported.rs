//! Warnings about parts of a job that the model has but pannier does not support yet.

use super::Rules;
use crate::drivers;
use pannier_model::{Task, TaskGroup};

pub fn warn(rules: &mut Rules<'_>) {
    let job = rules.job;
    for spec in &job.groups {
        group(&mut rules.inside(&format!("group[{}]", spec.name)), spec);
    }
}

fn group(rules: &mut Rules<'_>, group: &TaskGroup) {
    rules.ignored_if(group.max_run_duration.is_some(), "max_run_duration", "end groups after a time");
    for (name, volume) in &group.volumes {
        rules.warn_if(&*volume.kind == "csi", &format!("volume[{name}]"), || {
            format!("no CSI plugin is asked: the group runs where a node has the host volume {:?}, and that is mounted", volume.source)
        });
    }
    for spec in &group.tasks {
        task(&mut rules.inside(&format!("task[{}]", spec.name)), spec);
    }
}

fn task(rules: &mut Rules<'_>, task: &Task) {
    let is_other = !task.driver.is_empty() && !drivers::is_known(&task.driver) && drivers::closest_name(&task.driver).is_none();
    rules.warn_if(is_other, "driver", || format!("{:?} is not a built-in driver: the task waits for a node that has it", task.driver));
}

impl Rules<'_> {
    fn ignored_if(&mut self, used: bool, name: &str, what: &str) {
        self.warn_if(used, name, || format!("is stored, but pannier does not {what} yet"));
    }
}

#[cfg(test)]
mod tests {
    use crate::{VariableSources, parse_hcl, validate};

    #[test]
    fn each_use_is_named_once() {
        let text = r#"
job "j" {
  type = "batch"
  periodic {
    cron = "@daily"
  }
  group "g" {
    max_run_duration = "1h"
    volume "v" {
      type   = "host"
      source = "s"
    }
    task "t" {
      driver = "raw_exec"
    }
  }
}"#;
        let warned = paths(text);
        let expected = ["job.group[g].max_run_duration"];
        assert_eq!(warned, expected);
    }

    fn paths(text: &str) -> Vec<String> {
        let job = parse_hcl(text, "j.nomad.hcl", &VariableSources::default()).unwrap().job;
        let warnings = validate(&job).into_iter().filter(|problem| !problem.is_error());
        warnings.filter(|problem| problem.message.contains("does not")).map(|problem| problem.path).collect()
    }
}
