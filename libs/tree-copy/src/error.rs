//! The error type for walking and copying directory trees.

use std::io;

/// A failed operation on a tree or on the copy stream. `source` is the cause.
#[derive(Debug, thiserror::Error)]
#[error("{operation}")]
pub struct Error {
    operation: String,
    source: io::Error,
}

impl Error {
    /// Whether a disk or a quota is full, on this side of a copy or at the receiver.
    pub fn is_disk_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Whether the tree or stream contains something invalid or unsupported, such as a mount point.
    pub fn is_invalid_input(&self) -> bool {
        self.source.kind() == io::ErrorKind::InvalidData
    }

    /// Whether the process lacks the permission for a file.
    pub fn is_denied(&self) -> bool {
        self.source.kind() == io::ErrorKind::PermissionDenied
    }

    pub(crate) fn new(operation: &str, source: impl Into<io::Error>) -> Error {
        Error { operation: operation.to_owned(), source: source.into() }
    }

    /// The operation and its cause in one line.
    pub fn text(&self) -> String {
        format!("{}: {}", self.operation, self.source)
    }
}

pub(crate) fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

pub(crate) trait Context<T> {
    /// Adds the failed operation and its path to the error.
    fn at(self, operation: &str, path: &[u8]) -> Result<T, Error>;
    fn during(self, operation: &str) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn at(self, operation: &str, path: &[u8]) -> Result<T, Error> {
        self.map_err(|cause| Error::new(&format!("{operation} {}", quote(path)), cause))
    }

    fn during(self, operation: &str) -> Result<T, Error> {
        self.map_err(|cause| Error::new(operation, cause))
    }
}

fn quote(path: &[u8]) -> String {
    // A path can be 128 KB long, and errors end up in an API object's status.
    const SHOWN_BYTES: usize = 300;
    match path.len() {
        0 => "\".\"".to_owned(),
        1..=SHOWN_BYTES => format!("{:?}", String::from_utf8_lossy(path)),
        length => format!("...{:?}", String::from_utf8_lossy(&path[length - SHOWN_BYTES..])),
    }
}
