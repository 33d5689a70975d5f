//! A problem that a preflight check has found.

use serde::{Deserialize, Serialize};

/// The subject of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Check {
    /// The name of the node or of the datastore member.
    Name,
    /// The system clock.
    Clock,
    /// A daemon's flags and environment variables, and the files that they name.
    Options,
    /// Whether a daemon's binary runs at all.
    Binary,
    /// A daemon's kubeconfig.
    Credentials,
    /// A port that a daemon binds.
    Port,
    /// The connections between API servers.
    Network,
    /// A data directory.
    Disk,
    /// The kernel features, cgroups and tools that containers need.
    Container,
}

/// Whether a finding stops the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// Something may not work. The command continues.
    Warning,
    /// Something will not work.
    Error,
}

/// A problem and its remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The subject.
    pub check: Check,
    /// Whether it stops the command.
    pub severity: Severity,
    /// What is wrong.
    pub message: String,
    /// What the administrator can do about it.
    pub remedy: String,
}

impl Finding {
    /// A finding that stops the command.
    pub fn error(check: Check, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { check, severity: Severity::Error, message: message.into(), remedy: remedy.into() }
    }

    /// A finding that does not stop the command.
    pub fn warning(check: Check, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { severity: Severity::Warning, ..Finding::error(check, message, remedy) }
    }

    /// Whether it stops the command.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}
