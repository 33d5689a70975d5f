//! The record of a project's last good `up`, and its stored form. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::DependencyCondition;
use serde::{Deserialize, Serialize};

/// Changes only if an earlier minictl would misread the record. New fields need no new version.
const VERSION: u32 = 1;
/// A ConfigMap holds 1 MiB.
const MAX_BYTES: usize = 1_000_000;

/// What a project ran when each of its services last came up. It has no environment variables and no file contents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProjectRecord {
    /// The exact project name.
    pub project: String,
    /// The project directory on the machine that ran `up`.
    pub directory: String,
    /// The Compose files, relative to `directory` if they are below it.
    pub files: BTreeSet<String>,
    /// By workload name.
    pub workloads: BTreeMap<String, WorkloadRecord>,
}

/// The services that share one Deployment or Job.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WorkloadRecord {
    /// Their names in the Compose files.
    pub services: Vec<String>,
    /// The length of its longest chain of dependencies. It preserves the order if `depends_on` does not fit.
    pub depth: usize,
    /// The workloads that start before it, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub depends_on: BTreeMap<String, StartCondition>,
    /// The digest of each image reference. It is empty if the cluster has not resolved the reference.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<PersistentMount>,
    /// Its published ports and its hosts, such as `TCP/8080 at 127.0.0.1`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub ports: BTreeSet<String>,
    /// The other objects that its pods need, such as `secret/web-env`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub objects: BTreeSet<String>,
}

/// The state of a dependency that a workload waits for, from the weakest to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StartCondition {
    Started,
    Healthy,
    CompletedSuccessfully,
}

impl From<DependencyCondition> for StartCondition {
    fn from(condition: DependencyCondition) -> Self {
        match condition {
            DependencyCondition::Started => StartCondition::Started,
            DependencyCondition::Healthy => StartCondition::Healthy,
            DependencyCondition::CompletedSuccessfully => StartCondition::CompletedSuccessfully,
        }
    }
}

/// A mount whose data outlives the pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PersistentMount {
    pub container: String,
    /// The path in the container.
    pub path: String,
    pub source: MountSource,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sub_path: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MountSource {
    Claim(String),
    HostPath(String),
}

impl std::fmt::Display for MountSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            MountSource::Claim(name) => write!(f, "the PVC {name}"),
            MountSource::HostPath(path) => write!(f, "the host path {path}"),
        }
    }
}

#[derive(Serialize)]
struct Versioned<'a> {
    version: u32,
    #[serde(flatten)]
    record: &'a ProjectRecord,
}

#[derive(Deserialize)]
struct VersionOnly {
    version: u32,
}

/// Whether a later minictl has written this text, so that this one must neither trust nor replace it.
fn is_from_later_release(text: &str) -> bool {
    serde_json::from_str::<VersionOnly>(text).is_ok_and(|stored| stored.version > VERSION)
}

impl ProjectRecord {
    /// `None` if the text is from a later release.
    pub fn parse(text: &str) -> Result<Option<ProjectRecord>, serde_json::Error> {
        if is_from_later_release(text) {
            return Ok(None);
        }
        serde_json::from_str(text).map(Some)
    }

    /// The stored form. A record that is too large loses details, the least important first. The names and the order of
    /// 1,000 services always fit.
    pub fn to_text(&self) -> String {
        const OMISSIONS: [fn(&mut WorkloadRecord); 5] = [
            |workload| workload.objects.clear(),
            |workload| workload.ports.clear(),
            |workload| workload.volumes.clear(),
            |workload| workload.images.clear(),
            |workload| workload.depends_on.clear(),
        ];

        let mut record = self.clone();
        let mut text = record.to_full_text();
        for omit in OMISSIONS {
            if text.len() > MAX_BYTES {
                record.workloads.values_mut().for_each(omit);
                text = record.to_full_text();
            }
        }

        text
    }

    fn to_full_text(&self) -> String {
        serde_json::json!(Versioned { version: VERSION, record: self }).to_string()
    }
}
