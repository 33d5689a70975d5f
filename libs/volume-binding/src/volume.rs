//! Matches PersistentVolumes with PVCs.

use std::collections::BTreeMap;

use minipod_api_types::{
    KindContent, OtherFields, ParsedContent, PersistentVolume, PersistentVolumeSpec, PersistentVolumeStatus,
};
use minipod_proto::{
    Kind, Resource, claims,
    quantity::Quantity,
    scheduling,
    selector::LabelSelector,
    v1::{Document, ObjectMeta, ObjectReference, PersistentVolumeClaim},
};

/// The finalizer that keeps a volume while it is bound to a PVC.
pub const PROTECTION: &str = "kubernetes.io/pv-protection";
/// Annotation of a volume: the provisioner that created it and will delete it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// Marks a volume whose `claimRef` was set by the API server rather than by a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// A PersistentVolume with its metadata.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Volume {
    /// The metadata, which the stored object keeps separate from its JSON content.
    pub meta: ObjectMeta,
    /// The volume source and its `claimRef`.
    pub spec: PersistentVolumeSpec,
    /// The phase.
    pub status: PersistentVolumeStatus,
    other_fields: OtherFields,
}

/// The identity of a CSI driver's volume. Several PersistentVolumes may have the same one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct CsiVolume {
    pub driver: String,
    pub volume_handle: String,
}

impl Volume {
    /// Parses a JSON-encoded object (`Document`). `None` if its content is not a PersistentVolume.
    #[must_use]
    pub fn read(document: &Document) -> Option<Volume> {
        let meta = document.meta();
        let PersistentVolume { spec, status, other_fields } =
            ParsedContent::of_document(document).into_checked(meta).ok()?;
        Some(Volume { meta: meta.clone(), spec, status, other_fields })
    }

    /// Converts the volume to a `Document`, without applying defaults.
    #[must_use]
    pub fn to_document(&self) -> Document {
        let Volume { meta, spec, status, other_fields } = self.clone();
        PersistentVolume { spec, status, other_fields }.to_document(meta)
    }

    /// The driver's name for the volume, if its source is `csi`.
    #[must_use]
    pub fn csi(&self) -> Option<CsiVolume> {
        let source = self.spec.csi.as_ref()?;
        Some(CsiVolume { driver: source.driver.clone(), volume_handle: source.volume_handle.clone() })
    }

    /// Whether several nodes may use the volume at once.
    #[must_use]
    pub fn is_for_many_nodes(&self) -> bool {
        self.spec.access_modes.iter().any(|mode| claims::MANY_NODES.contains(&mode.as_str()))
    }

    /// Whether the node affinity allows the node with this name and these labels.
    #[must_use]
    pub fn allows_node(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        let required = self.spec.node_affinity().required.as_ref();
        required.is_none_or(|selector| scheduling::node_selector_matches(selector, labels, name))
    }

    /// Why the volume lacks the size or the modes that a PVC requests; `None` if it has them.
    #[must_use]
    pub fn mismatch(&self, claim: &PersistentVolumeClaim) -> Option<&'static str> {
        let Some(wanted) = &claim.spec else { return Some("cannot serve a PVC without a spec") };
        let attributes = self.spec.volume_attributes_class_name();
        if self.meta.deletion_timestamp.is_some() {
            Some("is being deleted")
        } else if self.size() < claims::size(claim).and_then(|size| size.parse().ok()) {
            Some("is too small")
        } else if self.spec.volume_mode() != wanted.volume_mode {
            Some("has another volumeMode")
        } else if attributes != wanted.volume_attributes_class_name {
            Some("has another volumeAttributesClassName")
        } else if !wanted.access_modes.iter().all(|mode| self.spec.access_modes.contains(mode)) {
            Some("lacks one of the PVC's accessModes")
        } else {
            None
        }
    }

    /// Why a PVC that requests this volume by name cannot bind to it; `None` if it can.
    #[must_use]
    pub fn refusal(&self, claim: &PersistentVolumeClaim) -> Option<&'static str> {
        // A PVC that specifies a volume but no class also accepts a volume without a class.
        let stated_class = claim.spec.as_ref().map_or("", |spec| spec.storage_class_name.as_str());
        if self.is_bound_to(claim) || self.is_reserved_for(claim) {
            None
        } else if self.spec.claim_ref.is_some() {
            Some("has another or a former PVC in its spec.claimRef; remove that field to use a Released volume again")
        } else if ![stated_class, claim.class()].contains(&self.spec.storage_class_name.as_str()) {
            Some("has another storageClassName")
        } else {
            self.mismatch(claim)
        }
    }

    /// Whether the volume is free, and fits a PVC that requests no specific volume.
    #[must_use]
    pub fn is_offered_to(&self, claim: &PersistentVolumeClaim) -> bool {
        let selector = claim.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        self.spec.claim_ref.is_none()
            && self.spec.storage_class_name == claim.class()
            && self.mismatch(claim).is_none()
            && selector.is_none_or(|it| LabelSelector::from_message(it).is_ok_and(|it| it.matches(&self.meta.labels)))
    }

    /// Of the volumes that fit, a PVC gets the one with the lowest rank.
    #[must_use]
    pub fn rank(&self) -> (usize, Option<Quantity>) {
        (self.spec.access_modes.len(), self.size())
    }

    /// Whether the volume is pre-bound to a PVC through its `claimRef`. The classes need not match in that case.
    #[must_use]
    pub fn is_prebound_to(&self, claim: &PersistentVolumeClaim) -> bool {
        self.is_reserved_for(claim) && (self.is_bound_to(claim) || self.mismatch(claim).is_none())
    }

    /// Writes the PVC with its uid into `claimRef`.
    pub fn reserve(&mut self, claim: &PersistentVolumeClaim) {
        if self.spec.claim_ref.replace(reference_to(claim)).is_none() {
            self.meta.annotations.insert(BOUND_BY_CONTROLLER.to_owned(), "yes".to_owned());
        }
    }

    /// The size; `None` if it is missing or not a valid quantity.
    #[must_use]
    pub fn size(&self) -> Option<Quantity> {
        self.spec.capacity.get(claims::STORAGE)?.parse().ok()
    }

    /// Whether the volume represents a node-local directory that minipod created for its PVC.
    #[must_use]
    pub fn is_built_in(&self) -> bool {
        let is_named_after = |claim: &ObjectReference| self.meta.name.strip_prefix("pvc-") == Some(claim.uid.as_str());
        self.meta.annotations.get(PROVISIONED_BY).is_some_and(|provisioner| provisioner == claims::PROVISIONER)
            && self.spec.claim_ref.as_ref().is_some_and(is_named_after)
    }

    /// The `namespace/name` in `claimRef`.
    #[must_use]
    pub fn claim_key(&self) -> Option<String> {
        self.spec.claim_ref.as_ref().map(|named| format!("{}/{}", named.namespace, named.name))
    }

    /// Whether `claimRef` refers to this PVC, with a matching or empty uid.
    #[must_use]
    pub fn is_reserved_for(&self, claim: &PersistentVolumeClaim) -> bool {
        self.spec.claim_ref.as_ref().is_some_and(|named| {
            named.namespace == claim.namespace()
                && named.name == claim.name()
                && (named.uid.is_empty() || named.uid == claim.uid())
        })
    }

    /// Whether `claimRef` has the uid of this PVC.
    #[must_use]
    pub fn is_bound_to(&self, claim: &PersistentVolumeClaim) -> bool {
        self.spec.claim_ref.as_ref().is_some_and(|named| named.uid == claim.uid())
    }
}

/// The `claimRef` for a PVC.
#[must_use]
pub fn reference_to(claim: &PersistentVolumeClaim) -> ObjectReference {
    ObjectReference {
        api_version: Kind::PersistentVolumeClaim.api_version().to_owned(),
        kind: Kind::PersistentVolumeClaim.name().to_owned(),
        namespace: claim.namespace().to_owned(),
        name: claim.name().to_owned(),
        uid: claim.uid().to_owned(),
        ..ObjectReference::default()
    }
}
