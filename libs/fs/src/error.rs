//! The error of a file operation, with the operation and the path.

use std::io;
use std::path::{Path, PathBuf};

/// A file operation has failed.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {}", path.display())]
pub struct FileError {
    /// The operation, such as `open`.
    pub operation: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The OS error.
    #[source]
    pub source: io::Error,
}

/// Returns a function for `map_err` that adds the operation and the path to the OS error.
pub fn file_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileError + use<> {
    let path = path.to_owned();
    move |source| FileError { operation, path, source }
}

/// Treats a missing file or entry as success.
///
/// # Errors
/// Any other error of `result`.
pub fn ignore_absence(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
