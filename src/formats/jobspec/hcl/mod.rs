//! An evaluator for HCL2. It is based on the syntax tree of hcl-edit, which has the position of every part.
//!
//! Expressions can use `var`, `local` and the names that `for` and `dynamic` define. Other names are references to the node that runs the
//! task (`${NOMAD_PORT_http}`, `${attr.kernel.name}`). They stay in the result as text.

pub mod dynamic;
pub mod eval;
mod functions;
pub mod locals;
pub mod number;
mod operators;
pub mod scope;
mod template;
#[cfg(test)]
mod tests;
mod traversal;
mod types;
pub mod value;
pub mod variables;

pub use functions::function_names;
pub use scope::{EvalError, EvalResult, Meter, Scope};
pub use value::Value;
