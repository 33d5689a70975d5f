//! Finds the fields that an update changes, so that the write throttle can tell whether a webhook undid the update.

use std::hash::{DefaultHasher, Hash, Hasher};

use minipod_proto::v1::Object;
use serde_json::Value as Json;

use crate::owner::is_same_but_for_zeros;

/// Maximum number of fields that a message lists.
const NAMED_FIELDS: usize = 3;

/// The changed fields, each with its path and its new value. A list counts as one value.
pub(super) struct Edit(Vec<(Vec<String>, Json)>);

impl Edit {
    pub fn between(old: &Object, new: &Object) -> Edit {
        let mut edit = Edit(Vec::new());
        edit.collect(&[], &old.to_json(), &new.to_json());
        edit.0.sort_by(|a, b| a.0.cmp(&b.0));
        edit
    }

    /// The edit made by a write to the `scale` subresource.
    pub fn of_scale(replicas: i32) -> Edit {
        Edit(vec![(vec!["spec".to_owned(), "replicas".to_owned()], replicas.into())])
    }

    fn collect(&mut self, path: &[String], old: &Json, new: &Json) {
        if is_same_but_for_zeros(old, new) {
            return;
        }

        let is_map = |value: &Json| value.is_object() || value.is_null();
        if !is_map(old) || !is_map(new) {
            return self.0.push((path.to_vec(), new.clone()));
        }

        let added = keys(new).filter(|key| old.get(key).is_none());
        for key in keys(old).chain(added) {
            self.collect(&[path, std::slice::from_ref(key)].concat(), &old[key], &new[key]);
        }
    }

    /// Whether the object has all the new values.
    pub fn is_in(&self, object: &Object) -> bool {
        let json = object.to_json();
        self.0.iter().all(|(path, value)| is_same_but_for_zeros(path.iter().fold(&json, |json, key| &json[key]), value))
    }

    /// A hash that is equal for edits that differ only in timestamps.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        for (path, value) in self.0.iter().filter(|(path, _)| !path.last().is_some_and(|key| is_time(key))) {
            path.hash(&mut hasher);
            hash_without_times(value, &mut hasher);
        }
        hasher.finish()
    }

    /// The first fields, for a message. Fields of the metadata come last, because they usually only record the others.
    pub fn fields(&self) -> String {
        let mut paths: Vec<String> = self.0.iter().map(|(path, _)| path.join(".")).collect();
        paths.sort_by_key(|path| path.starts_with("metadata."));
        paths.truncate(NAMED_FIELDS);
        paths.join(", ")
    }
}

fn keys(json: &Json) -> impl Iterator<Item = &String> {
    json.as_object().into_iter().flat_map(|fields| fields.keys())
}

/// Whether a field, such as `lastUpdateTime`, holds a timestamp. A repeated write has a later one but is still the same
/// write.
fn is_time(field: &str) -> bool {
    field.ends_with("Time")
}

pub(super) fn hash_without_times(json: &Json, hasher: &mut DefaultHasher) {
    match json {
        Json::Object(fields) => {
            for (key, value) in fields.iter().filter(|(key, _)| !is_time(key)) {
                key.hash(hasher);
                hash_without_times(value, hasher);
            }
        }
        Json::Array(list) => list.iter().for_each(|value| hash_without_times(value, hasher)),
        plain => plain.to_string().hash(hasher),
    }
}
