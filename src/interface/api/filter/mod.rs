//! Filter expressions: `Status == "ready" and Attributes["cpu.arch"] != "arm64"`.
//!
//! The language is that of go-bexpr, which Nomad's clients write. An expression is parsed once, within fixed bounds, and evaluated over
//! the JSON of the *full* object, so its selectors are the names of the API.

mod evaluate;
mod lexer;
mod parser;
#[cfg(test)]
mod tests;

use serde_json::Value;

use self::evaluate::Scope;

/// The longest expression accepted, in bytes.
const MAX_LENGTH: usize = 16 * 1024;
/// How deep parentheses and `not` may nest.
const MAX_DEPTH: usize = 64;

/// A parsed expression.
#[derive(Debug)]
pub struct Filter {
    root: Expression,
}

/// Why an expression could not be parsed or does not fit the objects it is applied to.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("column {column}: {problem}")]
    Syntax { column: usize, problem: String },
    #[error("the expression is longer than {MAX_LENGTH} bytes")]
    TooLong,
    #[error("column {column}: nested deeper than {MAX_DEPTH} levels")]
    TooDeep { column: usize },
    #[error("invalid regular expression: {0}")]
    Regex(String),
    #[error("selector {selector:?} names no field")]
    UnknownField { selector: String },
    #[error("selector {selector:?} is a {kind}, which {operator:?} does not work on")]
    Mismatch { selector: String, kind: &'static str, operator: &'static str },
    #[error("{value:?} is not a {kind} as selector {selector:?} is")]
    Value { selector: String, kind: &'static str, value: String },
}

#[derive(Debug)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    /// `any list as name { ... }`, or `all`.
    Each {
        is_every: bool,
        selector: Selector,
        names: Vec<String>,
        inner: Box<Expression>,
    },
    Match {
        selector: Selector,
        operator: Operator,
        negated: bool,
    },
}

#[derive(Debug)]
enum Operator {
    Equal(String),
    /// The selected list, map or text contains the value.
    Contains(String),
    Matches(regex::Regex),
    /// Compares numbers or times.
    Order(Order, String),
    Empty,
    Nil,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Order {
    fn name(self) -> &'static str {
        match self {
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
        }
    }
}

impl Operator {
    fn name(&self) -> &'static str {
        match self {
            Self::Equal(_) => "==",
            Self::Contains(_) => "contains",
            Self::Matches(_) => "matches",
            Self::Order(order, _) => order.name(),
            Self::Empty => "is empty",
            Self::Nil => "is nil",
        }
    }
}

/// A path into the object; never empty.
#[derive(Debug)]
struct Selector {
    path: Vec<String>,
}

impl std::fmt::Display for Selector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.path.join("."))
    }
}

impl Filter {
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        if text.len() > MAX_LENGTH {
            return Err(FilterError::TooLong);
        }
        parser::parse(lexer::tokens(text)?, text).map(|root| Self { root })
    }

    /// Whether the object passes.
    pub fn matches(&self, object: &Value) -> Result<bool, FilterError> {
        evaluate::evaluate(&self.root, &Scope::of(object))
    }

    /// The paths that the expression reads in the object. Those that begin with a variable of `any` or `all` are left out.
    pub fn paths(&self) -> Vec<&[String]> {
        fn walk(expression: &Expression) -> Vec<&[String]> {
            match expression {
                Expression::Any(parts) | Expression::All(parts) => parts.iter().flat_map(walk).collect(),
                Expression::Not(inner) => walk(inner),
                Expression::Match { selector, .. } => vec![selector.path.as_slice()],
                Expression::Each { selector, names, inner, .. } => {
                    let free = walk(inner).into_iter().filter(|path| path.first().is_none_or(|first| !names.contains(first)));
                    std::iter::once(selector.path.as_slice()).chain(free).collect()
                }
            }
        }
        walk(&self.root)
    }

    /// Whether each object that passes has a value that the expression names, at one of the paths that `is_wanted` accepts.
    ///
    /// A part of a text names nothing, unless a pattern ties it to the beginning of the text, or to the domain of a mail address.
    pub fn requires_value(&self, is_wanted: &dyn Fn(&[String]) -> bool) -> bool {
        fn walk(expression: &Expression, is_wanted: &dyn Fn(&[String]) -> bool) -> bool {
            match expression {
                Expression::Any(parts) => parts.iter().all(|part| walk(part, is_wanted)),
                Expression::All(parts) => parts.iter().any(|part| walk(part, is_wanted)),
                Expression::Not(_) | Expression::Each { is_every: true, .. } | Expression::Match { negated: true, .. } => false,
                Expression::Each { selector, inner, .. } => is_wanted(&selector.path) && walk(inner, &|path| path.len() == 1),
                Expression::Match { selector, operator, .. } => {
                    let names_value = match operator {
                        Operator::Equal(_) => true,
                        Operator::Contains(_) => selector.path[0] == "list",
                        Operator::Matches(pattern) => {
                            let pattern = pattern.as_str();
                            pattern.starts_with('^') || (pattern.contains('@') && pattern.ends_with('$'))
                        }
                        Operator::Order(..) | Operator::Empty | Operator::Nil => false,
                    };
                    names_value && is_wanted(&selector.path)
                }
            }
        }
        walk(&self.root, is_wanted)
    }

    /// Whether any selector starts with `field`. Callers use it to build an expensive part of the object only if it is needed.
    pub fn mentions(&self, field: &str) -> bool {
        self.paths().iter().any(|path| path.first().is_some_and(|first| first == field))
    }
}
