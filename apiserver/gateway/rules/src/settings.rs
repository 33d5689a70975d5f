//! Reads the administrator's settings for the gateway (minipod's built-in ingress proxy) from the ConfigMap
//! [`minipod_routing::SETTINGS`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use minipod_routing::{
    publishing::PRIVATE_DOMAINS_SETTING,
    table::{LogFormat, Range},
};

use crate::text::{self, quoted};

/// A node cannot give itself a label in this domain or its subdomains.
pub const RESTRICTED_DOMAIN: &str = "node-restriction.kubernetes.io";
/// The keys that this module reads.
const KEYS: [&str; 9] = [
    "proxy-protocol",
    "access-log",
    "hsts",
    "login-servers",
    "host-network-backends",
    "trusted-proxies",
    "node-label",
    "outside-backends",
    "shared-gateways",
];
/// The certificate keys. The API server's certificate task reads all but the first.
const CERTIFICATE_KEYS: [&str; 12] = [
    "default-certificate",
    PRIVATE_DOMAINS_SETTING,
    "acme-directory",
    "acme-email",
    "acme-ca",
    "acme-challenge",
    "acme-profile",
    "acme-dns-server",
    "acme-dns-url",
    "acme-dns-domains",
    "acme-dns-alias",
    "acme-dns-wait",
];
/// The maximum number of items in `default-certificate`. Each host is compared with each of them.
const MAX_DEFAULT_CERTIFICATES: usize = 20;

/// The settings for routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The proxies whose `X-Forwarded-*` headers the gateway trusts.
    pub trusted_proxies: Vec<Range>,
    /// The senders whose connections begin with a PROXY protocol header.
    pub proxy_protocol: Vec<Range>,
    /// The format of the access log.
    pub access_log: Option<LogFormat>,
    /// The `Strict-Transport-Security` header for hosts that request HTTPS.
    pub hsts: Hsts,
    /// `NAMESPACE/NAME` of the Services that all namespaces may use as their external auth ("login") server.
    pub auth_servers: BTreeSet<String>,
    /// The namespaces whose backends may use `hostNetwork`.
    pub host_network_namespaces: String,
    /// The nodes that run a gateway.
    pub nodes: NodeChoice,
    /// Whether a backend may have an address outside of the cluster.
    pub allows_outside_backends: bool,
    /// `NAMESPACE/NAME` of the Gateways that share the nodes' ports 80 and 443 with the Ingresses.
    pub shared_gateways: BTreeSet<String>,
    /// The certificates that all namespaces share: `NAMESPACE/NAME` of a Secret, or a wildcard that the cluster
    /// manages.
    pub default_certificates: Vec<String>,
    /// The value of the setting `private-domains`.
    pub private_domains: String,
    /// Whether the built-in IngressClass has [`HSTS_BY_DEFAULT`]. The ConfigMap does not have this setting.
    pub has_hsts_default: bool,
    /// The virtual IPs on which the gateway must not serve. The ConfigMap does not have this setting.
    pub foreign_addresses: Vec<IpAddr>,
}

/// The annotation that the built-in IngressClass has only in a new cluster. Browsers remember HSTS for a year, so an
/// upgrade must not turn it on.
pub const HSTS_BY_DEFAULT: &str = "minipod.dev/hsts-by-default";

/// The setting `hsts`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Hsts {
    /// In a new cluster, the hosts with a certificate that browsers trust get the header.
    #[default]
    Unset,
    /// No host gets it.
    Off,
    /// The header's value, for any certificate.
    Always(String),
}

/// Whether a string is a valid HSTS header value (RFC 6797, section 6.1).
fn is_hsts(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut parts = text.split(';').map(|part| part.trim_matches(' '));
    let seconds = parts.next().and_then(|first| first.strip_prefix("max-age="));
    seconds.is_some_and(|it| it.parse::<u32>().is_ok())
        && text.len() < 100
        && parts.all(|part| matches!(part, "" | "includesubdomains" | "preload"))
}

/// The valid items of a list of `NAMESPACE/NAME`.
fn keys(list: &str, kind: &str, mut refuse: impl FnMut(&str)) -> BTreeSet<String> {
    let is_key = |item: &&str| item.split_once('/').is_some_and(|(a, b)| text::is_name(a) && text::is_name(b));
    if !text::items(list).all(|item| is_key(&item)) {
        refuse(&format!("NAMESPACE/NAME of each {kind}, with commas between them"));
    }
    text::items(list).filter(is_key).map(str::to_owned).collect()
}

/// The nodes that run a gateway, and so get the private keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum NodeChoice {
    /// All nodes.
    #[default]
    All,
    /// The nodes with a label.
    Labelled {
        /// The label's key.
        key: String,
        /// Its value; `None`: any.
        value: Option<String>,
    },
    /// No node, because the setting is invalid. A typo must not send the keys to all nodes.
    Invalid,
}

impl NodeChoice {
    fn read(text: &str) -> NodeChoice {
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
        let (domain, name) = key.split_once('/').unwrap_or_default();
        let is_restricted = domain.strip_suffix(RESTRICTED_DOMAIN).is_some_and(|it| it.is_empty() || it.ends_with('.'));
        let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if is_restricted && text::is_name(domain) && !name.is_empty() && is_word(name) && value.is_none_or(is_word) {
            NodeChoice::Labelled { key: key.to_owned(), value: value.map(str::to_owned) }
        } else {
            NodeChoice::Invalid
        }
    }

    /// Whether a node with these labels runs a gateway.
    #[must_use]
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        match self {
            NodeChoice::All => true,
            NodeChoice::Labelled { key, value } => {
                labels.get(key).is_some_and(|found| value.as_ref().is_none_or(|value| value == found))
            }
            NodeChoice::Invalid => false,
        }
    }
}

impl Settings {
    /// Reads the ConfigMap's data. Also returns one sentence for each invalid value and each unknown key.
    #[must_use]
    pub fn read(data: &BTreeMap<String, String>) -> (Settings, Vec<String>) {
        let mut settings = Settings::default();
        let mut problems = Vec::new();
        for (key, value) in data {
            let value = value.trim();
            let mut refuse = |wanted: &str| problems.push(format!("{key}: found {}: write {wanted}", quoted(value)));
            match key.as_str() {
                "trusted-proxies" => match text::ranges(value) {
                    Ok(ranges) => settings.trusted_proxies = ranges,
                    Err(wanted) => refuse(&format!("{wanted}. Until then the gateway trusts no proxy")),
                },
                "node-label" if !value.is_empty() => {
                    settings.nodes = NodeChoice::read(value);
                    if settings.nodes == NodeChoice::Invalid {
                        refuse(&format!(
                            "KEY or KEY=VALUE, with a key such as {RESTRICTED_DOMAIN}/gateway. Until then no node runs \
                             a gateway"
                        ));
                    }
                }
                PRIVATE_DOMAINS_SETTING => value.clone_into(&mut settings.private_domains),
                "outside-backends" if value == "allow" => settings.allows_outside_backends = true,
                "outside-backends" if !value.is_empty() => refuse("allow, or remove the key"),
                "shared-gateways" => settings.shared_gateways = keys(value, "Gateway", &mut refuse),
                "login-servers" => settings.auth_servers = keys(value, "Service", &mut refuse),
                "host-network-backends" if text::items(value).all(|item| item == "*" || text::is_name(item)) => {
                    value.clone_into(&mut settings.host_network_namespaces);
                }
                "host-network-backends" => refuse("namespaces with commas between them, or * for all"),
                "proxy-protocol" => match text::ranges(value) {
                    Ok(ranges) => settings.proxy_protocol = ranges,
                    Err(wanted) => refuse(&format!("{wanted}. Until then nobody may use the PROXY protocol")),
                },
                "access-log" => match value {
                    "json" => settings.access_log = Some(LogFormat::Json),
                    "combined" => settings.access_log = Some(LogFormat::Combined),
                    "" | "off" => {}
                    _ => refuse("json, combined or off"),
                },
                "hsts" if is_hsts(value) => settings.hsts = Hsts::Always(value.to_owned()),
                "hsts" if !value.is_empty() => {
                    settings.hsts = Hsts::Off;
                    if value != "off" {
                        refuse("off, or a value such as max-age=31536000; includeSubDomains");
                    }
                }
                "default-certificate" => {
                    let is_valid = |item: &&str| match item.split_once('/') {
                        Some((namespace, name)) => text::is_name(namespace) && text::is_name(name),
                        None => item.starts_with('*') && text::is_host(item),
                    };
                    let valid = text::items(value).filter(is_valid).take(MAX_DEFAULT_CERTIFICATES);
                    settings.default_certificates = valid.map(str::to_owned).collect();

                    if settings.default_certificates.len() < text::items(value).count() {
                        refuse(&format!(
                            "a wildcard such as *.example.org, or NAMESPACE/NAME of a Secret; at most \
                             {MAX_DEFAULT_CERTIFICATES}, with commas between them"
                        ));
                    }
                }
                known if KEYS.contains(&known) || CERTIFICATE_KEYS.contains(&known) => {}
                _ => {
                    let known = [&KEYS[..], &CERTIFICATE_KEYS[..]].concat().join(", ");
                    problems.push(format!("the gateway does not know the key {}: write one of {known}", quoted(key)));
                }
            }
        }

        (settings, problems)
    }
}
