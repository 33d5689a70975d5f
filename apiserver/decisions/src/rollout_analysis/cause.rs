//! Why a new version has failed.

use std::fmt::Display;

/// A failure, described with and without the text of other programs.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureCause {
    /// The full description. It may quote the output of a container, a probe or a webhook.
    pub message: String,
    /// The description without such output, which may be sent to alert receivers.
    pub summary: String,
}

impl FailureCause {
    /// A cause that quotes no output.
    pub fn plain(summary: impl Into<String>) -> Self {
        let summary = summary.into();
        Self { message: summary.clone(), summary }
    }

    /// A cause whose `details` appear only in the full description.
    pub fn quoting(summary: impl Into<String>, details: impl Display) -> Self {
        let summary = summary.into();
        Self { message: format!("{summary}: {details}"), summary }
    }

    /// Puts `prefix` before both descriptions.
    #[must_use]
    pub fn prefixed(&self, prefix: &str) -> Self {
        Self { message: format!("{prefix}{}", self.message), summary: format!("{prefix}{}", self.summary) }
    }
}
