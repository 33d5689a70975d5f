//! Collects the refusals and the notes of a translation.

use minipod_compose_file::{ComposeProblem, ComposeProblems, FilePlace, Written};

/// The most refusals in one answer. Nobody reads more.
const MAX_REFUSALS: usize = 100;

#[derive(Default)]
pub(crate) struct ComposeFindings {
    refusals: Vec<ComposeProblem>,
    notes: Vec<ComposeProblem>,
}

impl ComposeFindings {
    /// The message says what to do instead.
    pub fn refuse(&mut self, place: &FilePlace, key: impl Into<String>, message: impl Into<String>) {
        self.refusals.push(ComposeProblem::new(place, key, message));
    }

    /// Refuses a value, and shows it unless it may be secret.
    pub fn want(&mut self, found: &Written<String>, key: impl Into<String>, wanted: &str) {
        let shown =
            if found.from_variable { "the value of a variable".to_owned() } else { format!("{:?}", found.value) };
        self.refuse(&found.place, key, format!("found {shown}, want {wanted}"));
    }

    /// Names a difference from Docker.
    pub fn note(&mut self, place: &FilePlace, key: impl Into<String>, message: impl Into<String>) {
        self.notes.push(ComposeProblem::new(place, key, message));
    }

    pub fn without_effect(&mut self, place: &FilePlace, key: impl Into<String>, reason: &str) {
        self.note(place, key, format!("has no effect: {reason}"));
    }

    pub fn has_refusals(&self) -> bool {
        !self.refusals.is_empty()
    }

    /// The notes, if nothing was refused.
    pub fn into_notes(mut self) -> Result<Vec<ComposeProblem>, ComposeProblems> {
        for list in [&mut self.refusals, &mut self.notes] {
            list.sort();
            list.dedup();
        }
        if self.refusals.len() > MAX_REFUSALS {
            let more = format!("and {} more", self.refusals.split_off(MAX_REFUSALS).len());
            self.refuse(&FilePlace::default(), "", more);
        }
        if self.refusals.is_empty() { Ok(self.notes) } else { Err(ComposeProblems(self.refusals)) }
    }
}
