//! Reads the files of a directory and its subdirectories as objects.
//!
//! `files` lists and reads what is inside of the root, `recognition` decides what a file is, and `jobs` parses job and Compose files.
//! The leader parses the other specifications when it plans them.
//!
//! A symbolic link to a directory of the repository adds its files once, and one that leaves the repository is an error. Each job takes the
//! values of `-var`, `-var-file` and `PANNIER_VAR_name` that it declares. `-namespace` applies to jobs and volumes that name none. A volume
//! file with `host_path` registers that directory.

mod files;
mod jobs;
mod object;
mod preview;
mod recognition;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use self::files::Files;
pub use self::object::Object;
pub use self::preview::Preview;
use self::recognition::{Candidate, Content};
use crate::plan::Kind;
use crate::secrets::Secrets;
use pannier_compose::{Omissions, ProjectVariables};
use pannier_config::{Diagnostic, Severity};
use pannier_jobspec::{VariableFile, VariableSources};
use pannier_model::project::Defaults;
use pannier_util::{confined, text_file};

/// The limit for all objects together, in bytes. They must fit into one request.
const MAX_OBJECT_BYTES: usize = 24 << 20;
const MAX_PROBLEMS: usize = 1000;
const NO_OBJECT: &str = "if this file describes no object, begin its name with `_`, or keep the objects in a directory of their own";

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Nothing outside of it is read, and nothing in a `.git`. Files are named relative to it.
    pub root: PathBuf,
    /// The directory with the objects, relative to `root`. Empty for `root` itself.
    pub path: PathBuf,
    /// The submodules with `update = none`, relative to `root`. They are reported as skipped, so that they do not look emptied.
    pub unfetched: Vec<PathBuf>,
    /// What the checkout lacks. An object that reads or mounts any of it has an error.
    pub omissions: Omissions,
    /// The name of a Compose project in `root` itself that has no `name`; for a source, the repository's name without `.git`.
    pub root_name: Option<String>,
    /// For jobs and volumes that name none. Empty means `default`.
    pub namespace: String,
    /// Relative to `root`. Only with a `shell` may they be outside of it.
    pub variable_files: Vec<PathBuf>,
    /// `None` for a source.
    pub shell: Option<Shell>,
    /// Reading ends with an error after this time.
    pub time_limit: Option<Duration>,
    /// What the cluster has of Compose projects, by their names.
    pub projects: std::collections::BTreeMap<String, pannier_compose::Target>,
    /// The errors of the projects whose stored variables the reader may not read, by their names.
    pub withheld: BTreeMap<String, String>,
    pub preview: Option<Preview>,
}

impl Options {
    /// Gives a Compose project the items of a variable at [`Self::has_project_variables`].
    pub fn note_variable(&mut self, path: &str, items: BTreeMap<String, String>) {
        if let Some(project) = ProjectVariables::project_of(path) {
            self.projects.entry(project.to_owned()).or_default().variables = ProjectVariables(items);
        }
    }

    /// Lets the project of this variable fail with `message`. It would otherwise get the defaults of its file.
    pub fn withhold_variable(&mut self, path: &str, message: String) {
        if let Some(project) = ProjectVariables::project_of(path) {
            self.withheld.insert(project.to_owned(), message);
        }
    }

    /// Gives a project those variables of another one that it does not have itself.
    pub fn inherit_variables(&mut self, project: &str, from: &str) {
        let inherited = self.projects.remove(from).unwrap_or_default().variables.0;
        let own = &mut self.projects.entry(project.to_owned()).or_default().variables.0;
        *own = inherited.into_iter().chain(std::mem::take(own)).collect();
    }

    pub fn variable_path(project: &str) -> String {
        ProjectVariables::path(project)
    }

    /// Whether `compose env` has stored the variable at this path.
    pub fn has_project_variables(path: &str) -> bool {
        ProjectVariables::project_of(path).is_some()
    }

    /// Whether the variable at this path tells which node has the binds of a Compose project.
    pub fn is_home_record(path: &str) -> bool {
        pannier_compose::Target::project_of_home(path).is_some()
    }

    /// Gives a Compose project the items of such a variable. Its jobs are noted first.
    pub fn note_home(&mut self, path: &str, items: BTreeMap<String, String>) {
        if let Some(project) = pannier_compose::Target::project_of_home(path) {
            self.projects.entry(project.to_owned()).or_default().note_home(items);
        }
    }

    /// Decides about one of [`Directory::undecided_projects`].
    pub fn note_defaults(&mut self, project: &str, implied: Defaults) {
        self.projects.entry(project.to_owned()).or_default().defaults = Some(implied);
    }

    /// Lets a Compose project keep what this job has of it. Other jobs are ignored.
    pub fn note_job(&mut self, job: &pannier_model::Job) {
        if let Some(project) = job.meta.get(pannier_compose::Project::META_KEY) {
            self.projects.entry(project.to_string()).or_default().note_job(job);
        }
    }
}

/// What the user of a command adds to the files.
#[derive(Clone, Default)]
pub struct Shell {
    /// For Compose files.
    pub environment: BTreeMap<String, String>,
    /// The values of `NOMAD_VAR_name`, by name.
    pub variables: BTreeMap<String, String>,
    /// The arguments `-var name=value`.
    pub flags: Vec<(String, String)>,
}

impl fmt::Debug for Shell {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Shell(..)")
    }
}

#[derive(Default)]
pub struct Directory {
    /// In the order of their files. A Compose project may give several jobs. It may be filtered before it is planned.
    pub objects: Vec<Object>,
    /// Errors and warnings.
    pub problems: Vec<Diagnostic>,
    pub skipped: Vec<Skipped>,
    /// The Compose projects that were read as new ones, because the options do not have their defaults.
    pub undecided_projects: BTreeSet<String>,
    /// For the first Compose project with errors, the project whose stored values it gets: itself, or the template of a preview.
    pub invalid_project: Option<String>,
    pub namespace: String,
    /// Relative to the root.
    pub(crate) path: String,
    pub(crate) secrets: Secrets,
}

impl Directory {
    /// Reads the files again if [`Options::note_defaults`] has given an undecided project the legacy defaults.
    pub fn apply_defaults(&mut self, options: &Options) {
        let is_legacy = |name: &String| options.projects.get(name).is_some_and(|target| target.defaults == Some(Defaults::Legacy));
        if self.undecided_projects.iter().any(is_legacy) {
            *self = read(options);
        }
    }

    pub fn has_errors(&self) -> bool {
        has_errors(&self.problems)
    }
}

/// A file that could be taken for an object, but is none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    pub file: String,
    pub reason: String,
}

/// What one file has given.
#[derive(Default)]
struct Reading {
    objects: Vec<Object>,
    problems: Vec<Diagnostic>,
    /// Why it is skipped.
    reason: Option<String>,
    /// The other files that it has read.
    used: Vec<PathBuf>,
    invalid_project: Option<String>,
}

struct Reader<'a> {
    options: &'a Options,
    files: Files,
    variables: VariableSources,
    /// The names of the variables that any job declares.
    declared: BTreeSet<String>,
    directory: Directory,
}

/// Reads all files, and reports all their problems. It blocks. An empty directory is no error.
pub fn read(options: &Options) -> Directory {
    let namespace = if options.namespace.is_empty() { "default" } else { &options.namespace }.to_owned();
    let mut directory = Directory { namespace, path: options.path.display().to_string(), ..Directory::default() };
    let files = match Files::new(&options.root, options.omissions.clone(), options.time_limit) {
        Ok(files) => files,
        Err(message) => {
            directory.problems.push(error("", message));
            return directory;
        }
    };
    let Shell { variables: env, flags, .. } = options.shell.clone().unwrap_or_default();
    flags.iter().for_each(|(name, value)| directory.secrets.add(name, value, false));
    let variables = VariableSources { env, flags, files: Vec::new(), lenient: true };
    let mut reader = Reader { options, files, variables, declared: BTreeSet::new(), directory };
    if let Err(problem) = reader.read_all() {
        reader.directory.problems.push(*problem);
    }
    let mut directory = reader.directory;
    if let Some(preview) = &options.preview {
        preview.restrict(options, &mut directory);
    }
    directory.problems.iter_mut().for_each(|problem| directory.secrets.hide_in_text(&mut problem.message));
    directory
}

impl Reader<'_> {
    fn read_all(&mut self) -> Result<(), Box<Diagnostic>> {
        // The files that others read, each with the first of them. It is empty for variable files.
        let mut users: BTreeMap<PathBuf, String> = BTreeMap::new();
        for path in &self.options.variable_files {
            let path = confined::join(&self.files.root, path);
            let name = self.files.name(&path);
            let text = match self.options.shell {
                Some(_) => text_file::read(&path).map_err(|error| format!("cannot read the variable file: {error}")),
                None => self.files.read_text(&path).map_err(String::from),
            };
            self.variables.files.push(VariableFile { text: text.map_err(|message| error(&name, message))?, name });
            users.insert(real(&path), String::new());
        }
        let start = confined::join(&self.files.root, &self.options.path);
        let unfetched: Vec<PathBuf> = self.options.unfetched.iter().map(|path| self.files.root.join(path)).collect();
        let paths = self.files.list_with_links(&start, &unfetched).map_err(|message| error("", message))?;
        let (mut readings, mut bytes, mut problems) = (Vec::new(), 0, 0);
        for (path, name) in &paths {
            if unfetched.contains(path) {
                self.skip(name.clone(), "it is a submodule with `update = none` in .gitmodules".to_owned());
                continue;
            }
            let Some(candidate) = Candidate::of(path, name, &self.files) else { continue };
            self.files.check_time().map_err(|message| error(&candidate.name, message))?;
            let reading = self.read_file(&candidate);
            bytes += reading.objects.iter().map(Object::bytes).sum::<usize>();
            problems += reading.problems.iter().filter(|problem| problem.severity == Severity::Error).count();
            if bytes > MAX_OBJECT_BYTES {
                let message = format!("with this file, the objects have more than {} MiB", MAX_OBJECT_BYTES >> 20);
                return Err(error(&candidate.name, message).with_help("apply the subdirectories one by one").into());
            }
            let own = real(path);
            for used in reading.used.iter().map(|used| real(used)).filter(|used| *used != own) {
                users.entry(used).or_insert_with(|| candidate.name.clone());
            }
            readings.push((candidate, own, reading));
            if problems > MAX_PROBLEMS {
                self.directory.problems.push(error("", "there are too many errors, so not all files were read"));
                break;
            }
        }
        let mut job_files = BTreeMap::new();
        for (candidate, own, reading) in readings {
            match users.get(&own).filter(|_| !candidate.names_its_kind()) {
                Some(user) if !user.is_empty() && !reading.objects.is_empty() => {
                    self.skip(candidate.name, format!("{user} reads it, so it is no object of its own"));
                }
                Some(_) => {}
                None => self.accept(candidate.name, reading, &mut job_files),
            }
        }
        self.report_unused_variables();
        Ok(())
    }

    fn read_file(&mut self, candidate: &Candidate<'_>) -> Reading {
        let mut reading = Reading::default();
        match candidate.recognize(&self.files) {
            Content::Object(..) if self.options.preview.is_some() => {
                reading.reason = Some("a preview runs only the Compose project".to_owned());
            }
            Content::Object(Kind::Job, text) => self.read_job(candidate, &text, &mut reading),
            Content::Object(kind, text) => reading.objects.push(Object::specification(kind, &candidate.name, text)),
            Content::Compose { is_default } => self.read_project(candidate, is_default, &mut reading),
            Content::Ordinary => {}
            Content::Skipped(reason) => reading.reason = Some(reason),
            Content::Invalid(mut problems) => {
                for problem in problems.iter_mut().filter(|_| !candidate.names_its_kind()) {
                    problem.help.get_or_insert_with(|| NO_OBJECT.to_owned());
                }
                reading.problems = problems;
            }
        }
        reading
    }

    fn skip(&mut self, file: String, reason: String) {
        self.directory.skipped.push(Skipped { file, reason });
    }

    /// `job_files` has the file of each job so far, by namespace and id.
    fn accept(&mut self, file: String, reading: Reading, job_files: &mut BTreeMap<String, String>) {
        if self.directory.invalid_project.is_none() {
            self.directory.invalid_project = reading.invalid_project;
        }
        for problem in reading.problems {
            // Each job reports the problems of a variable file.
            let is_kept = problem.severity == Severity::Error || self.directory.problems.len() < MAX_PROBLEMS;
            if is_kept && !self.directory.problems.contains(&problem) {
                self.directory.problems.push(problem);
            }
        }
        for object in reading.objects {
            if let Some(key) = &object.job
                && let Some(first) = job_files.insert(format!("{}/{}", key.namespace, key.id), file.clone())
            {
                let message = format!("job {:?} is also defined in {first}", &*key.id);
                let help = "remove one of the files, or give it another name or namespace";
                self.directory.problems.push(object.diagnostic(Severity::Error, &message, 0).with_help(help));
            } else {
                self.directory.objects.push(object);
            }
        }
        if let Some(reason) = reading.reason {
            self.skip(file, reason);
        }
    }

    /// Each job takes only the variables that it declares. A name that none declares is probably misspelt.
    fn report_unused_variables(&mut self) {
        // A job with errors has not told its variables.
        if self.directory.has_errors() {
            return;
        }
        let flags = self.variables.flags.iter().map(|(name, _)| (name.clone(), "-var", Severity::Error));
        let files = self.variables.files.iter();
        let of_files = files.flat_map(|file| file.names().into_iter().map(move |name| (name, file.name.as_str(), Severity::Warning)));
        for (name, origin, severity) in flags.chain(of_files).filter(|(name, ..)| !self.declared.contains(name)).take(MAX_PROBLEMS) {
            let mut problem = Diagnostic::without_position(severity, "apply", origin, format!("no job declares the variable `{name}`"));
            problem.help = pannier_util::suggest::did_you_mean(&name, self.declared.iter().map(String::as_str));
            self.directory.problems.push(problem);
        }
    }
}

fn error(file: &str, message: impl Into<String>) -> Diagnostic {
    Diagnostic::without_position(Severity::Error, "apply", file, message)
}

fn has_errors(problems: &[Diagnostic]) -> bool {
    problems.iter().any(|problem| problem.severity == Severity::Error)
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
