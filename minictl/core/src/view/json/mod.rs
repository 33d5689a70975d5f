//! The reports that `-o json` prints. A report that is tied to one command's private types is in that command's file.
//!
//! Scripts depend on the fields, so add new ones, but never rename or remove one. `docs/reference/minictl.md` has the
//! conventions.

pub(crate) mod logs;
pub(crate) mod scrub;
pub(crate) mod usage;

/// A text that is `null` in JSON if it is empty.
pub fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
