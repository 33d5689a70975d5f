//! Translates a compose project into ordinary objects, and into a plan for `minictl compose up`. It does no I/O.
#![forbid(unsafe_code)]

mod local;
mod plan;

pub use local::{LocalEntry, LocalFiles, PinnedImages};
use minipod_compose_file::{ComposeProblems, ComposeProject};
pub use plan::*;

/// The name of the objects for a name of the file, and of the namespace for a project's name.
#[must_use]
pub fn object_name(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '.'], "-")
}

/// Translates a project. Equal inputs give equal plans.
///
/// # Errors
/// All keys that minipod refuses.
pub fn translate(
    _project: &ComposeProject,
    _files: &dyn LocalFiles,
    _images: &PinnedImages,
) -> Result<ComposePlan, ComposeProblems> {
    Err(ComposeProblems::default())
}
