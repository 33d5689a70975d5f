//! Reads compose files into one typed project, as Docker Compose version 2 does. Files and variables come through
//! [`ComposeInputs`], so the crate has no I/O.
//!
//! | step | module |
//! |---|---|
//! | find the files, `.env` and the name | `find`, `env_file` |
//! | read each file into a tree with lines | `dialect`, `yaml`, `tree` |
//! | replace its variables | `interpolate` |
//! | follow `extends` and `include`, and merge the files | `assemble`, `merge` |
//! | read the tree into the model, and check it | `read`, `model` |
//!
//! `syntax` has the small languages, such as ports and durations. `loading` collects the problems and has the limits.
//!
//! The crate accepts some files that Docker Compose refuses, where their meaning is clear: a number in the place of a
//! text, a key without a value, or an item that a list has twice. It does not look into the values of untyped keys.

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

pub use inputs::{ComposeInputs, ComposeOptions, InputsInMemory, MAX_FILE_BYTES};
pub use model::*;
pub use problem::{ComposeProblem, ComposeProblems, FileLocation};
pub use syntax::encoding::{DecodeTextError, decode_text};

use crate::{
    assemble::{ComposeText, TreeAssembler},
    find::ProjectFiles,
    load_context::LoadContext,
};

/// Reads a project.
///
/// # Errors
/// All problems of its files.
pub fn load_project(options: &ComposeOptions, inputs: &dyn ComposeInputs) -> Result<ComposeProject, ComposeProblems> {
    let loading = LoadContext::new(inputs, &options.working_directory);
    let project = load(&loading, options);

    let (project, warnings) = loading.finish(project)?;
    Ok(ComposeProject { warnings, ..project })
}

/// Reads as much of a project as its problems allow, and returns them with it. The project has at least its name, its
/// directory and the paths of its files. A named project without any file has no problems. `inputs` must give the same
/// bytes when a file is read again, also for a pipe.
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

    // A problem may have spoiled the name, so it is read again.
    let name = project_name(options, inputs)?;

    // An unreadable file of variables may be the one that names the compose files.
    let search = LoadContext::new(inputs, &options.working_directory);
    let found = find::find_project(&search, options);
    let problems = (!found.files.is_empty() || search.has_errors()).then_some(problems);

    let project = project.unwrap_or_default();
    Ok((ComposeProject { name, directory: found.directory, files: found.files, ..project }, problems))
}

/// Finds only the project's name, so that `down` works although a service has a problem or a variable is missing.
///
/// # Errors
/// When the name is not valid, or no option names it and no file can be read.
pub fn project_name(options: &ComposeOptions, inputs: &dyn ComposeInputs) -> Result<String, ComposeProblems> {
    let loading = LoadContext::new(inputs, &options.working_directory);

    // With the option, no file is needed, so a broken `.env` is no obstacle.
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

/// The files can use the name as a variable, so they are read once for the name alone.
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
