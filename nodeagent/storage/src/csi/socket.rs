//! Connects to a CSI driver's gRPC server on a unix socket.

use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use hyper_util::rt::TokioIo;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};

/// The first call opens the connection.
pub(crate) fn channel(socket: &Path) -> Channel {
    let socket = socket.to_owned();
    let connector = tower::service_fn(move |_| connect(socket.clone()));
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector)
}

/// Connects through a file descriptor, because the path may exceed the 107-byte limit of a socket address.
async fn connect(socket: PathBuf) -> io::Result<TokioIo<UnixStream>> {
    let connected = async {
        let file = open(&socket, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
        UnixStream::connect(format!("/proc/self/fd/{}", file.as_raw_fd())).await
    };
    let with_path =
        |error: io::Error| io::Error::new(error.kind(), format!("connect to {}: {error}", socket.display()));
    connected.await.map(TokioIo::new).map_err(with_path)
}
