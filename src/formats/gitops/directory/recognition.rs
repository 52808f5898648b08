//! Decides what a file is, by its name and its content. A file that may be a damaged object is an error and never skipped: a source
//! would take its job for deleted.
//!
//! A YAML file with `services` is a project if they have an image, or if its name contains `compose`. A file with only `name`,
//! `description` and `meta` is an error, unless its name or its directory tells the kind, as in `namespaces/shop.hcl`.

use std::path::Path;

use super::error;
use super::files::{Files, MAX_FILE_BYTES};
use crate::plan::Kind;
use pannier_compose::{DEFAULT_FILES, is_compose_file};
use pannier_config::tree::{Member, Node, Value};
use pannier_config::{ConfigText, Diagnostic};

/// The words that name a kind in the name of a file or a directory.
const KIND_WORDS: [(&str, Kind); 4] =
    [("namespace", Kind::Namespace), ("pool", Kind::NodePool), ("volume", Kind::Volume), ("policy", Kind::Policy)];
const VARIABLE_WORDS: [&str; 4] = ["vars", "variables", "tfvars", "values"];
/// Files of other tools that look like objects, or like damaged ones: the first word of a JSON file's name, and the last one before `.hcl`.
const FOREIGN_JSON: [&str; 6] = ["package", "composer", "tsconfig", "jsconfig", "devcontainer", "docker-bake"];
const FOREIGN_HCL: [&str; 5] = ["terragrunt", "docker-bake", "pkr", "pkrvars", "tftest"];

// Top-level keys, in lower case and without `_`, so that they also match the API's JSON.
const JOB_BLOCKS: [&str; 5] = ["job", "taskgroups", "group", "variable", "locals"];
const POLICY_BLOCKS: [&str; 9] = ["namespace", "nodepool", "hostvolume", "node", "agent", "operator", "quota", "plugin", "sentinel"];
const VOLUME_KEYS: [&str; 7] =
    ["pluginid", "hostpath", "capability", "capacitymin", "capacitymax", "requestedcapabilities", "requestedcapacityminbytes"];
const NAMESPACE_KEYS: [&str; 4] = ["quota", "capabilities", "nodepoolconfig", "nodepoolconfiguration"];
const POOL_KEYS: [&str; 2] = ["schedulerconfiguration", "nodeidentityttl"];
const COMMON_KEYS: [&str; 5] = ["name", "description", "meta", "createindex", "modifyindex"];

pub enum Content {
    /// With its text.
    Object(Kind, String),
    /// `is_default`: it has a name that `compose up` finds.
    Compose {
        is_default: bool,
    },
    /// A variable file, or a part of a Compose project.
    Ordinary,
    Skipped(String),
    Invalid(Vec<Diagnostic>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Hcl,
    Json,
    Yaml,
    /// Such as `web.nomad.hcl.orig`.
    Other,
    LinkToDirectory,
}

/// A file whose name allows it to be an object.
pub struct Candidate<'a> {
    pub path: &'a Path,
    /// Relative to the root.
    pub name: String,
    /// The parts of the file's name between dots, in lower case.
    words: Vec<String>,
    format: Format,
}

impl<'a> Candidate<'a> {
    pub fn of(path: &'a Path, name: &str, files: &Files) -> Option<Self> {
        let words: Vec<String> = path.file_name()?.to_string_lossy().to_lowercase().split('.').map(str::to_owned).collect();
        let format = match words[1..].last().map(String::as_str) {
            _ if path.is_symlink() && files.check_inside(path).is_ok() && path.is_dir() => Format::LinkToDirectory,
            Some("hcl" | "nomad") => Format::Hcl,
            Some("json") => Format::Json,
            Some("yaml" | "yml") => Format::Yaml,
            _ if words[1..].iter().any(|word| word.starts_with("nomad") || word.starts_with("hcl")) => Format::Other,
            // It may stand for a directory.
            _ if path.is_symlink() && files.check_inside(path).is_err() => Format::LinkToDirectory,
            _ => return None,
        };
        Some(Self { path, name: name.to_owned(), words, format })
    }

    /// Such a file is an object even if another one reads it.
    pub fn names_its_kind(&self) -> bool {
        matches!(self.format, Format::Hcl | Format::Json) && (self.has_suffix("nomad") || self.suffix_kind().is_some())
    }

    fn has_suffix(&self, word: &str) -> bool {
        self.words[1..].iter().any(|found| found == word)
    }

    /// As in `team.namespace.hcl`.
    fn suffix_kind(&self) -> Option<Kind> {
        let suffix = self.words[1..].iter().nth_back(1)?;
        KIND_WORDS.into_iter().find(|(word, _)| suffix == word).map(|(_, kind)| kind)
    }

    /// As in `namespace.hcl` and `namespaces/team.hcl`. It decides only if the content does not.
    fn hinted_kind(&self) -> Option<Kind> {
        let directory = self.name.rsplit('/').nth(1).unwrap_or_default().to_lowercase();
        let kind_in =
            |name: &str| KIND_WORDS.into_iter().find(|(word, kind)| *kind != Kind::Policy && name.trim_end_matches('s').ends_with(*word));
        kind_in(&self.words[0]).or_else(|| kind_in(&directory)).map(|(_, kind)| kind)
    }

    fn is_foreign(&self) -> bool {
        let is_listed = match self.format {
            Format::Json => FOREIGN_JSON.contains(&self.words[0].as_str()) || self.has_suffix("tf"),
            Format::Hcl => self.words.iter().nth_back(1).is_some_and(|word| FOREIGN_HCL.contains(&word.as_str())),
            _ => false,
        };
        is_listed && !self.names_its_kind()
    }

    pub fn recognize(&self, files: &Files) -> Content {
        let is_large = || files.check_inside(self.path).is_ok() && self.path.metadata().is_ok_and(|file| file.len() > MAX_FILE_BYTES);
        match self.format {
            Format::LinkToDirectory if files.is_dangling(self.path) => skipped("the target of the link is missing"),
            Format::LinkToDirectory => skipped("the link leaves the repository, forms a cycle, or repeats another link"),
            Format::Other => skipped("its name does not end with .nomad, .hcl or .json"),
            _ if self.is_foreign() => skipped("its name is that of another tool's file"),
            Format::Json if !self.names_its_kind() && is_large() => skipped("it is too large for an object"),
            format => match files.read_text(self.path) {
                Ok(text) if format == Format::Yaml => self.recognize_yaml(&text),
                Ok(text) => self.recognize_text(text),
                Err(message) => Content::Invalid(vec![error(&self.name, message)]),
            },
        }
    }

    fn recognize_yaml(&self, text: &str) -> Content {
        let default = DEFAULT_FILES.into_iter().map(|name| self.path.with_file_name(name)).find(|path| path.is_file());
        match default {
            Some(default) if default == self.path => Content::Compose { is_default: true },
            Some(_) if self.has_suffix("override") => Content::Ordinary,
            _ if !is_compose_file(text) => skipped("it is YAML, but no Compose file"),
            _ if !has_container(text) && !self.words.iter().any(|word| word.contains("compose")) => {
                skipped("it has no service with an `image`, and no `compose` in its name")
            }
            Some(default) => {
                let name = default.file_name().unwrap_or_default().to_string_lossy();
                Content::Skipped(format!("the project of its directory is {name}; `include` there, or COMPOSE_FILE in `.env`, adds it"))
            }
            None => Content::Compose { is_default: false },
        }
    }

    fn recognize_text(&self, text: String) -> Content {
        if let Some(kind) = self.suffix_kind() {
            return Content::Object(kind, text);
        }
        let begins = |line: &str, block: &str| line.strip_prefix(block).is_some_and(|rest| rest.trim_start().starts_with('"'));
        if text.lines().any(|line| begins(line, "job")) && !text.lines().any(|line| begins(line, "namespace")) {
            return Content::Object(Kind::Job, text);
        }
        // A variable file may have expressions, too.
        if self.has_variable_name() && !text.contains("\"job\"") && !text.contains("\"TaskGroups\"") {
            return Content::Ordinary;
        }
        let may_be_job = self.names_its_kind() || text.lines().map(str::trim_start).any(|line| begins(line, "task"));
        if self.format == Format::Json && text.trim_start().starts_with('[') && !may_be_job && !text.contains("\"job\"") {
            return skipped("it describes no object");
        }
        let kind = match ConfigText::read(&text, &self.name) {
            Ok(parsed) => self.kind_of(members(parsed.root())),
            // Only jobs have expressions.
            Err(_) if may_be_job || text.trim_start().starts_with('[') => Ok(Kind::Job),
            Err(problems) => return Content::Invalid(problems),
        };
        match kind {
            Ok(kind) => Content::Object(kind, text),
            Err(Content::Skipped(_)) if may_be_job => Content::Object(Kind::Job, text),
            Err(other) => other,
        }
    }

    fn kind_of(&self, top: &[Member]) -> Result<Kind, Content> {
        let key = |member: &Member| member.key.to_lowercase().replace('_', "");
        let is_in = |member: &Member, keys: &[&str]| keys.contains(&key(member).as_str());
        let is_block = |member: &Member| matches!(member.value.value, Value::Object(_) | Value::List(_));
        let has = |keys: &[&str]| top.iter().any(|member| is_in(member, keys));
        let has_block = |keys: &[&str]| top.iter().any(|member| is_block(member) && is_in(member, keys));
        let is_host = |member: &Member| matches!(&member.value.value, Value::Text(text) if text == "host" || text == "csi");
        if has_block(&JOB_BLOCKS) {
            return Ok(Kind::Job);
        }
        if !has(&["name"]) {
            return if top.iter().any(|member| is_in(member, &POLICY_BLOCKS) && grants(&member.value)) {
                Ok(Kind::Policy)
            } else if has_block(&["nodepool"]) {
                Ok(Kind::NodePool)
            } else {
                Err(self.no_object(top.iter().any(is_block)))
            };
        }
        if has(&VOLUME_KEYS) || top.iter().any(|member| member.key == "type" && is_host(member)) {
            Ok(Kind::Volume)
        } else if has(&NAMESPACE_KEYS) {
            Ok(Kind::Namespace)
        } else if has(&POOL_KEYS) {
            Ok(Kind::NodePool)
        } else if let Some(kind) = self.hinted_kind() {
            Ok(kind)
        } else if top.iter().all(|member| is_in(member, &COMMON_KEYS)) && !self.has_variable_name() {
            let help = "end its name with .namespace.hcl, .pool.json, .volume.hcl or .vars.hcl";
            let problem = error(&self.name, "the file could be a namespace, a node pool, a volume or a variable file").with_help(help);
            Err(Content::Invalid(vec![problem]))
        } else {
            Err(self.no_object(top.iter().any(is_block)))
        }
    }

    fn has_variable_name(&self) -> bool {
        self.words.iter().any(|word| VARIABLE_WORDS.contains(&word.as_str()))
    }

    fn no_object(&self, has_blocks: bool) -> Content {
        if self.has_variable_name() {
            Content::Ordinary
        } else if has_blocks || self.format == Format::Json {
            skipped("it describes no job, volume, namespace, node pool or policy")
        } else {
            skipped("it describes no object; variable files are only read when they are named")
        }
    }
}

fn skipped(reason: &str) -> Content {
    Content::Skipped(reason.to_owned())
}

/// Whether `services` is a mapping that describes a container. GitLab CI, Render and Symfony have that key, too.
fn has_container(text: &str) -> bool {
    let is_empty = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
    let mut lines = text.lines().filter(|line| !is_empty(line));
    let Some(first) = lines.find(|line| line.trim_start_matches(['"', '\'']).starts_with("services")) else { return false };
    let mut below = lines.take_while(|line| line.starts_with([' ', '\t'])).peekable();
    let is_list = below.peek().is_some_and(|line| line.trim_start().starts_with('-'));
    let names_image = |line: &str| ["image:", "image\":", "build:", "extends:", "<<:", ": *"].iter().any(|key| line.contains(*key));
    !is_list && (names_image(first) || below.any(names_image))
}

fn members(node: &Node) -> &[Member] {
    if let Value::Object(members) = &node.value { members } else { &[] }
}

/// Whether a block has a rule of a policy.
fn grants(node: &Node) -> bool {
    let is_rule =
        |member: &Member| matches!(member.key.as_str(), "policy" | "capabilities") || member.key != "meta" && grants(&member.value);
    matches!(&node.value, Value::List(items) if items.iter().any(grants)) || members(node).iter().any(is_rule)
}
