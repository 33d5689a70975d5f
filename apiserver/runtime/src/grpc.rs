//! What the gRPC services of all features share.

pub use minipod_apiserver_cache::wire::REQUEST_LIMIT_BYTES;
use minipod_apiserver_tunnels::streams::FIRST_MESSAGE_TIMEOUT;
use tonic::Streaming;

/// The first message of a stream. It is empty if the client sends none in time.
pub async fn first_message<T: Default>(stream: &mut Streaming<T>) -> T {
    if let Ok(Ok(Some(first))) = tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, stream.message()).await {
        first
    } else {
        T::default()
    }
}
