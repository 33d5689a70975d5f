//! Parses the CORS annotations. The defaults are those of ingress-nginx.

use minipod_routing::route::Cors;

use super::reader::{Parsed, Reader, boolean, checked, number};
use crate::text::{self, quoted};

const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const HEADERS: &str = "DNT, Keep-Alive, User-Agent, X-Requested-With, If-Modified-Since, Cache-Control, Content-Type, \
                       Range, Authorization";
const MAX_AGE_S: u32 = 1_728_000;

pub(super) fn read(reader: &mut Reader) -> Option<Cors> {
    // An invalid list must not allow all origins, so it does not fall back to the default.
    let has_origins = reader.has("cors-allow-origin");
    let origins = reader.option("cors-allow-origin", origins).or_else(|| (!has_origins).then(|| vec!["*".to_owned()]));
    let origins = origins.unwrap_or_default();
    let has_credentials = reader.has("cors-allow-credentials");
    let wants_credentials = reader.option("cors-allow-credentials", boolean).unwrap_or(!has_credentials);
    let cors = Cors {
        echoes_wildcards: false,
        methods: reader.option("cors-allow-methods", names).unwrap_or_else(|| METHODS.to_owned()),
        headers: reader.option("cors-allow-headers", names).unwrap_or_else(|| HEADERS.to_owned()),
        exposed_headers: reader.option("cors-expose-headers", names).unwrap_or_default(),
        // Browsers refuse credentials together with the origin `*`.
        allows_credentials: wants_credentials && !origins.iter().any(|origin| origin == "*"),
        max_age_s: reader.option("cors-max-age", number).unwrap_or(MAX_AGE_S).into(),
        origins,
    };
    reader.option("enable-cors", boolean).unwrap_or(false).then_some(cors)
}

fn origins(list: &str) -> Parsed<Vec<String>> {
    let origin = |item: &str| {
        let origin = item.strip_suffix('/').unwrap_or(item).to_ascii_lowercase();
        let is_origin = origin.split_once("://").is_some_and(|(scheme, authority)| {
            text::is_name(scheme) && text::is_authority(authority.strip_prefix("*.").unwrap_or(authority))
        });
        let wanted = format!("*, or an origin such as https://shop.example.org instead of {}", quoted(item));
        checked(&origin, is_origin || origin == "*", &wanted)
    };
    text::items(list).map(origin).collect()
}

fn names(list: &str) -> Parsed<String> {
    let joined = text::items(list).collect::<Vec<_>>().join(", ");
    let is_valid = text::items(list).all(text::is_token) && text::is_header_value(&joined);
    checked(&joined, is_valid, "names with commas between them, in at most 4096 bytes")
}
