//! `job template`: renders a job's templates with the cluster's data, without running the job.

mod responses;

use anyhow::{Context as _, bail};
use clap::Args;

use self::responses::ClusterResponses;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::{self, JobspecArgs};
use crate::output::{note, print_bytes};
use pannier_model::Task;
use pannier_template::{Options, Template};

/// Render the templates of a job file without running the job
///
/// Services, variables, keys and secrets are read from the cluster. Values that only a node knows, such as its addresses, files and ports,
/// are shown as notes in angle brackets.
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job template web.nomad.hcl
  pannier job template -task nginx web.nomad.hcl > nginx.conf")]
pub struct TemplateArgs {
    /// Only the templates of this task
    #[arg(long, value_name = "TASK")]
    task: Option<String>,
    #[command(flatten)]
    jobspec: JobspecArgs,
    #[command(flatten)]
    connection: Connection,
}

impl TemplateArgs {
    pub async fn run(self) -> Outcome {
        let session = self.connection.open()?;
        let input = jobspec_input::read(&self.jobspec, session.client.namespace())?;
        let mut responses = ClusterResponses::new(input.client(&session.client));
        let job = &input.model;
        let is_selected = |task: &&Task| self.task.as_deref().is_none_or(|wanted| *task.name == *wanted);
        let mut count = 0;
        for group in &job.groups {
            for task in group.tasks.iter().filter(is_selected) {
                responses.environment = responses::environment(job, group, task);
                for spec in &task.templates {
                    let place = format!("{}/{}: {}", group.name, task.name, spec.destination);
                    note(&format!("==> {place}"));
                    let rendered = responses.render(&parse(spec)?).await.with_context(|| place.clone())?;
                    print_bytes(&rendered)?;
                    count += 1;
                }
            }
        }
        if count == 0 {
            bail!("the job has no templates{}", self.task.map(|task| format!(" in a task {task:?}")).unwrap_or_default());
        }
        Ok(Exit::Ok)
    }
}

fn parse(spec: &pannier_model::task::Template) -> anyhow::Result<Template> {
    if !spec.source.is_empty() {
        bail!("the template {:?} is a file of the node: only `data` can be rendered here", &*spec.source);
    }
    let options = Options {
        left_delimiter: spec.left_delimiter.to_string(),
        right_delimiter: spec.right_delimiter.to_string(),
        error_on_missing_key: spec.error_on_missing_key,
    };
    Template::parse(&spec.data, &options).map_err(|error| anyhow::anyhow!("template for {:?}: {error}", &*spec.destination))
}
