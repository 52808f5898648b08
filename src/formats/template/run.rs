//! Runs a template: evaluates the syntax tree and writes the text.

mod field;
mod queries;
mod regex;

use std::collections::HashMap;

use ::regex::Regex;

use crate::error::Fault;
use crate::format;
use crate::functions::{Code, Function, Outcome};
use crate::limits;
use crate::responses::Responses;
use crate::syntax::tree::{Base, Body, Command, Conditional, Definition, Node, Operand, Operation, Pipeline, Tree};
use crate::value::{Entries, Value, too_large};
pub(crate) use queries::Queries;

pub(crate) struct Run<'t> {
    tree: &'t Tree,
    pub responses: &'t dyn Responses,
    /// Whether a missing key in a map is an error.
    error_on_missing_key: bool,
    pub queries: Queries,
    /// The values of `scratch`.
    pub scratch: Entries,
    regexes: HashMap<String, Regex>,
    steps: usize,
    depth: usize,
}

/// How to continue after a node.
#[derive(PartialEq)]
enum Flow {
    Next,
    Break,
    Continue,
}

/// The variables of a running template by slot. Slot 0 is `$`.
type Frame = Vec<Value>;

impl<'t> Run<'t> {
    pub fn new(tree: &'t Tree, responses: &'t dyn Responses, error_on_missing_key: bool, steps: usize) -> Self {
        Self {
            tree,
            responses,
            error_on_missing_key,
            queries: Queries::default(),
            scratch: Entries::new(),
            regexes: HashMap::new(),
            steps,
            depth: 0,
        }
    }

    pub fn main(&mut self, argument: Value) -> Result<Vec<u8>, Fault> {
        let mut out = Vec::new();
        self.definition(&self.tree.main, argument, &mut out)?;
        Ok(out)
    }

    fn definition(&mut self, definition: &Definition, argument: Value, out: &mut Vec<u8>) -> Result<(), Fault> {
        let mut frame = vec![Value::Nil; definition.slots.max(1)];
        frame[0] = argument.clone();
        self.body(&definition.body, &mut frame, &argument, out)?;
        Ok(())
    }

    /// `executeTemplate`: renders a defined template to a string.
    pub fn execute(&mut self, name: &str, argument: Value) -> Outcome {
        let tree = self.tree;
        let definition = tree.definitions.get(name).ok_or_else(|| format!("there is no template {name:?}"))?;
        let mut out = Vec::new();
        self.nested(0, |run| run.definition(definition, argument, &mut out)).map_err(|fault| fault.message)?;
        Ok(Value::from_bytes(out))
    }

    fn step(&mut self, at: usize) -> Result<(), Fault> {
        self.steps = self.steps.checked_sub(1).ok_or_else(|| Fault::new(at, too_long()))?;
        Ok(())
    }

    /// Counts the steps for reading or creating this many bytes.
    pub fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.steps = self.steps.checked_sub(bytes / limits::STEP_BYTES).ok_or_else(too_long)?;
        Ok(())
    }

    fn nested<T>(&mut self, at: usize, run: impl FnOnce(&mut Self) -> Result<T, Fault>) -> Result<T, Fault> {
        if self.depth >= limits::NESTING {
            return Err(Fault::new(
                at,
                format!("nested more than {} levels deep: does a template call itself without end?", limits::NESTING),
            ));
        }
        self.depth += 1;
        let result = run(self);
        self.depth -= 1;
        result
    }

    fn body(&mut self, body: &Body, frame: &mut Frame, dot: &Value, out: &mut Vec<u8>) -> Result<Flow, Fault> {
        for node in body {
            let flow = match node {
                Node::Text(text) => {
                    write(out, 0, |out| out.extend_from_slice(text.as_bytes()))?;
                    Flow::Next
                }
                Node::Action(pipeline) => {
                    let value = self.pipeline(pipeline, frame, dot)?;
                    if pipeline.variables.is_empty() {
                        let at = pipeline.commands[0].at;
                        self.spend(value.measure().bytes).map_err(|message| Fault::new(at, message))?;
                        write(out, at, |out| match value {
                            Value::Nil => out.extend_from_slice(b"<no value>"),
                            value => format::write(out, &value),
                        })?;
                    }
                    Flow::Next
                }
                Node::If(conditional) => self.nested(0, |run| run.conditional(conditional, false, frame, dot, out))?,
                Node::With(conditional) => self.nested(0, |run| run.conditional(conditional, true, frame, dot, out))?,
                Node::Range { over, body, otherwise } => self.nested(0, |run| {
                    let value = run.pipeline(over, frame, dot)?;
                    run.range(over, value, body, otherwise, frame, dot, out)
                })?,
                Node::Template { at, name, argument } => {
                    let argument = argument.as_ref().map_or(Ok(Value::Nil), |argument| self.pipeline(argument, frame, dot))?;
                    let tree = self.tree;
                    if let Some(definition) = tree.definitions.get(name) {
                        self.nested(*at, |run| run.definition(definition, argument, out))?;
                    }
                    Flow::Next
                }
                Node::Break => Flow::Break,
                Node::Continue => Flow::Continue,
            };
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn conditional(
        &mut self,
        conditional: &Conditional,
        is_with: bool,
        frame: &mut Frame,
        dot: &Value,
        out: &mut Vec<u8>,
    ) -> Result<Flow, Fault> {
        for (condition, body) in &conditional.branches {
            let value = self.pipeline(condition, frame, dot)?;
            if value.is_true() {
                return self.body(body, frame, if is_with { &value } else { dot }, out);
            }
        }
        self.body(&conditional.otherwise, frame, dot, out)
    }

    #[allow(clippy::too_many_arguments)]
    fn range(
        &mut self,
        over: &Pipeline,
        value: Value,
        body: &Body,
        otherwise: &Body,
        frame: &mut Frame,
        dot: &Value,
        out: &mut Vec<u8>,
    ) -> Result<Flow, Fault> {
        let at = over.commands[0].at;
        let mut turns = 0;
        let mut turn = |run: &mut Self, index: &mut dyn FnMut() -> Value, item: &Value| {
            turns += 1;
            run.step(at)?;
            match over.variables[..] {
                [element] => frame[element] = item.clone(),
                [first, second] => {
                    frame[first] = index();
                    frame[second] = item.clone();
                }
                _ => {}
            }
            run.body(body, frame, item, out)
        };
        match value.underlying() {
            Value::Nil => {}
            Value::List(list) => {
                for (index, item) in list.items.iter().enumerate() {
                    if turn(self, &mut || Value::Int(i64::try_from(index).unwrap_or(i64::MAX)), item)? == Flow::Break {
                        break;
                    }
                }
            }
            Value::Map(map) => {
                for (key, item) in &map.entries {
                    if turn(self, &mut || Value::Text(key.clone()), item)? == Flow::Break {
                        break;
                    }
                }
            }
            Value::Int(count) if over.variables.len() < 2 => {
                for number in 0..*count {
                    if turn(self, &mut || Value::Nil, &Value::Int(number))? == Flow::Break {
                        break;
                    }
                }
            }
            Value::Int(_) => return Err(Fault::new(at, "a range over a number has one variable only")),
            value => return Err(Fault::new(at, format!("range needs a list, a map or a number, not {}", value.kind()))),
        }
        if turns == 0 {
            return self.body(otherwise, frame, dot, out);
        }
        Ok(Flow::Next)
    }

    /// Returns the value of the last command, and assigns it to the pipeline's variables.
    fn pipeline(&mut self, pipeline: &Pipeline, frame: &mut Frame, dot: &Value) -> Result<Value, Fault> {
        let mut value = None;
        for command in &pipeline.commands {
            value = Some(self.command(command, value, frame, dot)?);
        }
        let value = value.unwrap_or(Value::Nil);
        for slot in &pipeline.variables {
            frame[*slot] = value.clone();
        }
        Ok(value)
    }

    /// `piped` is the value of the previous command. It becomes the last argument.
    fn command(&mut self, command: &Command, piped: Option<Value>, frame: &mut Frame, dot: &Value) -> Result<Value, Fault> {
        match &command.operation {
            Operation::Value(operand) if command.arguments.is_empty() && piped.is_none() => self.operand(operand, frame, dot),
            Operation::Value(operand) => {
                let arguments = self.arguments(command, piped, frame, dot)?;
                self.method(operand, &arguments, frame, dot)
            }
            Operation::And | Operation::Or => {
                let stops_at = matches!(command.operation, Operation::Or);
                let mut last = Value::Nil;
                for argument in &command.arguments {
                    last = self.operand(argument, frame, dot)?;
                    if last.is_true() == stops_at {
                        return Ok(last);
                    }
                }
                Ok(piped.unwrap_or(last))
            }
            Operation::Call(function) => {
                let arguments = self.arguments(command, piped, frame, dot)?;
                self.call(function, &arguments).map_err(|message| Fault::new(command.at, format!("{}: {message}", function.name)))
            }
        }
    }

    fn arguments(&mut self, command: &Command, piped: Option<Value>, frame: &mut Frame, dot: &Value) -> Result<Vec<Value>, Fault> {
        let mut arguments = Vec::with_capacity(command.arguments.len() + 1);
        for argument in &command.arguments {
            arguments.push(self.operand(argument, frame, dot)?);
        }
        arguments.extend(piped);
        Ok(arguments)
    }

    fn call(&mut self, function: &Function, arguments: &[Value]) -> Outcome {
        if !function.is_constant {
            self.spend(arguments.iter().map(|argument| argument.measure().bytes).sum())?;
        }
        let value = match function.code {
            Code::Pure(code) => code(arguments)?,
            Code::Stateful(code) => code(self, arguments)?,
        };
        if !function.is_constant {
            let size = value.measure().bytes;
            if size > limits::SIZE {
                return Err(too_large());
            }
            self.spend(size)?;
        }
        Ok(value)
    }

    fn operand(&mut self, operand: &Operand, frame: &mut Frame, dot: &Value) -> Result<Value, Fault> {
        self.method(operand, &[], frame, dot)
    }

    /// Evaluates an operand. If there are arguments, its last field is a method that takes them.
    fn method(&mut self, operand: &Operand, arguments: &[Value], frame: &mut Frame, dot: &Value) -> Result<Value, Fault> {
        self.step(operand.at)?;
        let mut value = match &operand.base {
            Base::Constant(value) => value.clone(),
            Base::Dot => dot.clone(),
            Base::Variable(slot) => frame[*slot].clone(),
            Base::Parentheses(pipeline) => self.nested(operand.at, |run| run.pipeline(pipeline, frame, dot))?,
            Base::Call(command) => self.command(command, None, frame, dot)?,
        };
        // Fields of nil are nil, not an error. For example, `.a.b` has no value at the top level of a job's template.
        if matches!(value, Value::Nil) && !operand.fields.is_empty() && arguments.is_empty() && !self.error_on_missing_key {
            return Ok(value);
        }
        for (index, field) in operand.fields.iter().enumerate() {
            let arguments = if index + 1 == operand.fields.len() { arguments } else { &[] };
            value = self.field(&value, field, arguments).map_err(|message| Fault::new(operand.at, message))?;
        }
        Ok(value)
    }
}

fn too_long() -> String {
    "the template takes too long: is there a loop that is larger than it should be?".to_owned()
}

fn write(out: &mut Vec<u8>, at: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), Fault> {
    write(out);
    if out.len() > limits::SIZE {
        return Err(Fault::new(at, format!("the text is longer than {} MiB", limits::SIZE >> 20)));
    }
    Ok(())
}
