//! `compose env`: the variables that the cluster keeps for a project.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};

use super::deployed::DeployedProject;
use super::variables::StoredVariables;
use super::{ProjectFlags, deploy_request, variables};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::jobs::jobspec_input::report;
use crate::output::{note, print, show};
use crate::table::Table;
use crate::terminal::Stream;
use pannier_client::{Client, VariableChanged};
use pannier_compose::{Project, ProjectVariables, Variable};
use pannier_wire::types::project::ReleaseRequest;

type Items = BTreeMap<String, String>;

const NAME_RULE: &str = "a name has letters, digits and `_`, and does not begin with COMPOSE_";
const NEXT_UP: &str = "`pannier compose up -d` or the next sync of its source";

#[derive(Subcommand)]
pub enum EnvCommand {
    Set(SetArgs),
    Unset(UnsetArgs),
    #[command(alias = "ls")]
    List(ListArgs),
}

#[derive(Args)]
struct Location {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    connection: Connection,
}

/// Store variables, and update the services that use them
#[derive(Args)]
#[command(after_help = "\
They count as lines of .env: the file refers to them as ${NAME}, and a service with `env_file: .env` gets all of them.
If an updated service fails, the old values are restored. So they are by a `compose rollback` directly afterwards.

Examples:
  pannier compose env set @.env
  pannier compose env set DB_PASSWORD=@password.txt
  openssl rand -hex 32 | pannier compose env set -p shop SESSION_KEY=-")]
pub struct SetArgs {
    /// The value may be @FILE, or - for standard input; its last line break is dropped. @FILE without a name stores a whole env file
    #[arg(value_name = "NAME=VALUE", required = true)]
    pairs: Vec<String>,
    /// Update no service
    #[arg(long)]
    no_release: bool,
    #[command(flatten)]
    location: Location,
}

/// Remove variables; running services keep their values until the next `up`
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose env unset SESSION_KEY")]
pub struct UnsetArgs {
    /// The names of the variables
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    location: Location,
}

/// List the variables, and the services that use them
#[derive(Args)]
#[command(after_help = "Examples:\n  pannier compose env list\n  pannier compose env list --values --json")]
pub struct ListArgs {
    /// Also print the values
    #[arg(long)]
    values: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    location: Location,
}

/// A project with its variables.
struct Stored {
    session: Session,
    project: DeployedProject,
    path: String,
    items: Items,
    modify_index: u64,
    /// The variables of the services that are not stopped.
    of_services: Vec<Variable>,
}

fn service_of(variable: &Variable) -> &str {
    variable.path.rsplit('/').next().unwrap_or_default()
}

async fn read(client: &Client, path: &str) -> anyhow::Result<(Items, u64)> {
    match client.variable(path).await {
        Err(error) if error.is_not_found() => Ok((Items::new(), 0)),
        other => {
            other.map(|found| (found.items.unwrap_or_default(), found.modify_index)).context(format!("cannot read the variable {path}"))
        }
    }
}

impl Stored {
    async fn find(location: &Location) -> anyhow::Result<Self> {
        let (name, session) = (location.project.bare_name()?, location.connection.open()?);
        let (project, path) = (DeployedProject::find(&session.client, &name).await?, ProjectVariables::path(&name));
        let ((items, modify_index), mut of_services) = (read(&session.client, &path).await?, Vec::new());
        for path in project.jobs.iter().filter(|job| !job.stop).flat_map(|job| variables::paths(&job.model)) {
            of_services.push(Variable { items: read(&session.client, &path).await?.0, path });
        }
        Ok(Self { session, project, path, items, modify_index, of_services })
    }

    async fn may_miss_schedules(&self) -> bool {
        let any = Project::scheduled_job_id(&self.project.name, "");
        !self.of_services.is_empty()
            && self.project.jobs.iter().all(|job| job.periodic.is_none())
            && self.session.client.job(&any).await.is_err_and(|error| error.is_denied())
    }

    /// The [`Self::users`], and the services that have got the same value from `.env` under another name.
    fn holders(&self, name: &str, value: &str) -> Vec<&str> {
        let has_value = |variable: &&Variable| {
            pannier_releases::item_with_value(&variable.items, &self.items, name).is_some()
                || pannier_releases::has_copy_of_value(&variable.items, &self.items, value)
        };
        self.of_services.iter().filter(has_value).map(service_of).collect()
    }

    /// The services that can get a new value without the files.
    fn users(&self, name: &str) -> Vec<&str> {
        self.of_services
            .iter()
            .filter(|variable| pannier_releases::item_with_value(&variable.items, &self.items, name).is_some())
            .map(service_of)
            .collect()
    }
}

impl EnvCommand {
    pub async fn run(self) -> Outcome {
        match self {
            Self::Set(args) => Box::pin(args.run()).await?,
            Self::Unset(args) => args.run().await?,
            Self::List(args) => args.run().await?,
        }
        Ok(Exit::Ok)
    }
}

impl SetArgs {
    /// The entries of an env file that the cluster does not have yet.
    fn values_of_file(&self, file: &str, stored: &Items) -> anyhow::Result<Items> {
        let options = self.location.project.options(&[])?;
        let changes = ProjectVariables(stored.clone()).changes_in(Path::new(file), &options);
        let (ProjectVariables(mut values), warnings) = changes.map_err(|problems| report(file, &problems))?;
        for warning in warnings {
            note(&warning.render(Stream::Error.has_colour()));
        }
        for name in values.keys().filter(|name| !ProjectVariables::is_name(name)) {
            note(&format!("warning: {name} is not stored, so keep it in {file}; {NAME_RULE}"));
        }
        values.retain(|name, _| ProjectVariables::is_name(name));
        Ok(values)
    }

    async fn values(&self, stored: &Items) -> anyhow::Result<Items> {
        let mut values = Items::new();
        for pair in &self.pairs {
            if let Some(file) = pair.strip_prefix('@') {
                // An earlier argument may have changed a value that the file repeats or refers to.
                let known: Items = stored.clone().into_iter().chain(values.clone()).collect();
                values.extend(self.values_of_file(file, &known)?);
                continue;
            }
            // The argument may be a secret, so no error quotes it.
            let Some((name, value)) = pair.split_once('=').filter(|(name, _)| ProjectVariables::is_name(name)) else {
                bail!("write NAME=VALUE, or @FILE for a whole env file; {NAME_RULE}");
            };
            let text = crate::variables::value_of(name, value).await?;
            let is_file = value == "-" || value.starts_with('@');
            let line = text.strip_suffix('\n').filter(|_| is_file).map(|line| line.trim_end_matches('\r'));
            values.insert(name.to_owned(), line.unwrap_or(&text).to_owned());
        }
        Ok(values)
    }

    async fn run(self) -> anyhow::Result<()> {
        let known = Stored::find(&self.location).await?.items;
        let values = self.values(&known).await?;
        // Others may have stored values while standard input was read.
        let stored = Stored::find(&self.location).await?;
        let (client, name) = (&stored.session.client, stored.project.name.clone());
        if values.is_empty() {
            return Ok(print(&format!("There is no new value for the project {name:?}."))?);
        }
        if stored.may_miss_schedules().await {
            note(&format!("warning: this token cannot see services with a schedule. If one uses these values, it needs {NEXT_UP}."));
        }
        let users: Vec<&str> = values.keys().flat_map(|name| stored.users(name)).collect();
        let mut services: Vec<String> = Vec::new();
        // Storing alone needs no right to deploy.
        if self.no_release || users.is_empty() {
            let own = Variable { path: stored.path.clone(), items: stored.items.clone().into_iter().chain(values).collect() };
            StoredVariables::default().store(client, &[own]).await?;
        } else {
            for name in values.keys().filter(|name| stored.users(name).is_empty()) {
                note(&format!("No service has {name} yet: {NEXT_UP} applies it."));
            }
            let request = ReleaseRequest { values: Some(values), ..ReleaseRequest::default() };
            let response = Box::pin(deploy_request(&stored.session, &name, request, true)).await?;
            if response.release.is_some_and(|release| release.waiting) {
                return Ok(print(&format!("Stored for the project {name:?}. Each site gets the values when the release reaches it."))?);
            }
            let changes = response.plan.changes;
            services.extend(changes.into_iter().map(|change| change.service).filter(|service| users.contains(&service.as_str())));
        }
        if services.is_empty() {
            return Ok(print(&format!(
                "Stored for the project {name:?}. No service was updated: {NEXT_UP} replaces those that then get these values from the cluster."
            ))?);
        }
        Ok(print(&format!("Stored for the project {name:?}, and updated {}.", services.join(", ")))?)
    }
}

impl UnsetArgs {
    async fn run(self) -> anyhow::Result<()> {
        let stored = Stored::find(&self.location).await?;
        let (client, mut items) = (&stored.session.client, stored.items.clone());
        if let Some(unknown) = self.names.iter().find(|name| !items.contains_key(*name)) {
            bail!("the project {:?} has no variable {unknown}; `pannier compose env list` shows all", stored.project.name);
        }
        items.retain(|name, _| !self.names.contains(name));
        let result = if items.is_empty() {
            client.delete_variable(&stored.path, Some(stored.modify_index)).await?
        } else {
            let variable = pannier_wire::types::variable::Variable { path: stored.path.clone(), items: Some(items), ..Default::default() };
            client.write_variable(&variable, Some(stored.modify_index)).await?
        };
        ensure!(matches!(result, VariableChanged::Done(_)), "someone else has changed the variables at the same time; try again");
        for name in self.names.iter().filter(|name| !stored.users(name).is_empty()) {
            note(&format!("warning: {name} stays in {} until {NEXT_UP}", stored.users(name).join(", ")));
        }
        Ok(print(&format!("Removed from the project {:?}.", stored.project.name))?)
    }
}

#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed<'a> {
    name: &'a str,
    services: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<&'a str>,
}

impl ListArgs {
    async fn run(self) -> anyhow::Result<()> {
        let stored = Stored::find(&self.location).await?;
        let rows = stored.items.iter().map(|(name, value)| Listed {
            name,
            services: stored.holders(name, value),
            value: self.values.then_some(value),
        });
        let (rows, mut table): (Vec<_>, _) = (rows.collect(), Table::new(["Name", "Services"]));
        rows.iter().for_each(|row| table.row([row.name.into(), row.services.join(",").into()]));
        if self.values {
            table.column("Value", rows.iter().map(|row| row.value.unwrap_or_default().into()));
        }
        show(self.json, &rows, || table.render_or("The cluster keeps no variable for this project", stored.session.style))
    }
}
