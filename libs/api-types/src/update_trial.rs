//! The state of an automatic update's *trial*. The app stops, its data is copied, and the new version starts while no
//! client is admitted. If it fails, the data can therefore return without losing an acknowledged write. See
//! `docs/design/update-trials.md`.

use minipod_proto::v1::{ObjectMeta, Time};
use serde::{Deserialize, Serialize};

/// The workload annotation that lists the workloads of its namespace that it needs, such as `cache,db=restart`.
pub const DEPENDS_ON: &str = "minipod.dev/depends-on";
/// The end of an entry of [`DEPENDS_ON`] whose update restarts the annotated workload.
const RESTART: &str = "=restart";

/// An entry of [`DEPENDS_ON`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dependency<'a> {
    /// The name of a Deployment or StatefulSet.
    pub workload: &'a str,
    /// Whether the dependent restarts after it.
    pub restart: bool,
}

impl<'a> Dependency<'a> {
    /// The dependencies of a workload.
    pub fn all_of(meta: &'a ObjectMeta) -> impl Iterator<Item = Dependency<'a>> {
        let entries = meta.annotations.get(DEPENDS_ON).into_iter().flat_map(|list| list.split(',')).map(str::trim);
        entries.map(|entry| match entry.strip_suffix(RESTART) {
            Some(workload) => Dependency { workload, restart: true },
            None => Dependency { workload: entry, restart: false },
        })
    }
}

impl std::fmt::Display for Dependency<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}{}", self.workload, if self.restart { RESTART } else { "" })
    }
}

/// The trial of one update.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Trial {
    /// How far it is.
    pub phase: TrialPhase,
    /// When that phase began.
    pub since: Time,
    /// The uid of the NetworkPolicy that closes the app.
    pub policy_uid: String,
    /// A hash of the updated Deployment's spec when the trial began.
    pub spec_hash: String,
    /// The workloads that stop, including the updated one.
    pub members: Vec<TrialMember>,
    /// What returns after a failure.
    pub data: Vec<TrialData>,
    /// How many items of `data` have been restored.
    pub restored: usize,
    /// Why the next one cannot be restored.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub restore_failure: String,
    /// Whether the new version has failed, and all data is as it was before.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_returned: bool,
}

impl Trial {
    /// Begins another phase.
    pub fn enter(&mut self, phase: TrialPhase, now: Time) {
        self.phase = phase;
        self.since = now;
    }

    /// The member with this uid.
    #[must_use]
    pub fn member(&self, uid: &str) -> Option<&TrialMember> {
        self.members.iter().find(|member| member.uid == uid)
    }
}

/// The phases of a [`Trial`], in order. The three after `Testing` follow only a failure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialPhase {
    /// The app still serves, while a backup saves what has changed since the last one.
    #[default]
    Preparing,
    /// The members' pods stop.
    Stopping,
    /// The backup saves the remaining changes.
    Copying,
    /// The members run with the new version, and reach only each other.
    Testing,
    /// The new version has failed, and the pods stop again.
    Discarding,
    /// The data is restored.
    Restoring,
    /// The members start with the old version.
    Resuming,
    /// Clients may be admitted, so the data no longer returns by itself.
    Open,
}

impl TrialPhase {
    /// Whether the pods from before the trial may still run and admit clients.
    #[must_use]
    pub fn has_old_pods(self) -> bool {
        matches!(self, TrialPhase::Preparing | TrialPhase::Stopping)
    }

    /// What happens, for users.
    #[must_use]
    pub fn activity(self) -> &'static str {
        match self {
            TrialPhase::Preparing => "backing up the latest changes",
            TrialPhase::Stopping => "stopping the app",
            TrialPhase::Copying => "backing up the stopped app",
            TrialPhase::Testing => "clients wait until the new version is healthy",
            TrialPhase::Discarding => "stopping the failed version",
            TrialPhase::Restoring => "restoring the data from before the failed version",
            TrialPhase::Resuming => "starting the old version",
            TrialPhase::Open => "rolling out",
        }
    }
}

/// A Deployment or StatefulSet that stops for a trial.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrialMember {
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// The uids of the members that start before it, and stop after it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<String>,
}

/// A PVC, or one of the project directories that it stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TrialData {
    /// The PVC's name.
    pub claim: String,
    /// The directory on the node. It is empty for an ordinary PVC.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_path: String,
    /// The PVC's uid and the last epoch that it has used. Any move, restore or import changes this.
    pub version: String,
}
