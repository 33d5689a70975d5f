//! Sets `X-Forwarded-*` and related headers, which tell a backend who sent a request.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Version, header::VIA};
use minipod_routing::table::Range;

use super::hops::{items, remove_where};

static FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
static ORIGINAL_FOR: HeaderName = HeaderName::from_static("x-original-forwarded-for");
static SCHEMES: [HeaderName; 2] = [HeaderName::from_static("x-forwarded-scheme"), HeaderName::from_static("x-scheme")];
/// The request id header.
pub static REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const HTTP: HeaderValue = HeaderValue::from_static(scheme(false));
const HTTPS: HeaderValue = HeaderValue::from_static(scheme(true));
/// The longest id that a client may choose.
const ID_BYTES: usize = 128;
/// How many headers the gateway (this proxy) adds to a typical request.
const ADDED_HEADERS: usize = 9;

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientIdentity {
    /// Its address.
    pub address: IpAddr,
    /// Whether it has used HTTPS.
    pub is_https: bool,
}

impl ClientIdentity {
    /// The direct peer of the connection.
    pub fn direct(address: IpAddr, is_https: bool) -> ClientIdentity {
        ClientIdentity { address, is_https }
    }
}

/// Whether one of the ranges contains the address.
pub fn is_in(ranges: &[Range], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.0.contains(&address))
}

/// `https` or `http`.
pub const fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

/// Formats an address as a header value.
pub fn address_text(address: IpAddr) -> HeaderValue {
    value(address.to_string().into_bytes())
}

/// The callers join only addresses and parts of valid values, so the result is valid.
fn value(bytes: Vec<u8>) -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from(bytes)).unwrap_or_else(|_| HeaderValue::from_static("unknown"))
}

/// Whether backends trust this header because a proxy sets it.
fn is_from_proxies(name: &str) -> bool {
    let starts = ["x-forwarded-", "x-original-forwarded-"];
    starts.iter().any(|start| name.starts_with(start))
        || matches!(name, "x-real-ip" | "x-scheme")
        || is_misleading(name)
}

/// Whether some backends prefer this header to the client address or path that the access rules checked. Tunnels and
/// CDNs pass it on from their clients.
fn is_misleading(name: &str) -> bool {
    matches!(name, "forwarded" | "x-original-url" | "x-rewrite-url")
}

/// Sets the headers for the backend, and returns the real sender. The request's own headers count only if `peer` is
/// trusted. `authority` must be a valid host with an optional port.
pub fn replace(
    headers: &mut HeaderMap,
    peer: ClientIdentity,
    peer_text: &HeaderValue,
    authority: &HeaderValue,
    trusted: &[Range],
) -> ClientIdentity {
    let is_trusted = is_in(trusted, peer.address);
    // CGI and its descendants map `X_Real_IP` and `X-Real-IP` to the same environment variable.
    let is_alias = |name: &str| name.starts_with('x') && name.contains('_') && is_from_proxies(&name.replace('_', "-"));
    remove_where(headers, |name| {
        is_alias(name) || if is_trusted { is_misleading(name) } else { is_from_proxies(name) }
    });
    let sender = if is_trusted { behind_proxies(headers, peer, trusted) } else { peer };

    headers.reserve(ADDED_HEADERS);
    if is_trusted {
        extend_list(headers, &FOR, peer_text.clone());
    }
    let real = if sender.address == peer.address { peer_text.clone() } else { address_text(sender.address) };
    // With one address, it does not matter from which end a backend reads the list.
    if let Some(chain) = headers.insert(&FOR, real.clone()) {
        headers.insert(&ORIGINAL_FOR, chain);
    }
    headers.insert(&REAL_IP, real);
    headers.entry(&HOST).or_insert_with(|| authority.clone());
    headers.entry(&PORT).or_insert_with(|| port(authority, sender.is_https));
    for name in SCHEMES.iter().chain([&PROTO]) {
        headers.insert(name, if sender.is_https { HTTPS } else { HTTP });
    }
    sender
}

/// The port in the client's URL. It may differ from the listener's, because another machine may forward one of its
/// ports here.
pub fn port(authority: &HeaderValue, is_https: bool) -> HeaderValue {
    let with_digit = Some(authority).filter(|it| it.as_bytes().last().is_some_and(u8::is_ascii_digit));
    match with_digit.and_then(|it| it.to_str().ok()?.rsplit_once(':')?.1.parse::<u16>().ok()) {
        Some(port) => port.into(),
        None if is_https => const { HeaderValue::from_static("443") },
        None => const { HeaderValue::from_static("80") },
    }
}

/// Adds the gateway to the `Via` header (RFC 9110, section 7.6.3).
pub fn add_via(headers: &mut HeaderMap, version: Version) {
    let own = match version {
        Version::HTTP_10 => const { HeaderValue::from_static("1.0 minipod") },
        Version::HTTP_2 => const { HeaderValue::from_static("2 minipod") },
        _ => const { HeaderValue::from_static("1.1 minipod") },
    };
    extend_list(headers, &VIA, own);
}

/// The request's own id if it is a short token, otherwise `random` in hexadecimal.
pub fn request_id(headers: &HeaderMap, random: u128) -> HeaderValue {
    let is_word = |id: &[u8]| (1..=ID_BYTES).contains(&id.len()) && id.iter().all(u8::is_ascii_graphic);
    headers.get(&REQUEST_ID).filter(|id| is_word(id.as_bytes())).cloned().unwrap_or_else(|| {
        let digits = |byte: u8| [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)]);
        value(random.to_ne_bytes().map(digits).as_flattened().to_vec())
    })
}

/// Appends an item to a list header, and merges the list into one line, because many backends read only the first.
fn extend_list(headers: &mut HeaderMap, name: &HeaderName, item: HeaderValue) {
    match headers.entry(name) {
        http::header::Entry::Vacant(entry) => drop(entry.insert(item)),
        http::header::Entry::Occupied(mut entry) => {
            let lines: Vec<&[u8]> = entry.iter().chain([&item]).map(HeaderValue::as_bytes).collect();
            let joined = value(lines.join(&b", "[..]));
            entry.insert(joined);
        }
    }
}

/// The rightmost address that is not a trusted proxy. The client can forge everything to the left of it.
fn behind_proxies(headers: &HeaderMap, peer: ClientIdentity, trusted: &[Range]) -> ClientIdentity {
    let mut address = peer.address;
    for earlier in items(headers, &FOR).rev().map_while(parse_address) {
        address = earlier;
        if !is_in(trusted, address) {
            break;
        }
    }
    let is_secure = |scheme: &[u8]| scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss");
    ClientIdentity { address, is_https: items(headers, &PROTO).next().map_or(peer.is_https, is_secure) }
}

fn parse_address(item: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(item).ok()?;
    let address = text.parse().or_else(|_| text.parse::<SocketAddr>().map(|with_port| with_port.ip()));
    address.ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sender_of(peer: &str, lines: &[&str]) -> (String, HeaderMap) {
        let trusted = [Range::try_from("10.0.0.0/8".to_owned()).expect("a range")];
        let mut headers = lines.iter().map(|line| (FOR.clone(), line.parse().expect("a value"))).collect();
        let peer = ClientIdentity::direct(peer.parse().expect("an address"), false);
        let host = HeaderValue::from_static("a.example:8080");
        let sender = replace(&mut headers, peer, &address_text(peer.address), &host, &trusted);
        (sender.address.to_string(), headers)
    }

    #[test]
    fn the_client_is_the_rightmost_untrusted_address() {
        for (peer, lines, want) in [
            ("192.0.2.1", &["192.0.2.9"][..], "192.0.2.1"),
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["192.0.2.8, 192.0.2.9", "10.0.0.2"], "192.0.2.9"),
            ("10.0.0.1", &["10.0.0.3,10.0.0.2"], "10.0.0.3"),
            ("10.0.0.1", &["192.0.2.9, unknown"], "10.0.0.1"),
            ("10.0.0.1", &["[2001:db8::1]:443, ::ffff:10.0.0.2"], "2001:db8::1"),
        ] {
            assert_eq!(sender_of(peer, lines).0, want, "{lines:?}");
        }

        let (_, headers) = sender_of("2001:db8::1", &[]);
        assert_eq!(headers[&FOR], "2001:db8::1");
        assert_eq!(headers[&PORT], "8080");
    }

    #[test]
    fn client_headers_cannot_spoof_the_client_address() {
        let pieces = [",", " ", "10.0.0.5", "192.0.2.7", "::1", "[", "]", ":80", "\"", "x", ";"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5_000 {
            let text: String = (0..random.usize(..8)).map(|_| pieces[random.usize(..pieces.len())]).collect();
            assert_eq!(sender_of("10.0.0.1", &[&format!("{text}, 192.0.2.9")]).1[&FOR], "192.0.2.9", "{text}");
            assert_eq!(sender_of("192.0.2.9", &[&text]).1[&FOR], "192.0.2.9", "{text}");
        }
    }
}
