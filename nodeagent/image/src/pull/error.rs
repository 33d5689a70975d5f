//! Errors of an image pull, and the container `waiting` reasons that they map to.

use std::time::Duration;

use minipod_component_base::report::chain;
use minipod_proto::container_reasons::WaitingReason;
use reqwest::StatusCode;

use super::rate_limits::{DEFAULT_DELAY, MAX_DELAY};
use crate::ImageError;
use crate::registry::RegistryError;

/// Why a pull failed.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// The string is not a valid image reference.
    #[error(transparent)]
    Reference(ImageError),
    /// The registry has no such image.
    #[error("registry {registry} has no image {image}")]
    NotFound {
        /// The registry's name.
        registry: String,
        /// The image's reference.
        image: String,
    },
    /// The registry rejects the credentials, or requires some. Most registries give the same response for an image that
    /// does not exist, so that nobody can find out which images there are.
    #[error("registry {registry} refuses {image}: it has no such image, or wants credentials that allow it{}", helper_hint(helper.as_deref()))]
    Unauthorized {
        /// The registry's name.
        registry: String,
        /// The image's reference.
        image: String,
        /// The credential helper that stores the credentials for this registry, if docker's config.json specifies one.
        helper: Option<String>,
    },
    /// The registry cannot be reached, dropped the connection, or violated the protocol.
    #[error("registry {registry}: {operation}")]
    Registry {
        /// The registry's name.
        registry: String,
        /// The operation that failed.
        operation: String,
        /// The registry's error.
        #[source]
        source: RegistryError,
    },
    /// The pull failed at all mirrors, and then at the registry itself.
    #[error("{}; its mirrors have failed before: {mirrors}", chain(own))]
    Mirrored {
        /// The error of the registry itself.
        own: Box<PullError>,
        /// The errors of the mirrors.
        mirrors: String,
    },
    /// The HTTP client cannot be set up.
    #[error("set up HTTP: {0}")]
    Http(String),
    /// The image is malformed or too large, or the image store cannot write it.
    #[error(transparent)]
    Image(#[from] ImageError),
}

impl PullError {
    /// The reason for the container's `waiting` state, as in Kubernetes.
    #[must_use]
    pub fn waiting_reason(&self) -> WaitingReason {
        match self {
            Self::Reference(_) => WaitingReason::InvalidImageName,
            _ => WaitingReason::ErrImagePull,
        }
    }

    /// How long to wait, if the registry has asked for fewer requests.
    #[must_use]
    pub fn rate_limit(&self) -> Option<Duration> {
        let Self::Registry { source, .. } = self.of_registry() else { return None };
        let RegistryError::Status { status: StatusCode::TOO_MANY_REQUESTS, retry_after, .. } = source else {
            return None;
        };
        Some(retry_after.unwrap_or(DEFAULT_DELAY).min(MAX_DELAY))
    }

    /// The error of the registry itself, without those of its mirrors.
    #[must_use]
    pub fn of_registry(&self) -> &Self {
        match self {
            Self::Mirrored { own, .. } => own.of_registry(),
            own => own,
        }
    }
}

fn helper_hint(helper: Option<&str>) -> String {
    helper.map_or_else(String::new, |helper| {
        format!(
            ". Docker's config.json leaves its credentials to docker-credential-{helper}, which minipod does not run: \
             write the user and the password into its auths"
        )
    })
}
