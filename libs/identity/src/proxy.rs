//! Connects through a kubeconfig's `proxy-url`. The proxy only tunnels bytes: TLS is end to end.

use std::{error::Error, io, str::FromStr};

use hyper_util::client::legacy::connect::{
    HttpConnector,
    proxy::{SocksV5, Tunnel},
};
use minipod_proto::base64;
use tokio::net::TcpStream;
use tonic::codegen::{
    Service,
    http::{HeaderValue, Uri},
};

/// An HTTP proxy that allows `CONNECT`, or a SOCKS5 proxy such as that of `ssh -D`.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    url: String,
    protocol: Protocol,
    /// `http://HOST:PORT`, whatever the protocol is.
    address: Uri,
    /// The user and the password.
    credentials: Option<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http,
    Socks5,
}

impl std::fmt::Debug for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The password must not get into logs.
        write!(f, "Proxy({:?}, {})", self.protocol, self.address)
    }
}

impl FromStr for Proxy {
    type Err = &'static str;

    /// The error does not repeat the URL, which may contain a password.
    fn from_str(url: &str) -> Result<Proxy, &'static str> {
        const WANTED: &str = "want http://HOST:PORT or socks5://HOST:PORT";
        let uri: Uri = url.parse().map_err(|_| WANTED)?;
        let (protocol, default_port) = match uri.scheme_str() {
            Some("http") => (Protocol::Http, 80),
            Some("socks5") => (Protocol::Socks5, 1080),
            _ => return Err(WANTED),
        };

        let authority = uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(WANTED)?;
        let port = match authority.port_u16() {
            Some(port) => port,
            None if authority.as_str().ends_with(authority.host()) => default_port,
            None => return Err(WANTED),
        };
        let address = format!("http://{}:{port}", authority.host()).parse().map_err(|_| WANTED)?;
        let credentials = authority.as_str().rsplit_once('@').map(|(credentials, _)| {
            let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
            (unescaped(user), unescaped(password))
        });
        Ok(Proxy { url: url.to_owned(), protocol, address, credentials })
    }
}

impl Proxy {
    /// The URL as the user wrote it, with the password.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Opens a connection to the host and the port of `server`.
    pub(crate) async fn connect(&self, server: Uri) -> io::Result<TcpStream> {
        let failed = |error: &dyn Error| {
            let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
            let host_port = self.address.authority().map_or("", |authority| authority.as_str());
            io::Error::other(format!("the proxy at {host_port}: {error}{cause}"))
        };
        let stream = match self.protocol {
            Protocol::Http => {
                let mut tunnel = Tunnel::new(self.address.clone(), HttpConnector::new());
                if let Some((user, password)) = &self.credentials {
                    let basic = format!("Basic {}", base64::encode(format!("{user}:{password}").as_bytes()));
                    tunnel = tunnel.with_auth(HeaderValue::try_from(basic).map_err(io::Error::other)?);
                }
                tunnel.call(server).await.map_err(|error| failed(&error))?
            }
            Protocol::Socks5 => {
                let mut socks = SocksV5::new(self.address.clone(), HttpConnector::new());
                if let Some((user, password)) = &self.credentials {
                    socks = socks.with_auth(user.clone(), password.clone());
                }
                socks.call(server).await.map_err(|error| failed(&error))?
            }
        };
        Ok(stream.into_inner())
    }
}

/// Percent-decodes a string (RFC 3986, 2.1).
fn unescaped(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn other_urls_are_refused() {
        for url in ["", "p:80", "https://p", "socks4://p", "http://", "http://p:99999", "http://p q"] {
            assert!(url.parse::<Proxy>().is_err(), "{url}");
        }
        let proxy: Proxy = "socks5://me:secret@[::1]".parse().expect("a proxy");
        assert_eq!(format!("{proxy:?}"), "Proxy(Socks5, http://[::1]:1080/)");
    }

    #[tokio::test]
    async fn the_proxy_is_asked_for_the_server() {
        // Each step has the bytes that the proxy expects, and its response.
        type Steps = &'static [(&'static [u8], &'static [u8])];
        let http: Steps = &[(
            b"CONNECT api:7 HTTP/1.1\r\nHost: api:7\r\nProxy-Authorization: Basic bWU6YUBi\r\n\r\n",
            b"HTTP/1.1 200 OK\r\n\r\n",
        )];

        let socks: Steps = &[(b"\x05\x01\0", b"\x05\0"), (b"\x05\x01\0\x03\x03api\0\x07", b"\x05\0\0\x01\0\0\0\0\0\0")];
        for (start, steps) in [("http://me:a%40b@", http), ("socks5://", socks)] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
            let proxy: Proxy = format!("{start}{}", listener.local_addr().expect("an address")).parse().expect("a URL");
            let served = std::thread::spawn(move || {
                let (mut stream, _) = listener.accept().expect("a client");
                stream.set_read_timeout(Some(std::time::Duration::from_secs(60))).expect("a time limit");
                for (expected, response) in steps {
                    let mut found = vec![0; expected.len()];
                    stream.read_exact(&mut found).expect("a request");
                    assert_eq!(found, *expected);
                    stream.write_all(response).expect("sent");
                }
            });
            proxy.connect(Uri::from_static("http://api:7")).await.expect(start);
            served.join().expect("the requests are right");
        }
    }
}
