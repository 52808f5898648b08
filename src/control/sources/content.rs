//! Fetches a commit, checks it, and reads its files. The result is kept, so a poll without news only asks for the head.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Context, Failure, Repository};
use pannier_auth::{Capability, Principal, Resource, authorize};
use pannier_config::{Diagnostic, Severity};
use pannier_gitops::apply::line_of;
use pannier_gitops::directory::{self, Directory, Options};
use pannier_gitops::git::{Commit, GitError, Head, Signers};
use pannier_model::JobKey;
use pannier_model::project::Defaults;
use pannier_model::source::{Preview, Source, SyncCause, SyncStage};
use pannier_model::variable::Variable;
use pannier_state::State;

const READ_TIME: Duration = Duration::from_secs(60);

/// A commit that was refused is fetched again after this time, or on request: it may be huge, and the cause is mostly in the commit.
const REFUSAL_TIME: Duration = Duration::from_secs(600);

pub(super) struct Content {
    pub commit: Commit,
    pub directory: Directory,
    /// What each Compose project had in the cluster when the files were read.
    defaults: BTreeMap<JobKey, Defaults>,
}

impl Content {
    fn new(commit: Commit, directory: Directory, state: &State) -> Self {
        let mut defaults = BTreeMap::new();
        for key in directory.objects.iter().filter_map(|object| object.model()?.project_key()) {
            let implied = state.project_defaults(&key);
            defaults.insert(key, implied);
        }
        Self { commit, directory, defaults }
    }

    /// Whether somebody has since given a project other defaults, which these jobs would undo.
    pub(super) fn is_outdated(&self, state: &State) -> bool {
        self.directory.objects.iter().filter_map(|object| object.model()).any(|job| {
            let Some(key) = job.project_key().filter(|key| state.has_traces_of_project(key)) else { return false };
            let current = state.project_defaults(&key);
            current != Defaults::of_job(job) && self.defaults.get(&key) != Some(&current)
        })
    }
}

/// What `compose env` has stored for a project.
pub(super) struct Stored {
    row: Arc<Variable>,
    /// Whether the source's owner may read it.
    is_readable: bool,
}

/// What the last commit of a source gave.
pub(super) struct Loaded {
    commit: String,
    variables: Vec<Stored>,
    at: Instant,
    pub result: Result<Arc<Content>, Failure>,
}

impl Loaded {
    pub(super) fn is_valid_for(&self, state: &State, head: &Head, variables: &[Stored], is_requested: bool) -> bool {
        let index = |variable: &Stored| (variable.row.modify_index, variable.is_readable);
        self.commit == head.commit
            && !self.result.as_ref().is_ok_and(|content| content.is_outdated(state))
            && self.variables.iter().map(index).eq(variables.iter().map(index))
            && (self.result.is_ok() || (!is_requested && self.at.elapsed() < REFUSAL_TIME))
    }
}

/// The variables of Compose projects that the source could have.
pub(super) fn project_variables(context: &Context, source: &Source, principal: &Principal) -> Vec<Stored> {
    let (state, namespace) = (context.server.store().load(), &*source.namespace);
    let own = state.variables("").filter(|row| *row.key.namespace == *namespace && Options::has_project_variables(&row.key.path));
    let of_preview = source.settings.preview.as_ref().map(|preview| [Preview::template(&preview.parent), source.name.to_string()]);
    let own =
        own.filter(|row| of_preview.as_ref().is_none_or(|names| names.iter().any(|name| *row.key.path == *Options::variable_path(name))));
    let may_read = |row: &Variable| authorize(principal, Capability::VariablesRead, Resource::Variable { namespace, path: &row.key.path });
    own.map(|row| Stored { is_readable: may_read(row), row: Arc::clone(row) }).collect()
}

fn unreadable(source: &Source, path: &str) -> String {
    let name = source.settings.preview.as_ref().map_or(&source.name, |preview| &preview.parent);
    format!(
        "the project has stored values in the variable {path}, which the source's owner may not read; run `pannier source update {name}` \
         with a token that may, or as root on a server with `-address unix://DATA_DIR/api.sock`"
    )
}

/// # Errors
/// The host or the network has failed, so the next poll tries again.
pub(super) async fn load(
    context: &Context,
    source: &Source,
    remote: &dyn Repository,
    head: &Head,
    variables: Vec<Stored>,
    force: bool,
) -> Result<Loaded, GitError> {
    let (commit, result) = match fetch_and_read(context, source, remote, head, &variables, force).await {
        Ok(Ok(content)) => (content.commit.id.clone(), Ok(Arc::new(content))),
        Ok(Err(failure)) => (head.commit.clone(), Err(failure)),
        Err(error) => {
            let stage = match &error {
                GitError::Unsigned(_) | GitError::UntrustedSignature { .. } => SyncStage::Commit,
                GitError::TooLarge { .. } | GitError::TooManyFiles(_) => SyncStage::Fetch,
                GitError::NoDirectory(_) | GitError::BadLink(_) | GitError::Submodule(_) | GitError::LargeFilePointer(_) => SyncStage::Read,
                GitError::SubmoduleFailed { cause, .. } if !cause.is_temporary() => SyncStage::Read,
                _ => return Err(error),
            };
            (head.commit.clone(), Err(Failure::new(stage, &error)))
        }
    };
    Ok(Loaded { commit, variables, at: Instant::now(), result })
}

async fn fetch_and_read(
    context: &Context,
    source: &Source,
    remote: &dyn Repository,
    head: &Head,
    variables: &[Stored],
    force: bool,
) -> Result<Result<Content, Failure>, GitError> {
    let settings = &source.settings;
    let signers = (!settings.allowed_signers.is_empty()).then(|| settings.allowed_signers.parse::<Signers>()).transpose()?;
    let checkout = remote.fetch(head, &settings.path, signers.as_ref()).await?;
    if let Some(applied) = source.status.applied.as_ref().filter(|_| !force && settings.preview.is_none())
        && checkout.is_older_than(applied).await?
    {
        let message = format!(
            "commit {:.8} is older than the applied commit {:.8}; push a new one, or accept it with `pannier source sync -force {}`",
            checkout.commit().id,
            applied.id,
            source.name
        );
        return Ok(Err(Failure::new(SyncStage::Commit, &message)));
    }
    let repository = settings.url.trim_end_matches('/').rsplit(['/', ':']).next().unwrap_or_default();
    let mut options = Options {
        path: PathBuf::from(&*settings.path),
        root_name: Some(repository.trim_end_matches(".git").to_owned()),
        namespace: source.namespace.to_string(),
        variable_files: settings.variable_files.iter().map(|file| PathBuf::from(&**file)).collect(),
        shell: None,
        time_limit: Some(READ_TIME),
        ..checkout.options()
    };
    let state = context.server.store().load();
    state.jobs().filter(|job| *job.key.namespace == *source.namespace).for_each(|job| options.note_job(job));
    if let Err(failure) = note_homes(context, source, &mut options) {
        return Ok(Err(failure));
    }
    for Stored { row: variable, is_readable } in variables {
        if !is_readable {
            options.withhold_variable(&variable.key.path, unreadable(source, &variable.key.path));
            continue;
        }
        match context.server.variable_items(&source.namespace, &variable.key.path) {
            Ok(found) => options.note_variable(&variable.key.path, found.map(|(_, items)| items).unwrap_or_default()),
            Err(error) => return Ok(Err(Failure::new(SyncStage::Read, &error))),
        }
    }
    if let Some(preview) = &settings.preview {
        let facts = [
            ("PREVIEW_HOST", &*preview.host),
            ("PREVIEW_COMMIT", &checkout.commit().id),
            ("PREVIEW_BRANCH", head.name.trim_start_matches("refs/heads/")),
        ];
        let environment = facts.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let template = Preview::template(&preview.parent);
        options.inherit_variables(&source.name, &template);
        options.preview =
            Some(directory::Preview { project: source.name.to_string(), host: preview.host.to_string(), template, environment });
    }
    // The closure owns the checkout, so that the removal of its files blocks no other task either.
    let read = pannier_util::blocking::run(move || {
        let mut directory = checkout.read(&options);
        for project in &directory.undecided_projects {
            let key = JobKey::new(directory.namespace.as_str(), project.as_str());
            options.note_defaults(project, state.project_defaults(&key));
        }
        directory.apply_defaults(&options);
        let content = Content::new(checkout.commit().clone(), directory, &state);
        drop(checkout);
        content
    });
    Ok(match read.await {
        Ok(content) if content.directory.has_errors() => Err(unreadable_files(&content.directory)),
        Ok(content) => Ok(content),
        Err(error) => Err(Failure::new(SyncStage::Read, &error)),
    })
}

fn unreadable_files(directory: &Directory) -> Failure {
    let cause = directory.invalid_project.as_deref().map(|project| SyncCause::InvalidProject { project: project.into() });
    Failure { cause, ..Failure::new(SyncStage::Read, &errors(&directory.problems)) }
}

/// Keeps each project on the node that has its directories, also after its job was collected.
fn note_homes(context: &Context, source: &Source, options: &mut Options) -> Result<(), Failure> {
    let state = context.server.store().load();
    for row in state.variables("").filter(|row| *row.key.namespace == *source.namespace && Options::is_home_record(&row.key.path)) {
        let found = context.server.variable_items(&source.namespace, &row.key.path);
        if let Some((_, items)) = found.map_err(|error| Failure::new(SyncStage::Read, &error))? {
            options.note_home(&row.key.path, items);
        }
    }
    Ok(())
}

/// One line for each error.
pub(super) fn errors(problems: &[Diagnostic]) -> String {
    let errors = problems.iter().filter(|problem| problem.severity == Severity::Error);
    errors.map(line_of).collect::<Vec<_>>().join("\n")
}
