//! Collects the refusals and the notes of a translation.

use minipod_compose_file::{ComposeProblem, ComposeProblems, FileLocation, Located};

/// The most refusals in one answer. Nobody reads more.
const MAX_ERRORS: usize = 100;

#[derive(Default)]
pub(crate) struct Diagnostics {
    errors: Vec<ComposeProblem>,
    notes: Vec<ComposeProblem>,
}

impl Diagnostics {
    /// The message says what to do instead.
    pub fn refuse(&mut self, location: &FileLocation, key: impl Into<String>, message: impl Into<String>) {
        self.errors.push(ComposeProblem::new(location, key, message));
    }

    /// Refuses a value, and shows it unless it may be secret.
    pub fn want(&mut self, found: &Located<String>, key: impl Into<String>, wanted: &str) {
        let shown =
            if found.from_variable { "the value of a variable".to_owned() } else { format!("{:?}", found.value) };
        self.refuse(&found.location, key, format!("found {shown}, want {wanted}"));
    }

    /// Names a difference from Docker.
    pub fn note(&mut self, location: &FileLocation, key: impl Into<String>, message: impl Into<String>) {
        self.notes.push(ComposeProblem::new(location, key, message));
    }

    pub fn without_effect(&mut self, location: &FileLocation, key: impl Into<String>, reason: &str) {
        self.note(location, key, format!("has no effect: {reason}"));
    }

    pub fn has_errors(&self) -> bool {
        !self.errors.is_empty()
    }

    /// The notes, if nothing was refused.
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
