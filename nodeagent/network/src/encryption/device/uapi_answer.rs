//! Parses a response from the UAPI (configuration) socket of `wireguard-go`: lines of `name=value`, of which the last
//! is `errno` (<https://www.wireguard.com/xplatform/>). The fuzz target `uapi_answer` includes this file, so it uses
//! nothing from this crate.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

/// The state of a device. The response to a change is empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UapiResponse {
    pub has_key: bool,
    /// 0 if the device has no socket.
    pub port: u16,
    pub peers: Vec<UapiPeer>,
}

/// A peer in a response.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UapiPeer {
    pub key: [u8; 32],
    pub endpoint: Option<SocketAddr>,
    /// The allowed IPv4 ranges, each with its prefix length.
    pub allowed: Vec<(Ipv4Addr, u8)>,
    pub keepalive_s: u16,
    pub rx_bytes: u64,
    pub tx_bytes: u64,
}

/// Skips unknown names, which later versions may add.
///
/// # Errors
/// The response's `errno`, or that the response is malformed or incomplete. An error never quotes the response, because
/// the response has the private key.
pub fn parse_response(text: &str) -> io::Result<UapiResponse> {
    let mut response = UapiResponse::default();
    // A last line without a newline may be truncated.
    for (index, line) in text.split_inclusive('\n').map_while(|line| line.strip_suffix('\n')).enumerate() {
        let malformed = || io::Error::other(format!("line {} of the response of wireguard-go is malformed", index + 1));
        match line.split_once('=').ok_or_else(malformed)? {
            ("errno", "0") => return Ok(response),
            ("errno", code) => {
                let errno = code.trim_start_matches('-').parse().map_err(|_| malformed())?;
                return Err(io::Error::from_raw_os_error(errno));
            }
            (name, value) => read_field(&mut response, name, value).ok_or_else(malformed)?,
        }
    }

    Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the response of wireguard-go is incomplete"))
}

fn read_field(response: &mut UapiResponse, name: &str, value: &str) -> Option<()> {
    let peer = response.peers.last_mut();
    match name {
        "private_key" => response.has_key = true,
        "listen_port" => response.port = value.parse().ok()?,
        "public_key" => {
            response.peers.push(UapiPeer { key: hex::FromHex::from_hex(value).ok()?, ..UapiPeer::default() });
        }
        // A peer may send from a link-local address, such as `[fe80::1%eth0]:7657`. That must not hide the other peers.
        "endpoint" => peer?.endpoint = value.parse().ok(),
        "allowed_ip" if !value.contains(':') => {
            let (base, prefix) = value.split_once('/')?;
            peer?.allowed.push((base.parse().ok()?, prefix.parse().ok().filter(|bits| *bits <= 32)?));
        }
        "persistent_keepalive_interval" => peer?.keepalive_s = value.parse().ok()?,
        "rx_bytes" => peer?.rx_bytes = value.parse().ok()?,
        "tx_bytes" => peer?.tx_bytes = value.parse().ok()?,
        _ => {}
    }

    Some(())
}
