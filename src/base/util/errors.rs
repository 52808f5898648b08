//! Causes of errors, and errors that are dropped on purpose.

use std::any::Any;
use std::error::Error;
use std::fmt::Display;
use std::io;

/// The text of the innermost cause. Some libraries do not name it in the text of their own errors.
pub fn root_cause(error: &dyn Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Whether any output takes the level `DEBUG`. With a filter for each output, `tracing::enabled!` can make the thread's next line vanish.
pub fn logs_debug() -> bool {
    tracing::level_filters::LevelFilter::current() >= tracing::Level::DEBUG
}

pub trait OrLog {
    /// Drops the result of a step that may fail. An error is logged at `DEBUG` with the caller's place, unless a file is just missing.
    #[track_caller]
    fn or_log(self);
}

impl<T, E: Display + 'static> OrLog for Result<T, E> {
    fn or_log(self) {
        let is_missing = |error: &dyn Any| error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound);
        let at = std::panic::Location::caller();
        if let Some(error) = self.err().filter(|error| !is_missing(error)) {
            tracing::debug!(%at, %error, "an error is ignored");
        }
    }
}
