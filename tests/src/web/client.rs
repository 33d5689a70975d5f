//! A strict client of HTTP/1.1. It never repeats a request, so it shows each failure.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use crate::wait;

/// A client that keeps its connection to port 80 of a node, until an answer tells it to close.
pub struct Client {
    node: Ipv4Addr,
    /// More lines for the head of each request.
    headers: String,
    /// The connect and read timeout.
    timeout: Duration,
    stream: Option<BufReader<TcpStream>>,
}

impl Client {
    /// A client without a connection.
    #[must_use]
    pub fn new(node: Ipv4Addr) -> Client {
        Client { node, headers: String::new(), timeout: wait::WAIT_TIMEOUT, stream: None }
    }

    /// Adds a line to the head of each request.
    #[must_use]
    pub fn with_header(self, line: &str) -> Client {
        Client { headers: format!("{}{line}\r\n", self.headers), ..self }
    }

    /// Sets the connect and read timeout.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Client {
        Client { timeout, ..self }
    }

    /// Returns the status and the body, as in `200 hello`.
    ///
    /// # Errors
    /// When the connection fails, or the answer is incomplete.
    pub fn get(&mut self, host: &str, path: &str) -> io::Result<String> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => BufReader::new(TcpStream::connect_timeout(&(self.node, 80).into(), self.timeout)?),
        };
        stream.get_ref().set_read_timeout(Some(self.timeout))?;

        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{}\r\n", self.headers);
        stream.get_mut().write_all(request.as_bytes())?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Err(io::Error::other(format!("the connection has ended after {head:?}")));
            }
        }

        head.make_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.ok_or_else(|| io::Error::other(format!("no length in {head:?}")))?];
        stream.read_exact(&mut body)?;
        self.stream = Some(stream).filter(|_| !head.contains("connection: close"));
        Ok(format!("{} {}", head.split(' ').nth(1).unwrap_or_default(), String::from_utf8_lossy(&body).trim_end()))
    }
}

/// Sends requests on new connections until an answer begins with `start`. Returns that answer. A request
/// that a lost machine has swallowed delays the next one only a little.
pub fn until_answer(node: Ipv4Addr, host: &str, path: &str, start: &str) -> String {
    let client = || Client::new(node).with_timeout(Duration::from_secs(2));
    wait::blocking(&format!("{start:?} for {host}{path} at {node}"), || match client().get(host, path) {
        Ok(response) if response.starts_with(start) => Ok(response),
        other => Err(format!("{other:?}")),
    })
}
