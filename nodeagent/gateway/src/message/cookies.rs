//! Reads cookies, and writes the session affinity (sticky) cookie.

use http::{HeaderMap, HeaderValue, header};
use minipod_routing::route::StickyCookie;

/// The value of the first cookie with this name.
pub fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let lines = headers.get_all(header::COOKIE).into_iter();
    let mut pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

/// The token in a sticky cookie, which identifies an endpoint.
pub fn sticky_token(headers: &HeaderMap, name: &str) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(find(headers, name)?).ok()?, 16).ok()
}

/// The `Set-Cookie` value that pins a client to an endpoint.
pub fn sticky_cookie(sticky: &StickyCookie, token: u64, is_https: bool) -> Option<HeaderValue> {
    let path = if sticky.path.is_empty() { "/" } else { &sticky.path };
    let mut parts = vec![format!("{}={token:016x}", sticky.name), format!("Path={path}"), "HttpOnly".to_owned()];
    parts.extend(sticky.max_age_s.map(|seconds| format!("Max-Age={seconds}")));
    parts.extend(sticky.same_site.as_ref().map(|same_site| format!("SameSite={same_site}")));
    parts.extend(is_https.then(|| "Secure".to_owned()));

    // A semicolon in an option would add an attribute, such as `Domain`.
    if parts.iter().any(|part| part.contains(';')) {
        return None;
    }
    HeaderValue::try_from(parts.join("; ")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_is_found_among_others_by_its_whole_name() {
        let others = ["aroute=1", "route2=2", "x=route=3", "route", "", " ", "=", "y=\"ä\"", "Route=4"];
        let sticky = StickyCookie { name: "route".into(), ..StickyCookie::default() };
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..2_000 {
            let mut pairs: Vec<&str> = (0..random.usize(..5)).map(|_| others[random.usize(..others.len())]).collect();
            let token_in = |pairs: &[&str]| {
                let line = HeaderValue::from_bytes(pairs.join("; ").as_bytes()).expect("a value");
                sticky_token(&[(header::COOKIE, line)].into_iter().collect(), "route")
            };
            assert_eq!(token_in(&pairs), None, "{pairs:?}");

            let token = random.u64(..);
            let cookie = sticky_cookie(&sticky, token, false).expect("a cookie");
            let (pair, _) = cookie.to_str().expect("text").split_once(';').expect("attributes");
            pairs.insert(random.usize(..=pairs.len()), pair);
            assert_eq!(token_in(&pairs), Some(token), "{pairs:?}");
        }

        assert_eq!(sticky_cookie(&StickyCookie { path: "/; Domain=example".into(), ..sticky }, 1, false), None);
    }
}
