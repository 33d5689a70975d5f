//! Fuzzes the parsers in the gateway (the built-in reverse proxy): hosts, rewrites, forwarded headers, cookies,
//! framing, the PROXY protocol and password hashes. The first input line is a URI, and the remaining lines are headers.
#![no_main]

// The parsers are private, and their crate would pull in hyper and rustls.
#[allow(dead_code)]
#[path = "../../nodeagent/gateway/src/message/mod.rs"]
mod message;

use http::{HeaderName, HeaderValue, Request, request::Parts};
use libfuzzer_sys::fuzz_target;
use message::{
    cookies, forwarded, framing::FramingHeaderScanner, hashes, hops, malformed, proxy_protocol, target::Target,
    variables::TemplateValues,
};
use minipod_routing::table::Range;

/// A letter stands for a header that the gateway reads, so that the fuzzer need not guess its name.
fn name(text: &[u8]) -> Option<HeaderName> {
    let name: &[u8] = match text {
        b"c" => b"cookie",
        b"f" => b"x-forwarded-for",
        b"h" => b"host",
        b"n" => b"connection",
        b"p" => b"x-forwarded-proto",
        b"u" => b"upgrade",
        other => other,
    };
    HeaderName::from_bytes(name).ok()
}

fn head_of(bytes: &[u8]) -> Option<Parts> {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let mut request = Request::get(lines.next()?);
    for line in lines.take(100) {
        let (before, after) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        request = request.header(name(before)?, HeaderValue::from_bytes(&after[1..]).ok()?);
    }
    Some(request.body(()).ok()?.into_parts().0)
}

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(
        bytes.chunks(3).fold(FramingHeaderScanner::default(), FramingHeaderScanner::after),
        FramingHeaderScanner::default().after(bytes)
    );
    hashes::credentials(bytes);
    // A higher bcrypt cost would only slow the fuzzer down.
    let text = String::from_utf8_lossy(bytes);
    for start in ["{SHA}", "$apr1$", "$2y$04$"].into_iter().filter(|_| bytes.starts_with(b"#")) {
        assert!(!hashes::verify(b"a password that no input has", &format!("{start}{}", &text[1..])));
    }

    assert!(malformed::outline(&text).iter().all(|part| !part.contains(' ')));
    let mut scan = malformed::RstStreamDetector::default();
    assert!(
        bytes.chunks(3).flat_map(|part| scan.streams(part)).eq(malformed::RstStreamDetector::default().streams(bytes))
    );
    for start in [&b"PROXY TCP"[..], b"\r\n\r\n\0\r\nQUIT\n"] {
        let bytes = [start, bytes].concat();
        if let header @ proxy_protocol::Header::Complete(length, _) = proxy_protocol::parse(&bytes) {
            assert_eq!(proxy_protocol::parse(&bytes[..length]), header);
            assert_eq!(proxy_protocol::parse(&bytes[..length - 1]), proxy_protocol::Header::Partial);
        }
    }

    let Some(mut head) = head_of(bytes) else { return };
    assert!(cookies::find(&head.headers, "a").is_none_or(|value| !value.contains(&b';')));
    cookies::sticky_token(&head.headers, "a");
    let Ok(target) = Target::of(&head) else { return };
    let peer = forwarded::ClientIdentity::direct([10, 0, 0, 1].into(), false);
    let uri = target.unusual().unwrap_or(target.path_and_query());
    let values =
        TemplateValues { target: &target, uri, sender: peer, method: &head.method, id: "", origin: "", user: "" };
    assert!(!values.expand("$request_uri").starts_with("//") && !values.url().contains('\\'));
    if let Ok(path) = target.rewritten(&format!("/public/{}", target.path().get(2..).unwrap_or_default())) {
        assert!(path.path().starts_with("/public/"));
    }

    hops::clean_request(&mut head);
    let peer_text = forwarded::address_text(peer.address);
    for trusted in [Vec::new(), vec![Range::try_from("10.0.0.0/8".to_owned()).expect("a range")]] {
        let mut headers = head.headers.clone();
        let sender = forwarded::replace(&mut headers, peer, &peer_text, target.authority(), &trusted);
        assert_eq!(headers.get_all("x-real-ip").iter().collect::<Vec<_>>(), [&sender.address.to_string()]);
        assert_eq!(headers.get_all("x-forwarded-for"), headers.get_all("x-real-ip"));
        assert!(!trusted.is_empty() || (sender == peer && headers["x-forwarded-for"] == "10.0.0.1"));
    }
});
