//! Errors as one line of text.

use std::{
    error::Error as StdError,
    sync::{Arc, OnceLock},
};

use rustic_core::{ErrorKind, RusticError};

/// A failed operation. The text is one line, and includes the causes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    pub(crate) fn new(text: impl AsRef<str>) -> Error {
        Error(text.as_ref().replace(char::is_control, " "))
    }

    /// Joins an error and its causes.
    pub(crate) fn of(error: &(dyn StdError + 'static)) -> Error {
        let mut parts: Vec<String> = Vec::new();
        for cause in std::iter::successors(Some(error), |&error| error.source()) {
            // An error of this crate that has passed through rustic says everything.
            if let Some(own) = cause.downcast_ref::<Error>() {
                return own.clone();
            }
            let boxed = cause.downcast_ref::<Box<RusticError>>().map(Box::as_ref);
            let text = boxed.or(cause.downcast_ref()).map_or_else(|| cause.to_string(), message);
            if !parts.last().is_some_and(|last| last.contains(&text)) {
                parts.push(text);
            }
        }
        Error::new(parts.join(": "))
    }

    pub(crate) fn into_rustic(self) -> Box<RusticError> {
        RusticError::with_source(ErrorKind::Backend, "the operation failed", self)
    }
}

/// The message of rustic's error, without its kind, causes and backtrace.
fn message(error: &RusticError) -> String {
    let line = error.display_log();
    let message = line.split(" (kind: ").next().unwrap_or_default();
    message.trim_start_matches("Error: ").trim_end_matches('.').to_owned()
}

/// Names the operation that failed.
pub(crate) trait Context<T> {
    fn context(self, operation: impl std::fmt::Display) -> Result<T, Error>;
}

impl<T, E: StdError + 'static> Context<T> for Result<T, E> {
    fn context(self, operation: impl std::fmt::Display) -> Result<T, Error> {
        self.map_err(|error| Error::new(format!("{operation}: {}", Error::of(&error))))
    }
}

/// The first error of an operation with several threads. rustic only logs many errors and goes on.
#[derive(Clone, Default)]
pub(crate) struct Failure(Arc<OnceLock<Error>>);

impl Failure {
    /// Returns the first error, which may be an earlier one.
    pub(crate) fn record(&self, error: Error) -> Error {
        self.0.get_or_init(|| error).clone()
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        self.0.get().cloned().map_or(Ok(()), Err)
    }
}
