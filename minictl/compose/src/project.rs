//! Loads a Compose project from local files and environment variables.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use minictl_core::connection::ConnectionArgs;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minipod_compose::{ClusterFacts, ComposePlan, LocalEntry, LocalFiles, PinnedImages, object_name};
use minipod_compose_file::{ComposeInputs, ComposeOptions, ComposeProblems, ComposeProject, MAX_FILE_BYTES};

#[derive(Debug, Args)]
#[command(next_help_heading = "Project")]
pub struct ProjectArgs {
    /// Compose file, or - for stdin. Can be repeated [default: COMPOSE_FILE, or compose.yaml with its override file].
    #[arg(short = 'f', long = "file", global = true, value_name = "FILE")]
    compose_files: Vec<PathBuf>,
    /// Project name, which is also its namespace; same as --namespace [default: COMPOSE_PROJECT_NAME, `name` in the
    /// file, or the directory name].
    #[arg(short = 'p', long, global = true, value_name = "NAME")]
    project_name: Option<String>,
    /// Profile to enable. Can be repeated [default: COMPOSE_PROFILES].
    #[arg(long = "profile", global = true, value_name = "NAME")]
    profiles: Vec<String>,
    /// File of environment variables. Can be repeated [default: COMPOSE_ENV_FILES, or .env].
    #[arg(long = "env-file", global = true, value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Base directory for relative paths [default: the directory of the first Compose file].
    #[arg(long, global = true, value_name = "DIRECTORY")]
    project_directory: Option<PathBuf>,
}

impl ProjectArgs {
    pub fn options(&self, connection: &ConnectionArgs) -> Result<ComposeOptions, CliError> {
        let namespace = connection.namespace.as_ref().filter(|namespace| !namespace.is_empty());
        if let Some((project, namespace)) = self.project_name.as_ref().zip(namespace)
            && object_name(project) != *namespace
        {
            let message = format!("the project {project:?} cannot have the namespace {namespace:?}");
            return Err(CliError::usage(message, "a project's name is its namespace: give only one of -p and -n"));
        }

        Ok(ComposeOptions {
            working_directory: std::env::current_dir().map_err(CliError::file("find", "the working directory"))?,
            files: self.compose_files.clone(),
            project_name: self.project_name.as_ref().or(namespace).cloned(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_files.clone(),
            profiles: self.profiles.clone(),
            services: Vec::new(),
        })
    }
}

/// The files and variables of the machine on which minictl runs.
pub struct ThisMachine;

impl ComposeInputs for ThisMachine {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let input: Box<dyn Read> = if path == "-" { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
        let mut bytes = Vec::new();
        input.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

/// Reads each file only once. A project with errors is loaded twice, and a pipe would be empty the second time.
#[derive(Default)]
struct CachedInputs {
    files: RefCell<BTreeMap<PathBuf, Vec<u8>>>,
}

impl ComposeInputs for CachedInputs {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if let Some(bytes) = self.files.borrow().get(path) {
            return Ok(bytes.clone());
        }

        let bytes = ComposeInputs::read(&ThisMachine, path)?;
        self.files.borrow_mut().insert(path.to_owned(), bytes.clone());
        Ok(bytes)
    }

    fn variable(&self, name: &str) -> Option<String> {
        ThisMachine.variable(name)
    }
}

impl LocalFiles for ThisMachine {
    fn describe(&self, path: &Path) -> io::Result<LocalEntry> {
        let found = std::fs::metadata(path)?;
        Ok(if found.is_file() {
            LocalEntry::File { size_bytes: found.len(), mode: found.permissions().mode() & 0o777 }
        } else if found.is_dir() {
            LocalEntry::Directory
        } else {
            LocalEntry::Special
        })
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
    }

    fn read(&self, file: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(file)
    }
}

/// Reads a project, and prints the warnings about its files.
pub fn load(options: &ComposeOptions) -> Result<ComposeProject, CliError> {
    Ok(load_with_files(options)?.0)
}

/// As [`load`]. Also returns the content of each file that it has read.
pub fn load_with_files(options: &ComposeOptions) -> Result<(ComposeProject, BTreeMap<PathBuf, Vec<u8>>), CliError> {
    let inputs = CachedInputs::default();
    let project = minipod_compose_file::load_project(options, &inputs).map_err(invalid_project_error)?;

    project.warnings.iter().for_each(|warning| print_warning!("{warning}"));
    Ok((project, inputs.files.into_inner()))
}

/// Reads as much as it can of a project with all its profiles, unless none is inactive. Adds to the files that
/// [`load_with_files`] has `read`.
pub fn load_all_profiles(
    project: &ComposeProject,
    options: &ComposeOptions,
    read: BTreeMap<PathBuf, Vec<u8>>,
) -> (Option<ComposeProject>, BTreeMap<PathBuf, Vec<u8>>) {
    if project.inactive_services.is_empty() {
        return (None, read);
    }

    let inputs = CachedInputs { files: RefCell::new(read) };
    let options = ComposeOptions { profiles: vec!["*".to_owned()], ..options.clone() };
    let loaded = minipod_compose_file::load_partial_project(&options, &inputs);
    (loaded.ok().map(|(whole, _)| whole), inputs.files.into_inner())
}

/// Reads a project, and translates it into its [`outline`].
pub fn read(options: &ComposeOptions) -> Result<(ComposeProject, ComposePlan), CliError> {
    let project = load(options)?;
    let plan = outline(&project)?;
    Ok((project, plan))
}

/// Translates a project without knowledge of the cluster, and with its image names as written.
pub fn outline(project: &ComposeProject) -> Result<ComposePlan, CliError> {
    translate(project, &PinnedImages::new(), &ClusterFacts::default()).map_err(invalid_project_error)
}

pub fn translate(
    project: &ComposeProject,
    images: &PinnedImages,
    facts: &ClusterFacts,
) -> Result<ComposePlan, ComposeProblems> {
    minipod_compose::translate_for(project, &ThisMachine, images, facts)
}

/// Reads a project whose files may be invalid or missing.
pub fn read_partially(options: &ComposeOptions) -> Result<(ComposeProject, Option<ComposeProblems>), CliError> {
    minipod_compose_file::load_partial_project(options, &CachedInputs::default()).map_err(invalid_project_error)
}

/// False only if the file definitely does not exist on this machine.
pub fn may_exist(file: &Path) -> bool {
    file.try_exists().unwrap_or(true)
}

pub fn invalid_project_error(problems: ComposeProblems) -> CliError {
    CliError::failed(problems.to_string(), "nothing was changed; correct this and try again")
}
