//! Reloads certificate files that an operator or a tool may replace at any time.
//!
//! Each new connection reads the files. They are small, so this costs less than the TLS handshake. Unlike a watch on
//! the files, it also works when a symbolic link or a whole directory is replaced.

use std::{
    fmt, fs, io,
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use crate::tls::TlsError;

/// Builds a value from the file contents, given in the order of their paths.
type Build<T> = Box<dyn Fn(&[String]) -> Result<T, TlsError> + Send + Sync>;

/// A value that is built from files and rebuilt when they change.
pub struct Reloaded<T> {
    paths: Vec<PathBuf>,
    build: Build<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    /// The contents of the last read, valid or not; `None` if that read failed.
    texts: Option<Vec<String>>,
    /// The value that was built from the most recent valid contents.
    value: T,
}

/// Why the files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A file cannot be read.
    #[error("read {}: {cause}", file.display())]
    Read {
        /// The file.
        file: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// The content of the files is invalid.
    #[error(transparent)]
    Content(#[from] TlsError),
}

impl<T: Clone> Reloaded<T> {
    /// Reads the files, and calls `build` with their contents in the same order.
    ///
    /// # Errors
    /// When a file cannot be read, or `build` refuses the contents.
    pub fn new(
        paths: Vec<PathBuf>,
        build: impl Fn(&[String]) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Reloaded<T>, LoadError> {
        let texts = read(&paths)?;
        let state = Mutex::new(State { value: build(&texts)?, texts: Some(texts) });
        Ok(Reloaded { paths, build: Box::new(build), state })
    }

    /// Reads the files, and returns the value for their current content. While the files are invalid, the function
    /// returns the last valid value. This matters during a renewal, when the certificate may be new while the key is
    /// still old.
    pub fn current(&self) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let texts = read(&self.paths);
        if texts.as_ref().ok() != state.texts.as_ref() {
            state.texts = texts.as_ref().ok().cloned();
            match texts.and_then(|texts| Ok((self.build)(&texts)?)) {
                Ok(value) => {
                    tracing::info!(files = ?self.paths, "new connections use the changed certificates");
                    state.value = value;
                }
                Err(error) => tracing::warn!(files = ?self.paths, %error, "the former certificates stay in use"),
            }
        }

        state.value.clone()
    }
}

/// Shows only the paths, because the files contain a private key.
impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.paths.fmt(f)
    }
}

fn read(paths: &[PathBuf]) -> Result<Vec<String>, LoadError> {
    let read = |file: &PathBuf| {
        let bytes = fs::read(file).map_err(|cause| LoadError::Read { file: file.clone(), cause })?;
        // PEM is ASCII, but editors add a byte order mark, and the text between its blocks may have any encoding.
        Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
    };
    paths.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_change_counts_and_an_invalid_one_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("number");
        let parse = |texts: &[String]| texts[0].parse::<u8>().map_err(|error| TlsError::Unusable(error.to_string()));
        assert!(matches!(Reloaded::new(vec![file.clone()], parse), Err(LoadError::Read { .. })));

        fs::write(&file, "1").unwrap();
        let number = Reloaded::new(vec![file.clone()], parse).unwrap();
        for (text, value) in [(Some("2"), 2), (Some("two"), 2), (None, 2), (Some("\u{feff}3"), 3)] {
            text.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
            assert_eq!(number.current(), value, "{text:?}");
        }
    }
}
