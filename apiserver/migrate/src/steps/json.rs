//! Reads and changes JSON by pointers (RFC 6901), such as `/spec/replicas`.

use serde_json::{Map, Value as Json};

pub(crate) const ANNOTATIONS: &str = "/metadata/annotations";

/// The pointer to an entry of the map at `parent`.
pub(crate) fn pointer(parent: &str, key: &str) -> String {
    format!("{parent}/{}", key.replace('~', "~0").replace('/', "~1"))
}

fn unescape(segment: &str) -> String {
    segment.replace("~1", "/").replace("~0", "~")
}

/// Null if the value is absent.
pub(crate) fn get<'a>(json: &'a Json, pointer: &str) -> &'a Json {
    json.pointer(pointer).unwrap_or(&Json::Null)
}

/// Creates the maps on the way.
pub(crate) fn set(json: &mut Json, pointer: &str, value: Json) {
    let mut place = json;
    for segment in pointer.split('/').skip(1) {
        if !place.is_object() {
            *place = Json::Object(Map::new());
        }
        place = &mut place[unescape(segment)];
    }
    *place = value;
}

pub(crate) fn remove(json: &mut Json, pointer: &str) {
    if let Some((parent, last)) = pointer.rsplit_once('/')
        && let Some(Json::Object(fields)) = json.pointer_mut(parent)
    {
        fields.shift_remove(&unescape(last));
    }
}

/// Whether `actual` has everything of `wanted`. Its maps may have more, such as defaults.
pub(crate) fn includes(actual: &Json, wanted: &Json) -> bool {
    match (actual, wanted) {
        (_, Json::Object(fields)) => fields.iter().all(|(name, value)| includes(&actual[name], value)),
        (Json::Array(actual), Json::Array(wanted)) => {
            actual.len() == wanted.len() && actual.iter().zip(wanted).all(|(actual, wanted)| includes(actual, wanted))
        }
        _ => actual == wanted,
    }
}
