//! The settings that `minictl gateway set` accepts for the built-in ingress proxy: their keys, descriptions and value
//! formats. A "site" is a hostname that the proxy serves.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;

use minipod_apiserver_gateway_rules::settings::Settings;
use minipod_proto::names;
use minipod_routing::table::Range;
use serde::Serialize;
use tonic::codegen::http::Uri;

use crate::error::CliError;
use crate::gateway::sites;
use crate::view::table::Table;

/// Maximum size of a value from a file, in bytes. A ConfigMap holds 1 MiB.
const FILE_BYTES: u64 = 512 << 10;
/// A node cannot set labels in this domain on itself, so it cannot opt in to receiving all hosts' private keys.
const LABEL_DOMAIN: &str = "node-restriction.kubernetes.io";

struct Setting {
    key: &'static str,
    meaning: &'static str,
    /// The expected format of a value, for error messages.
    form: &'static str,
    is_valid: fn(&str) -> bool,
}

const ALL: &[Setting] = &[
    Setting {
        key: "trusted-proxies",
        meaning: "the senders whose headers X-Forwarded-* count",
        form: "addresses or ranges with commas between them, such as 192.0.2.0/24,198.51.100.7",
        is_valid: |value| value.split(',').all(|range| Range::try_from(range.trim().to_owned()).is_ok()),
    },
    Setting {
        key: "proxy-protocol",
        meaning: "the senders that use the PROXY protocol",
        form: "addresses or ranges with commas between them, such as 192.0.2.7",
        is_valid: |value| is_accepted("proxy-protocol", value),
    },
    Setting {
        key: "access-log",
        meaning: "the format of each node's file with all requests",
        form: "json, combined or off",
        is_valid: |value| is_accepted("access-log", value),
    },
    Setting {
        key: "hsts",
        meaning: "Strict-Transport-Security for the hosts that ask for HTTPS",
        form: "off, or a value such as max-age=31536000; includeSubDomains",
        is_valid: |value| is_accepted("hsts", value),
    },
    Setting {
        key: "login-servers",
        meaning: "the Services that all namespaces may name in auth-url",
        form: "NAMESPACE/NAME of each Service with commas between them, such as login/authelia",
        is_valid: |value| is_accepted("login-servers", value),
    },
    Setting {
        key: "host-network-backends",
        meaning: "the namespaces whose backends may have hostNetwork",
        form: "namespaces with commas between them, or * for all",
        is_valid: |value| is_accepted("host-network-backends", value),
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
        is_valid: are_domains,
    },
    Setting {
        key: "default-certificate",
        meaning: "the certificates that serve their hosts in all namespaces",
        form: "a wildcard such as *.example.org, or NAMESPACE/NAME of a Secret; at most 20, with commas between them",
        is_valid: |value| {
            let is_item = |item: &str| item.strip_prefix("*.").map_or_else(|| is_key(item), are_domains);
            value.split(',').count() <= 20 && value.split(',').map(str::trim).all(is_item)
        },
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
        form: "http-01, tls-alpn-01 or dns-01",
        is_valid: |value| matches!(value, "http-01" | "tls-alpn-01" | "dns-01"),
    },
    Setting {
        key: "acme-profile",
        meaning: "the sort of certificate that the ACME CA issues",
        form: "the name of one of the CA's profiles, such as shortlived",
        is_valid: |value| (1..=100).contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_graphic()),
    },
    Setting {
        key: "acme-dns-server",
        meaning: "for dns-01: the nameserver that takes updates (RFC 2136)",
        form: "HOST or HOST:PORT, such as ns.example.org",
        is_valid: |value| !value.contains(['/', '@']) && value.parse::<Uri>().is_ok_and(|uri| uri.host().is_some()),
    },
    Setting {
        key: "acme-dns-url",
        meaning: "for dns-01: the HTTP server that sets records",
        form: "a URL without a password that begins with https://, or with http:// and a private IPv4 address",
        is_valid: is_dns_url,
    },
    Setting {
        key: "acme-dns-domains",
        meaning: "only these domains use dns-01, and the others http-01",
        form: "domains in lower case with commas between them, such as home.example.org",
        is_valid: are_domains,
    },
    Setting {
        key: "acme-dns-alias",
        meaning: "for dns-01: the target of your CNAMEs for _acme-challenge",
        form: "one name in lower case, such as proof.acme.example.net",
        is_valid: |value| names::dns_subdomain(&value.replace('_', "a")).is_ok(),
    },
    Setting {
        key: "acme-dns-wait",
        meaning: "for dns-01: the seconds until all nameservers have a record",
        form: "a number of seconds from 0 to 3600",
        is_valid: |value| value.parse::<u16>().is_ok_and(|seconds| seconds <= 3_600),
    },
];

fn are_domains(text: &str) -> bool {
    text.split(',').all(|domain| !domain.contains('*') && sites::host(domain.trim()).is_ok())
}

fn is_dns_url(text: &str) -> bool {
    let Ok(uri) = text.parse::<Uri>() else { return false };
    let address = uri.host().and_then(|host| host.parse::<std::net::Ipv4Addr>().ok());
    let is_near = address.is_some_and(|address| address.is_loopback() || address.is_private());
    !text.contains('@') && (uri.scheme_str() == Some("https") || uri.scheme_str() == Some("http") && is_near)
}

fn is_accepted(key: &str, value: &str) -> bool {
    !value.is_empty() && Settings::read(&[(key.to_owned(), value.to_owned())].into()).1.is_empty()
}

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
            let hint = format!("want one of: {}", ALL.iter().map(|setting| setting.key).collect::<Vec<_>>().join(", "));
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

/// All settings with their values in `stored`, and then any unknown keys.
pub fn table(stored: &BTreeMap<String, String>) -> Table {
    let shown = |value: &String| match value.lines().count() {
        lines @ 2.. => format!("<{lines} lines>"),
        _ => value.clone(),
    };

    let mut table = Table::new(&["KEY", "VALUE", "MEANING"]);
    for &Setting { key, meaning, form, is_valid } in ALL {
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

#[derive(Serialize)]
pub struct SettingJson<'a> {
    key: &'a str,
    value: Option<&'a str>,
    /// `None` for an unknown key.
    description: Option<&'a str>,
    valid: bool,
}

/// All settings, and then the unknown keys.
pub fn json(stored: &BTreeMap<String, String>) -> Vec<SettingJson<'_>> {
    let mut settings = Vec::new();
    for &Setting { key, meaning, is_valid, .. } in ALL {
        let value = stored.get(key).map(String::as_str);
        let valid = value.is_none_or(|value| is_valid(value.trim()));
        settings.push(SettingJson { key, value, description: Some(meaning), valid });
    }
    for (key, value) in stored.iter().filter(|(key, _)| ALL.iter().all(|setting| setting.key != *key)) {
        settings.push(SettingJson { key, value: Some(value), description: None, valid: false });
    }

    // An invalid value with several lines may be a private key, which the table hides too.
    for setting in settings.iter_mut().filter(|setting| !setting.valid) {
        setting.value.take_if(|value| value.lines().count() > 1);
    }
    settings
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
            ("hsts=max-age=60; preload", true),
            ("hsts=true", false),
            ("login-servers=authelia", false),
            ("host-network-backends=a,b", true),
            ("access-log=yes", false),
            ("proxy-protocol=true", false),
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
            ("acme-challenge=dns-01", true),
            ("acme-challenge=dns", false),
            ("default-certificate=*.example.org, infra/wildcard", true),
            ("default-certificate=example.org", false),
            ("acme-dns-server=[2001:db8::1]:5353", true),
            ("acme-dns-server=https://ns.example.org", false),
            ("acme-dns-url=http://10.43.0.9:8080/dns", true),
            ("acme-dns-url=http://dns.example.org", false),
            ("acme-dns-url=https://a:b@dns.example.org", false),
            ("acme-dns-alias=_acme-challenge.example.net", true),
            ("acme-dns-wait=2m", false),
            ("acme-mail=a@example.org", false),
            ("acme-mail-", true),
            ("acme-email", false),
            ("-", false),
        ] {
            assert_eq!(Change::parse(word).is_ok(), is_valid, "{word}");
        }
    }
}
