//! Reads JSON into a type field by field, so that one wrong field does not hide the other fields.
//!
//! A value of a wrong type reads as empty, 0 or false. Where such a guess could delete pods or allow traffic, use
//! `workload::parse` or [`Strict`].

use minipod_kube_schema::{elements, text};
use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeOwned, IntoDeserializer, Visitor,
        value::{MapDeserializer, SeqDeserializer},
    },
    forward_to_deserialize_any,
};
use serde_json::{Error, Value as Json};

/// Reads a type whose structs have `#[serde(default)]`, whose enums have `#[serde(other)]`, and whose numbers are
/// `i64`. No JSON value can make such a type fail.
pub(crate) fn read<T: DeserializeOwned + Default>(json: &Json) -> T {
    let result = T::deserialize(Lenient(json));
    debug_assert!(result.is_ok(), "{} cannot be read leniently", std::any::type_name::<T>());
    result.unwrap_or_default()
}

/// A part that is read completely or not at all.
#[derive(Deserialize)]
#[serde(from = "Json", bound = "T: DeserializeOwned")]
pub(crate) struct Strict<T>(pub Option<T>);

impl<T: DeserializeOwned> From<Json> for Strict<T> {
    fn from(json: Json) -> Self {
        Strict(serde_json::from_value(json).ok())
    }
}

impl<T: Default> Default for Strict<T> {
    fn default() -> Self {
        Strict(Some(T::default()))
    }
}

struct Lenient<'a>(&'a Json);

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.0.as_bool().unwrap_or(false))
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i64(self.0.as_i64().unwrap_or(0))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(text(self.0))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(elements(self.0).iter().map(Lenient)))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let present = self.0.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        visitor.visit_map(MapDeserializer::new(present.map(|(name, value)| (name.as_str(), Lenient(value)))))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_enum(text(self.0).into_deserializer())
    }

    forward_to_deserialize_any! {
        i8 i16 i32 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct
        identifier
    }
}
