//! Volume mount and unmount errors. Users see them in events.

use std::path::PathBuf;

use minipod_fs::FileError;

/// Why a volume could not be mounted or unmounted yet.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The API server is unreachable, or has reported what the volume is waiting for.
    #[error("{0}")]
    Api(String),
    /// The driver with this name has not registered.
    #[error(
        "driver name {0} not found in the list of registered CSI drivers: check that the driver's pod runs on this node"
    )]
    NoDriver(String),
    /// A call to a driver has failed.
    #[error("{call} of the driver {driver}: rpc error: code = {code:?} desc = {message}")]
    Driver {
        /// The driver's name.
        driver: String,
        /// The RPC name.
        call: &'static str,
        /// The gRPC status code.
        code: tonic::Code,
        /// The driver's error message.
        message: String,
    },
    /// The volume or the host is not in the state that the mount requires.
    #[error("{0}")]
    Precondition(String),
    /// A driver reported a successful unmount, but the path is still mounted.
    #[error("{} is still a mount point", .0.display())]
    StillMounted(PathBuf),
    /// A file operation has failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The pod is terminating, or the node agent is shutting down.
    #[error("given up")]
    Cancelled,
}

impl MountError {
    /// Whether the driver has definitely failed the call, and is not still working on it.
    pub(crate) fn is_final(&self) -> bool {
        use tonic::Code::{Aborted, Cancelled, DeadlineExceeded, ResourceExhausted, Unavailable};
        let MountError::Driver { code, .. } = self else { return false };
        ![Aborted, Cancelled, DeadlineExceeded, ResourceExhausted, Unavailable].contains(code)
    }
}

/// Runs `work` on a thread of its own, because a disk or a file server may hang.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MountError> + Send + 'static,
) -> Result<T, MountError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| MountError::Cancelled)?
}
