//! The static properties in which kinds differ, such as their subresources and immutable fields. The values match
//! Kubernetes, unless a field explains otherwise.

use crate::{MetadataField, Subresource};

/// The properties of one kind. The shared write rules and the gRPC and HTTP APIs get them from
/// [`crate::properties_of`].
pub struct KindProperties {
    /// The changes that `metadata.generation` counts.
    pub generation: Generation,
    /// The fields of a JSON-encoded object that no update can change, as paths such as `spec.selector`.
    /// [`crate::Strategy::refuse_change`] makes exceptions.
    pub immutable: &'static [&'static str],
    /// The subresources in addition to those that the `Status` and `Scale` flags in minipod-proto's kind table imply.
    pub subresources: &'static [Subresource],
    /// The metadata fields that a status update can also change.
    pub status_metadata: &'static [MetadataField],
    /// The annotations that the server manages. Clients cannot write them.
    pub server_annotations: &'static [&'static str],
    /// The labels that the server manages.
    pub server_labels: &'static [&'static str],
    /// Whether a new object gets `managedFields`. These are often larger than their object. So a kind with thousands of
    /// objects, or with a change every few seconds, gets them only at the first server-side apply.
    pub has_field_owners: bool,
    /// Whether minipod-kube-schema has additional rules for a kind whose fields are in documents.proto.
    pub has_rules_in_schema: bool,
    /// Whether an update creates an object that does not exist.
    pub is_created_by_update: bool,
    /// The verbs in Kubernetes' HTTP API, separated by spaces.
    pub verbs: &'static str,
    /// Whether a PUT must specify the object's resourceVersion. gRPC has no such rule.
    pub put_needs_version: bool,
    /// Whether the HTTP API returns the object instead of a `Status` for a completed deletion. gRPC always does.
    pub returns_deleted_object: bool,
    /// Whether an HTTP deletion orphans the dependents unless it specifies a propagation policy. gRPC always deletes
    /// them.
    pub orphans_by_default: bool,
}

impl KindProperties {
    /// The properties of most kinds.
    pub const DEFAULT: KindProperties = KindProperties {
        generation: Generation::Absent,
        immutable: &[],
        subresources: &[],
        status_metadata: &[MetadataField::Labels, MetadataField::Annotations, MetadataField::Finalizers],
        server_annotations: &[],
        server_labels: &[],
        has_field_owners: true,
        has_rules_in_schema: false,
        is_created_by_update: false,
        verbs: "create delete deletecollection get list patch update watch",
        put_needs_version: false,
        returns_deleted_object: false,
        orphans_by_default: false,
    };
}

/// The changes of an object that `metadata.generation` counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Generation {
    /// New objects have no generation. Earlier releases gave one to objects of all kinds, and these keep incrementing
    /// it.
    Absent,
    /// Counts changes outside the metadata and the status.
    CountsSpec,
    /// Also counts annotation changes.
    CountsSpecAndAnnotations,
}
