//! An object that was read from a file.

use std::sync::Arc;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::plan::{ApplyObject, Kind};
use pannier_config::diagnostic::Position;
use pannier_config::{Diagnostic, Severity};
use pannier_jobspec::{Parsed, Problem};
use pannier_model::project_release::Definition;
use pannier_model::{Job, JobKey};

pub struct Object {
    pub kind: Kind,
    /// Relative to the root.
    pub file: String,
    /// `None` for other kinds.
    pub job: Option<JobKey>,
    /// SHA-256 of the object's input: its file, the files that it reads, and the values of its own variables. Secrets are part of the
    /// input, so do not show it.
    pub digest: [u8; 32],
    pub(crate) content: ApplyObject,
    /// The source of a job, in the API's JSON.
    pub(crate) submission: Value,
    /// The warnings that reading has given. The leader repeats them.
    pub(crate) reported: Vec<String>,
    pub(super) parsed: Option<Box<Parsed>>,
    /// Of the Compose project that has given this job. The positions in `parsed` are then not those of `file`.
    pub(crate) definition: Option<Arc<Definition>>,
    /// The services of that project that have `build`, and no tag that says which version of their image is to run.
    pub built_services: Vec<String>,
}

impl Object {
    /// An object without a parsed job.
    pub fn new(content: ApplyObject, digest: [u8; 32]) -> Self {
        let (kind, file) = (content.kind, content.file.clone());
        Self {
            kind,
            file,
            job: None,
            digest,
            content,
            submission: Value::Null,
            reported: Vec::new(),
            parsed: None,
            definition: None,
            built_services: Vec::new(),
        }
    }

    /// An object that is no job. A policy has the name of its file, up to the first dot.
    pub(super) fn specification(kind: Kind, file: &str, text: String) -> Self {
        let name = file.rsplit('/').next().and_then(|name| name.split('.').next()).filter(|_| kind == Kind::Policy).unwrap_or_default();
        let digest = Sha256::digest(&text).into();
        Self::new(ApplyObject { kind, file: file.to_owned(), name: name.to_owned(), text, ..ApplyObject::default() }, digest)
    }

    /// The job as its file describes it.
    pub fn model(&self) -> Option<&Job> {
        self.parsed.as_ref().map(|parsed| &parsed.job)
    }

    /// The name of the Compose project whose files have given this job.
    pub(crate) fn project(&self) -> Option<&str> {
        self.definition.as_ref().and(self.model()?.project())
    }

    /// About the size of its JSON.
    pub(super) fn bytes(&self) -> usize {
        let items = self.content.variables.values().flatten().map(|(name, value)| name.len() + value.len());
        self.content.text.len() + bytes_of(&self.content.job) + items.sum::<usize>()
    }

    /// A problem at `line` of a specification, or at the place of a job that the message names, as in `job.group[web].count: ...`.
    pub(crate) fn diagnostic(&self, severity: Severity, message: &str, line: usize) -> Diagnostic {
        let mut diagnostic = Diagnostic::without_position(severity, "apply", &self.file, message);
        if let Some(parsed) = self.parsed.as_ref().filter(|_| self.definition.is_none()) {
            let path = message.lines().map(str::trim_start).find(|line| line.starts_with("job.")).and_then(|line| line.split(':').next());
            // A warning about the whole job needs no line.
            let path = path.or((severity == Severity::Error).then_some("job"));
            diagnostic.position = path.and_then(|path| parsed.locate(&[Problem::error(path, "")]).pop()?.position);
        } else if let Some(text) = line.checked_sub(1).and_then(|index| self.content.text.lines().nth(index)) {
            let column = text.chars().take_while(|letter| letter.is_whitespace()).count() + 1;
            diagnostic.position = Some(Position { line, column, source_line: text.chars().take(300).collect(), skipped: 0, length: 1 });
        }
        diagnostic
    }
}

fn bytes_of(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 3,
        Value::Array(items) => items.iter().map(bytes_of).sum::<usize>() + 3,
        Value::Object(fields) => fields.iter().map(|(name, value)| name.len() + 3 + bytes_of(value)).sum::<usize>() + 3,
        _ => 6,
    }
}
