//! Functions that serde calls for the generated types. `build.rs` refers to them in the types' serde attributes.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer};

use crate::quantity::canonical;

/// Whether a number is zero. JSON leaves out such numbers.
pub(crate) fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a quantity, and converts it to the canonical form. The input may also be a plain number. Text that is not a
/// quantity stays as it is, and validation reports it.
pub(crate) fn quantity<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    QuantityText::deserialize(deserializer).map(|text| text.0)
}

/// Like `quantity`, for a map from resource names to quantities.
pub(crate) fn quantity_map<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    let map = BTreeMap::<String, QuantityText>::deserialize(deserializer)?;
    Ok(map.into_iter().map(|(name, text)| (name, text.0)).collect())
}

/// Serializes and deserializes a map whose byte values are written as base64 (RFC 4648, with padding).
pub(crate) mod bytes_map {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(value: &BTreeMap<String, Bytes>, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(value.iter().map(|(name, bytes)| (name, crate::base64::encode(bytes))))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Bytes>, D::Error> {
        let map = BTreeMap::<String, String>::deserialize(deserializer)?;
        let decode = |(name, text): (String, String)| match crate::base64::decode(&text) {
            Some(bytes) => Ok((name, Bytes::from(bytes))),
            None => Err(D::Error::custom(format!("{name}: not base64"))),
        };
        map.into_iter().map(decode).collect()
    }
}

struct QuantityText(String);

impl<'de> Deserialize<'de> for QuantityText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl serde::de::Visitor<'_> for Visitor {
            type Value = QuantityText;

            fn expecting(&self, f: &mut std::fmt::Formatter) -> std::fmt::Result {
                f.write_str("a quantity such as 100m, 1.5 or 64Mi")
            }
            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<QuantityText, E> {
                Ok(QuantityText(canonical(text)))
            }
            fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<QuantityText, E> {
                Ok(QuantityText(canonical(&number.to_string())))
            }
            fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<QuantityText, E> {
                Ok(QuantityText(canonical(&number.to_string())))
            }
            fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<QuantityText, E> {
                Ok(QuantityText(canonical(&number.to_string())))
            }
        }
        deserializer.deserialize_any(Visitor)
    }
}
