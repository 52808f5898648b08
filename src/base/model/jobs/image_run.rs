//! Makes the runs of a batch of images. What many runs share is in their template, a job with one task.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::actor::Actor;
use crate::run::{BatchItem, RunParameters, RunRecord};
use crate::run_text::Literal;
use crate::{ConfigValue, Job, Task, Text};

impl Job {
    /// The job of one run of this template. The maps of `parameters` are merged by key with those of the template. A command and stdin
    /// replace the template's, unless they are empty. All text is literal, and there is no payload.
    pub fn image_run(&self, parameters: RunParameters, batch: Option<BatchItem>, submitter: Option<Arc<Actor>>) -> Self {
        let RunParameters { id, meta, priority, inputs, stdin, input_directories, template, env, command, .. } = parameters;
        let mut spec = self.run.as_deref().cloned().unwrap_or_default();
        spec.batch = batch;
        spec.literal = Literal::Everything;
        spec.template = template;
        spec.input_directories.retain(|name| !inputs.contains_key(name));
        spec.input_directories.extend(input_directories);
        spec.inputs.extend(inputs);
        if !stdin.is_empty() {
            spec.stdin = stdin;
        }
        let priority = priority.unwrap_or(self.priority);
        let mut job = Self { parent_id: None, priority, submitter, run: Some(Arc::new(spec)), ..self.child(id) };
        job.meta.extend(meta);
        // A write would end the sharing of the groups with the template.
        if env.is_empty() && command.is_empty() {
            return job;
        }
        if let Some(task) = job.groups.first_mut().and_then(|group| group.tasks.first_mut()) {
            task.env.extend(env);
            set_command(task, &command);
        }
        job
    }

    /// The parameters with which [`Self::image_run`] repeats a run of this template. They have no id, and repeat no text of the
    /// template.
    pub fn parameters_to_repeat(&self, record: &RunRecord) -> RunParameters {
        let shared = self.run.as_deref().cloned().unwrap_or_default();
        let own = &record.spec;
        let mut parameters = RunParameters {
            meta: without(&record.meta, &self.meta),
            priority: Some(record.priority),
            inputs: own.inputs.clone(),
            input_directories: own.input_directories.clone(),
            template: own.template,
            ..RunParameters::default()
        };
        if own.stdin != shared.stdin {
            parameters.stdin.clone_from(&own.stdin);
        }
        if let Some(task) = self.groups.first().and_then(|group| group.tasks.first()) {
            parameters.env = without(&record.env, &task.env);
            if !task.command_and_args().eq(record.command.iter().map(|word| &**word)) {
                parameters.command.clone_from(&record.command);
            }
        }
        parameters
    }
}

fn set_command(task: &mut Task, command: &[Text]) {
    let Some((program, arguments)) = command.split_first() else { return };
    let ConfigValue::Map(config) = &mut task.config else { return };
    let value_of = |word: &Text| ConfigValue::String((**word).to_owned());
    config.insert("command".to_owned(), value_of(program));
    config.insert("args".to_owned(), ConfigValue::List(arguments.iter().map(value_of).collect()));
}

/// The entries of `own` that `shared` does not have with the same value.
fn without(own: &BTreeMap<Text, Text>, shared: &BTreeMap<Text, Text>) -> BTreeMap<Text, Text> {
    let mut rest = own.clone();
    rest.retain(|key, value| shared.get(key) != Some(&*value));
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{IMAGE_RUNS, RunSpec};
    use crate::{JobType, fixtures};

    #[test]
    fn the_parameters_of_a_run_are_laid_over_its_template() {
        let mut template = fixtures::job(IMAGE_RUNS, JobType::Batch, 1);
        template.run = Some(Arc::new(RunSpec { stdin: b"shared".to_vec(), ..RunSpec::default() }));
        let task = &mut template.groups[0].tasks[0];
        task.env = [("A".into(), "1".into()), ("B".into(), "1".into())].into();
        set_command(task, &["echo".into(), "shared".into()]);

        let plain = RunParameters { id: "run-1-00000000000a".into(), ..RunParameters::default() };
        let job = template.image_run(plain.clone(), None, None);
        assert!(job.is_image_run());
        assert_eq!(job.parent_id, None);
        assert_eq!(*job.literal(), Literal::Everything);
        assert!(job.groups.is_shared_with(&template.groups));
        assert_eq!(job.run.unwrap().stdin, b"shared");

        let own = RunParameters { env: [("B".into(), "2".into())].into(), command: vec!["cat".into()], stdin: b"own".to_vec(), ..plain };
        let job = template.image_run(own, None, None);
        let task = &job.groups[0].tasks[0];
        assert_eq!(task.env.values().map(|value| &**value).collect::<Vec<_>>(), ["1", "2"]);
        assert_eq!(task.command_and_args().collect::<Vec<_>>(), ["cat"]);
        assert_eq!(job.run.as_ref().unwrap().stdin, b"own");
    }
}
