//! Parses a template to a syntax tree. Names are resolved here: functions to their implementation, variables to their slot in the
//! template's frame.

mod lexer;
pub(crate) mod literal;
mod parser;
pub(crate) mod tree;

pub(crate) use parser::parse;
