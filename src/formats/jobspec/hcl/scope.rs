//! The context of an expression: its names, its access to files, and the remaining work.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

use super::value::{TooBig, Value};
use crate::files::FileAccess;
use pannier_util::suggest::did_you_mean;

/// The maximum work for one jobspec. A unit is roughly one accessed value or 16 bytes of output.
const BUDGET: usize = 8_000_000;
/// The maximum number of iterations of all `for` and `dynamic` together.
const MAX_ITERATIONS: usize = 250_000;
/// The work that is counted for each iteration, in addition to its expressions.
const COST_PER_ITERATION: usize = 4;
/// Suggestions for mistyped names end after this many comparisons. `try` and `can` in a loop can cause any number of errors.
const MAX_COMPARISONS: usize = 20_000;
/// The maximum nesting of expressions and blocks during the evaluation. The parser has a separate limit for the text, which allows several
/// levels here for each of its own.
const MAX_EVAL_DEPTH: usize = 160;

/// Why an expression cannot be evaluated. Boxed, so that results stay small.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EvalError {
    pub span: Option<Range<usize>>,
    pub code: &'static str,
    pub message: String,
    pub help: Option<String>,
}

pub type EvalResult<T = Value> = Result<T, Box<EvalError>>;

impl EvalError {
    pub fn new(code: &'static str, span: Option<Range<usize>>, message: impl Into<String>) -> Box<Self> {
        Box::new(Self { span, code, message: message.into(), help: None })
    }

    #[must_use]
    pub fn with_help(mut self: Box<Self>, help: Option<impl Into<String>>) -> Box<Self> {
        self.help = help.map(Into::into);
        self
    }

    /// Whether `try` and `can` must not continue after this error.
    pub fn is_final(&self) -> bool {
        self.code == "too-much-work"
    }
}

/// Counts the work for one jobspec. Shared by all of its evaluations.
#[derive(Debug, Default)]
pub struct Meter {
    spent: Cell<usize>,
    depth: Cell<usize>,
    iterations: Cell<usize>,
    comparisons: Cell<usize>,
}

/// Adds to a counter of a [`Meter`], and returns the sum.
fn add(counter: &Cell<usize>, amount: usize) -> usize {
    counter.set(counter.get().saturating_add(amount));
    counter.get()
}

/// The names that an expression can use. Each scope refers to the one around it.
#[derive(Debug)]
pub struct Scope<'a> {
    /// `None`: expressions cannot read files.
    pub files: Option<&'a dyn FileAccess>,
    pub meter: &'a Meter,
    parent: Option<&'a Scope<'a>>,
    names: BTreeMap<String, Value>,
}

impl<'a> Scope<'a> {
    pub fn root(files: Option<&'a dyn FileAccess>, meter: &'a Meter) -> Self {
        Self { files, meter, parent: None, names: BTreeMap::new() }
    }

    pub fn child(parent: &'a Scope<'a>) -> Self {
        Self { files: parent.files, meter: parent.meter, parent: Some(parent), names: BTreeMap::new() }
    }

    pub fn set(&mut self, name: &str, value: Value) {
        self.names.insert(name.to_owned(), value);
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        // Not recursive, since `for` expressions may be nested as deep as the parser allows.
        let mut scope = Some(self);
        while let Some(current) = scope {
            if let Some(value) = current.names.get(name) {
                return Some(value);
            }
            scope = current.parent;
        }
        None
    }

    /// Adds work. `span` is the position for the error.
    pub fn spend(&self, units: usize, span: Option<Range<usize>>) -> EvalResult<()> {
        if add(&self.meter.spent, units) <= BUDGET {
            return Ok(());
        }
        let help = "a function reads all of its arguments at each call; move calls on large values out of loops, into `locals`";
        Err(EvalError::new("too-much-work", span, "the jobspec takes too much work to evaluate").with_help(Some(help)))
    }

    /// Adds the work of a loop before it starts.
    pub fn spend_iterations(&self, count: usize, span: Option<Range<usize>>) -> EvalResult<()> {
        if add(&self.meter.iterations, count) <= MAX_ITERATIONS {
            return self.spend(count * COST_PER_ITERATION, span);
        }
        // Nothing more is evaluated.
        self.meter.spent.set(BUDGET);
        let message = format!("the loops of the jobspec have more than {MAX_ITERATIONS} iterations in all");
        Err(EvalError::new("too-much-work", span, message).with_help(Some("loops within loops multiply; look values up in a map instead")))
    }

    /// Suggests a key of `known` for a mistyped one.
    pub fn did_you_mean(&self, name: &str, known: &BTreeMap<String, Value>) -> Option<String> {
        if add(&self.meter.comparisons, known.len()) > MAX_COMPARISONS {
            return None;
        }
        did_you_mean(name, known.keys().map(String::as_str))
    }

    /// Runs `step` one nesting level deeper.
    pub fn nested<T>(&self, span: Option<Range<usize>>, step: impl FnOnce() -> EvalResult<T>) -> EvalResult<T> {
        let depth = self.meter.depth.get();
        if depth >= MAX_EVAL_DEPTH {
            return Err(EvalError::new("too-deep", span, "the expression is nested too deeply"));
        }
        self.meter.depth.set(depth + 1);
        let result = step();
        self.meter.depth.set(depth);
        result
    }

    pub fn fits<T>(value: Result<T, TooBig>, span: Option<Range<usize>>) -> EvalResult<T> {
        value.map_err(|error| EvalError::new("too-big", span, error.to_string()))
    }
}
