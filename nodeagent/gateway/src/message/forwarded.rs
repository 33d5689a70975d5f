//! The headers that tell a backend who has sent a request.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, header::FORWARDED};
use minipod_routing::table::Range;

use super::hops::{items, remove_where};

static FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
static HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
static PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
static PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
static REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sender {
    /// Its address.
    pub address: IpAddr,
    /// Whether it has used HTTPS.
    pub is_https: bool,
}

impl Sender {
    /// The other end of the gateway's own connection.
    pub fn direct(address: IpAddr, is_https: bool) -> Sender {
        Sender { address, is_https }
    }
}

/// Whether one of the ranges has the address.
pub fn is_in(ranges: &[Range], address: IpAddr) -> bool {
    ranges.iter().any(|range| range.0.contains(&address))
}

/// `https` or `http`.
pub fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

/// An address as the value of a header.
pub fn address_text(address: IpAddr) -> HeaderValue {
    value(address.to_string().into_bytes())
}

/// The callers join only addresses and parts of valid values, so the result is valid.
fn value(bytes: Vec<u8>) -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from(bytes)).unwrap_or(HeaderValue::from_static("unknown"))
}

/// Whether backends believe this header because a proxy sets it. Some take the last two for the request's path.
fn is_from_proxies(name: &str) -> bool {
    name.starts_with("x-forwarded-") || matches!(name, "forwarded" | "x-real-ip" | "x-original-url" | "x-rewrite-url")
}

/// Sets the headers for the backend, and returns the real sender. The request's own headers count only if `peer` is
/// trusted. `authority` must be a valid host with an optional port.
pub fn replace(
    headers: &mut HeaderMap,
    peer: Sender,
    peer_text: &HeaderValue,
    authority: &HeaderValue,
    trusted: &[Range],
) -> Sender {
    let is_trusted = is_in(trusted, peer.address);
    // CGI and its heirs give `X_Real_IP` the same variable as `X-Real-IP`.
    let is_alias = |name: &str| name.starts_with('x') && name.contains('_') && is_from_proxies(&name.replace('_', "-"));
    remove_where(headers, |name| is_alias(name) || (!is_trusted && is_from_proxies(name)));
    let sender = if is_trusted { behind_proxies(headers, peer, trusted) } else { peer };

    let host = authority.to_str().unwrap_or_default();
    let mut element = String::with_capacity(80 + host.len());
    let address = peer_text.to_str().unwrap_or_default();
    let (open, close) = if peer.address.is_ipv6() { ("\"[", "]\"") } else { ("", "") };
    element.extend(["for=", open, address, close, ";host=\"", host, "\";proto=", scheme(peer.is_https)]);
    // The client's port may differ from the listener's, because a port of another machine can lead here.
    let port = match host.rsplit_once(':').map(|(_, port)| port.parse::<u16>()) {
        Some(Ok(port)) => port.into(),
        _ => HeaderValue::from_static(if sender.is_https { "443" } else { "80" }),
    };
    headers.reserve(7);
    extend_list(headers, &FORWARDED, value(element.into_bytes()));
    extend_list(headers, &FOR, peer_text.clone());
    headers.entry(&HOST).or_insert_with(|| authority.clone());
    headers.entry(&PORT).or_insert(port);
    headers.insert(&PROTO, HeaderValue::from_static(scheme(sender.is_https)));
    let real = if sender.address == peer.address { peer_text.clone() } else { address_text(sender.address) };
    headers.insert(&REAL_IP, real);
    sender
}

/// Adds an item to a list. The list gets one line, because many backends read only the first.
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

/// The rightmost address that is not a trusted proxy. The client itself can write all that is to the left of it.
fn behind_proxies(headers: &HeaderMap, peer: Sender, trusted: &[Range]) -> Sender {
    let mut address = peer.address;
    for earlier in items(headers, &FOR).rev().map_while(parse_address) {
        address = earlier;
        if !is_in(trusted, address) {
            break;
        }
    }
    let is_secure = |scheme: &[u8]| scheme.eq_ignore_ascii_case(b"https") || scheme.eq_ignore_ascii_case(b"wss");
    Sender { address, is_https: items(headers, &PROTO).next().map_or(peer.is_https, is_secure) }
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
        let peer = Sender::direct(peer.parse().expect("an address"), false);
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
        assert_eq!(headers[FORWARDED], r#"for="[2001:db8::1]";host="a.example:8080";proto=http"#);
        assert_eq!(headers[&PORT], "8080");
    }

    #[test]
    fn no_text_of_a_client_changes_its_address() {
        let pieces = [",", " ", "10.0.0.5", "192.0.2.7", "::1", "[", "]", ":80", "\"", "x", ";"];
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..5_000 {
            let text: String = (0..random.usize(..8)).map(|_| pieces[random.usize(..pieces.len())]).collect();
            assert_eq!(sender_of("10.0.0.1", &[&format!("{text}, 192.0.2.9")]).0, "192.0.2.9", "{text}");
            assert_eq!(sender_of("192.0.2.9", &[&text]).1[&FOR], "192.0.2.9", "{text}");
        }
    }
}
