//! Step errors, and the container waiting reasons that they map to.
//!
//! A *step* is one action of the *worker*, the task that runs a pod. The *supervisor* (shim) is the parent process of
//! the pod's containers, and the *sandbox* is the set of namespaces that they share.

use crate::api::tokens::TokenError;
use crate::devices::nvidia;
use crate::image::ImageError;
use crate::image::pull::PullError;
use crate::net::NetError;
use crate::pod::container::ConfigError;
use crate::pod::shim::ShimError;
use crate::security::users::UsersError;
use crate::volumes::VolumeError;
use minipod_fs::FileError;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::runtime::HANDLERS;

/// The reason why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The supervisor is not connected.
    #[error("the pod's supervisor is not connected")]
    NoShim,
    /// The sandbox has died. The supervisor reports the reason as an event.
    #[error("the pod's sandbox has ended")]
    NoSandbox,
    /// The pod's RuntimeClass requires a runtime handler that this node does not have.
    #[error(
        "no runtime for the handler {0:?} is on this node: it has only {known}",
        known = [&HANDLERS[..], &nvidia::HANDLERS].concat().join(", ")
    )]
    NoHandler(String),
    /// The supervisor refused a request, or could not be reached.
    #[error(transparent)]
    Shim(#[from] ShimError),
    /// The container's process did not start because of the container's own spec, image or executable.
    #[error("start container {container}: {source}")]
    NotStarted {
        /// The container.
        container: String,
        /// The supervisor's error, with the part of the start that failed.
        source: ShimError,
    },
    /// The container cannot be created as the manifest describes it.
    #[error("{0}")]
    Config(String),
    /// The pod's image pins are unreadable, so it is unknown which content it must run.
    #[error(transparent)]
    Pins(#[from] RecordError),
    /// The image is not on this node, and the pull policy is `Never`.
    #[error("image {image:?} is not on this node, and imagePullPolicy is Never: load it with `minictl image load`")]
    ImageAbsent {
        /// The image's reference, as written in the manifest.
        image: String,
    },
    /// The image is on this node, but was pulled with credentials that this pod lacks, and the pull policy is `Never`.
    #[error(
        "image {image:?} is on this node for pods with credentials that this one does not have, and imagePullPolicy is Never: \
         name the Secret in imagePullSecrets"
    )]
    ImageNeedsCredentials {
        /// The image's reference, as written in the manifest.
        image: String,
    },
    /// The pod is pinned to content that this node cannot get, and the tag has other content.
    #[error(
        "image {image:?} is {found} on this node, but the pod's revision has {pinned:?}: load that image, or roll out \
         the new one with `minictl rollout restart`"
    )]
    PinnedImageAbsent {
        /// The image's reference, as written in the manifest.
        image: String,
        /// The pinned id or digest.
        pinned: String,
        /// The id of the tag's image.
        found: String,
    },
    /// The image could not be pulled.
    #[error("pull image {image:?}")]
    Pull {
        /// The image's reference, as written in the manifest.
        image: String,
        /// The reason.
        #[source]
        source: PullError,
    },
    /// The image is on this node, but the registry did not confirm that it is still the current one.
    #[error("image {image:?} is on this node, but imagePullPolicy is Always (IfNotPresent takes it unasked)")]
    Unconfirmed {
        /// The image's reference, as written in the manifest.
        image: String,
        /// The reason.
        #[source]
        source: PullError,
    },
    /// The image was loaded into the cluster with `minictl image load`, but the pull policy requires the registry's
    /// copy, and that pull failed.
    #[error(
        "image {image:?} is loaded into the cluster, but imagePullPolicy is Always (IfNotPresent takes it unasked)"
    )]
    RegistryBeforeCluster {
        /// The image's reference, as written in the manifest.
        image: String,
        /// The reason.
        #[source]
        source: PullError,
    },
    /// The image was loaded into the cluster, but the node could not fetch it.
    #[error("fetch the loaded image {image:?} from the cluster")]
    Fetch {
        /// The image's reference, as written in the manifest.
        image: String,
        /// The reason.
        #[source]
        source: ImageError,
    },
    /// A layer of the image is damaged on this node, and could not be repaired.
    #[error(transparent)]
    ImageDamaged(ImageError),
    /// A pod network error.
    #[error("attach network")]
    Network(#[source] NetError),
    /// A node network error.
    #[error("{0}")]
    NodeNetwork(String),
    /// An error with the pod's volumes or directories.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// A volume is empty until a user uploads its initial content.
    #[error(
        "volume {volume:?} waits for its first content: run `minictl compose up` again, or send a directory with \
         `minictl cp --volume DIRECTORY {namespace}/{pod}:{volume}`"
    )]
    AwaitsUpload {
        /// The pod's namespace.
        namespace: String,
        /// The pod's name.
        pod: String,
        /// The volume's name.
        volume: String,
    },
    /// The API server has issued no token for the pod's service account.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// An error with the ids of the pod's user namespace.
    #[error(transparent)]
    Users(#[from] UsersError),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The worker cancelled the step because its result is no longer needed.
    #[error("given up")]
    Cancelled,
    /// The agent is shutting down and has stopped the thread of this step.
    #[error("interrupted")]
    Interrupted,
}

impl StepError {
    /// Kubernetes' waiting reason, if the container's configuration or image is the problem.
    #[must_use]
    pub fn waiting_reason(&self) -> Option<WaitingReason> {
        match self {
            Self::Config(_) | Self::Pins(_) | Self::ImageDamaged(_) => Some(WaitingReason::CreateContainerConfigError),
            Self::ImageAbsent { .. } | Self::ImageNeedsCredentials { .. } => Some(WaitingReason::ErrImageNeverPull),
            Self::Pull { source, .. }
            | Self::Unconfirmed { source, .. }
            | Self::RegistryBeforeCluster { source, .. } => Some(source.waiting_reason()),
            Self::Fetch { .. } | Self::PinnedImageAbsent { .. } => Some(WaitingReason::ErrImagePull),
            _ => None,
        }
    }
}

impl From<ConfigError> for StepError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error.to_string())
    }
}
