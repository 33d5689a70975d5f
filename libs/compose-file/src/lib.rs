//! Reads compose files into one typed project, as Docker Compose version 2 does.

mod inputs;
mod model;
mod problem;

pub use inputs::{ComposeInputs, ComposeOptions, InputsInMemory, MAX_FILE_BYTES};
pub use model::*;
pub use problem::{ComposeProblem, ComposeProblems, FilePlace};

/// Reads a project.
///
/// # Errors
/// All problems of its files.
pub fn load_project(_options: &ComposeOptions, _inputs: &dyn ComposeInputs) -> Result<ComposeProject, ComposeProblems> {
    Err(ComposeProblems::default())
}

/// Finds only the project's name, so that `down` works although a service has a problem or a variable is missing.
///
/// # Errors
/// When the name is not valid, or no option names it and no file can be read.
pub fn project_name(_options: &ComposeOptions, _inputs: &dyn ComposeInputs) -> Result<String, ComposeProblems> {
    Err(ComposeProblems::default())
}
