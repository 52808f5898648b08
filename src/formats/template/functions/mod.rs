//! The functions that templates can call, by name.

pub(crate) mod arguments;
mod builtin;
mod collections;
mod compare;
mod encode;
mod escape;
mod explode;
mod math;
mod parse;
mod queries;
mod records;
pub(crate) mod scratch;
mod sprig;
mod text;
pub(crate) mod time;
pub(crate) mod variable;

use std::collections::HashMap;
use std::fmt;
use std::sync::LazyLock;

use crate::run::Run;
use crate::value::Value;

/// The result of a function. An error describes what is wrong with the arguments, but does not contain them.
pub(crate) type Outcome = Result<Value, String>;

pub(crate) struct Function {
    pub name: &'static str,
    pub arity: Arity,
    pub code: Code,
    /// The function reads only a small part of its arguments, so their size is not counted as steps.
    pub is_constant: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Code {
    Pure(fn(&[Value]) -> Outcome),
    /// Uses the current run: answers, the time, templates.
    Stateful(fn(&mut Run<'_>, &[Value]) -> Outcome),
}

/// The number of arguments that a function accepts.
#[derive(Clone, Copy)]
pub(crate) struct Arity {
    least: usize,
    most: usize,
}

impl Arity {
    pub const fn exactly(count: usize) -> Self {
        Self { least: count, most: count }
    }

    pub const fn at_least(least: usize) -> Self {
        Self { least, most: usize::MAX }
    }

    pub const fn between(least: usize, most: usize) -> Self {
        Self { least, most }
    }

    /// The error says how many arguments are expected.
    pub fn check(self, given: usize) -> Result<(), String> {
        if (self.least..=self.most).contains(&given) {
            return Ok(());
        }
        let plural = |count: usize| if count == 1 { "" } else { "s" };
        Err(match (self.least, self.most) {
            (0, 0) => "no arguments".to_owned(),
            (least, usize::MAX) => format!("at least {least} argument{}", plural(least)),
            (least, most) if least == most => format!("{least} argument{}", plural(least)),
            (least, most) => format!("{least} to {most} arguments"),
        })
    }
}

impl Function {
    pub const fn pure(name: &'static str, arity: Arity, code: fn(&[Value]) -> Outcome) -> Self {
        Self { name, arity, code: Code::Pure(code), is_constant: false }
    }

    pub const fn stateful(name: &'static str, arity: Arity, code: fn(&mut Run<'_>, &[Value]) -> Outcome) -> Self {
        Self { name, arity, code: Code::Stateful(code), is_constant: false }
    }

    const fn constant(self) -> Self {
        Self { is_constant: true, ..self }
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

static FUNCTIONS: LazyLock<HashMap<&'static str, &'static Function>> = LazyLock::new(|| {
    let tables = [
        builtin::FUNCTIONS,
        collections::FUNCTIONS,
        compare::FUNCTIONS,
        encode::FUNCTIONS,
        escape::FUNCTIONS,
        explode::FUNCTIONS,
        math::FUNCTIONS,
        parse::FUNCTIONS,
        queries::FUNCTIONS,
        scratch::FUNCTIONS,
        text::FUNCTIONS,
        time::FUNCTIONS,
        variable::FUNCTIONS,
    ];
    tables.into_iter().chain(sprig::TABLES.iter().copied()).flatten().map(|function| (function.name, function)).collect()
});

/// Functions of consul-template and sprig that do not exist here, with the reason.
const REFUSED: &[(&str, &str)] = &[
    ("plugin", "it would run a program on the node; run it in a task of its own and store the result in a variable"),
    ("writeToFile", "a template writes its own destination only; add another template block"),
    ("call", "there are no function values in a job's templates"),
    ("caRoots", "there is no Consul service mesh"),
    ("caLeaf", "there is no Consul service mesh"),
    ("connect", "there is no Consul service mesh; use service"),
    ("partitions", "there are no Consul partitions"),
    ("peerings", "there are no Consul peerings"),
    ("exportedServices", "there are no Consul peerings"),
    ("importedServices", "there are no Consul peerings"),
    ("spew_dump", "use toJSONPretty to look at a value"),
    ("spew_sdump", "use toJSONPretty to look at a value"),
    ("spew_printf", "use printf"),
    ("spew_sprintf", "use printf"),
];

/// Finds a function by its name. The error says what is wrong with the name.
pub(crate) fn find(name: &str) -> Result<&'static Function, String> {
    let canonical = sprig::canonical(name);
    if let Some(function) = FUNCTIONS.get(name).or_else(|| FUNCTIONS.get(canonical.as_deref()?)) {
        return Ok(function);
    }
    let refused = REFUSED.iter().chain(sprig::REFUSED).find(|(refused, _)| *refused == name);
    if let Some((_, reason)) = refused {
        return Err(format!("the function {name} is not available: {reason}"));
    }
    Err(match nearest(name, FUNCTIONS.keys().copied().chain(["and", "or"])) {
        Some(nearest) => format!("there is no function {name:?}: did you mean {nearest}?"),
        None => format!("there is no function {name:?}"),
    })
}

/// The name that was probably meant.
pub(crate) fn nearest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let lower = name.to_lowercase();
    let rated = names.map(|candidate| (strsim::damerau_levenshtein(&lower, &candidate.to_lowercase()), candidate));
    // Names with the same distance are ordered by the alphabet, so that the message is always the same.
    rated.filter(|(distance, candidate)| *distance <= 1 + candidate.len().min(name.len()) / 5).min().map(|(_, candidate)| candidate)
}

#[cfg(test)]
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    let mut names: Vec<&str> = FUNCTIONS.keys().copied().collect();
    names.sort_unstable();
    names.into_iter()
}
