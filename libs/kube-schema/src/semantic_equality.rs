//! Compares objects semantically, like `equality.Semantic` in Kubernetes.
//!
//! One value can have many representations: `1Gi` and `1073741824`, a defaulted field and an absent one, a volume claim
//! template with and without `kind`. A Go client changes the representation just by reading an object and writing it
//! back.

use minipod_proto::{
    Kind,
    quantity::Quantity,
    v1::{MicroTime, Object, object},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value as Json;

use crate::{
    defaults::is_unset,
    table::{Field, Message, Shape, Type},
};

/// Restores the stored representation of each part of `new` that is semantically equal to `stored`. Such an update then
/// does not change immutable fields, bump the generation, trigger a rollout or restart containers. For JSON-encoded
/// objects, see [`preserve_content_representation`].
pub fn preserve_representation(stored: &Object, new: &mut Object) {
    match (&stored.kind, &mut new.kind) {
        (Some(object::Kind::Pod(stored)), Some(object::Kind::Pod(new))) => {
            // The injected sidecars (`helpers`) and the API server's `additions` are not part of the JSON form.
            let sidecars = new.spec().helpers.clone();
            let additions = new.spec().additions.clone();
            restore_unchanged_spec("api.core.v1.PodSpec", &stored.spec, &mut new.spec);
            if let Some(spec) = &mut new.spec {
                spec.helpers = sidecars;
                spec.additions = additions;
            }
        }
        (Some(object::Kind::PersistentVolumeClaim(stored)), Some(object::Kind::PersistentVolumeClaim(new))) => {
            // Deserializing JSON loses an explicitly empty `storageClassName`.
            let empty_class = new.spec.as_ref().and_then(|spec| spec.empty_storage_class_name.clone());
            restore_unchanged_spec("api.core.v1.PersistentVolumeClaimSpec", &stored.spec, &mut new.spec);
            if let Some(spec) = &mut new.spec {
                spec.empty_storage_class_name = empty_class;
            }
        }
        _ => {}
    }
}

/// As [`preserve_representation`], for the parsed content of a JSON-encoded object.
pub fn preserve_content_representation(kind: Kind, stored: &Json, new: &mut Json) {
    if let Some(message) = Message::of(kind) {
        restore_unchanged(message, stored, new);
    }
}

fn restore_unchanged_spec<T: Clone + PartialEq + Serialize + DeserializeOwned>(message: &str, stored: &T, new: &mut T) {
    if stored == new {
        return;
    }

    let Some(message) = Message::named(message) else { return };
    let (Ok(before), Ok(given)) = (serde_json::to_value(stored), serde_json::to_value(&*new)) else { return };
    let mut after = given.clone();
    restore_unchanged(message, &before, &mut after);
    if after != given
        && let Ok(respelled) = serde_json::from_value(after)
    {
        *new = respelled;
    }
}

fn restore_unchanged(message: &'static Message, stored: &Json, new: &mut Json) {
    // A template that has changed keeps the client's representation. A rollback needs that to get the hash of its
    // revision.
    if message.short_name() == "PodTemplateSpec" {
        return;
    }

    let Json::Object(fields) = new else { return };
    for field in &message.members {
        let before = &stored[field.name];
        if is_same_field(field, before, fields.get(field.name).unwrap_or(&Json::Null)) {
            match stored.get(field.name) {
                Some(before) => fields.insert(field.name.to_owned(), before.clone()),
                None => fields.shift_remove(field.name),
            };
        } else if let Some(after) = fields.get_mut(field.name) {
            restore_unchanged_parts(field, before, after);
        }
    }
}

/// Restores the stored representation of the unchanged parts of a changed field.
fn restore_unchanged_parts(field: &Field, stored: &Json, new: &mut Json) {
    let respell_value = |stored: &Json, new: &mut Json| {
        if is_same_value(field, stored, new) {
            new.clone_from(stored);
        } else if let Some(message) = field.message() {
            restore_unchanged(message, stored, new);
        }
    };

    match (field.shape, stored, new) {
        (Shape::One, stored @ Json::Object(_), new) => respell_value(stored, new),
        (Shape::List, Json::Array(stored), Json::Array(new)) => {
            for (stored, new) in stored.iter().zip(new) {
                respell_value(stored, new);
            }
        }
        (Shape::Map, Json::Object(stored), Json::Object(new)) => {
            for (key, new) in new {
                if let Some(stored) = stored.get(key) {
                    respell_value(stored, new);
                }
            }
        }
        _ => {}
    }
}

/// Whether two objects of a kind are semantically equal at a path such as `spec.selector`.
#[must_use]
pub fn is_same_at(kind: Kind, path: &str, left: &Json, right: &Json) -> bool {
    Message::of(kind).is_none_or(|message| is_same_below(message, path, left, right))
}

fn is_same_below(message: &'static Message, path: &str, left: &Json, right: &Json) -> bool {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let field = message.field(name);
    match (field, field.and_then(Field::message)) {
        (Some(field), _) if rest.is_empty() => is_same_field(field, &left[name], &right[name]),
        (_, Some(inner)) => is_same_below(inner, rest, &left[name], &right[name]),
        _ => left[name] == right[name],
    }
}

fn is_same_field(field: &Field, left: &Json, right: &Json) -> bool {
    if left == right {
        return true;
    }

    let default = serde_json::from_str(field.facts.default).unwrap_or(Json::Null);
    let [left, right] = [left, right].map(|value| if is_unset(field, value) { &default } else { value });
    match (field.shape, left, right) {
        (Shape::List, Json::Array(left), Json::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_same_value(field, left, right))
        }
        (Shape::Map, Json::Object(left), Json::Object(right)) => {
            left.len() == right.len()
                && left.iter().all(|(key, left)| right.get(key).is_some_and(|right| is_same_value(field, left, right)))
        }
        _ => is_same_value(field, left, right),
    }
}

fn is_same_value(field: &Field, left: &Json, right: &Json) -> bool {
    if left == right {
        return true;
    }

    match (field.value, left, right) {
        (Type::Quantity, Json::String(left), Json::String(right)) => parse_alike::<Quantity>(left, right),
        (Type::Time | Type::MicroTime, Json::String(left), Json::String(right)) => {
            parse_alike::<MicroTime>(left, right)
        }
        (_, Json::Object(ours), Json::Object(theirs)) => field.message().is_some_and(|message| {
            ours.keys().chain(theirs.keys().filter(|name| !ours.contains_key(*name))).all(|name| {
                match message.field(name) {
                    Some(field) => is_same_field(field, &left[name], &right[name]),
                    // Protobuf drops the TypeMeta of an embedded object.
                    None if matches!(name.as_str(), "apiVersion" | "kind") => message.field("metadata").is_some(),
                    None => left[name] == right[name],
                }
            })
        }),
        _ => false,
    }
}

fn parse_alike<T: std::str::FromStr + PartialEq>(left: &str, right: &str) -> bool {
    matches!((left.parse::<T>(), right.parse::<T>()), (Ok(left), Ok(right)) if left == right)
}

#[cfg(test)]
mod tests {
    use minipod_proto::{manifest, validate};

    use super::*;

    fn object(text: &str) -> Object {
        let mut object = manifest::parse(text).expect("a manifest").remove(0);
        minipod_proto::defaults::apply(&mut object);
        if let Some(document) = object.as_document_mut() {
            crate::defaults::apply(document);
        }
        object
    }

    fn update(stored: &str, new: &str) -> Object {
        let stored = object(stored);
        let mut new = object(new);
        preserve_representation(&stored, &mut new);
        if let Some(document) = new.as_document_mut() {
            let mut json = document.to_json();
            preserve_content_representation(document.kind_of().expect("a kind"), &stored.to_json(), &mut json);
            document.set_content(json);
        }
        new
    }

    const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: a, image: 'x:1'}, \
        {name: b, image: 'y:1', resources: {limits: {memory: 1Gi}}}], volumes: [{name: v, downwardAPI: {items: \
        [{path: p, resourceFieldRef: {containerName: b, resource: limits.memory}}]}}]}}";

    fn as_go_writes(pod: &str) -> String {
        pod.replace("name: a,", "name: a, resources: {},")
            .replace("1Gi", "'1073741824'")
            .replace("containerName: b,", "containerName: b, divisor: '0',")
    }

    #[test]
    fn a_pod_survives_the_round_trip_of_a_go_client() {
        assert_ne!(object(&as_go_writes(POD)), object(POD));
        assert_eq!(update(POD, &as_go_writes(POD)), object(POD));
        assert_eq!(update(&as_go_writes(POD), POD), object(&as_go_writes(POD)));
        let new_images = POD.replace(":1'", ":2'");
        assert_eq!(update(POD, &as_go_writes(&new_images)), object(&new_images));
    }

    #[test]
    fn a_real_change_of_a_pod_stays() {
        for changed in [POD.replace("1Gi", "1G"), POD.replace("name: a,", "name: a, securityContext: {},")] {
            let new = update(POD, &changed);
            assert_eq!(new, object(&changed));
            assert_ne!(validate::update(&object(POD), &new), []);
        }
    }

    const SET: &str = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: s}, spec: {replicas: 1, \
        selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: \
        [{name: a, image: 'x:1', resources: {limits: {memory: 1Gi}}}]}}, volumeClaimTemplates: [{apiVersion: v1, \
        kind: PersistentVolumeClaim, metadata: {name: d}, spec: {accessModes: [ReadWriteOnce], \
        resources: {requests: {storage: 1Gi}}}}]}}";

    #[test]
    fn templates_keep_their_stored_spelling() {
        let respelled = SET.replace("apiVersion: v1, kind: PersistentVolumeClaim,", "").replace("1Gi", "'1073741824'");
        assert_eq!(update(SET, &respelled), object(SET));
        let scaled = |set: &str| set.replace("replicas: 1", "replicas: 2");
        assert_eq!(update(SET, &scaled(&respelled)).to_json(), object(&scaled(SET)).to_json());
        let new = object(&respelled);
        assert_eq!(crate::rules::problems(object(SET).as_document(), new.as_document().expect("a document")), []);
    }

    #[test]
    fn a_changed_template_keeps_the_spelling_of_the_client() {
        let changed = SET.replace("x:1", "x:2").replace("memory: 1Gi", "memory: '1073741824'");
        assert_eq!(update(SET, &changed).to_json(), object(&changed).to_json());
    }
}
