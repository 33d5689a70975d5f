//! The error type of the backup crate: a one-line message with a classified cause.

use std::{error::Error as StdError, io};

/// A failed operation. The message is one line, and includes the causes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    text: String,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Full,
    /// Holds the first byte of the damaged pack file's id, if known.
    Damage(Option<u8>),
    Volume,
    WrongPassword,
    Other,
}

impl Error {
    /// Whether the storage or a local disk is full.
    pub fn is_full(&self) -> bool {
        self.cause == Cause::Full
    }

    /// Whether the volume's own files caused the error, such as too deep a tree or too many changes to copy while the
    /// pod is frozen.
    pub fn is_about_volume(&self) -> bool {
        self.cause == Cause::Volume
    }

    /// Whether some content of the repository is missing or corrupt.
    pub fn is_damage(&self) -> bool {
        matches!(self.cause, Cause::Damage(_))
    }

    /// Whether the password opens none of the repository's keys.
    pub fn is_wrong_password(&self) -> bool {
        self.cause == Cause::WrongPassword
    }

    /// If a pack caused the error, the id prefix to pass to [`crate::Repository::verify`] to find the damage.
    pub fn suspect_id_prefix(&self) -> Option<u8> {
        if let Cause::Damage(part) = self.cause { part } else { None }
    }

    pub(crate) fn into_volume_error(self) -> Error {
        Error { cause: Cause::Volume, ..self }
    }

    /// Prefixes the message, and keeps the cause.
    pub(crate) fn within(self, subject: impl std::fmt::Display) -> Error {
        Error { cause: self.cause, ..Error::new(format!("{subject}: {self}")) }
    }

    pub(crate) fn wrong_password() -> Error {
        Error { cause: Cause::WrongPassword, ..Error::new("open the repository: the password is wrong") }
    }

    pub(crate) fn new(text: impl AsRef<str>) -> Error {
        Error { text: text.as_ref().replace(char::is_control, " "), cause: Cause::Other }
    }

    /// The storage responded, but the content is missing or corrupt. A failing storage does not count as damage.
    pub(crate) fn damage(text: impl AsRef<str>) -> Error {
        Error { cause: Cause::Damage(None), ..Error::new(text) }
    }

    pub(crate) fn damage_in(part: u8, text: impl AsRef<str>) -> Error {
        Error { cause: Cause::Damage(Some(part)), ..Error::new(text) }
    }

    /// Joins an error and its causes.
    pub(crate) fn of(error: &(dyn StdError + 'static)) -> Error {
        let mut parts: Vec<String> = Vec::new();
        let mut cause = Cause::Other;
        for error in std::iter::successors(Some(error), |&error| error.source()) {
            if let Some(own) = error.downcast_ref::<Error>() {
                cause = own.cause;
            }

            if let Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) =
                error.downcast_ref().map(io::Error::kind)
            {
                cause = Cause::Full;
            }

            let text = error.to_string();
            if !parts.last().is_some_and(|last| last.contains(&text)) {
                parts.push(text);
            }
        }

        Error { cause, ..Error::new(parts.join(": ")) }
    }
}

impl From<minipod_tree_copy::Error> for Error {
    fn from(error: minipod_tree_copy::Error) -> Error {
        if error.is_invalid_input() { Error::of(&error).into_volume_error() } else { Error::of(&error) }
    }
}

/// Adds the failed operation to an error.
pub(crate) trait Context<T> {
    fn context(self, operation: impl std::fmt::Display) -> Result<T, Error>;
}

impl<T, E: StdError + 'static> Context<T> for Result<T, E> {
    fn context(self, operation: impl std::fmt::Display) -> Result<T, Error> {
        self.map_err(|error| Error::of(&error).within(operation))
    }
}

/// Turns one kind of error into `None`.
pub(crate) trait Unless<T> {
    fn unless(self, is_expected: fn(&Error) -> bool) -> Result<Option<T>, Error>;
}

impl<T> Unless<T> for Result<T, Error> {
    fn unless(self, is_expected: fn(&Error) -> bool) -> Result<Option<T>, Error> {
        match self {
            Err(error) if is_expected(&error) => Ok(None),
            other => other.map(Some),
        }
    }
}
