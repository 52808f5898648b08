//! Machine-readable descriptions of a job. They are generated from the tables that decode jobspecs, so they are always up to date.

mod completion;
mod json_schema;
mod prose;
pub mod reference;

#[cfg(test)]
mod tests;

pub use self::completion::completion;
pub use self::json_schema::json_schema;
