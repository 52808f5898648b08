//! The flags that select a project. Every verb has them; `argv` moves those that stand before the verb.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::Context as _;
use clap::Args;

use crate::jobs::jobspec_input::{read_source, report};
use crate::output::note;
use pannier_compose::{Options, Project};

#[derive(Args, Clone, Default)]
pub struct ProjectFlags {
    /// Compose file, `-` for standard input; may be given several times [env: COMPOSE_FILE] [default: compose.yaml]
    #[arg(short = 'f', long = "file", id = "file", value_name = "FILE", help_heading = "Project")]
    files: Vec<PathBuf>,
    /// Name of the project and of its job [env: COMPOSE_PROJECT_NAME] [default: the name of the directory]
    #[arg(short = 'p', long, value_name = "NAME", help_heading = "Project")]
    project_name: Option<String>,
    /// File with variables for interpolation; may be given several times [default: .env]
    #[arg(long, value_name = "FILE", help_heading = "Project")]
    env_file: Vec<PathBuf>,
    /// Also use the services of this profile; may be given several times [env: COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME", help_heading = "Project")]
    profile: Vec<String>,
    /// Directory at which relative paths begin [default: that of the first file]
    #[arg(long, value_name = "DIRECTORY", help_heading = "Project")]
    project_directory: Option<PathBuf>,
    /// Accepted for compatibility: progress is printed as plain lines
    #[arg(long, alias = "ansi", hide = true)]
    progress: Option<String>,
    /// Standard input, once it has been read.
    #[arg(skip)]
    input: OnceLock<String>,
}

/// Reads a project without printing its warnings.
///
/// # Errors
/// All problems of its files.
pub fn read(options: &Options) -> anyhow::Result<Project> {
    pannier_compose::load(options).map_err(|problems| report("the Compose project", &problems))
}

pub fn print_warnings(project: &Project) {
    let colour = std::io::stderr().is_terminal();
    project.warnings.iter().for_each(|warning| note(&warning.render(colour)));
}

/// Fails unless the project has all these services.
pub fn require_services<'a>(project: &Project, mut names: impl Iterator<Item = &'a String>) -> anyhow::Result<()> {
    match names.find(|name| project.service(name).is_none()) {
        Some(unknown) => anyhow::bail!("project {:?} has no service {unknown:?}", project.name),
        None => Ok(()),
    }
}

impl ProjectFlags {
    /// Selects one file, whose `text` has been read. A pipe cannot be read again.
    pub fn of_file(path: &str, text: String) -> Self {
        let file = if std::path::Path::new(path).is_file() { path } else { "-" };
        Self { files: vec![file.into()], input: text.into(), ..Self::default() }
    }

    /// The project without its binds, so not for a job. `services` must exist, and are active whatever their profiles say.
    pub fn outline(&self, services: &[String]) -> anyhow::Result<Project> {
        let project = read(&Options { skips_binds: true, ..self.options(services)? })?;
        require_services(&project, services.iter())?;
        Ok(project)
    }

    /// The project's name. If the user gives it, no file is read, and there is no [`Project`].
    pub fn name(&self) -> anyhow::Result<(String, Option<Project>)> {
        let from_environment = || std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty());
        if let Some(name) = self.project_name.clone().or_else(from_environment).filter(|_| self.files.is_empty()) {
            return Ok((name, None));
        }
        let project = self.outline(&[]).context("the project's name is not known; `-p NAME` gives it without a file")?;
        Ok((project.name.clone(), Some(project)))
    }

    pub fn options(&self, services: &[String]) -> anyhow::Result<Options> {
        if self.input.get().is_none() && self.files.iter().any(|file| file.as_os_str() == "-") {
            let text = read_source("-", "Compose file")?;
            self.input.get_or_init(|| text);
        }
        let variables = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Ok(Options {
            working_directory: std::env::current_dir().context("cannot find the working directory")?,
            files: self.files.clone(),
            standard_input: self.input.get().cloned(),
            name: self.project_name.clone(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_file.clone(),
            profiles: self.profile.clone(),
            services: services.to_vec(),
            environment: variables.collect(),
            ..Options::default()
        })
    }
}
