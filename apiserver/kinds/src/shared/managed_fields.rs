//! Maintains `managedFields`, the *record* of who owns which field of an object. Server-side apply needs this record.

use minipod_apiserver_custom::Version;
use minipod_kube_schema::{
    Message, Schema,
    managed_fields::{FieldManager, ManagedFields},
};
use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta},
};
use serde_json::{Value as Json, json};

use crate::{ObjectDraft, Subresource, properties_of};

/// The schema by which objects of a kind are merged. `custom` is the version of a custom kind.
pub fn schema(kind: Kind, custom: Option<&Version>) -> Schema<'_> {
    match custom {
        Some(version) => Schema::Resource(&version.schema),
        None => Message::of(kind).map_or(Schema::Any, Schema::Message),
    }
}

/// Removes the fields of an object's JSON that a write of this subresource cannot change. The name, the uid and the
/// resourceVersion stay.
pub fn keep_writable(json: &mut Json, kind: Kind, subresource: Subresource, custom: Option<&Version>) {
    let Json::Object(fields) = json else { return };
    if subresource.writes_whole_object() {
        if custom.is_none_or(|version| version.has_status) {
            fields.swap_remove("status");
        }
        return;
    }

    let part = if subresource.writes_status() { "status" } else { "spec" };
    fields.retain(|name, _| name == part || name == "metadata");
    if let Some(Json::Object(metadata)) = fields.get_mut("metadata") {
        let writable = subresource.writable_metadata(kind);
        metadata.retain(|name, _| {
            matches!(name.as_str(), "name" | "uid" | "resourceVersion")
                || writable.iter().any(|field| field.json_name() == name)
        });
    }
}

/// Records that a writer owns the fields that differ between `old` and `new`. `old` is `None` for a new object. `new`
/// must already be defaulted.
pub fn record_update(
    old: Option<&ObjectDraft>,
    new: &mut ObjectDraft,
    subresource: Subresource,
    custom: Option<&Version>,
    writer: impl FnOnce() -> FieldManager,
) {
    let Some(kind) = new.kind_of() else { return };
    let owners = match old {
        Some(old) => ManagedFields::parse(sent_or_stored(old.meta(), new.meta())),
        None => properties_of(kind).has_field_owners.then(ManagedFields::default),
    };

    let mut record = String::new();
    if let Some(mut owners) = owners {
        let mut before = old.map_or_else(|| json!({}), ObjectDraft::to_json);
        let mut after = new.to_json();
        keep_writable(&mut before, kind, subresource, custom);
        keep_writable(&mut after, kind, subresource, custom);
        owners.update(schema(kind, custom), &before, &after, &writer());
        record = owners.to_text();
    }

    new.meta_mut().managed_fields_json = record;
}

/// The record that was sent with the new state of an object. A writer that sends none keeps the stored one.
pub(crate) fn sent_or_stored<'a>(old: &'a ObjectMeta, new: &'a ObjectMeta) -> &'a str {
    if new.managed_fields_json.is_empty() { &old.managed_fields_json } else { &new.managed_fields_json }
}

/// Removes a record without any owner. Up to this point, such a record is needed to tell "no owners" from "not sent".
pub(crate) fn remove_if_empty(meta: &mut ObjectMeta) {
    if meta.managed_fields_json == "[]" {
        meta.managed_fields_json.clear();
    }
}

/// Whether two states of an object are equal apart from the timestamps in their records. Such a change is not worth a
/// write.
pub fn is_same_but_for_times(old: &Object, new: &Object) -> bool {
    let before = &old.meta().managed_fields_json;
    let after = &new.meta().managed_fields_json;
    if before == after {
        return old == new;
    }

    let mut new = new.clone();
    if let Some(meta) = new.meta_mut() {
        meta.managed_fields_json.clone_from(before);
    }
    *old == new
        && ManagedFields::parse(before)
            .zip(ManagedFields::parse(after))
            .is_some_and(|(before, after)| before.equals_ignoring_timestamps(&after))
}
