//! Reads the messages of a server-streaming call.

use std::time::Duration;

use tonic::Streaming;

use crate::error::{ClientError, Operation};

/// The messages that the server sends in one call. Dropping it closes the stream.
#[derive(Debug)]
pub(crate) struct ResponseStream<T> {
    pub(crate) stream: Streaming<T>,
    pub(crate) operation: Operation,
}

impl<T> ResponseStream<T> {
    /// The next message; `None` at the end. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<T>, ClientError> {
        self.stream.message().await.map_err(|status| ClientError::of_stream(self.operation.clone(), &status))
    }

    /// Passes all messages to `take`. `timeout` applies to each message.
    pub(crate) async fn read_all(mut self, timeout: Duration, mut take: impl FnMut(T)) -> Result<(), ClientError> {
        while let Ok(message) = tokio::time::timeout(timeout, self.next()).await {
            let Some(message) = message? else { return Ok(()) };
            take(message);
        }
        Err(ClientError::Timeout { operation: self.operation, seconds: timeout.as_secs() })
    }
}
