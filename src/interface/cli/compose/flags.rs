//! The flags that select a project. Every verb has them; `argv` moves those that stand before the verb.

use std::path::PathBuf;
use std::sync::{Once, OnceLock};

use anyhow::Context as _;
use clap::Args;

use crate::connection::Connection;
use crate::jobs::jobspec_input::{read_source, report};
use crate::output::note;
use crate::terminal::Stream;
use pannier_client::Client;
use pannier_compose::{Options, Project, ProjectVariables, Target};

const UNKNOWN_NAME: &str = "the project's name is not known; `-p NAME` gives it without a file";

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
    /// With `quiet`, `up` prints no progress; all other values print plain lines
    #[arg(long, hide = true)]
    progress: Option<String>,
    /// `never` implies --no-color, and `always` --force-color
    #[arg(long, hide = true)]
    ansi: Option<String>,
    /// Implies --no-color
    #[arg(long, hide = true)]
    no_ansi: bool,
    /// Any limit is met: the command builds and pulls one image at a time
    #[arg(long, hide = true)]
    parallel: Option<i32>,
    /// `deploy` always applies
    #[arg(long, hide = true)]
    compatibility: bool,
    /// Name the project and the files that were read
    #[arg(long, hide = true)]
    verbose: bool,
    /// Standard input, once it has been read.
    #[arg(skip)]
    input: OnceLock<String>,
    #[arg(skip)]
    variables: OnceLock<ProjectVariables>,
}

/// Reads a project without printing its warnings.
///
/// # Errors
/// All problems of its files.
pub fn read(options: &Options) -> anyhow::Result<Project> {
    pannier_compose::load(options).map_err(|problems| report("the Compose project", &problems))
}

pub fn print_warnings(project: &Project) {
    let colour = Stream::Error.has_colour();
    project.warnings.iter().for_each(|warning| note(&warning.render(colour)));
}

/// Whether `--remove-orphans` is given, or its variable is set.
pub fn removes_orphans(has_flag: bool) -> bool {
    has_flag || std::env::var("COMPOSE_REMOVE_ORPHANS").ok().and_then(|text| crate::argv::boolean(&text)) == Some(true)
}

/// Fails unless the project has all these services.
pub fn require_services<'a>(project: &Project, mut names: impl Iterator<Item = &'a String>) -> anyhow::Result<()> {
    match names.find(|name| project.service(name).is_none()) {
        Some(name) if project.inactive_services.contains(name) => anyhow::bail!("the service {name:?} is not selected; name it, too"),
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

    /// The project without its binds, so not for a job. It has the named `services`, which must exist, and those that they depend on.
    /// Afterwards, [`Self::options`] has the variables that the cluster keeps.
    pub async fn outline(&self, client: &Client, services: &[String]) -> anyhow::Result<Project> {
        self.read_without_binds(client, services, false).await
    }

    /// Like [`Self::outline`], with all active services. No problem of a service keeps a command from the containers that exist.
    async fn listing(&self, client: &Client, services: &[String]) -> anyhow::Result<Project> {
        self.read_without_binds(client, services, true).await
    }

    async fn read_without_binds(&self, client: &Client, services: &[String], only_lists: bool) -> anyhow::Result<Project> {
        let outline = Box::pin(self.read_outline(client, services, only_lists)).await;
        // Few projects name files beside their directory, so the agent is only asked after a failure.
        if outline.is_err() && Box::pin(super::operator_shell::detect(client)).await {
            return Box::pin(self.read_outline(client, services, only_lists)).await;
        }
        outline
    }

    async fn read_outline(&self, client: &Client, services: &[String], only_lists: bool) -> anyhow::Result<Project> {
        // A build needs no cluster, and a token may lack the right. A change of the project reads the variables again.
        let mut unread = None;
        if let Some(name) = pannier_compose::project_name(&self.options(services)?) {
            match client.variable(&ProjectVariables::path(&name)).await {
                Ok(stored) => _ = self.variables.set(ProjectVariables(stored.items.unwrap_or_default())),
                Err(error) => unread = Some(error).filter(|error| !error.is_not_found()),
            }
        }
        // Without an agent, the command does not get to its next load.
        let project = read(&Options { skips_binds: true, skips_validation: unread.is_none(), only_lists, ..self.options(services)? })
            .inspect_err(|_| {
                unread.iter().for_each(|error| {
                    note(&format!("warning: the variables that the cluster may have for the project cannot be read: {error}"));
                });
            })?;
        if self.verbose {
            project.files.iter().for_each(|file| note(&format!("Project {}: read {}", project.name, file.display())));
        }
        require_services(&project, services.iter())?;
        Ok(project)
    }

    fn given_name(&self) -> Option<String> {
        let from_environment = || std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty());
        self.project_name.clone().or_else(from_environment).filter(|_| self.files.is_empty())
    }

    /// The project's name, if the user gives it and there is no Compose file.
    pub fn name_without_files(&self) -> anyhow::Result<Option<String>> {
        let Some(name) = self.given_name() else { return Ok(None) };
        let options = self.options(&[])?;
        let start = options.working_directory.join(self.project_directory.clone().unwrap_or_default());
        let has_files = options.environment.get("COMPOSE_FILE").is_some_and(|files| !files.is_empty())
            || start.ancestors().any(|directory| pannier_compose::DEFAULT_FILES.iter().any(|file| directory.join(file).is_file()))
            || pannier_compose::project_name(&options).is_some();
        Ok((!has_files).then_some(name))
    }

    /// The project's name. If the user gives it, no file is read, and there is no [`Project`].
    pub async fn name(&self, connection: &Connection) -> anyhow::Result<(String, Option<Project>)> {
        if let Some(name) = self.given_name() {
            return Ok((name, None));
        }
        let project = Box::pin(self.listing(&connection.open()?.client, &[])).await.context(UNKNOWN_NAME)?;
        Ok((project.name.clone(), Some(project)))
    }

    /// Like [`Self::name`], but only `-p` without a chosen file stands for the whole project, as in Docker. `COMPOSE_PROJECT_NAME` does
    /// so only where there is no file. The `named` services are active whatever their profiles say.
    pub async fn name_and_files(&self, connection: &Connection, named: &[String]) -> anyhow::Result<(String, Option<Project>)> {
        let has_chosen_files = std::env::var_os("COMPOSE_FILE").is_some_and(|files| !files.is_empty());
        let bare_name = if self.project_name.is_some() && !has_chosen_files { self.given_name() } else { self.name_without_files()? };
        if let Some(name) = bare_name {
            return Ok((name, None));
        }
        let client = connection.open()?.client;
        let mut project = Box::pin(self.listing(&client, &[])).await.context(UNKNOWN_NAME)?;
        let inactive: Vec<String> = named.iter().filter(|name| project.inactive_services.contains(name)).cloned().collect();
        if !inactive.is_empty() {
            project = Box::pin(self.listing(&client, &inactive)).await?;
        }
        Ok((project.name.clone(), Some(project)))
    }

    /// Like [`Self::name`], but the files may lack variables.
    pub fn bare_name(&self) -> anyhow::Result<String> {
        let options = Options { skips_binds: true, ..self.options(&[])? };
        match self.given_name().or_else(|| pannier_compose::project_name(&options)) {
            Some(name) => {
                if self.verbose {
                    note(&format!("Project {name}"));
                }
                Ok(name)
            }
            None => Ok(read(&options).context(UNKNOWN_NAME)?.name),
        }
    }

    pub fn hides_progress(&self) -> bool {
        self.progress.as_deref() == Some("quiet")
    }

    fn warn_of_differences(&self) {
        if self.compatibility {
            note("warning: --compatibility does not put `_` into the names of containers; `container_name` sets a name");
        }
        if self.progress.as_deref() == Some("json") {
            note("warning: progress is printed as plain lines; `pannier compose events --json` prints JSON");
        }
    }

    pub fn options(&self, services: &[String]) -> anyhow::Result<Options> {
        static WARNINGS: Once = Once::new();
        WARNINGS.call_once(|| self.warn_of_differences());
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
            environment: super::operator_shell::with_root(variables.collect()),
            target: Target { variables: self.variables.get().cloned().unwrap_or_default(), ..Target::default() },
            ..Options::default()
        })
    }
}
