//! Handles annotations that an earlier minipod version stored without effect. An upgrade must not expose or block a
//! site, so they take effect only after a client writes the Ingress again, which adds the `minipod.dev/enforced`
//! annotation.

use super::unknown::{self, Effect, PREFIX};
use crate::note::{AWAITS_WRITE, Note, Stage};

/// The annotation with an Ingress's response headers, one per line.
pub(super) const RESPONSE_HEADERS: &str = "minipod.dev/response-headers";
/// The prefixes of the annotation names that an earlier version did not know.
const NAMES: [&str; 17] = [
    "auth-always-set-cookie",
    "auth-cache-",
    "auth-keepalive",
    "auth-method",
    "auth-proxy-set-headers",
    "auth-request-redirect",
    "auth-signin-redirect-param",
    "auth-snippet",
    "configuration-snippet",
    "custom-headers",
    "from-to-www-redirect",
    "limit-connections",
    "server-alias",
    "server-snippet",
    "ssl-passthrough",
    "upstream-hash-by",
    "x-forwarded-prefix",
];
const EARLIER_VARIABLES: [&str; 5] = ["escaped_request_uri", "request_uri", "http_host", "scheme", "host"];

/// Whether an older gateway (ingress proxy) would treat one of the string's variables as literal text.
pub(super) fn has_variable(text: &str) -> bool {
    text.split('$').skip(1).any(|rest| !EARLIER_VARIABLES.iter().any(|name| rest.starts_with(name)))
}

/// The note (diagnostic) for an annotation whose meaning changes with the next write. It is fatal if the earlier
/// version refused to serve the Ingress.
pub(super) fn note(annotation: &str, value: &str) -> Option<Note> {
    let was_refused = unknown::was_refused(annotation, value);
    let is_fatal = match annotation.strip_prefix(PREFIX) {
        Some("satisfy") if value == "any" => true,
        Some("rewrite-target") if value.contains('?') || value.starts_with("http") => true,
        Some("upstream-vhost") if value.contains('$') => true,
        Some("auth-url" | "auth-signin" | "permanent-redirect" | "temporal-redirect") if has_variable(value) => true,
        Some(name) if NAMES.iter().any(|start| name.starts_with(start)) => was_refused,
        None if annotation == RESPONSE_HEADERS => false,
        None if unknown::is_of_controller(annotation) => match unknown::effect(annotation, value) {
            Effect::AccessRule | Effect::HostAccessRule if was_refused => return None,
            Effect::Usual | Effect::Needless | Effect::Other if !was_refused => return None,
            _ => was_refused,
        },
        _ => return None,
    };
    Some(awaits_write(&format!("the annotation {}", crate::text::quoted(annotation)), is_fatal))
}

/// The note for a part of a legacy Ingress that has no effect until the next write.
pub(crate) fn awaits_write(part: &str, is_fatal: bool) -> Note {
    let effect = if is_fatal { "answers 503" } else { "ignores it" };
    let message = format!(
        "an earlier version has stored {part} without effect, so the gateway {effect} until you write the Ingress again"
    );
    Note { is_fatal, ..Note::warning(Stage::Route, AWAITS_WRITE, message) }
}
