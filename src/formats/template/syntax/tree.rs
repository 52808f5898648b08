//! The syntax tree.

use std::collections::BTreeMap;

use crate::functions::Function;
use crate::value::Value;

/// The main template and the templates that it defines.
#[derive(Debug)]
pub(crate) struct Tree {
    pub main: Definition,
    pub definitions: BTreeMap<Box<str>, Definition>,
}

#[derive(Debug, Default)]
pub(crate) struct Definition {
    pub body: Body,
    /// The largest number of variables that exist at the same time, including `$`.
    pub slots: usize,
}

pub(crate) type Body = Vec<Node>;

#[derive(Debug)]
pub(crate) enum Node {
    Text(Box<str>),
    Action(Pipeline),
    If(Conditional),
    With(Conditional),
    Range { over: Pipeline, body: Body, otherwise: Body },
    Template { at: usize, name: Box<str>, argument: Option<Pipeline> },
    Break,
    Continue,
}

/// An `if` or `with` with its `else if` branches.
#[derive(Debug)]
pub(crate) struct Conditional {
    pub branches: Vec<(Pipeline, Body)>,
    pub otherwise: Body,
}

#[derive(Debug)]
pub(crate) struct Pipeline {
    /// The slots of the variables that receive the value, or for `range` the index and the element.
    pub variables: Vec<usize>,
    /// The value of each command is the last argument of the next one.
    pub commands: Vec<Command>,
}

#[derive(Debug)]
pub(crate) struct Command {
    pub at: usize,
    pub operation: Operation,
    pub arguments: Vec<Operand>,
}

#[derive(Debug)]
pub(crate) enum Operation {
    Call(&'static Function),
    /// Evaluation stops at the first operand that determines the result.
    And,
    Or,
    /// A single operand, or one whose last field is a method with arguments.
    Value(Operand),
}

#[derive(Debug)]
pub(crate) struct Operand {
    pub at: usize,
    pub base: Base,
    /// The fields after the base, such as `.a.b`.
    pub fields: Vec<Box<str>>,
}

#[derive(Debug)]
pub(crate) enum Base {
    Constant(Value),
    Dot,
    Variable(usize),
    Parentheses(Box<Pipeline>),
    /// A function without arguments.
    Call(Box<Command>),
}
