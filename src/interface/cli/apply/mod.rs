//! `apply`: make the cluster match a directory.

mod projects;
mod report;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;

use self::report::Report;
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::follow;
use crate::jobs::jobspec_input;
use crate::output::print_verbatim;
use crate::output::{self, is_closed_pipe, note, print, print_json};
use crate::style::printable;
use crate::terminal::Stream;
use pannier_client::{ApiRequest, Client, ClientError};
use pannier_gitops::apply::{self, Api, Failure, Method, Plan, Request, Response, Written};
use pannier_gitops::directory::{self, Directory, Options, Shell};
use pannier_gitops::plan::{Action, Step};
use pannier_gitops::release::Release;

/// Apply all job, Compose, volume, namespace, node pool and policy files of a directory
#[derive(Args)]
#[command(after_help = "\
The command shows one plan, writes what differs, and follows the deployments. If a file has an error, nothing is written.
Each Compose project gets one release, which removes the services that its file lacks, and rolls back if it fails.
The command deletes nothing else. `pannier docs gitops` says how files are recognised.

Exit codes:
  0    done; with -dry-run: nothing would change
  1    an error, or a deployment or release failed; with -dry-run: something would change
  2    applied, but allocations could not be placed
  255  with -dry-run: an error

Examples:
  pannier apply deploy
  pannier apply -dry-run -var-file prod.vars.hcl deploy
  pannier apply -dry-run -markdown -source shop deploy
  pannier apply -switch-volumes deploy
  pannier apply -namespace shop -var image=web:2 -detach deploy")]
pub struct ApplyArgs {
    /// The directory, which is read with its subdirectories
    #[arg(value_name = "DIRECTORY")]
    directory: PathBuf,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Print the plan as Markdown for a pull request; needs -dry-run
    #[arg(long, requires = "dry_run", conflicts_with = "json")]
    markdown: bool,
    /// Show what this source would prune; by default, the source with this path and one of these jobs
    #[arg(long, value_name = "NAME", requires = "dry_run")]
    source: Option<String>,
    /// Let jobs start on empty or other volumes in place of volumes with data, which are kept
    #[arg(long = "switch-volumes")]
    start_empty: bool,
    /// Print the plan and the result as JSON; implies -detach
    #[arg(long)]
    json: bool,
    /// Set an input variable of the jobs that declare it; may be given several times
    #[arg(long, value_name = "NAME=VALUE")]
    var: Vec<String>,
    /// Read input variables from a file; may be given several times
    #[arg(long, value_name = "FILE")]
    var_file: Vec<PathBuf>,
    /// Files may only read what is in this directory; by default the Git repository, or else DIRECTORY
    #[arg(long, value_name = "DIRECTORY")]
    root: Option<PathBuf>,
    /// Return as soon as the jobs are accepted
    #[arg(long)]
    detach: bool,
    /// Also show unchanged objects, defaults, and ids in full
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    connection: Connection,
}

/// What the command has written so far.
#[derive(Default)]
struct Progress<'a> {
    /// The result of each change, in the order of the plan.
    written: Vec<Written>,
    /// Each with a step of its job or project.
    rollouts: Vec<(&'a Step, Rollout<'a>)>,
}

/// What a write has started.
enum Rollout<'a> {
    Evaluation(String),
    Release { project: &'a str, number: u64 },
}

impl ApplyArgs {
    pub async fn run(self) -> Outcome {
        match Box::pin(self.apply()).await {
            // A reader that has left must not make unfinished work look like a success.
            Err(error) if is_closed_pipe(&error) => Ok(Exit::Interrupted),
            Err(error) if self.dry_run => {
                output::report(&error);
                Ok(Exit::PlanError)
            }
            outcome => outcome,
        }
    }

    async fn apply(&self) -> Outcome {
        let mut session = self.connection.open()?;
        // A plan reports missing rights in its steps, so the client would not turn to root's socket by itself.
        if let Some(root) = session.client.of_root().await {
            session.client = root;
        }
        let (mut options, projects) = (self.options(&session.client)?, crate::compose::deployed::all_jobs(&session.client).await);
        for job in projects.iter().flatten() {
            options.note_job(&crate::compose::deployed::stored_model(job.json())?);
        }
        // If the agent cannot be asked, the errors of the files come first.
        for row in session.client.list_variables("nomad/jobs/".into()).await.map(|list| list.value).unwrap_or_default() {
            if directory::Options::is_home_record(&row.path) {
                options.note_home(&row.path, crate::compose::target::items_at(&session.client, &row.path).await?);
            }
            if directory::Options::has_project_variables(&row.path) {
                options.note_variable(&row.path, crate::compose::target::items_at(&session.client, &row.path).await?);
            }
        }
        let mut directory = directory::read(&options);
        for project in &directory.undecided_projects {
            match Box::pin(crate::compose::target::implied_defaults(&session.client, project)).await {
                Ok(implied) => options.note_defaults(project, implied),
                Err(_) if directory.has_errors() => {}
                Err(error) if error.is_denied() && self.dry_run => {
                    output::note(&format!("warning: without `read-job` for {project:?}, the plan assumes `defaults: legacy`"));
                    options.note_defaults(project, pannier_compose::Defaults::Legacy);
                }
                Err(error) => return Err(error.into()),
            }
        }
        directory.apply_defaults(&options);
        if let Some(error) = projects.err().filter(|error| !error.is_denied() && !directory.has_errors()) {
            return Err(error.into());
        }
        let api = ClientApi(&session.client);
        let mut plan = match apply::plan(&api, &directory, self.dry_run, self.source.clone()).await {
            Ok(plan) => plan,
            // The errors of the files need no agent.
            Err(_) if directory.has_errors() => Plan { problems: directory.problems.clone(), ..Plan::default() },
            Err(failure) => return Err(failure.into()),
        };
        if !self.start_empty {
            plan.refuse_empty_volumes("if the job is meant to start without that data, add -switch-volumes");
        }
        // The command itself prunes nothing.
        if !self.dry_run {
            plan.removed.clear();
        }
        let report = Report { directory: &directory, plan: &plan, verbose: self.verbose };
        let mut progress = Progress::default();
        let mut result = self.show(&report, &session);
        if result.is_ok() && !self.dry_run {
            result = Box::pin(self.write_all(&session, &report, &mut progress)).await;
        }
        if self.json {
            print_json(&report.json(&progress.written, result.as_ref().err()))?;
        }
        result?;
        if self.dry_run {
            return Ok(if plan.changes().next().is_some() || report.prunes() > 0 { Exit::Changes } else { Exit::Ok });
        }
        if self.waits() { self.follow(&session, &progress.rollouts).await } else { Ok(Exit::Ok) }
    }

    fn waits(&self) -> bool {
        !self.detach && !self.json
    }

    fn options(&self, client: &Client) -> anyhow::Result<Options> {
        let real = |path: &Path| path.canonicalize().with_context(|| format!("cannot read {:?}", path.display()));
        let directory = real(&self.directory)?;
        ensure!(directory.is_dir(), "{:?} is not a directory; `pannier job run` takes a single file", self.directory.display());
        let root = match &self.root {
            Some(root) => real(root)?,
            None => directory.ancestors().find(|ancestor| ancestor.join(".git").exists()).unwrap_or(&directory).to_owned(),
        };
        let path = directory.strip_prefix(&root).map_err(|_| anyhow!("-root must name a directory that contains the other"))?.to_owned();
        let environment = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let environment: std::collections::BTreeMap<String, String> = environment.collect();
        let (variables, flags) = jobspec_input::variables_of(&self.var, environment.clone().into_iter())?;
        Ok(Options {
            root,
            path,
            namespace: client.namespace().filter(|name| *name != "*").unwrap_or_default().to_owned(),
            variable_files: self.var_file.iter().map(std::path::absolute).collect::<Result<_, _>>()?,
            shell: Some(Shell { environment, variables, flags }),
            ..Options::default()
        })
    }

    /// Prints the problems and the plan. Fails if the plan must not be applied.
    fn show(&self, report: &Report<'_>, session: &Session) -> anyhow::Result<()> {
        for skipped in &report.directory.skipped {
            note(&printable(&format!("Skipped {}: {}", skipped.file, skipped.reason)));
        }
        let colour = Stream::Error.has_colour();
        report.plan.problems.iter().for_each(|problem| note(&problem.render(colour)));
        if self.markdown {
            print_verbatim(&report.markdown())?;
        } else if report.plan.has_errors() {
            report.removed().for_each(|line| note(&line));
        }
        ensure!(!report.plan.has_errors(), "{}, so nothing was applied", report.error_count());
        ensure!(!report.plan.steps.is_empty(), "{:?} has no file that describes an object", self.directory.display());
        if !self.markdown && !self.json {
            print(&report.text(session.style))?;
        }
        Ok(())
    }

    async fn write_all<'a>(&self, session: &Session, report: &Report<'a>, progress: &mut Progress<'a>) -> anyhow::Result<()> {
        let total = report.plan.changes().count();
        let writes: Vec<&[Step]> = report.plan.writes().collect();
        for steps in writes {
            let done = progress.written.len();
            Box::pin(self.write(session, report.directory, steps, progress)).await.map_err(|error| {
                let cause = format!("{error:#}");
                let rest = format!("{done} of {total} changes were applied; run the command again for the others");
                let verb = if steps[0].project.is_some() { "deployed" } else { "written" };
                anyhow!("{}: {} could not be {verb}: {}\n{rest}", steps[0].file, subject(&steps[0]), cause.trim())
            })?;
            for (step, result) in changed(steps).zip(&progress.written[done..]).filter(|_| !self.json) {
                let verb = if step.action == Action::Create { "Created" } else { "Updated" };
                let is_shown = self.detach && !result.evaluation.is_empty();
                let evaluation = if is_shown { format!(", evaluation {}", result.evaluation) } else { String::new() };
                // A closed output must not stop the writes halfway.
                let _ = print(&format!("{verb} {}{evaluation}", step.subject()));
            }
        }
        Ok(())
    }

    /// Writes one object, or the release of a Compose project.
    async fn write<'a>(
        &self,
        session: &Session,
        directory: &'a Directory,
        steps: &'a [Step],
        progress: &mut Progress<'a>,
    ) -> anyhow::Result<()> {
        let first = &steps[0];
        let Some(release) = Release::of(directory, steps) else {
            let written = apply::write(&ClientApi(&session.client), directory, first).await?;
            if !written.evaluation.is_empty() {
                progress.rollouts.push((first, Rollout::Evaluation(written.evaluation.clone())));
            }
            progress.written.push(written);
            return Ok(());
        };
        let project = release.project.name.as_str();
        let commit = crate::compose::commit(&std::path::absolute(&self.directory)?);
        let request = projects::request(release, self.start_empty, commit)?;
        let response = Box::pin(projects::submit(&session_for(session, first), project, request)).await?;
        for step in changed(steps) {
            let job = response.jobs.iter().find(|job| job.id == step.name).cloned().unwrap_or_default();
            progress.written.push(Written { evaluation: job.eval_id, job_modify_index: job.job_modify_index });
        }
        progress.rollouts.extend(response.release.map(|release| (first, Rollout::Release { project, number: release.number })));
        Ok(())
    }

    /// The deployments and releases run at the same time, and are shown one after the other.
    async fn follow(&self, session: &Session, rollouts: &[(&Step, Rollout<'_>)]) -> Outcome {
        let mut worst = Exit::Ok;
        let mut failed = Vec::new();
        for (step, rollout) in rollouts {
            print(&format!("\n{}", session.style.bold(&format!("Following {}", subject(step)))))?;
            let session = session_for(session, step);
            let exit = match rollout {
                Rollout::Evaluation(id) => Box::pin(follow::evaluation(&session, id, self.verbose)).await?,
                Rollout::Release { project, number } => Box::pin(projects::follow(&session, project, *number)).await?,
            };
            if exit != Exit::Ok {
                failed.push(subject(step));
                worst = if worst == Exit::DeploymentFailed { worst } else { exit };
            }
        }
        if !failed.is_empty() {
            note(&format!("\nApplied, but not deployed: {}", failed.join(", ")));
        }
        Ok(worst)
    }
}

fn changed(steps: &[Step]) -> impl Iterator<Item = &Step> {
    steps.iter().filter(|step| step.action != Action::None)
}

/// Names the step's project, or else its object.
fn subject(step: &Step) -> String {
    step.project.as_ref().map_or_else(|| step.subject(), |project| format!("project {:?}", project.name))
}

fn session_for(session: &Session, step: &Step) -> Session {
    Session { client: session.client.in_namespace(&step.namespace), style: session.style }
}

struct ClientApi<'a>(&'a Client);

impl Api for ClientApi<'_> {
    fn send(&self, Request { method, target, body }: Request) -> Response<'_> {
        let method = match method {
            Method::Get => hyper::Method::GET,
            Method::Put => hyper::Method::PUT,
            Method::Delete => hyper::Method::DELETE,
        };
        Box::pin(async move {
            let mut response = self.0.open(ApiRequest::raw(method, target).bytes(body)).await.map_err(failure)?;
            let mut bytes = Vec::new();
            while let Some(part) = response.next().await.map_err(failure)? {
                bytes.extend_from_slice(&part);
            }
            Ok(bytes)
        })
    }
}

fn failure(error: ClientError) -> Failure {
    let status = match error {
        ClientError::Status { code, .. } => Some(code),
        ClientError::Denied { .. } | ClientError::InvalidToken { .. } => Some(403),
        _ => None,
    };
    Failure { status, message: error.to_string() }
}
