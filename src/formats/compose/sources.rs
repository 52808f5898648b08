//! The files of a project, the limits for reading them, and the problems that were found in them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use pannier_config::diagnostic::{Diagnostic, Position, Report, Severity};
use pannier_util::byte_size::human_size;
use pannier_util::confined;
pub use pannier_util::confined::join;

use crate::Confinement;
use crate::interpolation::Variables;
use crate::text::{Text, is_secret_name, spelled_password};

pub const MAX_FILE_BYTES: usize = 1 << 20;
/// The limit for all that anchors, variables, `extends` and `include` produce.
const MAX_EXPANDED_BYTES: usize = 32 << 20;
/// The variable of the shell that names a further directory from which the project may read.
pub const ROOT_VARIABLE: &str = "PANNIER_COMPOSE_ROOT";
/// A longer line is not shown with its problem.
const MAX_SHOWN_LINE: usize = 300;

/// Lines and columns count from 1. Line 0 is the whole file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub file: usize,
    pub line: usize,
    pub column: usize,
}

/// What the values of a file refer to. An included file has its own.
#[derive(Clone, Default)]
pub struct Scope {
    /// Relative paths begin here.
    pub directory: PathBuf,
    pub variables: Rc<Variables>,
}

struct Source {
    name: String,
    /// Empty if problems must not show the lines.
    text: String,
    scope: Scope,
}

pub struct Sources {
    working_directory: PathBuf,
    /// The directories from which files may be read, without symbolic links.
    roots: RefCell<Vec<PathBuf>>,
    /// It replaces `roots`.
    confinement: Option<Confinement>,
    read_paths: RefCell<Vec<PathBuf>>,
    files: RefCell<Vec<Source>>,
    /// Place, message and help. An anchor repeats its problems, so these are sets.
    errors: RefCell<BTreeSet<(Place, String, String)>>,
    warnings: RefCell<BTreeSet<(Place, String, String)>>,
    unset_variables: RefCell<BTreeSet<String>>,
    used_variables: RefCell<BTreeSet<String>>,
    spent: Cell<usize>,
    is_silent: Cell<bool>,
}

pub struct Silence<'a> {
    is_silent: &'a Cell<bool>,
    was_silent: bool,
}

impl Drop for Silence<'_> {
    fn drop(&mut self) {
        self.is_silent.set(self.was_silent);
    }
}

impl Sources {
    pub fn new(working_directory: &Path, confinement: Option<Confinement>) -> Self {
        Self {
            working_directory: working_directory.to_owned(),
            roots: RefCell::default(),
            confinement,
            read_paths: RefCell::default(),
            // For problems of the command line.
            files: RefCell::new(vec![Source { name: String::new(), text: String::new(), scope: Scope::default() }]),
            errors: RefCell::default(),
            warnings: RefCell::default(),
            unset_variables: RefCell::default(),
            used_variables: RefCell::default(),
            spent: Cell::new(0),
            is_silent: Cell::new(false),
        }
    }

    /// Registers a file. Problems show their lines of `text`.
    pub fn add(&self, path: &Path, text: &str, scope: Scope) -> Place {
        let mut files = self.files.borrow_mut();
        files.push(Source { name: self.name(path), text: text.to_owned(), scope });
        Place { file: files.len() - 1, line: 0, column: 0 }
    }

    pub fn name(&self, path: &Path) -> String {
        let base = self.confinement.as_ref().map_or(&self.working_directory, |confinement| &confinement.root);
        path.strip_prefix(base).ok().filter(|rest| *rest != Path::new("")).unwrap_or(path).display().to_string()
    }

    pub fn scope(&self, place: Place) -> Scope {
        self.files.borrow()[place.file].scope.clone()
    }

    /// The value of a variable that is named at `place` without a `$`.
    pub fn variable(&self, place: Place, name: &str) -> Option<Text> {
        self.note_use(name);
        self.scope(place).variables.get(name).cloned()
    }

    pub fn note_use(&self, variable: &str) {
        self.used_variables.borrow_mut().insert(variable.to_owned());
    }

    pub fn is_used(&self, variable: &str) -> bool {
        self.used_variables.borrow().contains(variable)
    }

    pub fn set_scope(&self, place: Place, scope: Scope) {
        self.files.borrow_mut()[place.file].scope = scope;
    }

    /// The absolute form of a path that is written at `place`.
    pub fn resolve(&self, place: Place, path: &str) -> PathBuf {
        let scope = self.scope(place);
        match (path.strip_prefix("~/"), scope.variables.get("HOME")) {
            (Some(rest), Some(home)) => join(Path::new(&home.value), Path::new(rest)),
            _ => join(&scope.directory, Path::new(path)),
        }
    }

    pub fn allow(&self, directory: &Path) {
        self.roots.borrow_mut().extend(directory.canonicalize());
    }

    /// Whether the path exists in the project, after all symbolic links.
    pub fn is_inside(&self, path: &Path) -> bool {
        path.canonicalize().is_ok_and(|real| self.roots.borrow().iter().any(|root| real.starts_with(root)))
    }

    /// Whether the conversion may depend on the files of this machine, such as its time zone.
    pub fn sees_machine(&self) -> bool {
        self.confinement.as_ref().is_none_or(|confinement| confinement.sees_machine)
    }

    /// Whether the confinement forbids a path, which need not exist.
    pub fn is_forbidden(&self, path: &Path) -> bool {
        self.confinement.as_ref().is_some_and(|confinement| !confined::is_inside(&confinement.root, path))
    }

    /// Whether the repository may have this file, although its checkout does not.
    pub fn is_omitted(&self, path: &Path) -> bool {
        self.confinement.as_ref().is_some_and(|confinement| confinement.omissions.at(path).is_some())
    }

    pub fn read_paths(&self) -> Vec<PathBuf> {
        self.read_paths.take()
    }

    /// Reports a path that is forbidden or not completely fetched, or that exists, but not in the project.
    pub fn check_inside(&self, path: &Path, place: Place) -> Option<()> {
        if let Some(omission) = self.confinement.as_ref().and_then(|confinement| confinement.omissions.affecting(path)) {
            self.error(place, omission.to_string(), "");
            return None;
        }
        if self.is_forbidden(path) {
            let message = format!("{} is outside of the repository, in `.git`, or a link that leads there", self.name(path));
            self.error(place, message, "move it into the repository");
            return None;
        }
        if self.confinement.is_some() || !path.exists() || self.is_inside(path) {
            return Some(());
        }
        let help = format!("move it into the project, or name a directory that contains it in the shell's variable {ROOT_VARIABLE}");
        self.error(place, format!("{} is outside of the project, or a link that leads there", self.name(path)), help);
        None
    }

    /// Reads a file that a file of the project names.
    pub fn read_inside(&self, path: &Path, place: Place) -> Option<Vec<u8>> {
        self.check_inside(path, place)?;
        // Opening a named pipe would wait for ever.
        if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            self.error(place, format!("{} is not a regular file", self.name(path)), "name a file");
            return None;
        }
        self.read_anywhere(path, place)
    }

    /// Reads a file that the user names.
    pub fn read(&self, path: &Path, place: Place) -> Option<Vec<u8>> {
        if self.confinement.is_some() { self.read_inside(path, place) } else { self.read_anywhere(path, place) }
    }

    fn read_anywhere(&self, path: &Path, place: Place) -> Option<Vec<u8>> {
        self.read_paths.borrow_mut().push(path.to_owned());
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes));
        let name = self.name(path);
        match read {
            Ok(length) if length > MAX_FILE_BYTES => {
                let message = format!("{name} is larger than {}", human_size(MAX_FILE_BYTES as u64));
                self.error(place, message, "keep large data in an image or in a volume");
            }
            // The surcharge limits the number of files.
            Ok(length) => return self.spend(length + 4096, place).map(|()| bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.error(place, format!("{name} does not exist"), "create it, or correct the path");
            }
            Err(error) => self.error(place, format!("cannot read {name}: {error}"), ""),
        }
        None
    }

    /// Counts produced bytes. `None` beyond the limit.
    pub fn spend(&self, bytes: usize, place: Place) -> Option<()> {
        let before = self.spent.get();
        if before <= MAX_EXPANDED_BYTES && before + bytes > MAX_EXPANDED_BYTES {
            let message = format!("the project expands to more than {}", human_size(MAX_EXPANDED_BYTES as u64));
            // It also ends the conversion of the selected services, so it is never dropped.
            let help = "look for variables, anchors or files that repeat each other many times".to_owned();
            self.errors.borrow_mut().insert((place, message, help));
        }
        self.spent.set(before.saturating_add(bytes));
        (self.spent.get() <= MAX_EXPANDED_BYTES).then_some(())
    }

    pub fn error(&self, place: Place, message: impl Into<String>, help: impl Into<String>) {
        self.report(Severity::Error, place, message.into(), help.into());
    }

    pub fn warn(&self, place: Place, message: impl Into<String>, help: impl Into<String>) {
        self.report(Severity::Warning, place, message.into(), help.into());
    }

    /// Drops the problems that `work` finds.
    pub fn silently<T>(&self, work: impl FnOnce() -> T) -> T {
        let _silence = self.silence();
        work()
    }

    /// Drops all problems while the result lives.
    pub fn silence(&self) -> Silence<'_> {
        Silence { is_silent: &self.is_silent, was_silent: self.is_silent.replace(true) }
    }

    pub fn report(&self, severity: Severity, place: Place, message: String, help: String) {
        if self.is_silent.get() {
            return;
        }
        let mut problems = if severity == Severity::Error { &self.errors } else { &self.warnings }.borrow_mut();
        if problems.len() < Report::MAX_PROBLEMS {
            problems.insert((place, message, help));
        }
    }

    /// Reports each name once. Without a machine it is an error: `.env` is rarely committed, and nobody sees a warning in time.
    pub fn report_unset(&self, place: Place, name: &str) {
        if self.is_silent.get() || !self.unset_variables.borrow_mut().insert(name.to_owned()) {
            return;
        }
        if self.sees_machine() {
            let help = "set it in `.env`, in the shell, or with `pannier compose env set`; write `$$` for a dollar sign";
            self.warn(place, format!("the variable {name} is not set, so it is empty"), help);
        } else {
            let help = format!("store it with `pannier compose env set`, commit it in `.env`, or write `${{{name}:-}}` if it may be empty");
            self.error(place, format!("the variable {name} is not set, and the cluster has no shell"), help);
        }
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.borrow().is_empty()
    }

    pub fn has_error_at(&self, place: Place) -> bool {
        self.errors.borrow().iter().any(|(known, ..)| (known.file, known.line) == (place.file, place.line))
    }

    /// The warnings and then the errors, each in the order of the files.
    pub fn into_problems(self) -> Vec<Diagnostic> {
        let files = self.files.into_inner();
        let mut list = Vec::new();
        for (severity, problems) in [(Severity::Warning, self.warnings), (Severity::Error, self.errors)] {
            for (place, message, help) in problems.into_inner() {
                let source = &files[place.file];
                let mut diagnostic = Diagnostic::without_position(severity, "compose", &source.name, message);
                diagnostic.help = Some(help).filter(|help| !help.is_empty());
                let line = place.line.checked_sub(1).and_then(|index| source.text.lines().nth(index));
                match line.filter(|line| line.len() <= MAX_SHOWN_LINE) {
                    Some(line) => {
                        let source_line = without_password(line);
                        diagnostic.position = Some(Position { line: place.line, column: place.column, source_line, skipped: 0, length: 1 });
                    }
                    None if place.line > 0 => diagnostic.file = format!("{}:{}", source.name, place.line),
                    None => {}
                }
                // A file that is read twice has two numbers.
                if !list.contains(&diagnostic) {
                    list.push(diagnostic);
                }
            }
        }
        list
    }
}

/// A path as it is written relative to the directory of a project.
pub fn relative_name(project: &Path, path: &Path) -> String {
    let ups = project.ancestors().position(|ancestor| path.starts_with(ancestor)).unwrap_or(0);
    let rest = project.ancestors().nth(ups).and_then(|ancestor| path.strip_prefix(ancestor).ok()).unwrap_or(path);
    format!("{}{}", "../".repeat(ups), rest.display())
}

/// Cuts a line of YAML where a password begins.
fn without_password(line: &str) -> String {
    let value = line.find([':', '=']).filter(|at| is_secret_name(&line[..*at]) && !line[..*at].contains('$')).map(|at| at + 1);
    let is_written =
        |start: &usize| !line[*start..].trim().is_empty() && !line[*start..].trim_start_matches([' ', '"', '\'']).starts_with("${");
    match value.filter(is_written).or_else(|| spelled_password(line).map(|range| range.start)) {
        Some(start) => format!("{}...", &line[..start]),
        None => line.to_owned(),
    }
}
