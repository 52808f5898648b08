//! Finds the variables and secrets that a template names literally, in all of its branches, without running it.

use std::collections::BTreeSet;

use crate::NoResponses;
use crate::functions::Code;
use crate::responses::Query;
use crate::run::Run;
use crate::syntax::tree::{Base, Body, Command, Node, Operand, Operation, Pipeline, Tree};
use crate::value::Value;

/// The functions whose only argument is the path of a variable or secret.
const READERS: [&str; 3] = ["nomadVar", "nomadVarExists", "secret"];

pub(crate) fn of(tree: &Tree) -> BTreeSet<Query> {
    let mut search = Search(Run::new(tree, &NoResponses, false, crate::limits::STEPS));
    for definition in tree.definitions.values().chain([&tree.main]) {
        search.body(&definition.body);
    }
    search.0.queries.all
}

/// The parser limits the depth of the tree, and so that of the recursion.
struct Search<'t>(Run<'t>);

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
            let path = match (previous.map(|previous| &previous.operation), command.arguments.as_slice()) {
                (None, [operand]) | (Some(Operation::Value(operand)), []) => constant(operand),
                _ => None,
            };
            if let (Operation::Call(function), Some(path)) = (&command.operation, path)
                && READERS.contains(&function.name)
                && let Code::Stateful(code) = function.code
            {
                // The call records its query. An invalid path has none, and is reported by a real run.
                let _ = code(&mut self.0, std::slice::from_ref(path));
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
