//! Prints how a project differs from Docker. Warnings concern data, or who can reach a service, and are always shown.
//! Notes are harmless, and `up` folds them into one line.

use std::collections::BTreeSet;

use clap::Args;
use minictl_core::console::{print_note, print_warning};
use minictl_core::view::text;
use minipod_compose::ComposePlan;
use minipod_compose_file::ComposeProblem;

/// The number of keys that the folded line names.
const MAX_NAMED_KEYS: usize = 5;

#[derive(Debug, Default, Args)]
pub struct NoteArgs {
    /// Show each harmless difference from Docker, instead of one line for all.
    #[arg(long)]
    notes: bool,
}

impl NoteArgs {
    pub fn detail(&self) -> NoteDetail {
        if self.notes { NoteDetail::All } else { NoteDetail::Folded }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoteDetail {
    All,
    Folded,
}

/// Prints the notes first, so that they cannot push the warnings off the screen.
pub fn print(plan: &ComposePlan, detail: NoteDetail) {
    if detail == NoteDetail::Folded && plan.notes.len() > 1 {
        print_note!("{}", text::line(&folded(&plan.notes)));
    } else {
        plan.notes.iter().for_each(|note| print_note!("{note}"));
    }

    plan.warnings.iter().for_each(|warning| print_warning!("{warning}"));
}

fn folded(notes: &[ComposeProblem]) -> String {
    let keys: BTreeSet<&str> = notes.iter().filter_map(|note| note.key.rsplit('.').next()).collect();
    let mut named: Vec<&str> = keys.iter().copied().take(MAX_NAMED_KEYS).collect();
    if keys.len() > MAX_NAMED_KEYS {
        named.push("...");
    }

    format!("{} harmless differences from Docker ({}); to see them, add --notes", notes.len(), named.join(", "))
}

#[cfg(test)]
mod tests {
    use minipod_compose_file::FileLocation;

    use super::*;

    #[test]
    fn the_folded_line_counts_all_notes_and_names_each_key_once() {
        let line = |keys: &[&str]| {
            folded(&Vec::from_iter(keys.iter().map(|key| ComposeProblem::new(&FileLocation::default(), *key, ""))))
        };

        assert_eq!(
            line(&["services.web.logging", "services.db.logging", "services.db.labels"]),
            "3 harmless differences from Docker (labels, logging); to see them, add --notes"
        );
        assert!(line(&["a", "b", "c", "d", "e", "f"]).contains("(a, b, c, d, e, ...)"));
    }
}
