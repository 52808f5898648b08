//! Finds the files of a project, and makes one tree of them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use pannier_util::text_file;

use crate::Options;
use crate::dotenv::{self, Format};
use crate::field::Field;
use crate::interpolation::{self, Interpolation, Variables};
use crate::merge;
use crate::sources::{MAX_FILE_BYTES, Place, ROOT_VARIABLE, Scope, Sources, join, relative_name};
use crate::target::ProjectVariables;
use crate::text::Text;
use crate::yaml::{self, Node, Value};

/// The names under which a project's file is found, by priority.
pub const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_FILES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];
/// The longest chain of `extends` or `include`.
const MAX_CHAIN: usize = 20;
const DEFAULT_ENV_FILE: &str = ".env";
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
const STANDARD_INPUT: &str = "<stdin>";

pub struct Document {
    pub name: String,
    pub scope: Scope,
    pub root: Node,
    /// `.env`, or the files that replace it. They need not exist.
    pub env_files: Vec<PathBuf>,
    pub profiles: BTreeSet<String>,
    /// The relative names and the texts of the Compose files. Included and extended ones come last.
    pub texts: Vec<(String, String)>,
}

/// Whether a text is a Compose file rather than a jobspec, which may have such YAML in a template.
pub fn is_compose_file(text: &str) -> bool {
    let is_key = |line: &str, key: &str| {
        line.trim_start_matches(['"', '\''])
            .strip_prefix(key)
            .is_some_and(|rest| rest.trim_start_matches(['"', '\'', ' ']).starts_with(':'))
    };
    !text.trim_start().starts_with('{')
        && !text.lines().map(str::trim_start).any(|line| line.starts_with("job ") && line.contains('{'))
        && text.lines().any(|line| is_key(line, "services") || is_key(line, "include"))
}

/// The files of a project before their interpolation.
struct Files {
    name: String,
    directory: PathBuf,
    env_files: Vec<PathBuf>,
    variables: Variables,
    trees: Vec<(PathBuf, Node)>,
}

pub fn name(options: &Options, sources: &Sources) -> Option<String> {
    Some(find(options, &Loader::new(sources), &Variables::new())?.name)
}

pub fn read(options: &Options, sources: &Sources) -> Option<Document> {
    read_with(options, Loader::new(sources))
}

/// Only `include` and `extends` get the values of their variables, because they name the other files.
pub fn read_without_interpolation(options: &Options, sources: &Sources) -> Option<Document> {
    read_with(options, Loader { interpolates: false, ..Loader::new(sources) })
}

fn read_with(options: &Options, mut loader: Loader<'_>) -> Option<Document> {
    let sources = loader.sources;
    let stored = interpolation::secrets(&options.target.variables.0);
    let Files { name, directory, env_files, variables: given, trees } = find(options, &loader, &stored)?;
    for (name, _) in stored.iter().filter(|(name, text)| given.get(*name).is_some_and(|own| own.value != text.value)) {
        report_override(name, options, sources);
    }
    if let Some(preview) = &options.preview {
        report_inherited(&given, &preview.template, options, sources);
    }
    let mut variables = stored;
    variables.extend(given);
    variables.insert(PROJECT_NAME.to_owned(), Text::plain(&name));
    let mut profiles: BTreeSet<String> = options.profiles.iter().cloned().collect();
    if let Some(list) = variables.get("COMPOSE_PROFILES").filter(|_| profiles.is_empty()) {
        profiles.extend(list.value.split(',').map(|profile| profile.trim().to_owned()));
    }
    let scope = Scope { directory, variables: Rc::new(variables) };
    let root = loader.merged(trees, &scope)?;
    let name_of =
        |path: &Path| if path == Path::new(STANDARD_INPUT) { DEFAULT_FILES[0].to_owned() } else { relative_name(&scope.directory, path) };
    let mut seen = BTreeSet::new();
    let distinct = loader.texts.take().into_iter().filter(|(path, _)| seen.insert(path.clone()));
    let texts = distinct.map(|(path, text)| (name_of(&path), text)).collect();
    Some(Document { name, scope, root, env_files, profiles, texts })
}

/// Names the variables of `.env` for which a preview has no value of its own.
fn report_inherited(given: &Variables, template: &str, options: &Options, sources: &Sources) {
    let is_own = |name: &str| options.target.variables.0.contains_key(name) || options.environment.contains_key(name);
    let names: Vec<&str> = given.keys().map(String::as_str).filter(|name| ProjectVariables::is_name(name) && !is_own(name)).collect();
    if !names.is_empty() {
        let message = format!("the preview takes {} from `.env`", names.join(", "));
        let help = format!("replace values of production with `pannier compose env set -p {template}`");
        sources.warn(Place::default(), message, help);
    }
}

/// Reports a local value that differs from the stored one. A `.env` that nobody has named is often that of a developer's machine, so a
/// release stops at it.
fn report_override(name: &str, options: &Options, sources: &Sources) {
    let has_named_files =
        !options.env_files.is_empty() || options.environment.get("COMPOSE_ENV_FILES").is_some_and(|list| !list.is_empty());
    let is_intended = has_named_files || options.environment.contains_key(name);
    if is_release(options) && !is_intended {
        let message = format!("{name} of `.env` differs from the value that the cluster keeps");
        let help = "store the file's values with `pannier compose env set @.env`; \
            or remove it from `.env`, or from the cluster with `pannier compose env unset`; \
            `pannier compose up --env-file .env` deploys the file's value once";
        sources.error(Place::default(), message, help);
    } else {
        let message = format!("{name} of `.env` or the shell replaces the other value that the cluster keeps");
        sources.warn(Place::default(), message, "remove it there to use the cluster's; the shell does not change what `env_file` gives");
    }
}

/// Names the stored values that the converted services have not used. The values of previews are for all branches.
pub fn report_unused(options: &Options, sources: &Sources) {
    let is_whole = options.services.is_empty() && !sources.has_errors();
    if !is_release(options) || !is_whole || options.preview.is_some() {
        return;
    }
    let names: Vec<&str> = options.target.variables.0.keys().map(String::as_str).filter(|name| !sources.is_used(name)).collect();
    if !names.is_empty() {
        let message = format!("no active service gets the stored value of {}", names.join(", "));
        let help = "write `${NAME}` or `env_file: .env` in a service, or remove the value with `pannier compose env unset`";
        sources.warn(Place::default(), message, help);
    }
}

fn is_release(options: &Options) -> bool {
    !options.skips_binds && !options.keeps_variables && options.one_off.is_none()
}

/// `.env` may refer to the `stored` variables.
fn find(options: &Options, loader: &Loader<'_>, stored: &Variables) -> Option<Files> {
    let sources = loader.sources;
    let absolute = |path: &Path| join(&options.working_directory, path);
    let shell = interpolation::secrets(&options.environment);
    let mut env_files: Vec<PathBuf> = options.env_files.iter().map(|path| absolute(path)).collect();
    if let Some(list) = options.environment.get("COMPOSE_ENV_FILES").filter(|list| env_files.is_empty() && !list.is_empty()) {
        env_files.extend(list.split(',').map(|path| absolute(Path::new(path))));
    }
    if let Some(root) = options.environment.get(ROOT_VARIABLE) {
        sources.allow(&absolute(Path::new(root)));
    }
    let mut paths: Vec<PathBuf> = options.files.iter().map(|path| absolute(path)).collect();
    // The committed `.env` often has the values of production, so those of a preview win over it.
    let mut variables = if options.preview.is_some() { stored.clone() } else { Variables::new() };
    variables.extend(shell);
    if paths.is_empty() {
        // This `.env` may name the files. That of the project's directory adds to it.
        let start = options.project_directory.as_deref().map_or_else(|| options.working_directory.clone(), absolute);
        sources.allow(&start);
        variables = with_env_files(&variables, &env_files, &start, stored, sources);
        paths = match variables.get("COMPOSE_FILE").filter(|list| !list.value.is_empty()) {
            Some(list) => {
                let separator = variables.get("COMPOSE_PATH_SEPARATOR").map_or(":", |separator| &separator.value);
                list.value.split(separator).map(|path| absolute(Path::new(path))).collect()
            }
            None => default_files(&start, sources)?,
        };
    }
    let parents: Vec<&Path> = paths.iter().filter_map(|path| path.parent()).collect();
    let directory = options.project_directory.as_deref().map(absolute).or_else(|| parents.first().map(PathBuf::from)).unwrap_or_default();
    parents.iter().chain([&directory.as_path()]).for_each(|parent| sources.allow(parent));
    let variables = with_env_files(&variables, &env_files, &directory, stored, sources);
    let trees: Vec<Option<Node>> = paths
        .iter()
        .map(|path| match &options.standard_input {
            Some(text) if *path == absolute(Path::new("-")) => loader.parse(Path::new(STANDARD_INPUT), text.as_bytes()),
            _ => loader.parse(path, &sources.read(path, Place::default())?),
        })
        .collect();
    let trees: Vec<Node> = trees.into_iter().collect::<Option<_>>()?;
    let name = project_name(options, &trees, &variables, &directory, sources)?;
    env_files.push(directory.join(DEFAULT_ENV_FILE));
    Some(Files { name, directory, env_files, variables, trees: paths.into_iter().zip(trees).collect() })
}

fn default_files(start: &Path, sources: &Sources) -> Option<Vec<PathBuf>> {
    let first = |directory: &Path, names: [&str; 4]| {
        let mut found = names.into_iter().map(|name| directory.join(name)).filter(|path| path.is_file());
        let first = found.next()?;
        for other in found {
            sources.warn(
                Place::default(),
                format!("{} is used, and {} is not", sources.name(&first), sources.name(&other)),
                "choose with -f",
            );
        }
        Some(first)
    };
    let found = start.ancestors().find_map(|directory| Some((first(directory, DEFAULT_FILES)?, first(directory, OVERRIDE_FILES))));
    if found.is_none() {
        let message = format!("there is no compose.yaml or docker-compose.yml in {} or above it", start.display());
        sources.error(Place::default(), message, "change to the project's directory, or name the file with -f");
    }
    found.map(|(file, extra)| [file].into_iter().chain(extra).collect())
}

/// `outer` wins over the files. Without files, `.env` of the directory is read if it exists.
fn with_env_files(outer: &Variables, files: &[PathBuf], directory: &Path, stored: &Variables, sources: &Sources) -> Variables {
    let mut variables = stored.clone();
    let default = directory.join(DEFAULT_ENV_FILE);
    let mut contents: Vec<_> = files.iter().map(|path| (path, sources.read(path, Place::default()))).collect();
    if files.is_empty() && (default.is_file() || sources.is_omitted(&default)) {
        contents.push((&default, sources.read_inside(&default, Place::default())));
    }
    for (path, bytes) in contents {
        dotenv::read(path, &bytes.unwrap_or_default(), Format::Compose, outer, &mut variables, sources);
    }
    variables.retain(|name, text| stored.get(name) != Some(text));
    variables.extend(outer.clone());
    variables
}

fn project_name(options: &Options, trees: &[Node], variables: &Variables, directory: &Path, sources: &Sources) -> Option<String> {
    let normal = |name: &str| {
        let kept: String = name.to_lowercase().chars().filter(|letter| letter.is_ascii_alphanumeric() || "_-".contains(*letter)).collect();
        kept.trim_start_matches(['_', '-']).to_owned()
    };
    let given = options.name.as_ref().or(variables.get(PROJECT_NAME).map(|name| &name.value)).filter(|name| !name.is_empty());
    let written = trees.iter().rev().find_map(|tree| {
        let node = tree.get("name")?;
        Some(Interpolation { lookup: &|name| variables.get(name), sources, place: node.place }.text(node.text()?).value)
    });
    let of_directory = || directory.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let wanted =
        given.cloned().or(written.filter(|name| !name.is_empty())).or_else(|| options.default_name.clone()).unwrap_or_else(of_directory);
    if wanted.is_empty() && !sources.sees_machine() {
        sources.error(Place::default(), "the project needs a name", "enter one, or write `name` in the file");
        return None;
    }
    let name = normal(&wanted);
    if name.is_empty() || given.is_some() && name != wanted {
        let help = "name the project with -p: lower-case letters, digits, `-` and `_`, beginning with a letter or a digit";
        sources.error(Place::default(), format!("{wanted:?} is not a valid name for a project"), help);
        return None;
    }
    Some(name)
}

struct Loader<'a> {
    sources: &'a Sources,
    interpolates: bool,
    /// The files that are being included.
    chain: Vec<PathBuf>,
    /// The files that `extends` names, by the file that names them.
    extended: BTreeMap<(usize, PathBuf), Option<Rc<Node>>>,
    texts: RefCell<Vec<(PathBuf, String)>>,
}

impl<'a> Loader<'a> {
    fn new(sources: &'a Sources) -> Self {
        Self { sources, interpolates: true, chain: Vec::new(), extended: BTreeMap::new(), texts: RefCell::default() }
    }

    fn parse(&self, path: &Path, bytes: &[u8]) -> Option<Node> {
        let text = text_file::source(bytes).map_err(|error| error.to_string());
        let text = if bytes.len() > MAX_FILE_BYTES { Err("the file is larger than 1 MiB".to_owned()) } else { text };
        let file = self.sources.add(path, text.as_deref().unwrap_or_default(), Scope::default());
        let text = text.map_err(|error| self.sources.error(file, error, "")).ok()?;
        let tree = yaml::parse(&text, file, self.sources)?;
        self.texts.borrow_mut().push((path.to_owned(), text));
        if !matches!(tree.value, Value::Map(_) | Value::Null) {
            self.sources.error(tree.place, "this is not a Compose file", "a Compose file is a mapping with the key `services`");
            return None;
        }
        Some(tree)
    }

    fn prepare(&self, tree: &mut Node, scope: &Scope) {
        self.sources.set_scope(tree.place, scope.clone());
        if self.interpolates {
            interpolation::tree(tree, &scope.variables, self.sources);
        } else if let Some(include) = tree.get_mut("include") {
            interpolation::tree(include, &scope.variables, self.sources);
        }
        for service in tree.get_mut("services").map(Node::entries_mut).unwrap_or_default() {
            if !self.interpolates
                && let Some(extends) = service.node.get_mut("extends")
            {
                interpolation::tree(extends, &scope.variables, self.sources);
            }
            merge::normalize(&mut service.node);
        }
    }

    /// Merges files in their order. A file overrides what it includes.
    fn merged(&mut self, trees: Vec<(PathBuf, Node)>, scope: &Scope) -> Option<Node> {
        let mut root = Node::new(Value::Null, trees.first()?.1.place);
        for (path, mut tree) in trees {
            self.prepare(&mut tree, scope);
            self.chain.push(path);
            if let Some(include) = tree.remove("include") {
                for item in Field::new("include", &include, self.sources).items() {
                    if let Some(included) = self.included(item, scope) {
                        merge::files(&mut root, included);
                    }
                }
            }
            self.chain.pop();
            let written = tree.clone();
            for service in tree.get_mut("services").map(Node::entries_mut).unwrap_or_default() {
                self.extend(&mut service.node, &written, 0);
            }
            merge::files(&mut root, tree);
        }
        Some(root)
    }

    fn included(&mut self, item: Field<'_>, outer: &Scope) -> Option<Node> {
        let (files, directory, env_files) = if item.is_map() {
            let fields = item.fields();
            (fields.require("path").map(|path| path.items()).unwrap_or_default(), fields.get("project_directory"), fields.items("env_file"))
        } else {
            (vec![item], None, Vec::new())
        };
        let mut trees = Vec::new();
        for file in files {
            let path = file.path()?;
            if self.chain.contains(&path) || self.chain.len() > MAX_CHAIN {
                file.error(format!("{} includes itself", self.sources.name(&path)), "remove one `include` of the cycle");
                return None;
            }
            let tree = self.parse(&path, &self.sources.read_inside(&path, file.place)?)?;
            trees.push((path, tree));
        }
        let directory = directory.and_then(|field| field.path()).or_else(|| trees.first()?.0.parent().map(PathBuf::from))?;
        let checked = |file: &Field<'_>| file.path().filter(|path| self.sources.read_inside(path, file.place).is_some());
        let env_files: Vec<PathBuf> = env_files.iter().filter_map(checked).collect();
        let variables = Rc::new(with_env_files(&outer.variables, &env_files, &directory, &Variables::new(), self.sources));
        self.sources.spend(variables.iter().map(|(name, text)| name.len() + text.value.len() + 100).sum(), item.place)?;
        self.merged(trees, &Scope { directory, variables })
    }

    /// Resolves `extends` of a service of `file`.
    fn extend(&mut self, service: &mut Node, file: &Node, depth: usize) -> Option<()> {
        let extends = service.remove("extends")?;
        let field = Field::new("extends", &extends, self.sources);
        let (name, other) = if field.is_map() {
            let fields = field.fields();
            (fields.require("service"), fields.get("file"))
        } else {
            (Some(field), None)
        };
        let other = match other {
            Some(other) => Some(self.extended_file(other)?),
            None => None,
        };
        let (name, file) = (name?.text()?, other.as_deref().unwrap_or(file));
        let Some(base) = file.get("services").and_then(|services| services.get(name)) else {
            field.error(format!("there is no service {name:?} to extend"), "name its file with `file`");
            return None;
        };
        if depth > MAX_CHAIN {
            field.error(format!("the service {name:?} extends itself"), "remove one `extends` of the cycle");
            return None;
        }
        self.sources.spend(base.bytes(), field.place)?;
        let mut base = base.clone();
        self.extend(&mut base, file, depth + 1);
        std::mem::swap(service, &mut base);
        merge::services(service, base);
        Some(())
    }

    fn extended_file(&mut self, field: Field<'_>) -> Option<Rc<Node>> {
        let key = (field.place.file, field.path()?);
        if !self.extended.contains_key(&key) {
            let path = &key.1;
            let tree = self.sources.read_inside(path, field.place).and_then(|bytes| self.parse(path, &bytes)).map(|mut tree| {
                let directory = path.parent().map(PathBuf::from).unwrap_or_default();
                self.prepare(&mut tree, &Scope { directory, ..self.sources.scope(field.place) });
                Rc::new(tree)
            });
            self.extended.insert(key.clone(), tree);
        }
        self.extended.get(&key)?.clone()
    }
}
