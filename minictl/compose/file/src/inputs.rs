//! The inputs for loading a Compose project: command-line options, files and environment variables.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

/// The maximum file size. The largest publicly available Compose files are about 100 KiB.
pub const MAX_FILE_BYTES: usize = 4 << 20;

/// The files and the environment of the user's machine.
pub trait ComposeInputs {
    /// Reads a file. The path is absolute, or `-` for standard input. Implementations may stop after [`MAX_FILE_BYTES`]
    /// plus one byte.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist, and `IsADirectory` for a directory.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Looks up an environment variable of the process.
    fn variable(&self, name: &str) -> Option<String>;
}

/// Files and variables in memory, for tests.
#[derive(Debug, Clone, Default)]
pub struct InputsInMemory {
    /// The content of each absolute path.
    pub files: BTreeMap<PathBuf, Vec<u8>>,
    /// The environment.
    pub variables: BTreeMap<String, String>,
}

impl ComposeInputs for InputsInMemory {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self.files.get(path) {
            Some(bytes) => Ok(bytes.clone()),
            None if self.files.keys().any(|file| file.starts_with(path)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }
}

/// The command-line options. Paths are relative to `working_directory`.
#[derive(Debug, Clone, Default)]
pub struct ComposeOptions {
    /// The absolute path of the current directory.
    pub working_directory: PathBuf,
    /// `--file`. Defaults to `COMPOSE_FILE`, then to `compose.yaml` (or an alternative name) and its override file in
    /// the working directory or an ancestor.
    pub files: Vec<PathBuf>,
    /// `--project-name`. Defaults to `COMPOSE_PROJECT_NAME`, then the `name` key, then the directory name.
    pub project_name: Option<String>,
    /// `--project-directory`. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// `--env-file`. Defaults to `COMPOSE_ENV_FILES`, then `.env`.
    pub env_files: Vec<PathBuf>,
    /// `--profile`; `*` means all. Defaults to `COMPOSE_PROFILES`.
    pub profiles: Vec<String>,
    /// The services given on the command line. They must exist, and their profiles become active. The project still has
    /// the other services.
    pub services: Vec<String>,
}
