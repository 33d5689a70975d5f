//! A PersistentVolume.

use std::collections::BTreeMap;

use minipod_kube_schema::defaults;
use minipod_proto::{
    Kind, Resource, claims,
    quantity::Quantity,
    v1::{Document, Object, ObjectMeta, ObjectReference, PersistentVolumeClaim, Time},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

/// The finalizer that keeps a volume while it is bound to a claim.
pub const PROTECTION: &str = "kubernetes.io/pv-protection";
/// Annotation of a volume that the binder may use. Earlier releases stored volumes without effect, and those lack it
/// until a client writes them.
pub const ENFORCED: &str = "minipod.dev/enforced";
/// Annotation of a volume: the provisioner that has made it, and that deletes it.
pub(crate) const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// A PersistentVolume. It keeps the fields that it does not know.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct Volume {
    /// The document has the metadata apart from its content.
    #[serde(skip)]
    pub meta: ObjectMeta,
    /// The storage, and the claim that has it.
    pub spec: Spec,
    /// The phase.
    pub status: Status,
}

/// The spec of a PersistentVolume.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Spec {
    pub capacity: BTreeMap<String, String>,
    pub access_modes: Vec<String>,
    pub claim_ref: Option<ObjectReference>,
    pub persistent_volume_reclaim_policy: ReclaimPolicy,
    pub storage_class_name: String,
    pub mount_options: Vec<String>,
    pub volume_mode: String,
    pub node_affinity: Option<Json>,
    pub volume_attributes_class_name: Option<String>,
    /// All other fields of the spec are sources, such as `nfs`. A valid volume has one.
    #[serde(flatten)]
    pub sources: Map<String, Json>,
}

/// The fate of a volume after the deletion of its claim.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[allow(missing_docs)]
pub enum ReclaimPolicy {
    Delete,
    Recycle,
    #[default]
    #[serde(other)]
    Retain,
}

/// The status of a PersistentVolume.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Status {
    pub phase: Phase,
    pub message: String,
    pub reason: String,
    pub last_phase_transition_time: Option<Time>,
}

/// The phase of a PersistentVolume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
#[allow(missing_docs)]
pub enum Phase {
    Available,
    Bound,
    Released,
    Failed,
    #[default]
    #[serde(other)]
    Pending,
}

impl Volume {
    /// Reads a document. `None` if its content is no PersistentVolume.
    #[must_use]
    pub fn read(document: &Document) -> Option<Volume> {
        let volume: Volume = serde_json::from_str(&document.content).ok()?;
        Some(Volume { meta: document.meta().clone(), ..volume })
    }

    /// The volume in the form in which it is stored.
    #[must_use]
    pub fn to_object(&self) -> Object {
        let mut object = Object::empty(Kind::PersistentVolume);
        if let Some(document) = object.as_document_mut() {
            document.meta_mut().clone_from(&self.meta);
            document.set_content(serde_json::to_value(self).unwrap_or_default());
            defaults::apply(document);
        }
        object
    }

    /// The size; `None` if it is missing or no quantity.
    #[must_use]
    pub fn size(&self) -> Option<Quantity> {
        self.spec.capacity.get(claims::STORAGE)?.parse().ok()
    }

    /// Whether the volume is from an earlier release, and no client has written it since.
    pub(crate) fn is_dormant(&self) -> bool {
        !self.meta.annotations.contains_key(ENFORCED)
    }

    /// Whether the volume stands for the directory that minipod has made for its claim.
    pub(crate) fn is_built_in(&self) -> bool {
        let is_named_after = |claim: &ObjectReference| self.meta.name.strip_prefix("pvc-") == Some(claim.uid.as_str());
        self.meta.annotations.get(PROVISIONED_BY).is_some_and(|provisioner| provisioner == claims::PROVISIONER)
            && self.spec.claim_ref.as_ref().is_some_and(is_named_after)
    }

    /// Whether `claimRef` names this claim, with its uid or without any.
    pub(crate) fn is_reserved_for(&self, claim: &PersistentVolumeClaim) -> bool {
        self.spec.claim_ref.as_ref().is_some_and(|named| {
            named.namespace == claim.namespace()
                && named.name == claim.name()
                && (named.uid.is_empty() || named.uid == claim.uid())
        })
    }

    /// Whether `claimRef` has the uid of this claim.
    pub(crate) fn is_bound_to(&self, claim: &PersistentVolumeClaim) -> bool {
        self.spec.claim_ref.as_ref().is_some_and(|named| named.uid == claim.uid())
    }
}
