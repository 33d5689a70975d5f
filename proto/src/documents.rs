//! Objects that the datastore keeps as JSON instead of as a protobuf message of their own, such as Roles and Leases. A
//! [`Document`] has apiVersion, kind and metadata as fields, and the rest of the object as JSON text in `content`. A
//! client reads a document into any type with the same JSON form, with [`Document::read`].

use std::cell::Cell;

use serde::{Serialize, Serializer, de::DeserializeOwned, de::Error as _, ser::SerializeMap};
use serde_json::{Map, Value as Json};

use crate::{
    Kind,
    objects::NO_META,
    v1::{Document, Object, ObjectMeta, object},
};

thread_local! {
    static PARSES: Cell<u64> = const { Cell::new(0) };
}

impl Document {
    /// An empty object of a kind.
    pub fn empty(kind: Kind) -> Document {
        let mut document = Document { kind: kind.name().to_owned(), ..Document::default() };
        document.set_type();
        document
    }

    /// Creates a document from the JSON form of an object.
    ///
    /// # Errors
    /// The value is not a JSON object, or its metadata has wrong types.
    pub fn from_json(json: Json) -> Result<Document, serde_json::Error> {
        let Json::Object(mut fields) = json else { return Err(serde_json::Error::custom("want a JSON object")) };
        let mut text = |name: &str| match fields.shift_remove(name) {
            Some(Json::String(text)) => text,
            _ => String::new(),
        };
        let api_version = text("apiVersion");
        let kind = text("kind");
        let metadata = fields.shift_remove("metadata").map(serde_json::from_value).transpose()?.flatten();
        let content = if fields.is_empty() { String::new() } else { Json::Object(fields).to_string() };
        Ok(Document { api_version, kind, metadata, content, collection: String::new() })
    }

    /// Creates a document from any type that serializes to the object's JSON.
    ///
    /// # Errors
    /// The value cannot be written as JSON, see [`Document::from_json`].
    pub fn of<T: Serialize>(value: &T) -> Result<Document, serde_json::Error> {
        Document::from_json(serde_json::to_value(value)?)
    }

    /// Deserializes the object into any type with matching JSON.
    ///
    /// # Errors
    /// The content is invalid, or does not fit the type.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        self.fields()?;
        serde_json::from_value(serde_json::to_value(self)?)
    }

    /// The fields of the content.
    ///
    /// # Errors
    /// The content is not a JSON object.
    pub fn fields(&self) -> Result<Map<String, Json>, serde_json::Error> {
        if self.content.is_empty() {
            return Ok(Map::new());
        }
        PARSES.set(PARSES.get().wrapping_add(1));
        serde_json::from_str(&self.content)
    }

    /// How many times [`Document::fields`] has parsed content on this thread. Tests assert upper bounds on it.
    #[doc(hidden)]
    pub fn parse_count() -> u64 {
        PARSES.get()
    }

    /// The kind of the object; `None` if this build does not know the kind.
    pub fn kind_of(&self) -> Option<Kind> {
        if !self.collection.is_empty() {
            return Some(Kind::Custom);
        }
        // A custom resource may have the same kind name as a built-in kind, so the API group is checked too.
        let is_ours = |kind: &Kind| match self.api_version.split_once('/') {
            Some((group, _)) if group != kind.group() => !Kind::is_custom_group(group),
            _ => true,
        };
        Kind::from_name(&self.kind).filter(|kind| kind.is_document() && is_ours(kind))
    }

    /// The JSON form of the object. Content that is not a JSON object is left out.
    pub fn to_json(&self) -> Json {
        serde_json::to_value(self).unwrap_or_default()
    }

    /// Sets the content from the JSON form of an object: all fields except apiVersion, kind and metadata. Does nothing
    /// if `json` is not a JSON object. The keys are sorted, so that equal content has equal text.
    pub fn set_content(&mut self, mut json: Json) {
        let Json::Object(fields) = &mut json else { return };
        fields.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"));
        json.sort_all_objects();
        self.content = json.to_string();
    }

    /// The metadata, empty if there is none.
    pub fn meta(&self) -> &ObjectMeta {
        self.metadata.as_ref().unwrap_or_else(|| &NO_META)
    }

    /// The metadata, created if there is none.
    pub fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.metadata.get_or_insert_default()
    }

    /// Sets apiVersion to the value for the document's kind. Does nothing for custom resources and unknown kinds.
    pub fn set_type(&mut self) {
        if let Some(kind) = self.kind_of().filter(|kind| *kind != Kind::Custom) {
            kind.api_version().clone_into(&mut self.api_version);
        }
    }
}

impl From<Document> for Object {
    fn from(document: Document) -> Object {
        Object { kind: Some(object::Kind::Document(document)) }
    }
}

impl TryFrom<Object> for Document {
    type Error = Object;

    fn try_from(object: Object) -> Result<Document, Object> {
        match object.kind {
            Some(object::Kind::Document(document)) => Ok(document),
            _ => Err(object),
        }
    }
}

/// The JSON form of the object. Content that is not a JSON object is left out.
impl Serialize for Document {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (name, text) in [("apiVersion", &self.api_version), ("kind", &self.kind)] {
            if !text.is_empty() {
                map.serialize_entry(name, text)?;
            }
        }

        if let Some(metadata) = &self.metadata {
            map.serialize_entry("metadata", metadata)?;
        }
        for (name, value) in self.fields().unwrap_or_default() {
            map.serialize_entry(&name, &value)?;
        }

        map.end()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_encoded_objects_preserve_their_json() {
        let json = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "a"},
            "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}],
        });
        let document = Document::from_json(json.clone()).expect("a document");
        assert_eq!((document.kind_of(), document.meta().name.as_str()), (Some(Kind::Role), "a"));
        assert!(document.content.starts_with(r#"{"rules":["#), "{}", document.content);
        assert_eq!(document.read::<Json>().expect("JSON"), json);

        let object = Object::from(document.clone());
        assert_eq!(Object::decode_inner(Kind::Role, &object.encode_inner()).as_ref(), Ok(&object));
        assert_eq!(Document::try_from(object), Ok(document));

        let broken = Document { content: "[".into(), ..Document::empty(Kind::Lease) };
        assert!(broken.read::<Json>().is_err() && Document::from_json(json!([])).is_err());
        assert_eq!(Document { kind: "Pod".into(), ..Document::default() }.kind_of(), None);
    }
}
