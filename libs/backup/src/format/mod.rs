//! restic's repository format, without any I/O.
//!
//! A *blob* is a chunk of a file, or the JSON of one directory. A *pack* is a file of blobs, the *index* says which
//! pack has which blob, and a *snapshot* points to the blob of a root directory.

pub(crate) mod blob;
pub(crate) mod cipher;
pub(crate) mod directory;
pub(crate) mod id;
pub(crate) mod node;
pub(crate) mod pack;
mod quoting;
pub(crate) mod snapshot;
#[cfg(test)]
mod tests;

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};

/// Bytes that are base64-encoded in JSON.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(try_from = "Option<String>", into = "String")]
pub(crate) struct Base64(pub Vec<u8>);

impl TryFrom<Option<String>> for Base64 {
    type Error = base64::DecodeError;

    fn try_from(text: Option<String>) -> Result<Base64, Self::Error> {
        STANDARD.decode(text.unwrap_or_default()).map(Base64)
    }
}

impl From<Base64> for String {
    fn from(bytes: Base64) -> String {
        STANDARD.encode(bytes.0)
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
