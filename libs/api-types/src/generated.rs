//! Includes the types that the build script generates, and defines the macros that they use.
#![allow(missing_docs, clippy::upper_case_acronyms, reason = "the names are those of Kubernetes")]

use std::{collections::BTreeMap, fmt, sync::LazyLock};

use minipod_proto::{Kind, v1};
use serde::{Serialize, Serializer};
use serde_json::Value as Json;

use crate::{
    content::{KindContent, ParsedContent, SpecAndStatus},
    value::{FieldReader, FieldWriter, IntOrString, JsonField, OtherFields, ValueTypeError},
};

macro_rules! json_form {
    ($name:ident) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.write().serialize(serializer)
            }
        }
    };
}

macro_rules! words {
    ($name:ident: $($variant:ident $word:literal)*) => {
        json_form!($name);

        impl $name {
            /// The string value in JSON.
            pub fn as_str(&self) -> &str {
                match self {
                    $($name::$variant => $word,)*
                    $name::Unknown(word) => word,
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl JsonField for $name {
            fn read(&mut self, json: Json, type_errors: &mut Vec<ValueTypeError>) {
                let mut word = String::new();
                word.read(json, type_errors);
                *self = match word.as_str() {
                    $($word => $name::$variant,)*
                    _ if word.is_empty() => $name::default(),
                    _ => $name::Unknown(word),
                };
            }

            fn write(&self) -> Json {
                if self.as_str().is_empty() { Json::Null } else { self.as_str().into() }
            }
        }
    };
}

macro_rules! or_empty {
    ($field:expr, $value:ty) => {{
        static EMPTY: LazyLock<$value> = LazyLock::new(<$value>::default);
        $field.as_ref().unwrap_or_else(|| &EMPTY)
    }};
}

macro_rules! kind {
    ($name:ident) => {
        impl KindContent for $name {
            const KIND: Kind = Kind::$name;
        }

        impl $name {
            /// Parses an object, which need not be valid or have its defaults. A value of the wrong type reads as 0,
            /// false or empty. [`ParsedContent`] reports such values.
            #[must_use]
            pub fn of(object: &v1::Object) -> $name {
                ParsedContent::of(object).value
            }

            /// Like [`Self::of`], for a `Document`, an object stored as JSON.
            #[must_use]
            pub fn of_document(document: &v1::Document) -> $name {
                ParsedContent::of_document(document).value
            }
        }
    };
}

macro_rules! with_status {
    ($name:ident, $spec:ident, $status:ident) => {
        impl SpecAndStatus for $name {
            type Spec = $spec;
            type Status = $status;

            fn spec(&self) -> &$spec {
                &self.spec
            }

            fn status(&self) -> &$status {
                &self.status
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/types.rs"));
