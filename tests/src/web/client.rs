//! A strict HTTP/1.1 client. It never retries, so every failure is visible.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use crate::wait;

/// A client that keeps its connection to a node's port 80 open until a response asks to close it.
pub struct Client {
    node: Ipv4Addr,
    /// Extra header lines for each request.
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

    /// Adds a header line to each request.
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
    /// When the connection fails, or the response is incomplete.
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
        self.stream = (!head.contains("connection: close")).then_some(stream);
        Ok(format!("{} {}", head.split(' ').nth(1).unwrap_or_default(), String::from_utf8_lossy(&body).trim_end()))
    }
}

/// Sends requests on new connections until a response begins with `start`, and returns it. A request lost to a dead
/// machine delays the next one only briefly.
pub fn until_response(node: Ipv4Addr, host: &str, path: &str, start: &str) -> String {
    let client = || Client::new(node).with_timeout(Duration::from_secs(2));
    wait::blocking(&format!("{start:?} for {host}{path} at {node}"), || match client().get(host, path) {
        Ok(response) if response.starts_with(start) => Ok(response),
        other => Err(format!("{other:?}")),
    })
}
