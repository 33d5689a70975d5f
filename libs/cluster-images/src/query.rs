//! The API server's queries about the content of a pod's image, whether it is loaded or from a registry. They need the
//! node feature `ImagePins`.

use std::time::Duration;

use minipod_proto::{image_pins::ImagePin, volume_work::WantedImage};
use serde::{Deserialize, Serialize};

/// How often an agent sends the frame `pulling` while it works on a query, to show that it does not hang.
pub const QUERY_HEARTBEAT: Duration = Duration::from_secs(2);

/// A query about an image, as a pod would request it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageQuery {
    /// Finds the content that a new pod would get, without downloading layers.
    Resolve(WantedImage),
    /// Pulls or fetches the pinned content. Without a pin, the agent first resolves the reference.
    Provide(WantedImage, Option<ImagePin>),
}

/// Why an [`ImageQuery`] has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageFailure {
    /// The cause, for decisions.
    pub kind: ImageFailureKind,
    /// The cause, for users.
    pub message: String,
}

/// The causes of an [`ImageFailure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub enum ImageFailureKind {
    /// The image does not exist, or not for the node's architecture.
    NotFound,
    /// The registry has refused the credentials.
    AccessDenied,
    /// The reference or the image's content is invalid.
    Invalid,
    /// The registry has asked for fewer requests.
    RateLimited {
        /// How long to wait before the next request.
        retry_after_s: u32,
    },
    /// A cause that can pass, or one from a later release.
    #[serde(other)]
    Unavailable,
}
