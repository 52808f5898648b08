//! `job init`: writes an example job file.

use clap::{Args, ValueEnum};

use crate::exit::{Exit, Outcome};
use crate::local_files;
use crate::output::print;

const EXAMPLE: &str = include_str!("example.nomad.hcl");
const SHORT_EXAMPLE: &str = include_str!("example-short.nomad.hcl");

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Template {
    /// A web application with a port, a health check and a rolling update
    Web,
    /// A program that runs permanently
    Worker,
    /// A script that runs at a certain time of day
    Nightly,
    /// A script that is run on demand, with parameters
    Script,
}

impl Template {
    fn file(self) -> (&'static str, &'static str) {
        match self {
            Self::Web => ("web.nomad.hcl", include_str!("examples/web.nomad.hcl")),
            Self::Worker => ("worker.nomad.hcl", include_str!("examples/worker.nomad.hcl")),
            Self::Nightly => ("nightly.nomad.hcl", include_str!("examples/nightly.nomad.hcl")),
            Self::Script => ("script.nomad.hcl", include_str!("examples/script.nomad.hcl")),
        }
    }
}

/// Write an example job file
#[derive(Args)]
#[command(after_help = "\
Examples:
  pannier job init
  pannier job init -template web
  pannier job init -short hello.nomad.hcl")]
pub struct InitArgs {
    /// File to write; by default named after the template
    #[arg(value_name = "FILE")]
    file: Option<String>,
    /// Kind of the job
    #[arg(long, value_name = "NAME", value_enum)]
    template: Option<Template>,
    /// Leave out the comments
    #[arg(long)]
    short: bool,
    /// Print the names for -template, and write no file
    #[arg(long, conflicts_with_all = ["file", "template"])]
    list_templates: bool,
}

impl InitArgs {
    pub fn run(self) -> Outcome {
        if self.list_templates {
            for template in Template::value_variants().iter().filter_map(ValueEnum::to_possible_value) {
                print(template.get_name())?;
            }
            return Ok(Exit::Ok);
        }
        let (name, text) = match self.template {
            Some(template) => template.file(),
            None => ("example.nomad.hcl", if self.short { SHORT_EXAMPLE } else { EXAMPLE }),
        };
        let file = self.file.as_deref().unwrap_or(name);
        let is_kept = |line: &&str| !self.short || !line.trim_start().starts_with('#');
        local_files::write_new(file, &text.split_inclusive('\n').filter(is_kept).collect::<String>())?;
        print(&format!("Example job file written to {file}"))?;
        Ok(Exit::Ok)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pannier_jobspec::VariableSources;

    #[test]
    fn an_existing_file_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a.hcl").to_str().unwrap().to_owned();
        InitArgs { file: Some(file.clone()), template: None, short: true, list_templates: false }.run().unwrap();
        assert!(InitArgs { file: Some(file.clone()), template: Some(Template::Web), short: false, list_templates: false }.run().is_err());
        assert_eq!(std::fs::read_to_string(file).unwrap(), SHORT_EXAMPLE);
    }

    #[test]
    fn a_short_template_is_the_same_job_without_comments() {
        let directory = tempfile::tempdir().unwrap();
        for template in Template::value_variants() {
            let (name, long) = template.file();
            let file = directory.path().join(name).to_str().unwrap().to_owned();
            InitArgs { file: Some(file.clone()), template: Some(*template), short: true, list_templates: false }.run().unwrap();
            let short = std::fs::read_to_string(file).unwrap();
            let job = |text: &str| pannier_jobspec::parse_hcl(text, name, &VariableSources::default()).unwrap().as_written;
            assert!(!short.contains('#') && job(&short) == job(long), "{short}");
            assert_eq!(pannier_jobspec::format::format(&short, name).as_ref(), Ok(&short), "{name}");
        }
    }

    #[test]
    fn both_examples_describe_the_same_job() {
        let bare = |text: &str| -> Vec<String> {
            let lines = text.lines().map(|line| line.trim().to_owned());
            lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
        };
        assert_eq!(bare(EXAMPLE), bare(SHORT_EXAMPLE));
    }

    #[test]
    fn templates_are_jobs_without_warnings() {
        for (name, text) in Template::value_variants().iter().map(|template| template.file()) {
            let parsed = pannier_jobspec::parse_hcl(text, name, &VariableSources::default()).unwrap();
            assert!(parsed.warnings.is_empty(), "{name}: {:?}", parsed.warnings);
            assert_eq!(pannier_jobspec::validate(&parsed.job), [], "{name}");
            assert_eq!(pannier_jobspec::format::format(text, name).as_deref(), Ok(text), "{name}");
        }
    }
}
