//! Parses ingress-nginx annotations, which the gateway (minipod's built-in ingress proxy) supports.
//! `docs/reference/ingress-annotations.md` lists them.
//!
//! | file | what it handles |
//! |---|---|
//! | `reader.rs` | hands out the annotations, and reports invalid and unknown ones |
//! | `access_rules.rs` | access rules (`guards`): source ranges, rate limits and authentication |
//! | `actions.rs` | redirects, and forwarding to a backend |
//! | `cors.rs` | CORS headers |
//! | `headers.rs` | the names and values of other headers |
//! | `directives.rs`, `snippets.rs` | the syntax and semantics of snippets |
//! | `unknown.rs` | unsupported annotations, including those of other controllers |

mod access_rules;
mod actions;
mod cors;
mod directives;
pub(crate) mod headers;
mod reader;
mod snippets;
pub(crate) mod unknown;

use std::collections::BTreeMap;

pub(crate) use access_rules::{AccessRuleOptions, AuthServer};
pub(crate) use actions::Redirect;
use minipod_routing::route::{Canary, Cors, Forward, HeaderEdit, Headers, Protocol};
use reader::{Parsed, Reader, boolean};
pub(crate) use reader::{REFUSED, is_for_routes};
pub(crate) use snippets::SnippetAction;
use snippets::SnippetContext;

use crate::{note::Note, paths::Path, text};

/// The annotation with an Ingress's response headers, one per line.
pub(crate) const RESPONSE_HEADERS: &str = "minipod.dev/response-headers";
/// The maximum number of names in `server-alias`.
const ALIASES: usize = 100;

/// The parsed annotations of an Ingress.
#[derive(Debug)]
pub(crate) struct Options {
    /// Whether the Ingress is not safe to serve.
    pub is_refused: bool,
    /// Whether the other Ingresses on its hosts are unsafe to serve too.
    pub closes_hosts: bool,
    uses_regex: bool,
    /// Whether the backend of the path `/` terminates TLS (passthrough).
    pub passes_tls: bool,
    /// Additional names for its first host.
    pub aliases: Vec<String>,
    /// Whether each host also has the name with or without `www.`, which redirects to it.
    pub redirects_www: bool,
    pub headers: Headers,
    /// `NAMESPACE/NAME` of a ConfigMap with more response headers.
    pub header_map: Option<String>,
    /// The header changes for all routes on its hosts.
    pub host_headers: Headers,
    /// The locations and rewrites of its snippets.
    pub snippet_rules: Vec<(Path, SnippetAction)>,
    /// Whether the hosts of `spec.tls` redirect to HTTPS.
    pub redirects_tls_hosts: bool,
    /// Whether all hosts redirect to HTTPS.
    pub redirects_all_hosts: bool,
    pub guards: AccessRuleOptions,
    pub cors: Option<Cors>,
    pub redirect: Option<Redirect>,
    /// The target of the redirect for the path `/`.
    pub app_root: Option<String>,
    /// `None`: the Service's port decides.
    pub protocol: Option<Protocol>,
    /// The forwarding options, without the backend, protocol and canary. The cookie path may be empty.
    pub forward: Forward,
    /// Set if the Ingress is a canary. Its source and backend are filled in later.
    pub canary: Option<Canary>,
}

impl Options {
    pub(crate) fn read(namespace: &str, annotations: &BTreeMap<String, String>) -> (Options, Vec<Note>) {
        let mut reader = Reader::new(annotations);
        let redirect = actions::redirect(&mut reader);
        let mut forward = actions::forward(&mut reader);
        let of_host = reader.snippet("server-snippet", |text| snippets::read(text, SnippetContext::Server));
        let mut own = reader.snippet("configuration-snippet", |text| snippets::read(text, SnippetContext::Location));

        for limits in [&own.limits, &of_host.limits] {
            forward.max_body_bytes = forward.max_body_bytes.or(limits.max_body_bytes);
            forward.connect_timeout_ms = forward.connect_timeout_ms.or(limits.connect_timeout_ms);
            forward.read_timeout_ms = forward.read_timeout_ms.or(limits.read_timeout_ms);
            forward.send_timeout_ms = forward.send_timeout_ms.or(limits.send_timeout_ms);
        }

        own.headers.answer.extend(reader.option(RESPONSE_HEADERS, headers::lines).into_iter().flatten());
        let mut guards = access_rules::read(&mut reader, namespace);
        match &mut guards.external {
            Some(external) => {
                let names = &mut external.auth_request.response_headers;
                names.retain(|name| own.auth_headers.iter().all(|(own, _)| own != name));
                names.extend(own.auth_headers.iter().map(|(name, source)| format!("{name}={source}")));
            }
            // The app trusts these headers, so no client may send them.
            None => own.headers.request.extend(own.auth_headers.into_iter().map(|it| HeaderEdit::Remove(it.0))),
        }

        let has_passthrough = reader.peek("ssl-passthrough").is_some_and(|it| !matches!(it, "" | "off"));
        let mut options = Options {
            is_refused: false,
            closes_hosts: false,
            uses_regex: reader.essential("use-regex", boolean).unwrap_or(false),
            passes_tls: has_passthrough && reader.essential("ssl-passthrough", boolean).unwrap_or(true),
            aliases: reader.option("server-alias", aliases).unwrap_or_default(),
            redirects_www: reader.option("from-to-www-redirect", boolean).unwrap_or(false),
            headers: own.headers,
            header_map: reader.essential("custom-headers", |name| headers::config_map(name, namespace)),
            host_headers: of_host.headers,
            snippet_rules: [of_host.rules, own.rules].concat(),
            redirects_tls_hosts: reader.option("ssl-redirect", boolean).unwrap_or(true),
            redirects_all_hosts: reader.essential("force-ssl-redirect", boolean).unwrap_or(false),
            guards,
            cors: cors::read(&mut reader),
            redirect,
            app_root: reader.option("app-root", actions::app_root),
            protocol: reader.essential("backend-protocol", actions::protocol),
            forward,
            canary: actions::canary(&mut reader),
        };

        let found = reader.finish();
        options.is_refused = found.notes.iter().any(|note| note.is_fatal);
        options.closes_hosts = found.closes_hosts || (options.is_refused && options.passes_tls);
        options.redirects_all_hosts |= found.is_https_only;
        (options, found.notes)
    }

    /// The new path for a rule. ingress-nginx skips a rewrite whose target equals the rule's path.
    pub(crate) fn rewrite_of(&self, path: &str) -> Option<&String> {
        self.forward.rewrite.as_ref().filter(|target| **target != text::percent_encoded(path, b"\"<>`"))
    }

    /// Whether ingress-nginx reads this path as a regular expression, and with it all paths of its host.
    pub(crate) fn treats_path_as_regex(&self, path: &str) -> bool {
        self.uses_regex || self.rewrite_of(path).is_some()
    }

    /// Whether this Ingress has an access rule, and `other` may let more clients in.
    pub(crate) fn is_stricter_than(&self, other: &Options) -> bool {
        self.is_guarded() && !other.is_refused && (self.is_refused || self.guards != other.guards)
    }

    /// Whether the Ingress's owner intends to restrict access.
    pub(crate) fn is_guarded(&self) -> bool {
        self.is_refused || self.guards != AccessRuleOptions::default()
    }

    /// Whether an anonymous client from any address passes the access rules, if there are any.
    pub(crate) fn admits_anonymous(&self) -> bool {
        let AccessRuleOptions { plain, basic, external } = &self.guards;
        !self.is_refused
            && plain.allowed.is_empty()
            && plain.addresses.is_none()
            && basic.is_none()
            && external.is_none()
    }

    /// The approximate size of the options in each route, excluding basic auth passwords.
    pub(crate) fn route_bytes(&self) -> usize {
        let external = self.guards.external.as_ref().map(|external| &external.auth_request);
        let realm = self.guards.basic.as_ref().map(|basic| &basic.realm);
        let location = self.redirect.as_ref().map(|redirect| &redirect.location);
        let guards = (&self.guards.plain, external, realm);
        let parts = (guards, &self.cors, location, &self.app_root, &self.forward, &self.canary);
        text::json_bytes(&parts) + header_bytes(&self.headers)
    }
}

/// The approximate size of header changes in a route.
pub(crate) fn header_bytes(headers: &Headers) -> usize {
    let longest = "a".repeat(63);
    let json = headers.request.iter().chain(&headers.answer).filter_map(|edit| serde_json::to_string(edit).ok());
    json.map(|json| text::with_names(&json, [&longest; 3]).len()).sum()
}

fn aliases(list: &str) -> Parsed<Vec<String>> {
    let names: Vec<String> = text::items(list).flat_map(str::split_whitespace).map(str::to_ascii_lowercase).collect();
    let is_valid = names.len() <= ALIASES && names.iter().all(|name| text::is_host(name));
    if is_valid { Ok(names) } else { Err(format!("at most {ALIASES} host names with commas between them")) }
}
