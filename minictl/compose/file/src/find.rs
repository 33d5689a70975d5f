//! Discovers the files, directory, environment variables and name of a Compose project.

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use crate::{
    env_file::{EnvFile, EnvValues},
    inputs::ComposeOptions,
    load_context::{LoadContext, PROJECT_NAME_VARIABLE, ProjectVariables, describe_read_error},
    problem::{FileLocation, quoted},
    syntax::paths::absolute,
    tree::YamlNode,
};

/// The default file names, in order of preference.
const FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

/// A project's files, directory and variables.
pub(crate) struct ProjectFiles {
    pub files: Vec<PathBuf>,
    pub directory: PathBuf,
    pub variables: ProjectVariables,
}

/// Locates the project. `files` is empty if none is found. The working directory's `.env` can specify the files, so it
/// is read first.
pub(crate) fn find_project(loading: &LoadContext, options: &ComposeOptions) -> ProjectFiles {
    let here = loading.working_directory;
    let mut files: Vec<PathBuf> = options.files.iter().map(|file| file_path(here, file)).collect();
    let first_directory = directory_of(options, &files);
    let mut variables = ProjectVariables::default();
    let mut env_files: Vec<PathBuf> = options.env_files.iter().map(|file| absolute(here, file)).collect();
    if env_files.is_empty() {
        let listed = loading.inputs.variable("COMPOSE_ENV_FILES").unwrap_or_default();
        env_files.extend(listed.split(',').filter(|file| !file.is_empty()).map(|file| absolute(here, file)));
    }
    let is_disabled = loading.inputs.variable("COMPOSE_DISABLE_ENV_FILE");
    let uses_default = env_files.is_empty() && !matches!(is_disabled.as_deref(), Some("1" | "true" | "True" | "TRUE"));
    add_variables(loading, &mut variables, &env_files, uses_default.then_some(&first_directory));

    if files.is_empty() {
        let setting = |name| loading.variable(&variables, name).filter(|value| !value.is_empty());
        let separator = setting("COMPOSE_PATH_SEPARATOR").unwrap_or_else(|| ":".to_owned());
        files = match setting("COMPOSE_FILE") {
            Some(listed) => listed.split(&separator).map(|file| file_path(here, Path::new(file))).collect(),
            None => default_files(loading, &first_directory),
        };
    }
    let directory = directory_of(options, &files);
    if uses_default && directory != first_directory {
        add_variables(loading, &mut variables, &[], Some(&directory));
    }
    ProjectFiles { files, directory, variables }
}

/// Whether a boolean environment variable is true.
pub(crate) fn is_enabled(loading: &LoadContext, variables: &ProjectVariables, name: &str) -> bool {
    let value = loading.variable(variables, name).unwrap_or_default();
    matches!(value.trim().to_ascii_lowercase().as_str(), "1" | "t" | "true" | "y")
}

fn file_path(directory: &Path, file: &Path) -> PathBuf {
    if file == Path::new("-") { file.to_owned() } else { absolute(directory, file) }
}

fn directory_of(options: &ComposeOptions, files: &[PathBuf]) -> PathBuf {
    let of_file = files.iter().find(|file| file.is_absolute()).and_then(|file| file.parent());
    absolute(&options.working_directory, options.project_directory.as_deref().or(of_file).unwrap_or(Path::new(".")))
}

/// Adds the variables from `files`, or from the `.env` in `directory` if there is one. A later file overrides an
/// earlier one, but not variables that are already set.
pub(crate) fn add_variables(
    loading: &LoadContext,
    variables: &mut ProjectVariables,
    files: &[PathBuf],
    directory: Option<&PathBuf>,
) {
    let mut values = EnvValues::new();
    let default = directory.map(|directory| directory.join(".env"));
    for path in files.iter().chain(&default) {
        let location = loading.location_of(path);
        match loading.read_text(path) {
            Ok(text) => {
                let file = EnvFile { loading, location, outer: &|name| loading.variable(variables, name) };
                file.read(&text.unwrap_or_default(), &mut values);
            }
            // Python's virtual environments are often directories named `.env`.
            Err(error)
                if default.is_some() && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => {}
            Err(error) => {
                loading.error(&location, "", format!("cannot read the file: {}", describe_read_error(&error)))
            }
        }
    }

    for (name, written) in values {
        variables.of_files.entry(name).or_insert(written.value);
    }
}

fn default_files(loading: &LoadContext, start: &Path) -> Vec<PathBuf> {
    let found = start.ancestors().find_map(|directory| {
        let file = first_existing(loading, directory, FILE_NAMES)?;
        Some([file].into_iter().chain(first_existing(loading, directory, OVERRIDE_NAMES)).collect())
    });
    found.unwrap_or_default()
}

fn first_existing(loading: &LoadContext, directory: &Path, names: [&str; 4]) -> Option<PathBuf> {
    let exists = |path: &PathBuf| !loading.inputs.read(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let mut paths = names.into_iter().map(|name| directory.join(name)).filter(exists);
    let first = paths.next()?;
    for other in paths {
        let message = format!("this file is not read, because {} exists", loading.location_of(&first));
        loading.warn(&loading.location_of(&other), "", message);
    }
    Some(first)
}

/// The project name from the command line or the environment.
pub(crate) fn given_name(
    loading: &LoadContext,
    options: &ComposeOptions,
    variables: &ProjectVariables,
) -> Option<String> {
    let (name, key, found) = match options.project_name.clone().filter(|name| !name.is_empty()) {
        Some(name) => (name.clone(), "--project-name", quoted(&name)),
        None => {
            let name = loading.variable(variables, PROJECT_NAME_VARIABLE).filter(|name| !name.is_empty())?;
            (name, PROJECT_NAME_VARIABLE, "another name".to_owned())
        }
    };
    if name != normal_name(&name) {
        let message = format!("found {found}, want lower-case letters, digits, - and _, and a letter or digit first");
        loading.error(&FileLocation::default(), key, message);
    }

    Some(name)
}

/// The value of the `name` key, or else the directory name, with invalid characters removed.
pub(crate) fn implied_name(loading: &LoadContext, key: Option<&YamlNode>, directory: &Path) -> String {
    let written = key.and_then(YamlNode::text).map(normal_name).filter(|name| !name.is_empty());
    let name = written.unwrap_or_else(|| normal_name(&directory.file_name().unwrap_or_default().to_string_lossy()));
    if name.is_empty() {
        let message =
            "the directory's name has no letter from a to z and no digit, want the key name or --project-name";
        loading.error(&loading.location_of(directory), "", message);
    }
    name
}

fn normal_name(text: &str) -> String {
    let mut name = text.to_lowercase();
    name.retain(|character| character.is_ascii_alphanumeric() || "_-".contains(character));
    name.trim_start_matches(['_', '-']).to_owned()
}
