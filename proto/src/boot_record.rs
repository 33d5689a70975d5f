//! The *boot record* is what a node keeps on its disk to start its pods without an API server. This module has the label
//! that restricts it, and the status that such a node gives minictl. See `docs/guides/power-cuts.md`.

use std::{collections::BTreeMap, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::{problem::Problem, publishing::PUBLIC_LABEL};

/// The node label that chooses a [`RecordScope`].
pub const LABEL: &str = "minipod.dev/boot-record";
/// The file with the [`LocalStatus`], in the agent's run directory. It exists while the node has no API server.
pub const STATUS_FILE: &str = "local-status";
/// The agent's run directory on an installed machine.
pub const DEFAULT_RUN_DIR: &str = "/run/minipod";

/// What a node may keep on its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordScope {
    /// Its pods, with their Secrets and the gateway's certificates.
    All,
    /// Only the pods that need no Secret.
    NoSecrets,
    /// Nothing.
    Off,
}

impl RecordScope {
    fn parse(value: &str) -> Option<RecordScope> {
        match value {
            "all" => Some(RecordScope::All),
            "no-secrets" => Some(RecordScope::NoSecrets),
            "off" => Some(RecordScope::Off),
            _ => None,
        }
    }

    /// The scope for a node's [labels](crate::publishing::labels). A node that may be public keeps no Secret unasked.
    #[must_use]
    pub fn of(labels: &BTreeMap<String, String>) -> RecordScope {
        match labels.get(LABEL) {
            Some(value) => RecordScope::parse(value).unwrap_or(RecordScope::Off),
            None if labels.get(PUBLIC_LABEL).is_some_and(|value| value == "false") => RecordScope::All,
            None => RecordScope::NoSecrets,
        }
    }
}

/// The problem of a node's [`LABEL`].
#[must_use]
pub fn label_problem(labels: &BTreeMap<String, String>) -> Option<Problem> {
    let value = labels.get(LABEL).filter(|value| RecordScope::parse(value).is_none())?;
    Some(Problem::found(format!("metadata.labels[{LABEL}]"), value, "want all, no-secrets or off"))
}

/// The pods of a node that has no API server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalStatus {
    /// The node's name.
    pub node: String,
    /// The API servers that it tries.
    pub servers: Vec<String>,
    /// What is missing apart from pods, as sentences.
    pub notes: Vec<String>,
    /// Sorted by namespace and name.
    pub pods: Vec<LocalPod>,
}

/// A pod in a [`LocalStatus`].
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// That it runs, or why it does not.
    pub state: String,
    /// The name and the newest log of each container that has started, the app's first.
    pub logs: Vec<(String, PathBuf)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_private_node_keeps_secrets_unasked() {
        for (labels, scope) in [
            (&[(PUBLIC_LABEL, "false")][..], RecordScope::All),
            (&[(PUBLIC_LABEL, "true")], RecordScope::NoSecrets),
            (&[], RecordScope::NoSecrets),
            (&[(PUBLIC_LABEL, "true"), (LABEL, "all")], RecordScope::All),
            (&[(PUBLIC_LABEL, "false"), (LABEL, "off")], RecordScope::Off),
            (&[(PUBLIC_LABEL, "false"), (LABEL, "of")], RecordScope::Off),
        ] {
            let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            assert_eq!(RecordScope::of(&labels), scope, "{labels:?}");
        }
    }
}
