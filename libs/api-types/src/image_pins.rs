//! *Pins* tie an image reference to exact content, so that pods keep their version when a tag moves or is loaded again.
//! Registry images, loaded images and Sidecars share this one form.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The exact content behind an image reference.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImagePin {
    /// The digest that the registry has for the tag. That of an index covers all architectures. It is empty for a
    /// loaded image.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub digest: String,
    /// The image id for each architecture, such as `amd64`. It may be incomplete if there is a `digest`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ids: BTreeMap<String, String>,
}

/// The pin of each image reference, as the template spells it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ImagePins(pub BTreeMap<String, ImagePin>);
