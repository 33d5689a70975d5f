//! Subresources, and the fields that a write to each of them can change.

use minipod_kube_schema::RuleError;
use minipod_proto::{Kind, problem::Problem, v1::ObjectMeta};

use crate::properties_of;

/// The part of an object that a request is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subresource {
    /// The object itself. A write changes everything but the status.
    None,
    /// The number of replicas. The write has the whole object, with the new number.
    Scale,
    /// The status.
    Status,
    /// The status of a CertificateSigningRequest, for those who may approve it.
    Approval,
    /// The ephemeral containers of a pod.
    EphemeralContainers,
    /// The CPU and memory of a pod's containers.
    Resize,
    /// The `spec.finalizers` of a namespace.
    Finalize,
    /// A request whose body is not stored, such as `exec`, `eviction` or `token`.
    Action(&'static str),
}

impl Subresource {
    /// The subresource with this name in a URL.
    #[must_use]
    pub fn from_name(name: &'static str) -> Subresource {
        let parts = [
            Self::None,
            Self::Scale,
            Self::Status,
            Self::Approval,
            Self::EphemeralContainers,
            Self::Resize,
            Self::Finalize,
        ];
        parts.into_iter().find(|part| part.name() == name).unwrap_or(Self::Action(name))
    }

    /// The name in URLs, RBAC roles and admission rules.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Scale => "scale",
            Self::Status => "status",
            Self::Approval => "approval",
            Self::EphemeralContainers => "ephemeralcontainers",
            Self::Resize => "resize",
            Self::Finalize => "finalize",
            Self::Action(name) => name,
        }
    }

    /// Whether a write replaces the whole object except for its status.
    #[must_use]
    pub fn writes_whole_object(self) -> bool {
        matches!(self, Self::None | Self::Scale)
    }

    /// Whether a write replaces the status.
    #[must_use]
    pub fn writes_status(self) -> bool {
        matches!(self, Self::Status | Self::Approval)
    }

    /// Checks that objects of a kind have this subresource, and that clients can write it.
    pub(crate) fn check_writable(self, kind: Kind) -> Result<(), RuleError> {
        let is_writable = match self {
            Self::None => true,
            Self::Action(_) => false,
            Self::Scale if kind.has_scale() => true,
            Self::Status if kind.has_status() => true,
            _ => properties_of(kind).subresources.contains(&self),
        };
        if is_writable {
            return Ok(());
        }

        let name = if self == Self::EphemeralContainers { "ephemeral containers" } else { self.name() };
        Err(Problem::new("", format!("a {kind} has no {name} that could be written")).into())
    }

    /// The metadata that a write of this subresource changes too.
    pub(crate) fn writable_metadata(self, kind: Kind) -> &'static [MetadataField] {
        if self.writes_status() { properties_of(kind).status_metadata } else { &[] }
    }
}

/// A metadata field that a status update may change.
#[derive(Clone, Copy)]
#[expect(missing_docs, reason = "the names are those of the fields")]
pub enum MetadataField {
    Labels,
    Annotations,
    Finalizers,
}

impl MetadataField {
    pub(crate) fn json_name(self) -> &'static str {
        match self {
            MetadataField::Labels => "labels",
            MetadataField::Annotations => "annotations",
            MetadataField::Finalizers => "finalizers",
        }
    }

    pub(crate) fn copy(self, from: &ObjectMeta, to: &mut ObjectMeta) {
        match self {
            MetadataField::Labels => to.labels.clone_from(&from.labels),
            MetadataField::Annotations => to.annotations.clone_from(&from.annotations),
            MetadataField::Finalizers => to.finalizers.clone_from(&from.finalizers),
        }
    }
}
