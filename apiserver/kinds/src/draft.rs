//! A *draft* is the mutable form of an object while it passes through defaulting, admission and validation. An object
//! is either a protobuf message, such as a Pod, or a `Document`, whose content is JSON text.

use std::{borrow::Cow, sync::OnceLock};

use minipod_api_types::{DecodedObject, KindContent, ParsedContent};
use minipod_kube_schema::{defaults, semantic_equality};
use minipod_proto::{
    Kind,
    v1::{Document, Object, ObjectMeta, Pod, object},
};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

/// An [`Object`] whose JSON content, if any, is parsed on first use and serialized as late as possible, so that the
/// steps of a write share one parse.
#[derive(Debug, Clone)]
pub struct ObjectDraft {
    /// The text of a JSON-encoded object is empty unless `is_printed`.
    object: Object,
    /// `None` for a protobuf object, and for text that is not a JSON object.
    parsed: OnceLock<Option<Json>>,
    is_printed: bool,
}

impl From<Object> for ObjectDraft {
    fn from(object: Object) -> ObjectDraft {
        ObjectDraft { object, parsed: OnceLock::new(), is_printed: true }
    }
}

impl PartialEq for ObjectDraft {
    fn eq(&self, other: &ObjectDraft) -> bool {
        self.meta() == other.meta() && self.has_same_content(other)
    }
}

impl ObjectDraft {
    /// Changes an object with functions that take a draft.
    pub(crate) fn edit<T>(object: &mut Object, edit: impl FnOnce(&mut ObjectDraft) -> T) -> T {
        let mut draft = ObjectDraft::from(std::mem::take(object));
        let result = edit(&mut draft);
        *object = draft.into_object();
        result
    }

    /// `None` if this build does not know the kind.
    pub fn kind_of(&self) -> Option<Kind> {
        self.object.kind_of()
    }

    /// The metadata.
    pub fn meta(&self) -> &ObjectMeta {
        self.object.meta()
    }

    /// The metadata. An empty object becomes a JSON-encoded object of an unknown kind.
    pub fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.object.kind.get_or_insert_with(|| object::Kind::Document(Document::default()));
        self.object.meta_mut().expect("only an empty object lacks metadata")
    }

    /// The pod, if this object is one.
    pub fn as_pod(&self) -> Option<&Pod> {
        self.object.as_pod()
    }

    /// The pod, if this object is one.
    pub fn as_pod_mut(&mut self) -> Option<&mut Pod> {
        self.object.as_pod_mut()
    }

    /// The object, unless it is a JSON-encoded object.
    pub fn as_protobuf_mut(&mut self) -> Option<&mut Object> {
        Some(&mut self.object).filter(|object| object.as_document().is_none())
    }

    /// The fields of a JSON-encoded object without `apiVersion`, `kind` and `metadata`. The result is null for a
    /// protobuf object, and for text that is not a JSON object.
    pub fn content(&self) -> &Json {
        let parse = || self.object.as_document()?.fields().ok().map(Json::Object);
        self.parsed.get_or_init(parse).as_ref().unwrap_or(&Json::Null)
    }

    /// The content deserialized into its kind's Rust type. Invalid values become 0, false or empty.
    pub fn typed<T: KindContent>(&self) -> T {
        self.typed_with_faults().value
    }

    /// Same as [`ObjectDraft::typed`], but also reports the invalid values.
    pub fn typed_with_faults<T: KindContent>(&self) -> ParsedContent<T> {
        ParsedContent::of_json(self.content().clone())
    }

    /// A copy for a decision that reads the content as `T`, if the object has that kind.
    pub fn to_decoded<T: KindContent>(&self) -> DecodedObject {
        if self.kind_of() == Some(T::KIND) {
            DecodedObject::with_content(self.to_object(), self.typed_with_faults::<T>())
        } else {
            self.to_object().into()
        }
    }

    /// The JSON form of the whole object.
    pub fn to_json(&self) -> Json {
        let mut json = self.without_content().to_json();
        if let (Json::Object(fields), Json::Object(content)) = (&mut json, self.content()) {
            fields.extend(content.clone());
        }
        json
    }

    /// Whether two objects differ at most in their metadata.
    pub fn has_same_content(&self, other: &ObjectDraft) -> bool {
        match (self.object.as_document(), other.object.as_document()) {
            (Some(ours), Some(theirs)) if self.is_printed && other.is_printed => ours.content == theirs.content,
            (Some(_), Some(_)) => self.content() == other.content(),
            _ => {
                let mut theirs = other.object.clone();
                if let Some(meta) = theirs.meta_mut() {
                    meta.clone_from(self.meta());
                }
                self.object == theirs
            }
        }
    }

    /// Same as [`minipod_api_types::has_new_spec`].
    pub fn has_new_spec(&self, old: &ObjectDraft) -> bool {
        minipod_api_types::has_new_spec(&old.without_content(), &self.without_content())
            || (self.meta().generation == 0 && old.content()["spec"] != self.content()["spec"])
    }

    /// The whole object.
    pub fn into_object(mut self) -> Object {
        if !self.is_printed {
            self.set_text(Some(self.content().to_string()));
        }
        self.object
    }

    /// A copy of the whole object.
    pub fn to_object(&self) -> Object {
        let mut object = self.object.clone();
        if let Some(document) = object.as_document_mut().filter(|_| !self.is_printed) {
            document.content = self.content().to_string();
        }
        object
    }

    /// Deserializes the object's JSON form into `T`.
    ///
    /// # Errors
    /// Same as [`Document::read`].
    pub fn read<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        match self.object.as_document() {
            Some(unreadable) if self.content().is_null() => unreadable.read(),
            _ => serde_json::from_value(self.to_json()),
        }
    }

    /// The object for rules that do not look at the content of a JSON-encoded object. Its text may be missing.
    pub fn maybe_without_text(&self) -> &Object {
        &self.object
    }

    /// Same as [`ObjectDraft::maybe_without_text`]. The caller must not change the text.
    pub(crate) fn maybe_without_text_mut(&mut self) -> &mut Object {
        &mut self.object
    }

    /// The object with empty JSON text, so that a function that would parse the text sees only the rest.
    pub(crate) fn without_content(&self) -> Cow<'_, Object> {
        let Some(Document { api_version, kind, metadata, collection, .. }) = self.object.as_document() else {
            return Cow::Borrowed(&self.object);
        };
        let api_version = api_version.clone();
        let kind = kind.clone();
        let collection = collection.clone();
        Cow::Owned(
            Document { api_version, kind, metadata: metadata.clone(), collection, content: String::new() }.into(),
        )
    }

    /// Changes the content, and sets the schema's defaults in the result. Text that is not a JSON object stays as it
    /// is, and validation rejects it.
    pub fn edit_content(&mut self, edit: impl FnOnce(&mut Json)) {
        let Some(kind) = self.kind_of() else { return };
        let Some(mut content) = self.take_content() else { return };
        edit(&mut content);
        defaults::apply_to_json(kind, self.meta_mut(), &mut content);
        self.set_content(content);
    }

    /// Same as [`ObjectDraft::edit_content`], for code that needs the JSON form of the whole object. Changes of the
    /// metadata are lost.
    pub fn edit_json(&mut self, edit: impl FnOnce(&mut Json)) {
        if self.content().is_object() {
            let mut json = self.to_json();
            edit(&mut json);
            self.set_content(json);
            self.set_schema_defaults();
        }
    }

    /// Same as [`defaults::apply`].
    pub(crate) fn set_schema_defaults(&mut self) {
        if self.kind_of() != Some(Kind::Custom) {
            self.edit_content(|_| {});
        }
    }

    /// A copy that need not parse the text again.
    pub(crate) fn parsed_copy(&self) -> ObjectDraft {
        self.content();
        self.clone()
    }

    /// A copy with the schema's defaults. An earlier release may have stored a JSON-encoded object with fewer defaults.
    pub(crate) fn with_schema_defaults(&self) -> ObjectDraft {
        let mut copy = self.parsed_copy();
        copy.set_schema_defaults();
        copy
    }

    /// Replaces the status. Null removes it.
    pub fn set_status(&mut self, status: Json) {
        self.edit_content(|content| match content {
            Json::Object(fields) if status.is_null() => drop(fields.swap_remove("status")),
            _ => content["status"] = status,
        });
    }

    /// Same as [`Document::set_content`]: it sorts the keys, so that equal content has equal text.
    pub(crate) fn set_content(&mut self, mut json: Json) {
        json.sort_all_objects();
        self.set_parsed(json);
    }

    /// Same as [`ObjectDraft::set_content`], for the kinds of documents.proto. Their stored text has unsorted keys.
    pub(crate) fn set_unsorted_content(&mut self, json: Json) {
        self.set_parsed(json);
        if self.content().as_object().is_some_and(|fields| fields.is_empty()) {
            self.set_text(Some(String::new()));
        }
    }

    /// Copies the content of another JSON-encoded object, with its exact text.
    pub(crate) fn copy_content(&mut self, from: &ObjectDraft) {
        self.parsed.clone_from(&from.parsed);
        self.set_text(from.text().map(str::to_owned));
    }

    /// See [`semantic_equality::preserve_representation`].
    pub(crate) fn preserve_stored_representation(&mut self, stored: &ObjectDraft) {
        semantic_equality::preserve_representation(&stored.object, &mut self.object);
        let Some(kind) = self.kind_of().filter(|kind| *kind != Kind::Custom && kind.is_open()) else { return };
        let Some(before) = Some(stored.content()).filter(|content| content.is_object()) else { return };
        let Some(mut content) = self.take_content() else { return };
        if content != *before {
            semantic_equality::preserve_content_representation(kind, before, &mut content);
        }

        self.set_content(content);
        if self.content() == before {
            self.set_text(stored.text().map(str::to_owned));
        }
    }

    fn take_content(&mut self) -> Option<Json> {
        self.content();
        self.parsed.get_mut()?.take()
    }

    fn set_parsed(&mut self, json: Json) {
        if let Json::Object(mut fields) = json {
            fields.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"));
            self.parsed = OnceLock::from(Some(Json::Object(fields)));
            self.set_text(None);
        }
    }

    fn text(&self) -> Option<&str> {
        self.object.as_document().filter(|_| self.is_printed).map(|document| document.content.as_str())
    }

    /// `None` means that only the parsed content is up to date.
    fn set_text(&mut self, text: Option<String>) {
        if let Some(document) = self.object.as_document_mut() {
            self.is_printed = text.is_some();
            document.content = text.unwrap_or_default();
        }
    }
}
