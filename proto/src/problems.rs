//! Methods of a [`Problem`]: a failure with its cause and a suggested command.

use crate::v1::{Problem, ProblemSubject};

impl Problem {
    /// Whether this is a problem of the object, or names it as related.
    #[must_use]
    pub fn concerns(&self, subject: &ProblemSubject) -> bool {
        let is_own =
            self.object_kind == subject.kind && self.namespace == subject.namespace && self.name == subject.name;
        is_own || self.related.contains(subject)
    }
}
