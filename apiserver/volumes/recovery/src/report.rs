//! The result of an assessment, and its form in the API.

use minipod_proto::v1::{
    AppRecovery, ProblemSubject, RecoveryCopy, RecoveryGap, RecoveryPart, recovery_copy, recovery_gap::Effect,
    recovery_part,
};

/// What would remain of one app.
#[derive(Debug, Clone, PartialEq)]
pub struct AppAssessment {
    /// The app.
    pub app: ProblemSubject,
    /// The workloads of a Compose project.
    pub members: Vec<ProblemSubject>,
    /// The PVCs, the host paths, the images, and last the objects.
    pub parts: Vec<Part>,
}

/// Something that an app cannot run without.
#[derive(Debug, Clone, PartialEq)]
pub struct Part {
    /// What it is.
    pub kind: recovery_part::Kind,
    /// The name of the PVC or the image, or the path.
    pub name: String,
    /// The node whose loss is assumed.
    pub node: Option<String>,
    /// The copies that would remain, the newest first.
    pub copies: Vec<RecoveryCopy>,
    /// What is missing.
    pub gaps: Vec<Gap>,
}

/// Why a part could not be recovered, or only after the loss of a single machine.
#[derive(Debug, Clone, PartialEq)]
pub struct Gap {
    /// What the gap costs.
    pub effect: Effect,
    /// The cause as a code.
    pub reason: GapReason,
    /// One sentence.
    pub cause: String,
    /// The commands that close the gap, in order.
    pub commands: Vec<String>,
    /// The backup plan whose schedule has run, and has not protected the part.
    pub failed_plan: Option<ProblemSubject>,
    /// Whether the user has reason to believe that the part is protected.
    pub is_unexpected: bool,
}

/// The causes of gaps. Scripts match on their names, so a name never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapReason {
    /// No intact backup has the part.
    NoBackup,
    /// The only backups are on the machine that has the part.
    BackupOnSameMachine,
    /// A check has found damage in the part's repository, and no intact backup remains.
    BackupDamaged,
    /// A copy is on a node that is not ready, or in a destination that cannot be read.
    CopyUnavailable,
    /// The part is lost or damaged already, and one machine has all its remaining copies.
    LastCopy,
    /// The part has a copy, but no schedule backs it up.
    NoSchedule,
    /// A standby copy or a loaded image needs the datastore, and no cluster backup knows of it.
    NoClusterBackup,
    /// Only the cluster has the password of a backup.
    PasswordNotSaved,
    /// No PVC stands for a host path.
    HostPathNotBackedUp,
    /// An image was loaded onto particular nodes.
    ImageOnlyOnNodes,
    /// Nothing shows that a registry on another machine has an image.
    ImageSourceUnknown,
    /// minipod does not back up this kind of volume.
    ExternalVolume,
    /// A PVC has no data until somebody restores it.
    AwaitsRestore,
    /// The record of a PVC's copies is unreadable.
    RecordUnreadable,
}

impl GapReason {
    /// The name in the API.
    #[must_use]
    pub fn name(self) -> String {
        format!("{self:?}")
    }
}

impl AppAssessment {
    /// The gaps of all parts.
    pub fn gaps(&self) -> impl Iterator<Item = &Gap> {
        self.parts.iter().flat_map(|part| &part.gaps)
    }
}

impl Part {
    pub(crate) fn new(kind: recovery_part::Kind, name: &str, node: Option<&str>) -> Part {
        Part { kind, name: name.to_owned(), node: node.map(str::to_owned), copies: Vec::new(), gaps: Vec::new() }
    }

    /// Whether the part has a copy of one of these kinds.
    pub(crate) fn has_copy(&self, kinds: &[recovery_copy::Kind]) -> bool {
        self.copies.iter().any(|copy| kinds.contains(&copy.kind()))
    }
}

impl Gap {
    pub(crate) fn new(effect: Effect, reason: GapReason, cause: String, commands: Vec<String>) -> Gap {
        Gap { effect, reason, cause, commands, failed_plan: None, is_unexpected: false }
    }

    /// Records the plan that should have prevented the gap, if there is one.
    pub(crate) fn despite(self, plan: Option<ProblemSubject>) -> Gap {
        Gap { is_unexpected: self.is_unexpected || plan.is_some(), failed_plan: plan, ..self }
    }
}

/// A copy that is up to date, and was never verified.
pub(crate) fn copy_at(kind: recovery_copy::Kind, location: &str) -> RecoveryCopy {
    RecoveryCopy { kind: kind.into(), location: location.to_owned(), ..RecoveryCopy::default() }
}

impl From<AppAssessment> for AppRecovery {
    fn from(assessment: AppAssessment) -> AppRecovery {
        AppRecovery {
            app: Some(assessment.app),
            members: assessment.members,
            parts: assessment.parts.into_iter().map(RecoveryPart::from).collect(),
        }
    }
}

impl From<Part> for RecoveryPart {
    fn from(part: Part) -> RecoveryPart {
        RecoveryPart {
            kind: part.kind.into(),
            name: part.name,
            node: part.node.unwrap_or_default(),
            copies: part.copies,
            gaps: part.gaps.into_iter().map(RecoveryGap::from).collect(),
        }
    }
}

impl From<Gap> for RecoveryGap {
    fn from(gap: Gap) -> RecoveryGap {
        RecoveryGap {
            effect: gap.effect.into(),
            reason: gap.reason.name(),
            cause: gap.cause,
            commands: gap.commands,
            is_unexpected: gap.is_unexpected,
        }
    }
}
