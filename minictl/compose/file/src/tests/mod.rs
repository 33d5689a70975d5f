//! Helpers for tests that load whole Compose projects.

mod limits;
mod random;
mod tables;

use crate::{ComposeOptions, ComposeProblems, ComposeProject, InputsInMemory, load_project};

fn options() -> ComposeOptions {
    ComposeOptions { working_directory: "/home/me/shop".into(), ..ComposeOptions::default() }
}

/// In-memory files, with paths relative to the working directory.
fn inputs<B: AsRef<[u8]>>(files: &[(&str, B)]) -> InputsInMemory {
    let directory = options().working_directory;
    let files = files.iter().map(|(name, bytes)| (directory.join(name), bytes.as_ref().to_vec()));
    InputsInMemory { files: files.collect(), variables: [("HOME".to_owned(), "/home/me".to_owned())].into() }
}

fn load<B: AsRef<[u8]>>(files: &[(&str, B)]) -> Result<ComposeProject, ComposeProblems> {
    load_project(&options(), &inputs(files))
}
