//! The object that a controller reconciles, and its ownership of other objects. Also small utilities for JSON values
//! and names.

use std::sync::OnceLock;

use minipod_api_types::WorkloadFields;
pub use minipod_api_types::top_workload;
use minipod_component_base::hash::fnv1a;
use minipod_proto::{
    Kind,
    selector::LabelSelector,
    v1::{Document, Object, ObjectMeta, OwnerReference, Time},
};
use serde_json::{Value as Json, json};

use crate::{ClusterView, ControllerPlan, MetadataChange, ObjectRef, PlanContext, PlannedWrite, SharedObject};

/// An object that is stored as JSON.
pub struct StoredDocument {
    /// The kind of `object`.
    pub kind: Kind,
    /// The stored state.
    pub object: SharedObject,
    json: OnceLock<Json>,
}

impl StoredDocument {
    /// `None` if the object is not a JSON-encoded object of a known kind.
    pub fn of(object: SharedObject) -> Option<StoredDocument> {
        Some(StoredDocument { kind: object.as_document()?.kind_of()?, object, json: OnceLock::new() })
    }

    /// The fields without the metadata, exactly as they are stored. Writes start from these.
    pub fn json(&self) -> &Json {
        let fields = || self.object.as_document().and_then(|document| document.fields().ok());
        self.json.get_or_init(|| Json::Object(fields().unwrap_or_default()))
    }

    /// `None` if the object is not a workload.
    pub fn workload_fields(&self) -> Option<WorkloadFields<'_>> {
        self.object.decoded().workload()
    }

    /// The selector of a workload's pods; `None` if it is missing or invalid.
    pub fn selector(&self) -> Option<LabelSelector> {
        self.workload_fields()?.selector().ok()
    }

    /// The metadata.
    pub fn meta(&self) -> &ObjectMeta {
        self.object.meta()
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.meta().name
    }

    /// The spec, exactly as it is stored.
    pub fn spec_json(&self) -> &Json {
        &self.json()["spec"]
    }

    /// The status, exactly as it is stored.
    pub fn status_json(&self) -> &Json {
        &self.json()["status"]
    }

    /// The pod template, exactly as it is stored.
    pub fn template(&self) -> &Json {
        self.workload_fields().map_or(&Json::Null, |fields| fields.template)
    }

    /// Whether the deletion of the object has begun.
    pub fn is_terminating(&self) -> bool {
        self.meta().deletion_timestamp.is_some()
    }

    /// The key of another object in the same namespace.
    pub fn key_of(&self, name: &str) -> String {
        format!("{}/{name}", self.meta().namespace)
    }

    /// The metadata for a new object whose controller is `self`.
    pub fn child_metadata(&self) -> ObjectMeta {
        let namespace = self.meta().namespace.clone();
        let owner_references = vec![reference_to(&self.object)];
        ObjectMeta { namespace, owner_references, ..ObjectMeta::default() }
    }

    /// The objects of a kind whose controller is `self`.
    pub fn children(&self, view: &dyn ClusterView, kind: Kind) -> Vec<SharedObject> {
        let mut children = view.dependents(&self.meta().uid);
        children.retain(|child| {
            child.kind_of() == Some(kind)
                && child.meta().namespace == self.meta().namespace
                && child.meta().controller().is_some_and(|owner| owner.uid == self.meta().uid)
        });
        children
    }

    /// The children that match the selector and `is_ours`. If an orphan has to be adopted or a child has to be released
    /// first, this plans only that and returns `None`. It also returns `None` if the selector is invalid or empty.
    pub fn adopt_children(
        &self,
        (view, kind): (&dyn ClusterView, Kind),
        is_ours: impl Fn(&Object) -> bool,
        plan: &mut ControllerPlan,
    ) -> Option<Vec<SharedObject>> {
        let selector = self.selector().filter(|selector| !selector.is_everything())?;
        let (matching, strays): (Vec<SharedObject>, Vec<SharedObject>) = self
            .children(view, kind)
            .into_iter()
            .partition(|child| selector.matches(&child.meta().labels) && is_ours(child));

        if self.is_terminating() {
            return Some(matching);
        }

        let planned = plan.writes.len();
        strays.iter().for_each(|stray| plan.change(stray, MetadataChange::RemoveOwner(self.meta().uid.clone())));
        for orphan in view.select(kind, &self.meta().namespace, &selector) {
            let has_ended = orphan.meta().deletion_timestamp.is_some()
                || (self.kind != Kind::StatefulSet && orphan.as_pod().is_some_and(|pod| pod.is_terminal()));
            if orphan.meta().controller().is_none() && !has_ended && is_ours(&orphan) {
                let adoption = MetadataChange::AddOwner(reference_to(&self.object));
                plan.writes.push(PlannedWrite::Change(ObjectRef::unchanged(&orphan), adoption));
            }
        }

        // The garbage collector may have just orphaned these objects because this owner is being deleted. So adopt them
        // only if the owner is still unchanged.
        let is_unchanged = || view.get(self.kind, &self.object.key()).is_some_and(|now| now.meta() == self.meta());
        if plan.writes.len() > planned && !is_unchanged() {
            plan.writes.truncate(planned);
            return None;
        }

        (plan.writes.len() == planned).then_some(matching)
    }

    /// A copy of the object, with `change` applied to its JSON fields.
    pub fn edited_copy(&self, change: impl FnOnce(&mut Json)) -> Object {
        let mut json = self.json().clone();
        change(&mut json);
        document(self.kind, self.meta().clone(), json)
    }

    /// Plans to write the status, unless it is stored already.
    pub fn set_status(&self, status: Json, plan: &mut ControllerPlan) {
        if !is_same_but_for_zeros(self.status_json(), &status) {
            plan.writes.push(PlannedWrite::Status(self.edited_copy(|json| json["status"] = status)));
        }
    }
}

/// Builds an object of a kind that is stored as JSON.
pub fn document(kind: Kind, meta: ObjectMeta, content: Json) -> Object {
    let mut document = Document { metadata: Some(meta), ..Document::empty(kind) };
    document.set_content(content);
    document.into()
}

/// Builds the `ownerReferences` entry that marks `owner` as the controller.
pub fn reference_to(owner: &Object) -> OwnerReference {
    let kind = owner.kind_of().unwrap_or(Kind::Custom);
    OwnerReference {
        api_version: kind.api_version().to_owned(),
        kind: kind.name().to_owned(),
        name: owner.meta().name.clone(),
        uid: owner.meta().uid.clone(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Whether two values are equal when zeros and empty values count as absent. The server omits most such values.
pub fn is_same_but_for_zeros(a: &Json, b: &Json) -> bool {
    match (a, b) {
        (Json::Object(left), Json::Object(right)) => {
            // A second comparison of the common fields would double the work at each level.
            let only_right = right.keys().filter(|key| !left.contains_key(key.as_str()));
            left.keys().chain(only_right).all(|key| is_same_but_for_zeros(&a[key], &b[key]))
        }
        (Json::Array(a), Json::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same_but_for_zeros(a, b))
        }
        (Json::Null, other) | (other, Json::Null) => match other {
            Json::Object(fields) => fields.values().all(|value| is_same_but_for_zeros(&Json::Null, value)),
            _ => [Json::Null, json!(0), json!(""), json!([])].contains(other),
        },
        _ => a == b,
    }
}

/// Counts the items. The result is an `i64`, like the counts in JSON.
pub fn count<T>(items: impl IntoIterator<Item = T>) -> i64 {
    i64::try_from(items.into_iter().count()).unwrap_or(i64::MAX)
}

/// Converts a count to `usize`. A negative count becomes 0.
pub fn count_to_usize(count: i64) -> usize {
    usize::try_from(count).unwrap_or(0)
}

/// The time in a JSON string; `None` if it is malformed.
pub fn time(value: &Json) -> Option<Time> {
    value.as_str()?.parse().ok()
}

/// An object's creation time, for sorting.
pub fn created_ms(object: &Object) -> i64 {
    object.meta().creation_timestamp.map_or(0, |time| time.unix_ms())
}

/// Orders objects from the oldest to the newest. Those from a clock that was ahead count as the oldest.
pub fn creation_order(object: &Object, context: &PlanContext) -> (bool, i64) {
    let created = object.meta().creation_timestamp.unwrap_or_default();
    (!context.is_ahead(created), created.unix_ms())
}

/// A hash of `text` for use in names: `length` consonants and digits. The hash has enough bits for 13 characters, and
/// is the same in all builds.
pub fn hash_for_name(text: &str, length: usize) -> String {
    const LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let mut hash = fnv1a(text.bytes());
    let mut next = || {
        let letter = LETTERS[(hash % LETTERS.len() as u64) as usize];
        hash /= LETTERS.len() as u64;
        char::from(letter)
    };
    (0..length).map(|_| next()).collect()
}

/// Joins `stem` and the suffix `end` with a dash, truncating the stem so that the name has at most `limit` bytes.
/// Object names are ASCII.
pub fn name_with_suffix(stem: &str, end: &str, limit: usize) -> String {
    let stem: String = stem.chars().take(limit.saturating_sub(end.len() + 1)).collect();
    format!("{}-{end}", stem.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deeply_nested_values_can_be_compared() {
        let nested = |inner: Json| (0..100).fold(inner, |inner, _| json!({"a": inner}));
        let value = nested(json!({"b": 1}));
        assert!(is_same_but_for_zeros(&value, &nested(json!({"b": 1, "c": 0}))));
        assert!(!is_same_but_for_zeros(&value, &nested(json!({"b": 1, "c": 2}))));
    }
}
