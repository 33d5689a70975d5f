//! The administrator's settings of the gateway: their keys, their meanings and the form of their values.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;

use minipod_proto::names;
use minipod_routing::table::Range;
use tonic::codegen::http::Uri;

use crate::error::CliError;
use crate::sites;
use crate::view::table::Table;

/// Maximum size of a value from a file, in bytes. A ConfigMap holds 1 MiB.
const FILE_BYTES: u64 = 512 << 10;
/// A node cannot give itself a label of this domain, and so cannot ask for the private keys of all hosts.
const LABEL_DOMAIN: &str = "node-restriction.kubernetes.io";

struct Setting {
    key: &'static str,
    meaning: &'static str,
    /// The right form of a value, for an error.
    form: &'static str,
    is_valid: fn(&str) -> bool,
}

const ALL: [Setting; 9] = [
    Setting {
        key: "trusted-proxies",
        meaning: "the senders whose headers X-Forwarded-* count",
        form: "addresses or ranges with commas between them, such as 192.0.2.0/24,198.51.100.7",
        is_valid: |value| value.split(',').all(|range| Range::try_from(range.trim().to_owned()).is_ok()),
    },
    Setting {
        key: "node-label",
        meaning: "only nodes with this label run a gateway",
        form: "KEY or KEY=VALUE, with a key such as node-restriction.kubernetes.io/gateway",
        is_valid: is_node_label,
    },
    Setting {
        key: "outside-backends",
        meaning: "allow: endpoints may lie outside of the pods' range",
        form: "allow; outside-backends- removes the setting",
        is_valid: |value| value == "allow",
    },
    Setting {
        key: "shared-gateways",
        meaning: "the Gateways that share the nodes' ports 80 and 443",
        form: "NAMESPACE/NAME of each Gateway with commas between them, such as default/main",
        is_valid: |value| value.split(',').all(|key| is_key(key.trim())),
    },
    Setting {
        key: "private-domains",
        meaning: "more domains for which the cluster's CA signs",
        form: "domains in lower case with commas between them, such as corp.example,lab.example",
        is_valid: |value| value.split(',').all(|domain| !domain.contains('*') && sites::host(domain.trim()).is_ok()),
    },
    Setting {
        key: "acme-directory",
        meaning: "the URL of the ACME CA for public names",
        form: "a URL that begins with https://",
        is_valid: |value| value.parse::<Uri>().is_ok_and(|uri| uri.scheme_str() == Some("https")),
    },
    Setting {
        key: "acme-email",
        meaning: "the contact of the ACME account",
        form: "one address such as admin@example.org",
        is_valid: is_email,
    },
    Setting {
        key: "acme-ca",
        meaning: "the CA that signs the HTTPS of a private directory",
        form: "certificates as PEM, without a private key; acme-ca=@FILE reads them from a file",
        is_valid: |value| value.contains("-----BEGIN CERTIFICATE-----") && !value.contains("PRIVATE KEY"),
    },
    Setting {
        key: "acme-challenge",
        meaning: "how the ACME CA checks a name",
        form: "http-01 or tls-alpn-01",
        is_valid: |value| matches!(value, "http-01" | "tls-alpn-01"),
    },
];

fn is_node_label(text: &str) -> bool {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    let above = key.split_once('/').and_then(|(domain, _)| domain.strip_suffix(LABEL_DOMAIN));
    let is_restricted = above.is_some_and(|above| above.is_empty() || above.ends_with('.'));
    is_restricted && names::qualified_name(key).is_ok() && names::label_value(value).is_ok()
}

fn is_key(text: &str) -> bool {
    text.split_once('/')
        .is_some_and(|(namespace, name)| [namespace, name].iter().all(|it| names::dns_subdomain(it).is_ok()))
}

fn is_email(text: &str) -> bool {
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(|it| it.is_ascii_graphic() && !b",:".contains(&it));
    let is_domain = |domain: &str| names::dns_subdomain(&domain.to_ascii_lowercase()).is_ok();
    text.split_once('@').is_some_and(|(name, domain)| is_name(name) && is_domain(domain))
}

/// A new value for a key of a ConfigMap. `None` removes the key.
#[derive(Debug)]
pub struct Change {
    pub key: String,
    pub value: Option<String>,
}

impl Change {
    /// Parses `KEY=VALUE`, `KEY=@FILE` or `KEY-`.
    pub fn parse(word: &str) -> Result<Change, CliError> {
        let Some((key, given)) = word.split_once('=') else {
            // An unknown key may be removed, because somebody may have written it by hand.
            let key = word.strip_suffix('-').filter(|key| names::config_key(key).is_ok());
            let change = key.map(|key| Change { key: key.to_owned(), value: None });
            return change.ok_or_else(|| CliError::usage(format!("{word:?} has no value"), "want KEY=VALUE or KEY-"));
        };
        let Some(setting) = ALL.iter().find(|setting| setting.key == key) else {
            let hint = format!("want one of: {}", ALL.map(|setting| setting.key).join(", "));
            return Err(CliError::usage(format!("the gateway has no setting {key:?}"), hint));
        };
        let value = match given.strip_prefix('@') {
            Some(path) => read_file(path)?,
            None => given.to_owned(),
        };
        if !(setting.is_valid)(&value) {
            let shown: String = given.chars().take_while(|letter| *letter != '\n').take(200).collect();
            return Err(CliError::usage(format!("{key} cannot be {shown:?}"), format!("want {}", setting.form)));
        }
        Ok(Change { key: key.to_owned(), value: Some(value) })
    }
}

fn read_file(path: &str) -> Result<String, CliError> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES + 1).read_to_string(&mut text));
    if read.map_err(CliError::file("read", path))? as u64 > FILE_BYTES {
        return Err(CliError::usage(format!("{path} is too large"), format!("want at most {FILE_BYTES} bytes")));
    }
    Ok(text.trim().to_owned())
}

/// All settings with their values in `stored`, and then the keys that are no settings.
pub fn table(stored: &BTreeMap<String, String>) -> Table {
    let shown = |value: &String| match value.lines().count() {
        lines @ 2.. => format!("<{lines} lines>"),
        _ => value.clone(),
    };
    let mut table = Table::new(&["KEY", "VALUE", "MEANING"]);
    for Setting { key, meaning, form, is_valid } in ALL {
        let (value, meaning) = match stored.get(key) {
            None => ("<none>".to_owned(), meaning.to_owned()),
            Some(value) if is_valid(value.trim()) => (shown(value), meaning.to_owned()),
            Some(value) => (shown(value), format!("INVALID: want {form}")),
        };
        table.row([key.to_owned(), value, meaning]);
    }
    for (key, value) in stored.iter().filter(|(key, _)| ALL.iter().all(|setting| setting.key != *key)) {
        table.row([key.clone(), shown(value), "UNKNOWN: the gateway ignores it".to_owned()]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_checks_its_value() {
        for (word, is_valid) in [
            ("trusted-proxies=192.0.2.0/24, 2001:db8::1", true),
            ("trusted-proxies=192.0.2.0/33", false),
            ("trusted-proxies=", false),
            ("node-label=node-restriction.kubernetes.io/gateway", true),
            ("node-label=a.node-restriction.kubernetes.io/gateway=yes", true),
            ("node-label=anode-restriction.kubernetes.io/gateway", false),
            ("node-label=edge=yes", false),
            ("outside-backends=true", false),
            ("shared-gateways=a/main, b/edge", true),
            ("shared-gateways=main", false),
            ("private-domains=corp.example,lan", true),
            ("private-domains=*.corp.example", false),
            ("acme-directory=https://ca.example:14000/dir", true),
            ("acme-directory=http://ca.example/dir", false),
            ("acme-email=a.b+c@Example.org", true),
            ("acme-email=mailto:a@example.org", false),
            ("acme-email=a@example.org,b@example.org", false),
            ("acme-ca=ca.pem", false),
            ("acme-ca=-----BEGIN CERTIFICATE-----\n-----BEGIN PRIVATE KEY-----", false),
            ("acme-challenge=dns-01", false),
            ("acme-mail=a@example.org", false),
            ("acme-mail-", true),
            ("acme-email", false),
            ("-", false),
        ] {
            assert_eq!(Change::parse(word).is_ok(), is_valid, "{word}");
        }
    }
}
