//! Kubernetes' CEL functions for URLs, which parse them as Go does. The library follows the WHATWG standard, which
//! rejects and rewrites more.

use std::collections::HashMap;

use kube_cel::cel::{Value, objects::Key};

use crate::value::{list, map};

#[derive(Debug, Default, PartialEq)]
pub(crate) struct Url {
    scheme: String,
    /// With the port, and with the brackets of an IPv6 address.
    host: String,
    path: String,
    query: String,
}

/// Whether a string is an absolute URL or an absolute path.
#[must_use]
pub fn is_url(text: &str) -> bool {
    Url::split(text).is_some()
}

impl Url {
    pub(crate) fn parse(text: &str) -> Option<Url> {
        Url::split(text)?;
        Url::split(text.split('#').next()?)
    }

    fn split(text: &str) -> Option<Url> {
        if text.contains(|it: char| it.is_ascii_control()) {
            return None;
        }

        let is_scheme = |name: &str| name.starts_with(|it: char| it.is_ascii_alphabetic()) && has_only(name, "+-.");
        let (scheme, rest) = text.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", text));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url = Url { scheme: scheme.to_ascii_lowercase(), query: query.into(), ..Url::default() };
        if !rest.starts_with('/') && text != "*" {
            // A URL such as `mailto:a` has neither a host nor a path.
            return (!scheme.is_empty()).then_some(url);
        }

        let mut path = rest;
        if let Some(rest) = rest.strip_prefix("//").filter(|_| !scheme.is_empty()) {
            let (authority, tail) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            if !has_only(user, "-._:~!$&'()*+,;=%@") || unescape(user).is_none() || !is_host(host) {
                return None;
            }
            url.host = String::from_utf8_lossy(&unescape(host)?).into_owned();
            path = tail;
        }

        let plain = unescape(path)?;
        url.path = if has_only(path, "-._~!$&'()*+,;=:@[]%/") { path.into() } else { escape_path(&plain) };
        Some(url)
    }

    /// Calls a method without arguments; `None` if there is no such method.
    pub(crate) fn call(&self, method: &str) -> Option<Value> {
        let (name, port) = split_port(&self.host);
        let text = match method {
            "getScheme" => &self.scheme,
            "getHost" => &self.host,
            "getHostname" => name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name),
            "getPort" => port,
            "getEscapedPath" => &self.path,
            "getQuery" => return Some(self.parameters()),
            _ => return None,
        };
        Some(text.to_owned().into())
    }

    fn parameters(&self) -> Value {
        let decode = |text: &str| Some(String::from_utf8_lossy(&unescape(&text.replace('+', " "))?).into_owned());
        let mut values: HashMap<Key, Vec<Value>> = HashMap::new();
        for pair in self.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let Some((name, value)) = decode(name).zip(decode(value)) {
                values.entry(name.into()).or_default().push(value.into());
            }
        }
        map(values.into_iter().map(|(name, values)| (name, list(values))).collect())
    }
}

fn has_only(text: &str, signs: &str) -> bool {
    text.chars().all(|it| it.is_ascii_alphanumeric() || signs.contains(it))
}

fn split_port(host: &str) -> (&str, &str) {
    host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit())).unwrap_or((host, ""))
}

fn is_host(host: &str) -> bool {
    let (name, _) = split_port(host);
    let is_port_valid = if host.starts_with('[') { name.ends_with(']') } else { name != host || !host.contains(':') };
    is_port_valid && host.split(|it: char| !it.is_ascii()).all(|part| has_only(part, "-._~!$&'()*+,;=:[]<>\"%"))
}

fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut bytes = text.bytes();
    let mut plain = Vec::new();
    while let Some(byte) = bytes.next() {
        let mut digit = || u8::try_from(char::from(bytes.next()?).to_digit(16)?).ok();
        plain.push(if byte == b'%' { digit()? * 16 + digit()? } else { byte });
    }
    Some(plain)
}

fn escape_path(plain: &[u8]) -> String {
    let is_kept = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~$&+,/:;=@".contains(&byte);
    plain.iter().map(|&byte| if is_kept(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}
