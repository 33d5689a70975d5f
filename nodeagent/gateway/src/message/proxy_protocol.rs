//! Parses HAProxy's PROXY protocol header (versions 1 and 2), with which a load balancer reports the client's address.

use std::net::IpAddr;

const TEXT_START: &[u8] = b"PROXY ";
/// The longest line that the protocol allows.
const TEXT_BYTES: usize = 107;
const BINARY_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const BINARY_HEAD_BYTES: usize = 16;
/// The maximum header size, including the optional fields, which are skipped.
pub const MAX_BYTES: usize = 4_096;

/// The connection that the load balancer has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// The client's address.
    pub client: IpAddr,
    /// The port that the client connected to.
    pub port: u16,
}

/// The meaning of a connection's first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// They all belong to the header, and more must follow.
    Partial,
    /// They are not a valid header.
    Invalid,
    /// They begin with a header of this length. A health check's header has no client address.
    Complete(usize, Option<Origin>),
}

/// Reads the first bytes of a connection.
pub fn parse(bytes: &[u8]) -> Header {
    let may_begin_with = |start: &[u8]| bytes.iter().zip(start).all(|(found, wanted)| found == wanted);
    let header = match bytes {
        _ if may_begin_with(TEXT_START) => text(bytes),
        _ if may_begin_with(BINARY_START) => binary(bytes),
        _ => None,
    };
    header.unwrap_or(Header::Invalid)
}

fn text(bytes: &[u8]) -> Option<Header> {
    let Some(end) = bytes.iter().take(TEXT_BYTES).position(|byte| *byte == b'\n') else {
        return (bytes.len() < TEXT_BYTES).then_some(Header::Partial);
    };
    let words: Vec<&str> = str::from_utf8(&bytes[..end]).ok()?.strip_suffix('\r')?.split(' ').collect();
    let origin = match words[1..] {
        ["UNKNOWN", ..] => None,
        [family @ ("TCP4" | "TCP6"), client, server, client_port, server_port] => {
            let address = |text: &str| text.parse::<IpAddr>().ok().filter(|it| it.is_ipv4() == (family == "TCP4"));
            let port = |text: &str| text.parse::<u16>().ok().filter(|_| !text.starts_with('+'));
            address(server).and(port(client_port))?;
            Some(Origin { client: address(client)?.to_canonical(), port: port(server_port)? })
        }
        _ => return None,
    };
    Some(Header::Complete(end + 1, origin))
}

fn binary(bytes: &[u8]) -> Option<Header> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const UNSPECIFIED: u8 = 0;
    const TCP4: u8 = 0x11;
    const TCP6: u8 = 0x21;

    let Some(&[.., command, family, high, low]) = bytes.first_chunk::<BINARY_HEAD_BYTES>() else {
        return Some(Header::Partial);
    };
    let length =
        Some(BINARY_HEAD_BYTES + usize::from(u16::from_be_bytes([high, low]))).filter(|it| *it <= MAX_BYTES)?;
    let Some(fields) = bytes.get(BINARY_HEAD_BYTES..length) else { return Some(Header::Partial) };
    let origin = match (command, family) {
        (LOCAL, _) | (PROXY, UNSPECIFIED) => None,
        (PROXY, TCP4) => Some(binary_origin::<4>(fields)?),
        (PROXY, TCP6) => Some(binary_origin::<16>(fields)?),
        _ => return None,
    };
    Some(Header::Complete(length, origin))
}

/// The fields are two addresses of `N` bytes and two ports, with the client's first in each pair.
fn binary_origin<const N: usize>(fields: &[u8]) -> Option<Origin>
where
    IpAddr: From<[u8; N]>,
{
    let port = u16::from_be_bytes(*fields.get(2 * N + 2..)?.first_chunk()?);
    Some(Origin { client: IpAddr::from(*fields.first_chunk::<N>()?).to_canonical(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> [(Vec<u8>, Option<&'static str>); 6] {
        let binary = |kind: [u8; 2], fields: &[u8]| [BINARY_START, &kind, &[0, fields.len() as u8], fields].concat();
        [
            (b"PROXY TCP4 192.0.2.9 192.0.2.1 5000 443\r\n".into(), Some("192.0.2.9")),
            (b"PROXY TCP6 ::ffff:192.0.2.9 ::1 5000 443\r\n".into(), Some("192.0.2.9")),
            (b"PROXY UNKNOWN\r\n".into(), None),
            (binary([0x21, 0x11], &[192, 0, 2, 9, 192, 0, 2, 1, 9, 9, 1, 187, 4, 0, 1, 0]), Some("192.0.2.9")),
            (binary([0x21, 0x21], &[&[0; 15][..], &[9; 19], &[1, 187]].concat()), Some("::9")),
            (binary([0x20, 0x11], &[1; 12]), None),
        ]
    }

    #[test]
    fn a_proxy_header_yields_the_client_address_and_its_length() {
        for (header, client) in valid() {
            let origin = client.map(|client| Origin { client: client.parse().expect("an address"), port: 443 });
            assert_eq!(parse(&[&header[..], b"GET /\r\n"].concat()), Header::Complete(header.len(), origin));
        }

        for invalid in [
            &b"GET /"[..],
            b"PROXY TCP4 ::1 ::1 1 1\r\n",
            b"PROXY TCP4 192.0.2.9 192.0.2.1 1 65536\r\n",
            b"PROXY UNKNOWN\n",
            &[TEXT_START, &[b' '; TEXT_BYTES]].concat(),
            &[BINARY_START, &[0x21, 0x11, 0, 1, 0]].concat(),
            &[BINARY_START, &[0x21, 0x11, 255, 255]].concat(),
        ] {
            assert_eq!(parse(invalid), Header::Invalid, "{invalid:?}");
        }
    }

    #[test]
    fn later_bytes_never_change_a_verdict() {
        let mut random = fastrand::Rng::with_seed(1);
        for (mut bytes, _) in valid().into_iter().cycle().take(3_000) {
            let at = random.usize(..bytes.len());
            bytes[at] = random.u8(..);
            let first = (0..=bytes.len()).map(|end| (end, parse(&bytes[..end]))).find(|it| it.1 != Header::Partial);
            let Some((end, verdict)) = first else { continue };
            assert_eq!(parse(&bytes), verdict, "{bytes:?}");
            assert!(!matches!(verdict, Header::Complete(length, _) if length != end), "{bytes:?}");
        }
    }
}
