//! Errors of the image store.

use std::io;
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error};

/// Why an image could not be loaded, found, used or removed.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// A file operation in the image store failed.
    #[error(transparent)]
    Io(#[from] FileError),
    /// The archive could not be read: it is truncated, or is not an archive.
    #[error("read the image archive: {0}")]
    Archive(#[source] io::Error),
    /// The archive has an unknown format, or is inconsistent.
    #[error("image archive: {0}")]
    Malformed(String),
    /// The archive lacks a file that one of its images needs.
    #[error("image archive: {0} is named, but is not in the archive")]
    FileAbsent(String),
    /// The archive is valid, but needs a feature that minipod does not have.
    #[error("not supported: {0}")]
    Unsupported(String),
    /// The content of a blob does not match its digest.
    #[error("{what}: expected {expected}, but the content is {actual}")]
    DigestMismatch {
        /// The blob.
        what: String,
        /// The expected digest.
        expected: String,
        /// The digest of the content.
        actual: String,
    },
    /// An entry of a layer would be dangerous to unpack.
    #[error("layer {layer}: refuse entry {entry:?}: {reason}")]
    Refused {
        /// Diff id of the layer.
        layer: String,
        /// The entry's path as written in the archive.
        entry: String,
        /// The reason.
        reason: String,
    },
    /// The image exceeds one of the image store's limits.
    #[error("image is over the limit of {limit} {unit}: {detail}")]
    TooBig {
        /// The limit.
        limit: u64,
        /// The unit of the limit.
        unit: &'static str,
        /// The part that exceeds the limit.
        detail: String,
    },
    /// Unpacking the image would cross an eviction threshold.
    #[error("the unpacked image needs more than the {0} bytes that are left before the node would evict pods")]
    NoRoom(u64),
    /// A plain root file system contains no name, so the caller has to supply one.
    #[error("the archive names no image: give a name")]
    NeedsName,
    /// An index has only images for other platforms.
    #[error("{index} has no image for linux/{architecture}, only for {offered:?}: choose nodes by kubernetes.io/arch")]
    NoneForNode {
        /// The name of the index.
        index: String,
        /// The node's architecture.
        architecture: String,
        /// The platforms in the index.
        offered: Vec<String>,
    },
    /// An image for another architecture would take over the name of one that runs on this node.
    #[error("{name} stays as it is, because {warning}. Choose the nodes with --node, or remove the old image first")]
    WouldNotRun {
        /// The name.
        name: String,
        /// See [`crate::ImageRecord::platform_warning`].
        warning: String,
    },
    /// The string is not a valid image reference.
    #[error("image reference {reference:?}: {reason}")]
    BadReference {
        /// The rejected string.
        reference: String,
        /// Why it is invalid.
        reason: &'static str,
    },
    /// The node has no such image.
    #[error("image {0:?} is not on this node")]
    NotFound(String),
    /// A pod uses the image, so it cannot be removed.
    #[error("image {0:?} is in use")]
    InUse(String),
    /// No pod uses the image now, but the cluster still needs it.
    #[error("image {0:?} is in use: a stopped workload needs it to wake, or a rollout to roll back")]
    Needed(String),
    /// The node does not have this blob of a cluster image (one uploaded with `minictl image load`).
    #[error("blob {0} is not on this node")]
    BlobAbsent(String),
    /// A blob is corrupt or unreadable on the node's disk, and counts as missing from here on.
    #[error("blob {digest} is damaged on this node's disk, and has to be sent again: {why}")]
    BlobDamaged {
        /// The blob.
        digest: String,
        /// How the corruption was detected.
        why: String,
    },
    /// An unpacked layer has changed on the node's disk, and could not be repaired.
    #[error("image {image} is damaged on this node, at {}: {remedy}", path.display())]
    LayerDamaged {
        /// The image's name or id.
        image: String,
        /// The first damaged file or directory.
        path: PathBuf,
        /// What the user can do.
        remedy: String,
    },
    /// None of the nodes that store a cluster image delivered one of its blobs.
    #[error("{0}")]
    NotFetched(String),
    /// The user or group of the container cannot be found in the image.
    #[error("user {user:?}: {reason}")]
    User {
        /// The user as written in the container's spec or the image's config.
        user: String,
        /// Why it cannot be resolved.
        reason: String,
    },
    /// Another process has locked the store's directory.
    #[error("image store {} is in use by another process", .0.display())]
    Locked(PathBuf),
}

impl ImageError {
    /// Whether the disk was full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::NoRoom(_))
            || matches!(self, Self::Io(error) if matches!(error.source.kind(), StorageFull | QuotaExceeded))
    }
}

/// Creates an [`ImageError::TooBig`].
pub(super) fn too_big(limit: u64, unit: &'static str, detail: impl Into<String>) -> ImageError {
    ImageError::TooBig { limit, unit, detail: detail.into() }
}

/// Creates an [`ImageError::Io`] from the error of a file operation.
pub(super) fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ImageError + use<> {
    let error = file_error(operation, path);
    move |source| error(source).into()
}
