//! Maintains `managedFields`, the *record* of who owns which field of an object. Server-side apply needs this record.
//!
//! The record is often larger than its object. So a new object gets a record only if it is created through Kubernetes'
//! HTTP API and its kind is not in `WITHOUT_RECORD`. Any other object gets a record at its first apply.

use minipod_apiserver_custom::Version;
use minipod_kube_schema::{
    Message, Schema,
    owners::{Owners, Writer},
};
use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta},
};
use serde_json::{Value as Json, json};

use super::{Changed, admission};

/// The kinds that have thousands of objects, or whose objects change every few seconds.
const WITHOUT_RECORD: [Kind; 4] = [Kind::Pod, Kind::Node, Kind::Event, Kind::Lease];

/// The schema by which objects of a kind are merged. `custom` is the version of a custom kind.
pub fn schema(kind: Kind, custom: Option<&Version>) -> Schema<'_> {
    match custom {
        Some(version) => Schema::Resource(&version.schema),
        None => Message::of(kind).map_or(Schema::Any, Schema::Message),
    }
}

/// Removes the fields of an object's JSON that a write of this part cannot change.
pub fn keep_part(json: &mut Json, part: Changed, custom: Option<&Version>) {
    let Json::Object(fields) = json else { return };
    match part {
        Changed::Status => fields.retain(|name, _| name == "status"),
        _ if custom.is_some_and(|version| !version.has_status) => {}
        _ => fields.retain(|name, _| name != "status"),
    }
}

/// Records that a client has written a part of an object. `old` is `None` for a new object.
pub fn note(
    old: Option<&Object>,
    new: &mut Object,
    part: Changed,
    custom: Option<&Version>,
    writer: impl FnOnce() -> Writer,
) {
    let Some(kind) = new.kind_of() else { return };
    let owners = match old {
        Some(old) => Owners::parse(&replacing(old.meta(), new.meta())),
        None => (!WITHOUT_RECORD.contains(&kind)).then(Owners::default),
    };
    let Some(mut owners) = owners else { return };
    let mut complete = new.clone();
    admission::set_defaults(&mut complete);
    let (mut before, mut after) = (old.map_or_else(|| json!({}), Object::to_json), complete.to_json());
    custom.into_iter().for_each(|version| version.complete(&mut after));
    keep_part(&mut before, part, custom);
    keep_part(&mut after, part, custom);
    owners.update(schema(kind, custom), &before, &after, &writer());
    new.meta_mut().into_iter().for_each(|meta| meta.managed_fields_json = owners.to_text());
}

/// The record for the new state of an object. If the client sends no record, the stored one is kept.
pub(super) fn replacing(old: &ObjectMeta, new: &ObjectMeta) -> String {
    match new.managed_fields_json.as_str() {
        given if given.is_empty() || given == old.managed_fields_json => old.managed_fields_json.clone(),
        given => cleaned(given),
    }
}

/// Normalizes a record from a client into the server's own form, which is valid JSON. The result is empty if the record
/// has no owner or cannot be parsed.
pub(super) fn cleaned(record: &str) -> String {
    Owners::parse(record)
        .filter(|owners| *owners != Owners::default())
        .map(|owners| owners.to_text())
        .unwrap_or_default()
}

/// Whether two states of an object are equal apart from the timestamps in their records. Such a change is not worth a
/// write.
pub(super) fn is_same_but_for_times(old: &Object, new: &Object) -> bool {
    let (before, after) = (&old.meta().managed_fields_json, &new.meta().managed_fields_json);
    if before == after {
        return old == new;
    }
    let mut new = new.clone();
    new.meta_mut().into_iter().for_each(|meta| meta.managed_fields_json.clone_from(before));
    *old == new && Owners::parse(before).zip(Owners::parse(after)).is_some_and(|(before, after)| before.is_like(&after))
}
