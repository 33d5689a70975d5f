//! A minimal gRPC client that keeps the benchmark's own overhead low. Callers encode requests themselves, response
//! fields are read without copying, and everything runs on one thread.

use super::Error;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use std::net::SocketAddr;
use tokio::net::TcpStream;

/// A connection; clones share it.
#[derive(Clone)]
pub struct Connection {
    send: SendRequest<Bytes>,
    address: SocketAddr,
}

impl Connection {
    /// Connects. A separate task drives the connection.
    pub async fn open(address: SocketAddr) -> Result<Self, Error> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(4 << 20).initial_connection_window_size(64 << 20);
        let (send, connection) = settings.handshake(socket).await?;
        // This task exits when the connection closes, for example because the server stops. Every call then fails.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self { send, address })
    }

    /// A handle for calling the gRPC method at `path`, such as `/etcdserverpb.KV/Put`, any number of times.
    pub fn method(&self, path: &str) -> Result<Method, Error> {
        let request = http::Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        Ok(Method { send: self.send.clone(), request: request.body(())? })
    }
}

/// A method on a connection.
#[derive(Clone)]
pub struct Method {
    send: SendRequest<Bytes>,
    request: http::Request<()>,
}

impl Method {
    async fn send(&mut self) -> Result<(ResponseFuture, SendStream<Bytes>), Error> {
        // If the connection has no free stream, this waits for one.
        std::future::poll_fn(|cx| self.send.poll_ready(cx)).await?;
        Ok(self.send.send_request(self.request.clone(), false)?)
    }

    /// Sends one request and returns the response.
    pub async fn call(&mut self, message: &[u8]) -> Result<Bytes, Error> {
        let mut stream = self.stream(message).await?;
        let response = stream.message().await?.ok_or("the server ended a call without a response")?;
        // Read the stream to its end. Otherwise the client would reset the stream, and a server treats many resets as
        // an attack.
        while stream.message().await?.is_some() {}
        Ok(response)
    }

    /// Starts a call with one request. The call ends when the returned stream is dropped.
    pub async fn stream(&mut self, message: &[u8]) -> Result<Stream, Error> {
        let (response, mut send) = self.send().await?;
        let is_watch = self.request.uri().path().ends_with("/Watch");
        send.send_data(framed(message)?, !is_watch)?;
        let response = response.await?;
        check_status(response.headers())?;
        Ok(Stream { _send: send, receive: response.into_body(), buffer: BytesMut::new() })
    }
}

/// Adds gRPC's prefix to a message: a 0 for "not compressed", and the length.
fn framed(message: &[u8]) -> Result<Bytes, Error> {
    let mut frame = BytesMut::with_capacity(message.len() + 5);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len())?);
    frame.put_slice(message);
    Ok(frame.freeze())
}

fn check_status(headers: &http::HeaderMap) -> Result<(), Error> {
    match headers.get("grpc-status") {
        Some(status) if status.as_bytes() != b"0" => {
            let message = headers.get("grpc-message").map(|message| String::from_utf8_lossy(message.as_bytes()));
            Err(format!("the server answers status {status:?}: {}", message.unwrap_or_default()).into())
        }
        _ => Ok(()),
    }
}

/// The responses of a call.
pub struct Stream {
    /// The sending half, kept only because dropping it would close the call.
    _send: SendStream<Bytes>,
    receive: RecvStream,
    buffer: BytesMut,
}

impl Stream {
    /// The next response; `None` when the call has ended without an error.
    pub async fn message(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(head) = self.buffer.first_chunk::<5>() {
                let len = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                if self.buffer.len() >= 5 + len {
                    self.buffer.advance(5);
                    return Ok(Some(self.buffer.split_to(len).freeze()));
                }
            }

            let Some(data) = self.receive.data().await else {
                let trailers = self.receive.trailers().await?;
                return trailers.map_or(Ok(()), |trailers| check_status(&trailers)).map(|()| None);
            };

            let data = data?;
            self.receive.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

/// The fields of an encoded protobuf message. Each has a number and a value.
pub struct Fields<'a>(pub &'a [u8]);

/// A field's value.
pub enum Value<'a> {
    /// A number.
    Number(u64),
    /// Bytes, or a message.
    Bytes(&'a [u8]),
}

impl Fields<'_> {
    fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let (&byte, rest) = self.0.split_first()?;
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }

        None
    }

    /// The integer value of the field with this number; 0 if the message has no such field.
    pub fn number(self, number: u64) -> u64 {
        self.filter(|(field, _)| *field == number).find_map(|(_, value)| as_number(&value)).unwrap_or(0)
    }
}

fn as_number(value: &Value<'_>) -> Option<u64> {
    if let Value::Number(number) = value { Some(*number) } else { None }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (u64, Value<'a>);

    /// Yields the number and the value of each field. Stops early at an invalid field or an unsupported wire type.
    fn next(&mut self) -> Option<Self::Item> {
        let tag = self.varint()?;
        let value = match tag & 7 {
            0 => Value::Number(self.varint()?),
            2 => {
                let len = usize::try_from(self.varint()?).ok()?;
                let (bytes, rest) = self.0.split_at_checked(len)?;
                self.0 = rest;
                Value::Bytes(bytes)
            }
            _ => return None,
        };
        Some((tag >> 3, value))
    }
}

/// Reads the field `number` from the header of an etcd response; 0 if it is missing. Field 2 is the member's id, and
/// field 3 is the revision.
pub fn header(response: &[u8], number: u64) -> u64 {
    match Fields(response).next() {
        Some((1, Value::Bytes(header))) => Fields(header).number(number),
        _ => 0,
    }
}
