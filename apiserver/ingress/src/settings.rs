//! Reads the administrator's settings from the ConfigMap [`minipod_routing::SETTINGS`].

use std::collections::{BTreeMap, BTreeSet};

use minipod_routing::table::Range;

use crate::text::{self, quoted};

/// A node cannot give itself a label of this domain, or of a domain below it.
pub const RESTRICTED_DOMAIN: &str = "node-restriction.kubernetes.io";
/// The keys that this module reads.
const KEYS: [&str; 4] = ["trusted-proxies", "node-label", "outside-backends", "shared-gateways"];
/// The keys that the task for certificates reads.
const CERTIFICATE_KEYS: [&str; 5] = ["private-domains", "acme-directory", "acme-email", "acme-ca", "acme-challenge"];

/// The settings for routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// The senders whose headers `X-Forwarded-*` the gateway believes.
    pub trusted_proxies: Vec<Range>,
    /// The nodes that run a gateway.
    pub nodes: NodeChoice,
    /// Whether a backend may have an address outside of the cluster.
    pub allows_outside_backends: bool,
    /// `NAMESPACE/NAME` of the Gateways that share the nodes' ports 80 and 443 with the Ingresses.
    pub shared_gateways: BTreeSet<String>,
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
    /// No node, because the setting is invalid. A slip must not send the keys to all nodes.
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
                "outside-backends" if value == "allow" => settings.allows_outside_backends = true,
                "outside-backends" if !value.is_empty() => refuse("allow, or remove the key"),
                "shared-gateways" => {
                    let is_key =
                        |item: &&str| item.split_once('/').is_some_and(|(a, b)| text::is_name(a) && text::is_name(b));
                    settings.shared_gateways = text::items(value).filter(is_key).map(str::to_owned).collect();
                    if !text::items(value).all(|item| is_key(&item)) {
                        refuse("NAMESPACE/NAME of each Gateway, with commas between them");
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
