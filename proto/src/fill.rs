//! Populates volumes with initial content. A pod requests this with an annotation, and its node fills each such volume
//! once, before any container starts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::v1::ObjectMeta;

/// The pod annotation. Its value is a JSON object with a [`FillSource`] for each volume name, such as `{"data":
/// "Image"}`.
pub const ANNOTATION: &str = "minipod.dev/fill-volumes";

/// The containers' waiting reason until the upload arrives.
pub const AWAITS_UPLOAD: &str = crate::container_reasons::WaitingReason::AwaitingUpload.as_str();

/// The origin of a volume's initial content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FillSource {
    /// Copy the image's files and ownership from the path where a container mounts the volume.
    Image,
    /// A client sends the files, see [`CopyStart::volume`](crate::v1::CopyStart::volume). The pod waits for them.
    Upload,
}

/// The volumes that a pod wants filled, by name.
///
/// # Errors
/// A user-facing message if the annotation is malformed.
pub fn wanted(pod: &ObjectMeta) -> Result<BTreeMap<String, FillSource>, String> {
    let Some(text) = pod.annotations.get(ANNOTATION) else { return Ok(BTreeMap::new()) };
    serde_json::from_str(text)
        .map_err(|error| format!(r#"{error}: want names of volumes, such as {{"data": "Image"}}"#))
}
