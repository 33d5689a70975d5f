//! Classifies the Ingress annotations that the gateway (minipod's built-in ingress proxy) does not support, from
//! ingress-nginx and from other controllers. Ignoring an *access rule*, an annotation that restricts clients, would be
//! unsafe.

use crate::text;

/// The ingress-nginx annotation prefix.
pub(crate) const PREFIX: &str = "nginx.ingress.kubernetes.io/";
const TRAEFIK: &str = "traefik.ingress.kubernetes.io/";
const ALLOW_HTTP: &str = "kubernetes.io/ingress.allow-http";
/// The annotation domains of ingress controllers, including their subdomains.
const CONTROLLER_DOMAINS: [&str; 20] = [
    "ingress.kubernetes.io",
    "nginx.org",
    "nginx.com",
    "haproxy.org",
    "haproxy.com",
    "haproxy-ingress.github.io",
    "haproxy.router.openshift.io",
    "konghq.com",
    "apisix.apache.org",
    "projectcontour.io",
    "ingress.pomerium.io",
    "higress.io",
    "traefik.io",
    "traefik.containo.us",
    "ingress.cilium.io",
    "ingress.gcp.kubernetes.io",
    "networking.gke.io",
    "k8s.ngrok.com",
    "bunkerweb.io",
    "tailscale.com",
];
/// A controller's annotation with one of these words in its name may keep clients out. The names are compared without
/// their separators, so that a misspelled access rule counts too.
const ACCESS_RULE_WORDS: [&str; 22] = [
    "auth",
    "snippet",
    "satisfy",
    "sourcerange",
    "whitelist",
    "blacklist",
    "blocklist",
    "allowlist",
    "denylist",
    "allowed",
    "cidrs",
    "securitygroups",
    "middlewares",
    "plugin",
    "polic",
    "jwt",
    "waf",
    "modsecurity",
    "owasp",
    "passthrough",
    "tlsoptions",
    "verify",
];
/// These values turn an access rule off.
const OFF: [&str; 3] = ["", "false", "off"];
/// Like [`ACCESS_RULE_WORDS`], for controllers other than ingress-nginx.
const FOREIGN_ACCESS_RULE_WORDS: [&str; 10] =
    ["internal", "private", "limit", "deny", "block", "clientca", "entrypoints", "matcher", "httpallow", "listenports"];
/// The prefixes of the annotations that tune nginx itself. Requests and responses are the same without them.
const NEEDLESS: [&str; 20] = [
    "auth-always-set-cookie",
    "auth-cache-",
    "auth-keepalive",
    "client-body-buffer-size",
    "connection-proxy-header",
    "enable-access-log",
    "enable-rewrite-log",
    "http2-push-preload",
    "load-balance",
    "preserve-trailing-slash",
    "proxy-buffer",
    "proxy-busy-buffers-size",
    "proxy-http-version",
    "proxy-max-temp-file-size",
    "proxy-next-upstream",
    "proxy-request-buffering",
    "service-upstream",
    "session-cookie-hash",
    "ssl-prefer-server-ciphers",
    "websocket-services",
];
/// A word in the name of an annotation, and what to write instead. The first row that matches wins.
const ADVICE: [(&str, &str); 19] = [
    ("blockedbymigration", "its value says why the upgrade has added it. Check the rules, and then remove it"),
    ("authtls", "let the pod check client certificates, with ssl-passthrough, or use auth-url"),
    ("globalauth", "give this Ingress the annotation auth-url"),
    ("entrypoints", "name only web or websecure. An internal site needs an IngressClass with minipod.dev/addresses"),
    ("scheme", "use an IngressClass with the annotation minipod.dev/addresses"),
    ("middlewares", "write annotations of ingress-nginx instead, such as auth-url or allowlist-source-range"),
    ("certresolver", "an administrator can run: minictl gateway set acme-directory=URL"),
    ("priority", "the longer path always wins"),
    ("hsts", "write Strict-Transport-Security into minipod.dev/response-headers"),
    ("hashby", "nginx.ingress.kubernetes.io/upstream-hash-by chooses a single pod"),
    ("sticky", "write nginx.ingress.kubernetes.io/affinity: cookie"),
    ("defaultbackend", "write spec.defaultBackend for the paths without a rule"),
    ("httperrors", "clients get the error pages of the app"),
    ("proxyredirect", "tell the app its public URL"),
    ("proxycookie", "tell the app its public URL"),
    ("rewrite", "write nginx.ingress.kubernetes.io/rewrite-target"),
    ("backendprotocol", "write nginx.ingress.kubernetes.io/backend-protocol"),
    ("bodysize", "a body has no limit without nginx.ingress.kubernetes.io/proxy-body-size"),
    ("limit", "the gateway has limit-rps, limit-rpm and limit-connections"),
];

/// The effect of an annotation in its own controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It requests something that the gateway does anyway.
    Usual,
    /// It tunes the controller.
    Needless,
    /// It blocks unencrypted HTTP.
    HttpsOnly,
    /// It may restrict access to its Ingress.
    AccessRule,
    /// It may restrict access to all Ingresses on its hosts.
    HostAccessRule,
    Other,
}

pub(crate) fn is_in(annotation: &str, domains: &[&str]) -> bool {
    let domain = annotation.split_once('/').unwrap_or_default().0;
    domains.iter().any(|parent| domain.strip_suffix(parent).is_some_and(|it| it.is_empty() || it.ends_with('.')))
}

fn has_word(annotation: &str, words: &[&str]) -> bool {
    let name = annotation.split_once('/').unwrap_or_default().1;
    let letters: String = name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect();
    words.iter().any(|word| letters.contains(word))
}

pub(crate) fn is_of_controller(annotation: &str) -> bool {
    is_in(annotation, &CONTROLLER_DOMAINS) || annotation == ALLOW_HTTP
}

/// Whether an annotation has the name of an access rule, and a value that does not turn it off.
pub(crate) fn looks_like_access_rule(annotation: &str, value: &str) -> bool {
    has_word(annotation, &ACCESS_RULE_WORDS) && !OFF.contains(&value)
}

pub(crate) fn effect(annotation: &str, value: &str) -> Effect {
    let is_on = !OFF.contains(&value);
    let value = value.to_ascii_lowercase();
    let lists = |names: &[&str]| text::items(&value).any(|item| names.contains(&item));
    let name = annotation.split_once('/').unwrap_or_default().1;
    let is_foreign = !annotation.starts_with(PREFIX);

    match annotation.strip_prefix(TRAEFIK).unwrap_or(annotation) {
        "router.entrypoints" | "konghq.com/protocols" if lists(&["web", "http", "grpc"]) => Effect::Usual,
        "router.entrypoints" | "konghq.com/protocols" if lists(&["websecure", "https", "grpcs"]) => Effect::HttpsOnly,
        "router.tls" if is_on => Effect::HttpsOnly,
        ALLOW_HTTP if value == "false" => Effect::HttpsOnly,
        "router.tls" | ALLOW_HTTP => Effect::Usual,
        _ if NEEDLESS.iter().any(|start| name.starts_with(start)) => Effect::Needless,
        // Some charts use this name, which comes from another controller, for WebSockets. ingress-nginx ignores it.
        "nginx.ingress.kubernetes.io/server-snippets" => {
            if ["allow", "auth", "deny", "return"].iter().any(|word| value.contains(word)) {
                Effect::AccessRule
            } else {
                Effect::Needless
            }
        }
        _ if value.is_empty() || (!is_foreign && name == "proxy-ssl-verify" && !is_on) => Effect::Needless,
        _ if !is_on => Effect::Other,
        _ if has_word(annotation, &["authtls", "tlsoptions", "serversnippet"]) => Effect::HostAccessRule,
        _ if has_word(annotation, &ACCESS_RULE_WORDS) => Effect::AccessRule,
        _ if is_foreign && (has_word(annotation, &FOREIGN_ACCESS_RULE_WORDS) || value == "internal") => {
            Effect::AccessRule
        }
        _ if is_foreign && has_word(annotation, &["sslredirect", "redirecttohttps", "forcehttps", "httptohttps"]) => {
            Effect::HttpsOnly
        }
        _ => Effect::Other,
    }
}

pub(crate) fn advice(annotation: &str) -> Option<&'static str> {
    ADVICE.iter().find(|(word, _)| has_word(annotation, &[word])).map(|(_, advice)| *advice)
}
