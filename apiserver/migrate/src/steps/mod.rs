//! Decides what becomes of an object of formats 1 to 5. No I/O.
//!
//! Nothing stored tells these formats apart, so the steps go by an object's shape, and change nothing in their own
//! result. Each release stored some objects and fields without acting on them. Later ones acted only if the object had
//! a *marker*, an annotation that a client's write added. Now everything stored is active, so what lacks its marker
//! is set aside.
//!
//! | module | steps for |
//! |---|---|
//! | `access` | credentials, permissions, admission and quotas |
//! | `network` | Services, their slices and ranges, Ingresses, and the gateway's configuration |
//! | `storage` | volumes, their classes and records |
//! | `workloads` | autoscalers, sleep, rollouts, nodes and owners |

mod access;
pub(crate) mod json;
mod network;
mod storage;
mod workloads;

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
};

use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta},
};
pub(crate) use network::{default_ingress_class, migrate_ingresses};
use serde_json::Value as Json;
#[cfg(test)]
pub(crate) use workloads::uid_digest;

/// The marker of most kinds.
const ENFORCED: &str = "minipod.dev/enforced";

/// The kinds that have a step of their own.
pub(crate) const KINDS: &[Kind] = &[
    Kind::CertificateSigningRequest,
    Kind::ClusterRole,
    Kind::ConfigMap,
    Kind::Custom,
    Kind::Deployment,
    Kind::EndpointSlice,
    Kind::HorizontalPodAutoscaler,
    Kind::Ingress,
    Kind::IngressClass,
    Kind::Namespace,
    Kind::Node,
    Kind::PersistentVolume,
    Kind::PersistentVolumeClaim,
    Kind::ReplicaSet,
    Kind::ResourceQuota,
    Kind::Role,
    Kind::Secret,
    Kind::Service,
    Kind::ServiceCIDR,
    Kind::StatefulSet,
    Kind::StorageClass,
    Kind::ValidatingAdmissionPolicy,
    Kind::ValidatingAdmissionPolicyBinding,
];

/// What the steps need to know about the rest of the cluster.
#[derive(Default)]
pub(crate) struct Facts {
    pub ignored_owners: IgnoredOwners,
    /// Whether the cluster is of format 1 or 2, which had no gateway and no environment variables for Services.
    pub predates_format_3: bool,
    /// The uids of the objects that are set aside as a whole.
    pub removed_uids: HashSet<String>,
    pub node_addresses: HashSet<String>,
}

/// The objects whose `ownerReferences` the garbage collector has ignored.
#[derive(Default)]
pub(crate) enum IgnoredOwners {
    #[default]
    OfNone,
    /// By the digests of their uids.
    Of(HashSet<[u8; 8]>),
    OfAll,
}

impl Facts {
    /// The kinds that [`Facts::learn`] needs: Nodes, and all that can be set aside as a whole.
    pub const KINDS: &[Kind] = &[
        Kind::CertificateSigningRequest,
        Kind::ConfigMap,
        Kind::Custom,
        Kind::HorizontalPodAutoscaler,
        Kind::IngressClass,
        Kind::Node,
        Kind::PersistentVolume,
        Kind::ResourceQuota,
        Kind::ServiceCIDR,
        Kind::StorageClass,
        Kind::ValidatingAdmissionPolicy,
        Kind::ValidatingAdmissionPolicyBinding,
    ];

    pub fn learn(&mut self, object: &Object) {
        if let Some(node) = object.as_node() {
            self.node_addresses.extend(node.status().addresses.iter().map(|address| address.address.clone()));
            return;
        }

        let without_owners = Facts { predates_format_3: self.predates_format_3, ..Facts::default() };
        if migrate(object, &without_owners).is_some_and(|change| change.object.is_none()) {
            self.removed_uids.insert(object.meta().uid.clone());
        }
    }

    /// Whether an object of any kind may lose an owner.
    pub fn concerns_all_kinds(&self) -> bool {
        !self.removed_uids.is_empty()
            || match &self.ignored_owners {
                IgnoredOwners::OfNone => false,
                IgnoredOwners::Of(digests) => !digests.is_empty(),
                IgnoredOwners::OfAll => true,
            }
    }
}

/// What becomes of an object.
#[derive(Debug)]
pub(crate) struct Change {
    /// `None` if it is set aside as a whole.
    pub object: Option<Object>,
    /// What its owner must know, in sentences without a final period. Empty if only its representation changes.
    pub reasons: Vec<String>,
    /// The values that undo the change, by JSON pointer.
    pub fields: BTreeMap<String, Json>,
}

/// `None` if the object stays as it is. Ingresses must have been through [`migrate_ingresses`].
pub(crate) fn migrate(object: &Object, facts: &Facts) -> Option<Change> {
    let mut draft = Draft::new(object);

    match object.kind_of()? {
        Kind::CertificateSigningRequest => access::certificate_request(&mut draft),
        Kind::Secret => access::token_secret(&mut draft),
        Kind::Role | Kind::ClusterRole => access::role(&mut draft),
        Kind::ValidatingAdmissionPolicy | Kind::ValidatingAdmissionPolicyBinding => {
            access::admission_policy(&mut draft)
        }
        Kind::ResourceQuota => access::quota(&mut draft),
        Kind::Service => network::service(&mut draft, facts),
        Kind::EndpointSlice => network::endpoint_slice(&mut draft),
        Kind::ServiceCIDR => network::service_range(&mut draft),
        Kind::Ingress => network::ingress(&mut draft, facts),
        Kind::IngressClass | Kind::ConfigMap | Kind::Custom if facts.predates_format_3 => {
            network::gateway_configuration(&mut draft)
        }
        Kind::PersistentVolume => storage::volume(&mut draft),
        Kind::PersistentVolumeClaim => storage::data_record(&mut draft),
        Kind::StorageClass => storage::class(&mut draft),
        Kind::HorizontalPodAutoscaler => workloads::autoscaler(&mut draft),
        Kind::Deployment | Kind::StatefulSet => workloads::sleep_and_rollouts(&mut draft),
        Kind::ReplicaSet => workloads::pinned_images(&mut draft),
        Kind::Namespace => workloads::namespace(&mut draft, facts),
        Kind::Node => workloads::node(&mut draft),
        _ => {}
    }
    workloads::owners(&mut draft, facts);

    draft.into_change()
}

/// An object while the steps change it.
struct Draft<'a> {
    original: &'a Object,
    object: Cow<'a, Object>,
    is_removed: bool,
    reasons: Vec<String>,
    fields: BTreeMap<String, Json>,
}

impl<'a> Draft<'a> {
    fn new(original: &'a Object) -> Draft<'a> {
        Draft {
            original,
            object: Cow::Borrowed(original),
            is_removed: false,
            reasons: Vec::new(),
            fields: BTreeMap::new(),
        }
    }

    fn into_change(self) -> Option<Change> {
        let Draft { original, object, is_removed, reasons, fields } = self;
        if is_removed {
            return Some(Change { object: None, reasons, fields: BTreeMap::new() });
        }

        match object {
            Cow::Owned(object) if object != *original => Some(Change { object: Some(object), reasons, fields }),
            _ => None,
        }
    }

    fn has_annotation(&self, key: &str) -> bool {
        self.object.meta().annotations.contains_key(key)
    }

    fn edit_meta(&mut self, edit: impl FnOnce(&mut ObjectMeta)) {
        if let Some(meta) = self.object.to_mut().meta_mut() {
            edit(meta);
        }
    }

    fn annotate(&mut self, key: &str, value: &str) {
        self.edit_meta(|meta| drop(meta.annotations.insert(key.to_owned(), value.to_owned())));
    }

    /// The content of a JSON-encoded object; null if it is unreadable.
    fn content(&self) -> Json {
        self.object.as_document().and_then(|document| document.fields().ok()).map_or(Json::Null, Json::Object)
    }

    fn edit_content(&mut self, edit: impl FnOnce(&mut Json)) {
        let mut content = self.content();
        if content.is_object()
            && let Some(document) = self.object.to_mut().as_document_mut()
        {
            edit(&mut content);
            document.set_content(content);
        }
    }

    /// Keeps the original value of a field that is about to change.
    fn remember(&mut self, pointer: &str) {
        self.fields.insert(pointer.to_owned(), json::get(&self.original.to_json(), pointer).clone());
    }

    fn explain(&mut self, reason: impl Into<String>) {
        self.reasons.push(reason.into());
    }

    /// `consequence` says what happens once the object is applied again.
    fn set_aside_object(&mut self, consequence: &str) {
        self.is_removed = true;
        self.explain(format!("it had no effect, and is set aside. Once applied, {consequence}"));
    }

    fn explain_set_aside(&mut self, what: &str, consequence: &str) {
        self.explain(format!("set aside, because it had no effect: {what}. Once applied, {consequence}"));
    }

    /// Does nothing for an absent field.
    fn set_aside_field(&mut self, pointer: &str, consequence: &str) {
        if !json::get(&self.content(), pointer).is_null() {
            self.remember(pointer);
            self.edit_content(|content| json::remove(content, pointer));
            self.explain_set_aside(&pointer[1..].replace('/', ".").replace("~1", "/"), consequence);
        }
    }

    /// Does nothing for absent annotations.
    fn set_aside_annotations(&mut self, keys: &[&str], consequence: &str) {
        let present: Vec<&str> = keys.iter().copied().filter(|key| self.has_annotation(key)).collect();
        for key in &present {
            self.remember(&json::pointer(json::ANNOTATIONS, key));
            self.edit_meta(|meta| drop(meta.annotations.remove(*key)));
        }

        if !present.is_empty() {
            self.explain_set_aside(&format!("the annotation {}", present.join(", ")), consequence);
        }
    }

    /// Does nothing for an absent label.
    fn set_aside_label(&mut self, key: &str, consequence: &str) {
        if self.object.meta().labels.contains_key(key) {
            self.remember(&json::pointer("/metadata/labels", key));
            self.edit_meta(|meta| drop(meta.labels.remove(key)));
            self.explain_set_aside(&format!("the label {key}"), consequence);
        }
    }
}
