//! Finds the variables and secrets that a template names literally, in all of its branches, without running it.

use std::collections::BTreeSet;

use crate::NoResponses;
use crate::functions::{Code, Function};
use crate::paths;
use crate::responses::Query;
use crate::run::Run;
use crate::syntax::tree::{Base, Body, Command, Node, Operand, Operation, Pipeline, Tree};
use crate::value::Value;

/// The functions whose only argument is the path of a variable or secret.
const READERS: [&str; 3] = ["nomadVar", "nomadVarExists", "secret"];

/// The functions whose first argument is the path of a key, or a prefix of such paths.
const KEY_READERS: [&str; 7] = ["key", "keyExists", "keyOrDefault", "ls", "safeLs", "safeTree", "tree"];

/// The variables that a template can read with `key`, `secret` and related functions. `*` at the end of a path stands for any text.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SharedVariables {
    pub of_keys: BTreeSet<String>,
    pub of_secrets: BTreeSet<String>,
}

impl SharedVariables {
    /// Those of a template whose text is not known.
    pub fn all() -> Self {
        let mut all = Self::default();
        all.add_keys_below("");
        all.of_secrets.insert("*".to_owned());
        all
    }

    fn add_keys_below(&mut self, prefix: &str) {
        let path = paths::variables_of_keys(prefix);
        self.of_keys.extend([format!("{path}/*"), path]);
    }
}

pub(crate) fn of(tree: &Tree) -> BTreeSet<Query> {
    let mut run = Run::new(tree, &NoResponses, false, crate::limits::STEPS);
    for_each_call(tree, &mut |function, arguments| {
        if let ([Some(path)], Code::Stateful(code)) = (arguments, function.code)
            && READERS.contains(&function.name)
        {
            // The call records its query. An invalid path has none, and is reported by a real run.
            let _ = code(&mut run, std::slice::from_ref(*path));
        }
    });
    run.queries.all
}

/// A path that is not literal text can be any path.
pub(crate) fn shared_variables(tree: &Tree) -> SharedVariables {
    let (mut run, mut found) = (Run::new(tree, &NoResponses, false, crate::limits::STEPS), SharedVariables::default());
    for_each_call(tree, &mut |function, arguments| {
        let is_of_keys = KEY_READERS.contains(&function.name);
        if !is_of_keys && function.name != "secret" {
            return;
        }
        let is_recorded = match (arguments.first(), function.code) {
            (Some(Some(path)), Code::Stateful(code)) => {
                let default = (function.name == "keyOrDefault").then(|| Value::text(""));
                code(&mut run, &std::iter::once((*path).clone()).chain(default).collect::<Vec<_>>()).is_ok()
            }
            _ => false,
        };
        if !is_recorded && is_of_keys {
            found.add_keys_below("");
        } else if !is_recorded {
            found.of_secrets.insert("*".to_owned());
        }
    });
    for query in &run.queries.all {
        match query {
            Query::Key { path, .. } => _ = found.of_keys.insert(paths::variable_of_key(path).0),
            Query::Keys { prefix, .. } => found.add_keys_below(prefix),
            Query::Secret { path, .. } => {
                _ = found.of_secrets.insert(paths::variable_of_secret(path.split('?').next().unwrap_or_default()));
            }
            _ => {}
        }
    }
    found
}

/// It gets a function with its arguments. Those that are computed are `None`.
type Visitor<'v> = &'v mut dyn FnMut(&Function, &[Option<&Value>]);

fn for_each_call(tree: &Tree, visitor: Visitor<'_>) {
    let mut search = Search(visitor);
    for definition in tree.definitions.values().chain([&tree.main]) {
        search.body(&definition.body);
    }
}

/// The parser limits the depth of the tree, and so that of the recursion.
struct Search<'v>(Visitor<'v>);

impl Search<'_> {
    fn body(&mut self, body: &Body) {
        for node in body {
            match node {
                Node::Action(pipeline) | Node::Template { argument: Some(pipeline), .. } => self.pipeline(pipeline),
                Node::If(conditional) | Node::With(conditional) => {
                    for (condition, body) in &conditional.branches {
                        self.pipeline(condition);
                        self.body(body);
                    }
                    self.body(&conditional.otherwise);
                }
                Node::Range { over, body, otherwise } => {
                    self.pipeline(over);
                    self.body(body);
                    self.body(otherwise);
                }
                Node::Text(_) | Node::Template { argument: None, .. } | Node::Break | Node::Continue => {}
            }
        }
    }

    fn pipeline(&mut self, pipeline: &Pipeline) {
        let mut previous: Option<&Command> = None;
        for command in &pipeline.commands {
            if let Operation::Call(function) = &command.operation {
                let piped =
                    previous.map(|previous| if let Operation::Value(operand) = &previous.operation { constant(operand) } else { None });
                let arguments: Vec<_> = command.arguments.iter().map(constant).chain(piped).collect();
                (self.0)(function, &arguments);
            }
            let first = if let Operation::Value(operand) = &command.operation { Some(operand) } else { None };
            for operand in first.into_iter().chain(&command.arguments) {
                if let Base::Parentheses(inner) = &operand.base {
                    self.pipeline(inner);
                }
            }
            previous = Some(command);
        }
    }
}

fn constant(operand: &Operand) -> Option<&Value> {
    if let Base::Constant(value) = &operand.base { Some(value) } else { None }
}
