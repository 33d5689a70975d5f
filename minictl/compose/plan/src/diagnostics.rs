//! Collects the errors, warnings and notes produced while translating a Compose project.

use minipod_compose_file::{ComposeProblem, ComposeProblems, FileLocation, Located};

/// The maximum number of errors to report.
const MAX_ERRORS: usize = 100;

#[derive(Default)]
pub(crate) struct Diagnostics {
    errors: Vec<ComposeProblem>,
    warnings: Vec<ComposeProblem>,
    notes: Vec<ComposeProblem>,
}

impl Diagnostics {
    /// Records an error. The message should say what to do instead.
    pub fn refuse(&mut self, location: &FileLocation, key: impl Into<String>, message: impl Into<String>) {
        self.errors.push(ComposeProblem::new(location, key, message));
    }

    /// Reports an invalid value and what is expected instead. The value is shown unless it may be secret.
    pub fn want(&mut self, found: &Located<String>, key: impl Into<String>, wanted: &str) {
        let shown =
            if found.from_variable { "the value of a variable".to_owned() } else { format!("{:?}", found.value) };
        self.refuse(&found.location, key, format!("found {shown}, want {wanted}"));
    }

    /// Records a difference from Docker that concerns the user's data, or who can reach a service. `up` always shows it.
    pub fn warn(&mut self, location: &FileLocation, key: impl Into<String>, message: impl Into<String>) {
        self.warnings.push(ComposeProblem::new(location, key, message));
    }

    /// Records a harmless difference from Docker. `up` folds the notes into one line.
    pub fn note(&mut self, location: &FileLocation, key: impl Into<String>, message: impl Into<String>) {
        self.notes.push(ComposeProblem::new(location, key, message));
    }

    pub fn without_effect(&mut self, location: &FileLocation, key: impl Into<String>, reason: &str) {
        self.note(location, key, format!("has no effect: {reason}"));
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// Removes and returns the warnings, in line order.
    pub fn take_warnings(&mut self) -> Vec<ComposeProblem> {
        let mut warnings = std::mem::take(&mut self.warnings);
        warnings.sort();
        warnings.dedup();
        warnings
    }

    /// Returns the notes, or the errors if there are any.
    pub fn into_notes(mut self) -> Result<Vec<ComposeProblem>, ComposeProblems> {
        for list in [&mut self.errors, &mut self.notes] {
            list.sort();
            list.dedup();
        }
        if self.errors.len() > MAX_ERRORS {
            let more = format!("and {} more", self.errors.split_off(MAX_ERRORS).len());
            self.refuse(&FileLocation::default(), "", more);
        }
        if self.errors.is_empty() { Ok(self.notes) } else { Err(ComposeProblems(self.errors)) }
    }
}
