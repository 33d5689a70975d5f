//! Loads Compose files into one typed project, as Docker Compose v2 does. Files and environment variables come from
//! [`ComposeInputs`], so the crate does no I/O.
//!
//! | step | module |
//! |---|---|
//! | find the files, `.env` and the project name | `find`, `env_file` |
//! | parse each file into a tree with line numbers | `lenient_yaml`, `yaml`, `tree` |
//! | interpolate variables | `interpolate` |
//! | resolve `extends` and `include`, and merge the files | `assemble`, `merge` |
//! | convert the tree to the model, and validate it | `read`, `model` |
//!
//! `syntax` parses short forms such as ports and durations. `load_context` collects errors and enforces size limits.
//! `arguments` parses command-line flags that share a key's syntax.
//!
//! The crate accepts some files that Docker Compose rejects if their meaning is clear: a number instead of a string, a
//! key without a value, or a duplicate list item. It does not validate the values of keys that the model has no field
//! for (untyped keys).

mod arguments;
mod assemble;
mod env_file;
mod find;
mod inputs;
mod interpolate;
mod lenient_yaml;
mod load_context;
mod merge;
mod model;
mod problem;
mod read;
mod syntax;
#[cfg(test)]
mod tests;
mod tree;
mod yaml;

use std::rc::Rc;

pub use arguments::{parse_mount, split_command};
pub use inputs::{ComposeInputs, ComposeOptions, InputsInMemory, MAX_FILE_BYTES};
pub use model::*;
pub use problem::{ComposeProblem, ComposeProblems, FileLocation};
pub use syntax::encoding::{DecodeTextError, decode_text};

use crate::{
    assemble::{ComposeText, TreeAssembler},
    find::ProjectFiles,
    load_context::LoadContext,
};

/// Loads a project.
///
/// # Errors
/// All errors found in its files.
pub fn load_project(options: &ComposeOptions, inputs: &dyn ComposeInputs) -> Result<ComposeProject, ComposeProblems> {
    let loading = LoadContext::new(inputs, &options.working_directory);
    let project = load(&loading, options);

    let (project, warnings) = loading.finish(project)?;
    Ok(ComposeProject { warnings, ..project })
}

/// Loads as much of a project as possible, and returns it together with its errors. The name, directory and file paths
/// are always set. A named project without files is not an error. `inputs` must return the same bytes when a file is
/// read again, even from a pipe.
///
/// # Errors
/// As [`project_name`].
pub fn load_partial_project(
    options: &ComposeOptions,
    inputs: &dyn ComposeInputs,
) -> Result<(ComposeProject, Option<ComposeProblems>), ComposeProblems> {
    let loading = LoadContext::new(inputs, &options.working_directory);
    let project = load(&loading, options);
    let Err(problems) = loading.finish(project.as_ref()) else { return Ok((project.unwrap_or_default(), None)) };

    // An error may have affected the name, so read it again.
    let name = project_name(options, inputs)?;

    // An unreadable env file may be the one that specifies the Compose files.
    let search = LoadContext::new(inputs, &options.working_directory);
    let found = find::find_project(&search, options);
    let problems = (!found.files.is_empty() || search.has_errors()).then_some(problems);

    let project = project.unwrap_or_default();
    Ok((ComposeProject { name, directory: found.directory, files: found.files, ..project }, problems))
}

/// Finds only the project's name, so that `minictl compose down` works even if a service is invalid or a variable is
/// missing.
///
/// # Errors
/// When the name is invalid, or no option specifies it and no file can be read.
pub fn project_name(options: &ComposeOptions, inputs: &dyn ComposeInputs) -> Result<String, ComposeProblems> {
    let loading = LoadContext::new(inputs, &options.working_directory);

    // With `--project-name` no file is needed, so a broken `.env` does not matter.
    let name = if options.project_name.as_ref().is_some_and(|name| !name.is_empty()) {
        find::given_name(&loading, options, &Default::default())
    } else {
        let found = find::find_project(&loading, options);
        find::given_name(&loading, options, &found.variables)
            .or_else(|| name_of_files(&loading, &read_texts(&loading, &found)?, &found))
    };

    loading.finish(name).map(|(name, _)| name)
}

fn load(loading: &LoadContext, options: &ComposeOptions) -> Option<ComposeProject> {
    let mut found = find::find_project(loading, options);
    let texts = read_texts(loading, &found)?;

    let name =
        find::given_name(loading, options, &found.variables).or_else(|| name_of_files(loading, &texts, &found))?;
    found.variables.project_name = Some(name.clone());

    let ignores_orphans = find::is_enabled(loading, &found.variables, "COMPOSE_IGNORE_ORPHANS");
    let removes_orphans = find::is_enabled(loading, &found.variables, "COMPOSE_REMOVE_ORPHANS");

    let tree = TreeAssembler::new(loading).assemble(&texts, &found.directory, found.variables)?;
    let project = read::read_project(loading, &tree, options)?;
    Some(ComposeProject {
        name,
        directory: found.directory,
        files: found.files,
        ignores_orphans,
        removes_orphans,
        ..project
    })
}

fn read_texts(loading: &LoadContext, found: &ProjectFiles) -> Option<Vec<ComposeText>> {
    if found.files.is_empty() {
        let message = "found no compose.yaml or docker-compose.yml here or above, want one, or the option --file";
        loading.error(&loading.location_of(&found.directory), "", message);
        return None;
    }

    // Read every file before giving up, so that each unreadable one is reported.
    let texts: Vec<_> = found.files.iter().map(|path| ComposeText::read(loading, path, None)).collect();
    texts.into_iter().collect()
}

/// Reads the project name from the files. This is a separate pass, because the files can use the name as a variable.
fn name_of_files(loading: &LoadContext, texts: &[ComposeText], found: &ProjectFiles) -> Option<String> {
    let variables = Rc::new(found.variables.clone());
    let mut name = None;
    let mut is_complete = true;
    loading.without_charge(|| {
        for text in texts {
            let Some(documents) = text.documents(loading, &found.directory, &variables) else {
                is_complete = false;
                continue;
            };

            // The last `name` key wins.
            if let Some(last) = documents.iter().rev().find_map(|document| document.get("name")) {
                name = Some(last.clone());
            }
        }
    });

    if let Some(name) = &mut name {
        interpolate::interpolate(loading, name, &mut vec!["name"]);
    }

    is_complete.then(|| find::implied_name(loading, name.as_ref(), &found.directory))
}
