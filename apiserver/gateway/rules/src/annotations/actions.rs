//! Parses the ingress-nginx annotations for redirects, and for how requests are forwarded to a backend.

use minipod_routing::{
    path::normalise,
    route::{Canary, Forward, Protocol, RequestPart, StickyCookie},
};

use super::reader::{Parsed, Reader, boolean, checked, number};
use crate::text;

/// ingress-nginx's default session cookie name. Using the same name lets clients keep their cookies after a migration.
const COOKIE: &str = "INGRESSCOOKIE";
/// The maximum number of variables in `upstream-hash-by`.
const HASHED_PARTS: usize = 8;
const LONGEST_TIMEOUT_S: u64 = 365 * 24 * 3_600;

#[derive(Debug, Clone)]
pub(crate) struct Redirect {
    pub status: u16,
    pub location: String,
}

/// As in ingress-nginx, the temporary redirect wins.
pub(super) fn redirect(reader: &mut Reader) -> Option<Redirect> {
    let mut read = |name: &str, default: u16| {
        let status = reader.option(&format!("{name}-code"), redirect_status).unwrap_or(default);
        reader.essential(name, location).map(|location| Redirect { status, location })
    };
    let permanent = read("permanent-redirect", 301);
    let stated = read("temporal-redirect", 302).or(permanent);
    let has_url = reader.peek("rewrite-target").is_some_and(|target| target.starts_with("http"));
    stated.or(if has_url { reader.essential("rewrite-target", |url| rewrite_to_url(url, 302)) } else { None })
}

/// The redirect for a rewrite to a URL. nginx keeps the request's query, unless the target ends with `?`.
pub(super) fn rewrite_to_url(target: &str, status: u16) -> Parsed<Redirect> {
    let query = if target.contains('?') { "&$args" } else { "$is_args$args" };
    let url = target.strip_suffix('?').map_or_else(|| format!("{target}{query}"), str::to_owned);
    Ok(Redirect { status, location: location(&url)? })
}

pub(super) fn redirect_status(text: &str) -> Parsed<u16> {
    let status = text.parse().ok().filter(|status| matches!(status, 301..=303 | 307 | 308));
    status.ok_or_else(|| "301, 302, 303, 307 or 308".to_owned())
}

pub(super) fn location(text: &str) -> Parsed<String> {
    let has_start = ["https://", "http://", "$scheme://", "/"].iter().any(|start| text.starts_with(start));
    let wanted = format!("a URL or a path in ASCII, {}", text::known_variables());
    checked(text, has_start && text::is_url_text(text), &wanted)
}

pub(super) fn app_root(text: &str) -> Parsed<String> {
    let path = text::percent_encoded(text, b"");
    let is_path = path.starts_with('/') && !path.starts_with("//") && path != "/" && !path.contains('$');
    checked(&path, is_path && text::is_url_text(&path), "a path such as /app")
}

pub(super) fn protocol(text: &str) -> Parsed<Protocol> {
    match text.to_ascii_uppercase().as_str() {
        "HTTP" => Ok(Protocol::Http),
        "HTTPS" => Ok(Protocol::Https),
        "GRPC" => Ok(Protocol::H2c),
        "GRPCS" => Ok(Protocol::H2),
        _ => Err("HTTP, HTTPS, GRPC or GRPCS".to_owned()),
    }
}

pub(super) fn forward(reader: &mut Reader) -> Forward {
    let host = |text: &str| {
        checked(text, text::is_authority(&text::with_names(text, ["1"; 3])), "a host name, with or without a port")
    };
    Forward {
        rewrite: reader.essential("rewrite-target", rewrite_target),
        forwarded_prefix: reader.option("x-forwarded-prefix", rewrite_target),
        host: reader.essential("upstream-vhost", host),
        max_body_bytes: reader.option("proxy-body-size", size).filter(|bytes| *bytes > 0),
        connect_timeout_ms: reader.option("proxy-connect-timeout", timeout_ms),
        read_timeout_ms: reader.option("proxy-read-timeout", timeout_ms),
        send_timeout_ms: reader.option("proxy-send-timeout", timeout_ms),
        sticky: sticky(reader),
        hash_by: reader.option("upstream-hash-by", hashed_parts).unwrap_or_default(),
        ..Forward::default()
    }
}

pub(super) fn rewrite_target(text: &str) -> Parsed<String> {
    // The gateway (the built-in ingress proxy) merges this slash with one at the start of the capture group.
    let slash = if text.starts_with('$') { "/" } else { "" };
    let target = format!("{slash}{}", text::percent_encoded(text, b"\"<>`"));
    let has_only_groups = target.split('$').skip(1).all(|rest| rest.starts_with(|next| matches!(next, '1'..='9')));
    let is_path = normalise(&target).is_ok() && !target.contains('#') && text::is_header_value(&target);
    checked(
        &target,
        is_path && has_only_groups && !target.ends_with('?'),
        "a path that does not end with ?, with no other variables than $1 to $9",
    )
}

pub(super) fn size(text: &str) -> Parsed<u64> {
    let digits = text.trim_end_matches(|last: char| last.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "" => Some(1),
        "k" | "K" => Some(1 << 10),
        "m" | "M" => Some(1 << 20),
        "g" | "G" => Some(1 << 30),
        _ => None,
    };
    let bytes = unit.and_then(|unit| digits.parse::<u64>().ok()?.checked_mul(unit));
    bytes.ok_or_else(|| "a size such as 512k, 8m or 1g, or 0 for no limit".to_owned())
}

pub(super) fn timeout_ms(text: &str) -> Parsed<u64> {
    match text.strip_suffix('s').unwrap_or(text).parse() {
        Ok(seconds @ 1..=LONGEST_TIMEOUT_S) => Ok(seconds * 1_000),
        _ => Err(format!("a number of seconds from 1 to {LONGEST_TIMEOUT_S}")),
    }
}

fn token(text: &str) -> Parsed<String> {
    checked(text, text::is_token(text), "a name of letters, digits, dashes and underscores")
}

/// The literal text between the variables is the same for all requests, so it is not hashed.
fn hashed_parts(text: &str) -> Parsed<Vec<RequestPart>> {
    let part = |rest: &str| {
        let name = rest.trim_start_matches('{').split(|it: char| !it.is_ascii_alphanumeric() && it != '_').next()?;
        let variable = format!("${}", name.trim_start_matches("binary_"));
        match name.split_once('_').filter(|(_, name)| !name.is_empty()) {
            _ if text::has_known_variables(&variable) => Some(RequestPart::Variable(variable)),
            Some(("arg", name)) => Some(RequestPart::Parameter(name.to_owned())),
            Some(("http", name)) => Some(RequestPart::Header(name.replace('_', "-"))),
            Some(("cookie", name)) => Some(RequestPart::Cookie(name.to_owned())),
            _ => None,
        }
    };
    let parts: Option<Vec<RequestPart>> = text.split('$').skip(1).map(part).collect();
    parts.filter(|parts| (1..=HASHED_PARTS).contains(&parts.len())).ok_or_else(|| {
        format!("1 to {HASHED_PARTS} variables, such as $remote_addr, $uri, $arg_NAME, $http_NAME or $cookie_NAME")
    })
}

fn sticky(reader: &mut Reader) -> Option<StickyCookie> {
    let path = |text: &str| {
        let is_path = text.starts_with('/') && text::is_header_value(text) && !text.contains([';', ' ']);
        checked(text, is_path, "a path in ASCII without a semicolon")
    };

    let same_site = |text: &str| {
        let known = ["None", "Lax", "Strict"].into_iter().find(|known| known.eq_ignore_ascii_case(text));
        known.map(str::to_owned).ok_or_else(|| "None, Lax or Strict".to_owned())
    };

    let expires = reader.option("session-cookie-expires", number);
    let sticky = StickyCookie {
        name: reader.option("session-cookie-name", token).unwrap_or_else(|| COOKIE.to_owned()),
        path: reader.option("session-cookie-path", path).unwrap_or_default(),
        max_age_s: reader.option("session-cookie-max-age", number).or(expires).map(u64::from),
        same_site: reader.option("session-cookie-samesite", same_site),
    };
    reader.option("affinity", |text| checked(text, text == "cookie", "cookie")).map(|_| sticky)
}

pub(super) fn canary(reader: &mut Reader) -> Option<Canary> {
    let total = |text: &str| number(text).ok().filter(|total| *total > 0).ok_or_else(|| "a number above 0".to_owned());
    let total = reader.option("canary-weight-total", total).unwrap_or(100);
    let weight =
        |text: &str| number(text).ok().filter(|it| *it <= total).ok_or_else(|| format!("a number from 0 to {total}"));
    let value = |text: &str| checked(text, text::is_header_value(text), "a text in ASCII");
    let canary = Canary {
        header: reader.option("canary-by-header", token),
        header_value: reader.option("canary-by-header-value", value),
        cookie: reader.option("canary-by-cookie", token),
        weight: reader.option("canary-weight", weight).unwrap_or(0),
        total,
        ..Canary::default()
    };

    // An Ingress with an invalid value remains a canary, but receives no traffic. Otherwise it could receive all of it.
    let mut is_canary = false;
    reader.essential("canary", |text| {
        is_canary = boolean(text) != Ok(false);
        boolean(text)
    });
    is_canary.then_some(canary)
}
