//! The inputs of a project: the options of the command line, the files and the environment.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

/// The largest file that this crate reads. The largest published compose files have about 100 KiB.
pub const MAX_FILE_BYTES: usize = 4 << 20;

/// The files and the environment of the user's machine.
pub trait ComposeInputs {
    /// Reads a file. The path is absolute, or `-` for standard input. More than [`MAX_FILE_BYTES`] and one byte need
    /// not be read.
    ///
    /// # Errors
    /// `NotFound` if the file does not exist, and `IsADirectory` for a directory.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// A variable of the process's environment.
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

/// The options of the command line. Relative paths begin at `working_directory`.
#[derive(Debug, Clone, Default)]
pub struct ComposeOptions {
    /// The absolute path of the current directory.
    pub working_directory: PathBuf,
    /// `--file`. Without it `COMPOSE_FILE` counts, and then `compose.yaml` or one of its other names, with its override
    /// file, in the working directory or above.
    pub files: Vec<PathBuf>,
    /// `--project-name`. Without it `COMPOSE_PROJECT_NAME` counts, then the key `name`, then the directory's name.
    pub project_name: Option<String>,
    /// `--project-directory`. The default is the directory of the first file.
    pub project_directory: Option<PathBuf>,
    /// `--env-file`. Without it `COMPOSE_ENV_FILES` counts, and then `.env`.
    pub env_files: Vec<PathBuf>,
    /// `--profile`; `*` means all. Without it `COMPOSE_PROFILES` counts.
    pub profiles: Vec<String>,
    /// The services that the command line names. They must exist, and their profiles become active. The project still
    /// has the other services.
    pub services: Vec<String>,
}
