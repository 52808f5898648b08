//! Converts a job file and its variables to the JSON of a job. The file is parsed and validated here, so that errors
//! name the file and its lines, and no agent is needed.

use std::collections::BTreeMap;
use std::io::Read as _;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde_json::Value;

use crate::local_files::LocalFiles;
use crate::output::note;
use crate::terminal::Stream;
use pannier_client::Client;
use pannier_jobspec::json::shape::names_node_pool;
use pannier_jobspec::json::shape::{is_api_job, json_names_node_pool};
use pannier_jobspec::json::types::ApiJob;
use pannier_jobspec::{Diagnostic, KeptVariables, Severity, VariableFile, VariableSources};
use pannier_model::{Job, node_pool};
use pannier_util::shell::quoted;
use pannier_util::text_file;
use pannier_wire::types::job::JobSubmission;

/// A longer source is not stored with the job.
pub const MAX_SOURCE_BYTES: usize = 1_000_000;
const ENV_PREFIXES: [&str; 2] = ["NOMAD_VAR_", "PANNIER_VAR_"];

/// The file of a job and its variables.
#[derive(Args, Clone)]
pub struct JobspecArgs {
    /// The job file or Compose file, `-` for standard input
    #[arg(value_name = "FILE")]
    pub path: String,
    /// Read the file as a JSON job of the API instead of HCL
    #[arg(long)]
    pub json: bool,
    /// Set an input variable of the job file; may be given several times
    #[arg(long, value_name = "NAME=VALUE")]
    pub var: Vec<String>,
    /// Read input variables from a file; may be given several times
    #[arg(long, value_name = "FILE")]
    pub var_file: Vec<String>,
    /// Whether values of variables that the job does not declare are errors
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub hcl2_strict: bool,
}

impl JobspecArgs {
    /// These arguments in shell syntax, for another command that reads the same job.
    pub fn command_line(&self) -> String {
        let mut words: Vec<String> = self.json.then(|| "-json".to_owned()).into_iter().collect();
        words.extend(self.var.iter().map(|var| format!("-var {}", quoted(var))));
        words.extend(self.var_file.iter().map(|file| format!("-var-file {}", quoted(file))));
        words.extend((!self.hcl2_strict).then(|| "-hcl2-strict=false".to_owned()));
        words.push(quoted(&self.path).into_owned());
        words.join(" ")
    }
}

/// A parsed job with the text it came from.
pub struct JobspecInput {
    pub job: Value,
    /// The same job as the servers see it.
    pub model: Job,
    /// Only what an HCL file says, including the settings that `model` drops. Empty for JSON.
    pub as_written: Box<ApiJob>,
    pub submission: Option<JobSubmission>,
    /// The project of a Compose file, with the variables that its job needs. `None` for other files.
    pub compose_project: Option<pannier_compose::Project>,
    /// Messages of the warnings that were printed already.
    printed: Vec<String>,
}

impl JobspecInput {
    pub fn id(&self) -> &str {
        &self.model.key.id
    }

    /// A client for the job's namespace.
    pub fn client(&self, client: &Client) -> Client {
        client.in_namespace(&self.model.key.namespace)
    }

    /// The lines of an agent's warnings that this command line has not printed itself.
    pub fn unreported(&self, warnings: &str) -> String {
        let is_new = |line: &&str| !self.printed.iter().any(|printed| line.trim().starts_with(printed.as_str()));
        warnings.lines().filter(is_new).collect::<Vec<_>>().join("\n")
    }
}

/// Reads, parses and validates the file that `args` name; warnings go to standard error. The job is put into `namespace`,
/// unless the file names one.
///
/// # Errors
/// When a file cannot be read, a variable is malformed, or the job is invalid. The error lists all problems with their locations.
pub fn read(args: &JobspecArgs, namespace: Option<&str>) -> anyhow::Result<JobspecInput> {
    parse(args, namespace, read_source(&args.path, "job file")?, pannier_compose::Target::default())
}

/// Like [`read`], for a job that is submitted later. It may replace a deployed Compose project, whose ports must not open unasked.
pub fn read_for_export(args: &JobspecArgs, namespace: Option<&str>) -> anyhow::Result<JobspecInput> {
    let target = pannier_compose::Target { defaults: Some(pannier_compose::Defaults::Legacy), ..Default::default() };
    parse(args, namespace, read_source(&args.path, "job file")?, target)
}

/// Like [`read`]. The binds of a Compose file stay what they are in the cluster.
pub async fn read_for(args: &JobspecArgs, client: &Client) -> anyhow::Result<JobspecInput> {
    let source = read_source(&args.path, "job file")?;
    let target = match !args.json && pannier_compose::is_compose_file(&source) {
        true => Box::pin(crate::compose::as_job::recorded(client, &args.path, &source)).await?,
        false => pannier_compose::Target::default(),
    };
    parse(args, client.namespace(), source, target)
}

fn parse(args: &JobspecArgs, namespace: Option<&str>, mut source: String, target: pannier_compose::Target) -> anyhow::Result<JobspecInput> {
    let mut compose_project = None;
    if !args.json && pannier_compose::is_compose_file(&source) {
        let (text, project) = crate::compose::as_job::convert(args, source, target)?;
        (source, compose_project) = (text, Some(project));
    }
    let (env, flags) = variables_of(&args.var, std::env::vars())?;
    let files = args.var_file.iter().map(read_variable_file).collect::<anyhow::Result<Vec<_>>>()?;
    let is_json = args.json || is_api_job(&source);
    let name = if args.path == "-" { "<stdin>" } else { &args.path };
    let parsed = if is_json {
        pannier_jobspec::json::job_from_slice(source.as_bytes(), name)
    } else {
        let variables = VariableSources { env, files, flags, lenient: !args.hcl2_strict };
        pannier_jobspec::parse(&pannier_jobspec::Input { source: &source, file: name, variables: &variables, files: Some(&LocalFiles) })
    };
    let mut parsed = parsed.map_err(|problems| match is_for_kubernetes(&source) {
        true => anyhow!("{:?} is a file for Kubernetes; `pannier docs concepts` shows how to write the same as a job file", args.path),
        false if args.json && !source.trim_start().starts_with('{') => anyhow!(
            "{name:?} is not JSON, but -json says that the job file is. Leave out -json; `job run -wait -result-json` prints the result as JSON"
        ),
        false => report("the job file", &problems),
    })?;
    let as_written: Box<ApiJob> = pannier_config::reading::read(&parsed.as_written).unwrap_or_default();
    let names_namespace = as_written.namespace.is_some() || &*parsed.job.key.namespace != "default";
    if let Some(namespace) = namespace.filter(|name| !names_namespace && *name != "*") {
        parsed.job.key.namespace = namespace.into();
    }
    let located = parsed.locate(&pannier_jobspec::validate(&parsed.job));
    let (mut errors, warnings): (Vec<_>, Vec<_>) = located.into_iter().partition(|problem| problem.severity == Severity::Error);
    if !errors.is_empty() {
        // An unknown field is only a warning, but a misspelt one is often the reason.
        errors.extend(parsed.unknown_fields);
        return Err(report("the job file", &errors));
    }
    let colour = Stream::Error.has_colour();
    let mut printed = Vec::new();
    for warning in parsed.warnings.iter().chain(&parsed.unknown_fields).chain(&warnings) {
        // The conversion has printed them, with the lines of the Compose file.
        if compose_project.is_none() {
            note(&warning.render(colour));
        }
        printed.push(warning.message.clone());
    }
    let mut job = pannier_jobspec::json::job_to_value(&parsed.job);
    let names_pool = if is_json { json_names_node_pool(&source) } else { names_node_pool(&parsed.as_written) };
    if !names_pool && &*parsed.job.node_pool == node_pool::DEFAULT {
        // The servers fill in the default pool of the namespace.
        job["NodePool"] = "".into();
    }
    let format = if is_json { "json" } else { "hcl2" }.to_owned();
    let KeptVariables { flags: variable_flags, text: variables } = parsed.variables;
    let submission = (source.len() <= MAX_SOURCE_BYTES).then_some(JobSubmission { source, format, variable_flags, variables });
    Ok(JobspecInput { job, model: parsed.job, as_written, submission, compose_project, printed })
}

/// Detects the YAML of Kubernetes in a text that is no valid job. A job may have such YAML in a template.
fn is_for_kubernetes(source: &str) -> bool {
    !source.lines().map(str::trim_start).any(|line| line.starts_with("job ") && line.contains('{'))
        && source.lines().any(|line| line.starts_with("apiVersion:"))
}

/// Combines the problems of an input file, with their locations, into one error.
pub fn report(file: &str, problems: &[Diagnostic]) -> anyhow::Error {
    let colour = Stream::Error.has_colour();
    let rendered: Vec<String> = problems.iter().map(|problem| problem.render(colour)).collect();
    anyhow!("{file} cannot be used\n\n{}", rendered.join("\n\n"))
}

fn read_variable_file(path: &String) -> anyhow::Result<VariableFile> {
    let text = text_file::read(path).with_context(|| format!("cannot read variable file {path:?}"))?;
    Ok(VariableFile { name: path.clone(), text })
}

/// Reads a file, or standard input for `-`. `noun` names the file in error messages.
pub fn read_source(path: &str, noun: &str) -> anyhow::Result<String> {
    let read = || {
        if path != "-" {
            return std::fs::read(path);
        }
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    };
    let problem =
        || if path == "-" { format!("cannot read the {noun} from standard input") } else { format!("cannot read {noun} {path:?}") };
    text_file::source(&read().with_context(problem)?).with_context(problem)
}

/// The value of a flag that is the text itself, `@FILE`, or `-` for standard input.
pub fn read_argument(argument: &str, noun: &str) -> anyhow::Result<String> {
    match argument.strip_prefix('@') {
        Some(path) => read_source(path, noun),
        None if argument == "-" => read_source(argument, noun),
        None => Ok(argument.to_owned()),
    }
}

type Flags = Vec<(String, String)>;

/// The variables from the environment by name, and those from flags in the given order.
pub fn variables_of(flags: &[String], env: impl Iterator<Item = (String, String)>) -> anyhow::Result<(BTreeMap<String, String>, Flags)> {
    let env = env.filter_map(|(name, value)| {
        let name = ENV_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))?;
        Some((name.to_owned(), value))
    });
    let flags = flags.iter().map(|flag| match flag.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => bail!("invalid variable {flag:?}: expected name=value"),
    });
    Ok((env.collect(), flags.collect::<anyhow::Result<_>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn yaml_in_a_job_is_not_another_tools_file() {
        assert!(is_for_kubernetes("apiVersion: v1\nkind: Pod\n"));
        assert!(!is_for_kubernetes("job \"a\" {\n  data = <<EOT\napiVersion: 1\n"));
    }

    #[test]
    fn variables_come_from_the_environment_and_from_flags() {
        let env =
            [("NOMAD_VAR_image", "a"), ("PANNIER_VAR_count", "2"), ("HOME", "/")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (env, flags) = variables_of(&["image=b=c".to_owned()], env.into_iter()).unwrap();
        assert_eq!(env, BTreeMap::from([("count".to_owned(), "2".to_owned()), ("image".to_owned(), "a".to_owned())]));
        assert_eq!(flags, [("image".to_owned(), "b=c".to_owned())]);
        for bad in ["image", "=x"] {
            assert!(variables_of(&[bad.to_owned()], std::iter::empty()).is_err());
        }
    }
}
