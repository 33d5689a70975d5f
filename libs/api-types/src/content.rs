//! Parses the content of a `Document` (a JSON-encoded object) into the Rust type of its kind.

use minipod_proto::{
    Kind,
    v1::{Document, Object, ObjectMeta},
};
use serde_json::Value as Json;

use crate::value::{JsonField, ValueTypeError};

/// A kind's Rust type: all of an object's fields except `apiVersion`, `kind` and `metadata`.
pub trait KindContent: JsonField + Default + Send + Sync + 'static {
    /// The kind.
    const KIND: Kind;

    /// Builds an object with this content. No defaults are applied beyond the type's own.
    fn to_document(&self, metadata: ObjectMeta) -> Document {
        let mut document = Document { metadata: Some(metadata), ..Document::empty(Self::KIND) };
        document.set_content(self.write());
        document
    }
}

/// The type of a kind that has a spec and a status.
pub trait SpecAndStatus: KindContent {
    /// The type of the spec.
    type Spec;
    /// The type of the status.
    type Status;

    /// The spec.
    fn spec(&self) -> &Self::Spec;

    /// The status.
    fn status(&self) -> &Self::Status;
}

/// The parsed content of an object, with the type errors found while parsing.
#[derive(Debug, Default)]
pub struct ParsedContent<T> {
    /// The content. Values of the wrong type are replaced by their type's default.
    pub value: T,
    /// The values that had the wrong type.
    pub type_errors: Vec<ValueTypeError>,
}

/// An object has a value of the wrong type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot read {kind} {name}: {type_error}")]
pub struct UnreadableObjectError {
    kind: Kind,
    name: String,
    type_error: ValueTypeError,
}

impl<T: KindContent> ParsedContent<T> {
    /// Parses an object. An object that is not JSON-encoded yields a type error.
    #[must_use]
    pub fn of(object: &Object) -> ParsedContent<T> {
        object.as_document().map_or_else(|| ParsedContent::of_json(Json::Null), ParsedContent::of_document)
    }

    /// Parses a document.
    #[must_use]
    pub fn of_document(document: &Document) -> ParsedContent<T> {
        ParsedContent::of_json(document.fields().map_or(Json::Null, Json::Object))
    }

    /// Reads the JSON form of an object, with or without its metadata.
    #[must_use]
    pub fn of_json(mut json: Json) -> ParsedContent<T> {
        if let Json::Object(fields) = &mut json {
            fields.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"));
        }
        let mut parsed = ParsedContent::<T>::default();
        parsed.value.read(json, &mut parsed.type_errors);
        parsed
    }

    /// The content, if it has no mistyped value. `meta` is the object's metadata.
    ///
    /// # Errors
    /// The first type error.
    pub fn checked(&self, meta: &ObjectMeta) -> Result<&T, UnreadableObjectError> {
        match self.type_errors.first() {
            None => Ok(&self.value),
            Some(type_error) => {
                Err(UnreadableObjectError { kind: T::KIND, name: meta.name.clone(), type_error: type_error.clone() })
            }
        }
    }

    /// Like [`ParsedContent::checked`], but returns the content by value.
    ///
    /// # Errors
    /// The first type error.
    pub fn into_checked(self, meta: &ObjectMeta) -> Result<T, UnreadableObjectError> {
        self.checked(meta)?;
        Ok(self.value)
    }
}
