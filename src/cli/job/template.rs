//! `job template`: renders a job's templates with the cluster's data, without running the job.

mod answers;

use anyhow::{Context as _, bail};
use clap::Args;
use serde_json::Value;

use self::answers::ClusterAnswers;
use crate::connection::Connection;
use crate::exit::{Exit, Outcome};
use crate::jobspec_input::{self, JobspecArgs};
use crate::output::{note, print_bytes};
use pannier_template::{Options, Template};

/// Render the templates of a job file without running the job
///
/// Services, variables, keys and secrets are read from the cluster. Values that only a node knows, such as its addresses, files and ports, are
/// shown as notes in angle brackets.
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
        let mut answers = ClusterAnswers::new(input.client(&session.client));
        let job = &input.job;
        let mut count = 0;
        for group in list(&job["TaskGroups"]) {
            for task in list(&group["Tasks"]).filter(|task| self.task.as_deref().is_none_or(|wanted| task["Name"] == wanted)) {
                answers.environment = answers::environment(job, group, task);
                for spec in list(&task["Templates"]) {
                    let place = format!("{}/{}: {}", text(group, "Name"), text(task, "Name"), text(spec, "DestPath"));
                    note(&format!("==> {place}"));
                    let rendered = answers.render(&parse(spec)?).await.with_context(|| place.clone())?;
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

fn parse(spec: &Value) -> anyhow::Result<Template> {
    if !text(spec, "SourcePath").is_empty() {
        bail!("the template {:?} is a file of the node: only `data` can be rendered here", text(spec, "SourcePath"));
    }
    let options = Options {
        left_delimiter: text(spec, "LeftDelim").to_owned(),
        right_delimiter: text(spec, "RightDelim").to_owned(),
        error_on_missing_key: spec["ErrMissingKey"] == true,
    };
    pannier_template::Template::parse(text(spec, "EmbeddedTmpl"), &options)
        .map_err(|error| anyhow::anyhow!("template for {:?}: {error}", text(spec, "DestPath")))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}
