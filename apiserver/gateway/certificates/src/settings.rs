//! The administrator's TLS certificate settings for Ingress and Gateway hosts, and the kind of certificate that each
//! host gets as a result.

use std::{net::Ipv4Addr, sync::LazyLock, time::Duration};

use minipod_routing::certificate_names::CREDENTIALS;
use minipod_routing::publishing::{PRIVATE_DOMAINS, PRIVATE_DOMAINS_SETTING, is_within};
use reqwest::Url;
use ring::digest::{SHA256, digest};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::{
    credentials::{BasicAuth, ExternalAccount, TsigKey},
    text::{hex, printable},
};

/// The special-use top-level domains (RFC 6761 and its registry). A public CA cannot validate a name under them.
const SPECIAL_DOMAINS: [&str; 7] = ["alt", "arpa", "example", "invalid", "local", "onion", "test"];
/// The maximum number of domains in a list. Each entry in `private-domains` makes the CA's certificate larger.
const MAX_DOMAINS: usize = 100;
/// The default and the maximum of `acme-dns-wait`.
const DEFAULT_DNS_WAIT_S: u64 = 60;
const MAX_DNS_WAIT_S: u64 = 3_600;

/// The settings for certificates.
pub struct Settings {
    /// The domains that the cluster's CA signs for, in order.
    pub private_domains: Vec<String>,
    /// The CA for public names.
    pub acme: Option<AcmeSettings>,
    /// One message for each invalid value. While there is one, nothing is ordered: after a typo in `private-domains`, a
    /// private name must not reach the Certificate Transparency logs.
    pub problems: Vec<String>,
}

/// The settings for a CA that speaks ACME.
#[derive(Clone)]
pub struct AcmeSettings {
    /// The URL of its directory.
    pub directory: String,
    /// The contact address of the account.
    pub email: Option<String>,
    /// The CAs to trust for its HTTPS endpoint, as PEM. `None`: the machine's CAs.
    pub ca_bundle: Option<String>,
    /// The challenge type, unless [`Dns::domains`] excludes the name.
    method: ChallengeType,
    pub(crate) profile: Option<String>,
    pub(crate) external_account: Option<ExternalAccount>,
    pub(crate) dns: Option<Dns>,
    fingerprint: String,
}

/// The settings for the challenge `dns-01`.
#[derive(Clone)]
pub(crate) struct Dns {
    pub provider: Provider,
    /// The domains whose hosts use this challenge. Empty: all.
    domains: Vec<String>,
    /// The name that gets all records, instead of `_acme-challenge.HOST`.
    pub alias: Option<String>,
    /// The propagation time: how long until all nameservers have a new record.
    pub wait: Duration,
}

/// How DNS records are changed.
#[derive(Clone)]
pub(crate) enum Provider {
    /// RFC 2136 dynamic updates, sent to `HOST:PORT`.
    Nameserver(String, Box<TsigKey>),
    /// Requests to an HTTP webhook.
    Webhook(Url, Option<BasicAuth>),
}

/// The ACME challenge type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChallengeType {
    /// A file served on port 80.
    Http,
    /// A certificate served on port 443.
    TlsAlpn,
    /// A TXT record.
    Dns,
}

impl ChallengeType {
    /// The name in the settings, and in ACME.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            ChallengeType::Http => "http-01",
            ChallengeType::TlsAlpn => "tls-alpn-01",
            ChallengeType::Dns => "dns-01",
        }
    }
}

impl AcmeSettings {
    /// A short string that changes whenever one of these settings does.
    #[must_use]
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    pub(crate) fn method_for(&self, host: &str) -> ChallengeType {
        let excludes = |dns: &Dns| !dns.domains.is_empty() && !dns.domains.iter().any(|it| is_within(host, it));
        if self.dns.as_ref().is_some_and(excludes) { ChallengeType::Http } else { self.method }
    }
}

/// The value of a key in the data of a ConfigMap or a Secret.
type Lookup<'a, 'data> = &'a dyn Fn(&str) -> Option<&'data str>;

/// Reads values, and collects the problems. An empty value counts as a missing one.
struct Reader<'a, 'data> {
    settings: Lookup<'a, 'data>,
    credentials: Lookup<'a, 'data>,
    problems: Vec<String>,
}

fn filled(value: Option<&str>) -> Option<&str> {
    value.map(str::trim).filter(|value| !value.is_empty())
}

impl<'data> Reader<'_, 'data> {
    fn text(&self, key: &str) -> Option<&'data str> {
        filled((self.settings)(key))
    }

    fn refuse(&mut self, key: &str, found: &str, advice: &str) {
        self.problems.push(format!("{key}: found \"{}\": {advice}", printable(found, 80)));
    }

    fn parsed<T>(&mut self, key: &str, advice: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let found = self.text(key)?;
        let parsed = parse(found);
        if parsed.is_none() {
            self.refuse(key, found, advice);
        }
        parsed
    }

    fn checked(&mut self, key: &str, advice: &str, is_valid: fn(&str) -> bool) -> Option<String> {
        self.parsed(key, advice, |found| is_valid(found).then(|| found.to_owned()))
    }

    fn credential<T>(&mut self, key: &str, form: &str, is_needed: bool, parse: fn(&str) -> Option<T>) -> Option<T> {
        let found = filled((self.credentials)(key));
        let parsed = found.and_then(parse);
        if parsed.is_none() && (is_needed || found.is_some()) {
            self.problems.push(format!("{key}: the Secret {CREDENTIALS} has no valid value: write {form}"));
        }
        parsed
    }

    fn domains(&mut self, key: &str) -> Vec<String> {
        let mut listed = self.text(key).unwrap_or_default().split(',').filter_map(|domain| filled(Some(domain)));
        let mut domains = Vec::new();
        for found in listed.by_ref().take(MAX_DOMAINS) {
            match found.to_ascii_lowercase() {
                domain if is_domain(&domain) => domains.push(domain),
                _ => self.refuse(key, found, "write domains such as corp.example.org, with commas between them"),
            }
        }

        if let Some(found) = listed.next() {
            self.refuse(key, found, &format!("name at most {MAX_DOMAINS} domains"));
        }
        domains
    }

    fn acme(&mut self) -> Option<AcmeSettings> {
        let directory = self.checked("acme-directory", "write a URL that begins with https://", is_directory);
        let email = self.checked("acme-email", "write one address such as ops@example.org", is_email);
        let ca_bundle = self.checked("acme-ca", "write one or more certificates as PEM", |pem| roots(pem).is_some());
        let named = |name: &str| {
            [ChallengeType::Http, ChallengeType::TlsAlpn, ChallengeType::Dns].into_iter().find(|it| it.name() == name)
        };
        let method = self.parsed("acme-challenge", "write http-01, tls-alpn-01 or dns-01", named);
        let method = method.unwrap_or(ChallengeType::Http);
        let profile = self.checked("acme-profile", "write the name of one of the CA's profiles", |it| is_word(it, 100));
        let external_account = self.credential("eab", "ID:KEY, with the key in base64", false, ExternalAccount::read);
        let dns = if method == ChallengeType::Dns { self.dns() } else { None };
        let fingerprint = self.fingerprint(method);
        Some(AcmeSettings {
            directory: directory?,
            email,
            ca_bundle,
            method,
            profile,
            external_account,
            dns,
            fingerprint,
        })
    }

    fn dns(&mut self) -> Option<Dns> {
        let domains = self.domains("acme-dns-domains");
        let advice = "write one name in lower case, such as proof.acme.example.net";
        let alias = self.checked("acme-dns-alias", advice, |name| is_domain(&name.replace('_', "a")));
        let advice = format!("write a number of seconds from 0 to {MAX_DNS_WAIT_S}");
        let wait_s = self.parsed("acme-dns-wait", &advice, |it| it.parse().ok().filter(|it| *it <= MAX_DNS_WAIT_S));
        let provider = match (self.text("acme-dns-server"), self.text("acme-dns-url")) {
            (Some(_), None) => {
                let server = self.parsed("acme-dns-server", "write HOST or HOST:PORT", nameserver);
                let form = "ALGORITHM:NAME:BASE64, with hmac-sha256, hmac-sha384 or hmac-sha512";
                let key = self.credential("tsig-key", form, true, TsigKey::read);
                Provider::Nameserver(server?, Box::new(key?))
            }
            (None, Some(_)) => {
                let advice = "write a URL that begins with https://, or with http:// and a private IPv4 address";
                let basic_auth = self.credential("dns-login", "USER:PASSWORD", false, BasicAuth::read);
                Provider::Webhook(self.parsed("acme-dns-url", advice, webhook_url)?, basic_auth)
            }
            _ => {
                self.refuse(
                    "acme-challenge",
                    ChallengeType::Dns.name(),
                    "also set either acme-dns-server or acme-dns-url",
                );
                return None;
            }
        };
        Some(Dns { provider, domains, alias, wait: Duration::from_secs(wait_s.unwrap_or(DEFAULT_DNS_WAIT_S)) })
    }

    /// Stored with a back-off, which a new fingerprint resets. So an optional setting counts only if it is set.
    fn fingerprint(&self, method: ChallengeType) -> String {
        let mut parts = ["acme-directory", "acme-email", "acme-ca"].map(|it| self.text(it).unwrap_or("")).to_vec();
        parts.push(method.name());
        let optional = ["profile", "dns-server", "dns-url", "dns-domains", "dns-alias", "dns-wait"];
        parts.extend(optional.into_iter().filter_map(|key| Some([key, self.text(&format!("acme-{key}"))?])).flatten());
        parts.extend(["eab", "tsig-key", "dns-login"].into_iter().filter_map(self.credentials));
        hex(&digest(&SHA256, parts.join("\0").as_bytes()).as_ref()[..8])
    }
}

impl Settings {
    /// Reads the data of the settings' ConfigMap, and of the Secret [`CREDENTIALS`].
    pub fn read<'data>(settings: Lookup<'_, 'data>, credentials: Lookup<'_, 'data>) -> Settings {
        let mut reader = Reader { settings, credentials, problems: Vec::new() };
        let mut private_domains = reader.domains(PRIVATE_DOMAINS_SETTING);
        private_domains.extend(PRIVATE_DOMAINS.map(str::to_owned));
        private_domains.sort();
        private_domains.dedup();
        let acme = reader.acme();
        // Each problem becomes an event.
        reader.problems.truncate(10);
        Settings { private_domains, acme, problems: reader.problems }
    }

    /// Whether the cluster's CA signs for a host.
    #[must_use]
    pub fn is_private(&self, host: &str) -> bool {
        self.private_domains.iter().any(|domain| is_within(host, domain))
    }

    /// Whether a public CA can validate a host with these settings. Only `dns-01` can validate a wildcard.
    #[must_use]
    pub fn is_public(&self, host: &str) -> bool {
        let is_special = SPECIAL_DOMAINS.iter().any(|domain| is_within(host, domain));
        let uses_dns = self.acme.as_ref().is_some_and(|acme| acme.method_for(host) == ChallengeType::Dns);
        let name = host.strip_prefix("*.").filter(|_| uses_dns).unwrap_or(host);
        is_domain(name) && name.contains('.') && !is_special && !self.is_private(host)
    }

    /// The ACME CA that issues a host's certificate.
    #[must_use]
    pub fn acme_for(&self, host: &str) -> Option<&AcmeSettings> {
        self.acme.as_ref().filter(|_| self.is_public(host))
    }
}

/// The CAs that this machine trusts. They are read once.
#[must_use]
pub fn machine_roots() -> &'static RootCertStore {
    static ROOTS: LazyLock<RootCertStore> = LazyLock::new(read_machine_roots);
    &ROOTS
}

pub(crate) fn read_machine_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// The CAs in a PEM string; `None` if it has none, or an invalid one.
pub fn roots(pem: &str) -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate.ok()?).ok()?;
    }
    Some(roots).filter(|roots| !roots.is_empty())
}

/// Whether a string is a DNS name in lower case, and neither a wildcard nor an address.
fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_letters = label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        has_letters && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    let is_address = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= 253 && text.split('.').all(is_label) && !is_address
}

fn is_word(text: &str, limit_bytes: usize) -> bool {
    text.len() <= limit_bytes && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// A URL with a password is rejected, because a URL can appear in events that all tenants see.
fn url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| is_word(text, 500) && url.username().is_empty() && url.password().is_none())
}

fn is_directory(text: &str) -> bool {
    text.starts_with("https://") && url(text).is_some()
}

/// A password must not cross the Internet without TLS.
fn webhook_url(text: &str) -> Option<Url> {
    let is_near = |host: &str| host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback() || ip.is_private());
    url(text).filter(|url| url.scheme() == "https" || url.scheme() == "http" && url.host_str().is_some_and(is_near))
}

/// `HOST:PORT` for a string with or without a port.
fn nameserver(text: &str) -> Option<String> {
    let url = url(&format!("dns://{text}")).filter(|url| url.authority() == text)?;
    Some(format!("{}:{}", url.host_str()?, url.port().unwrap_or(53)))
}

fn is_email(text: &str) -> bool {
    text.split_once('@').is_some_and(|(name, domain)| {
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-._=".contains(&byte));
        is_plain && (1..=64).contains(&name.len()) && is_domain(&domain.to_ascii_lowercase())
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn settings(data: &[(&str, &str)]) -> Settings {
        let value = |key: &str| data.iter().find(|(name, _)| *name == key).map(|(_, value)| *value);
        Settings::read(&value, &value)
    }

    #[test]
    fn a_host_is_private_or_public_or_neither() {
        let settings = settings(&[("private-domains", " Corp.Example.org, lan,,")]);
        assert_eq!(settings.private_domains, ["corp.example.org", "home.arpa", "internal", "lan", "localhost"]);
        let kind = |host| (settings.is_private(host), settings.is_public(host));
        for host in ["localhost", "a.localhost", "*.a.internal", "nas.home.arpa", "corp.example.org", "a.b.lan"] {
            assert_eq!(kind(host), (true, false), "{host}");
        }
        for host in ["example.org", "mycorp.example.org", "internal.example.org", "xn--bcher-kva.de"] {
            assert_eq!(kind(host), (false, true), "{host}");
        }
        for host in ["", "shop", "*.example.org", "a.local", "a.invalid", "a.test", "a.arpa", "192.0.2.1", "a_b.org"] {
            assert_eq!(kind(host), (false, false), "{host}");
        }
    }

    #[test]
    fn a_bad_value_is_named_with_its_key() {
        let many = (0..=MAX_DOMAINS).map(|number| format!("d{number}")).collect::<Vec<_>>().join(",");
        let cases = [
            ("private-domains", "a.org b.org", "\"a.org b.org\": write domains"),
            ("private-domains", "*.a.org", "\"*.a.org\": write domains"),
            ("private-domains", "10.0.0.1", "\"10.0.0.1\": write domains"),
            ("private-domains", &many, "\"d100\": name at most 100"),
            ("acme-directory", "http://ca.example/dir", "\"http://ca.example/dir\": write a URL"),
            ("acme-directory", "https://a:b@ca.example", "\"https://a:b@ca.example\": write a URL"),
            ("acme-email", "a@b.org,c@d.org", "\"a@b.org,c@d.org\": write one address"),
            ("acme-ca", "ca.crt", "\"ca.crt\": write one or more certificates"),
            ("acme-challenge", "dns\u{1b}01", "\"dns 01\": write http-01, "),
            ("acme-challenge", "dns-01", "\"dns-01\": also set either"),
            ("acme-profile", "short lived", "\"short lived\": write the name"),
        ];
        for (key, value, want) in cases {
            let problems = settings(&[(key, value)]).problems;
            assert!(matches!(&problems[..], [it] if it.starts_with(&format!("{key}: found {want}"))), "{problems:?}");
        }
    }

    const DNS: [(&str, &str); 2] = [("acme-directory", "https://ca.example"), ("acme-challenge", "dns-01")];

    #[test]
    fn a_bad_setting_of_the_dns_is_named_and_a_credential_is_never_shown() {
        let server = ("acme-dns-server", "ns.example.org");
        let url = ("acme-dns-url", "https://dns.example.org");
        let key = ("tsig-key", "hmac-sha256:acme:c2VjcmV0");
        for (data, want) in [
            (&[server, key][..], ""),
            (&[("acme-dns-server", "[2001:db8::1]:54"), key], ""),
            (&[("acme-dns-url", "http://10.0.0.1/dns"), ("dns-login", "a:b"), ("eab", "id:+/8=")], ""),
            (&[server], "tsig-key"),
            (&[server, ("tsig-key", "hmac-md5:acme:c2VjcmV0")], "tsig-key"),
            (&[("acme-dns-server", "ns.example.org:dns"), key], "acme-dns-server"),
            (&[server, url, key], "acme-challenge"),
            (&[("acme-dns-url", "http://dns.example.org")], "acme-dns-url"),
            (&[url, ("dns-login", "c2VjcmV0")], "dns-login"),
            (&[url, ("eab", "c2VjcmV0")], "eab"),
            (&[url, ("acme-dns-wait", "3601")], "acme-dns-wait"),
            (&[url, ("acme-dns-alias", "a b")], "acme-dns-alias"),
        ] {
            let problems = settings(&[&DNS[..], data].concat()).problems.join("\n");
            assert_eq!(problems.split(':').next(), Some(want), "{problems}");
            assert!(!problems.contains("c2VjcmV0") && !problems.contains('\n'), "{problems}");
        }
    }

    #[test]
    fn only_the_named_domains_use_the_dns_and_get_wildcards() {
        let more = [("acme-dns-url", "https://dns.example.org"), ("acme-dns-domains", "home.example.org")];
        let settings = settings(&[DNS, more].concat());
        let hosts = ["a.home.example.org", "*.home.example.org", "myhome.example.org", "*.example.org"];
        let methods = hosts.map(|host| Some(settings.acme_for(host)?.method_for(host)));
        assert_eq!(methods, [Some(ChallengeType::Dns), Some(ChallengeType::Dns), Some(ChallengeType::Http), None]);
    }

    #[test]
    fn no_text_makes_a_bad_domain_or_a_long_message() {
        let fragments = ["a", "Z", "0", ".", "-", ",", " ", "*", "\n", "\0", "ü", "@", ":", "https://", "internal"];
        let mut random = fastrand::Rng::with_seed(38);
        let mut accepted = 0;
        for _ in 0..5_000 {
            let text: String = (0..random.usize(..8)).map(|_| fragments[random.usize(..fragments.len())]).collect();
            let settings =
                Settings::read(&|key| Some(if key == "acme-challenge" { "dns-01" } else { &text }), &|_| Some(&text));
            accepted += settings.private_domains.len() - PRIVATE_DOMAINS.len();
            for domain in &settings.private_domains {
                assert!(rustls::pki_types::DnsName::try_from(domain.as_str()).is_ok(), "{text:?}");
            }
            assert!(settings.problems.iter().all(|it| it.len() < 300 && !it.contains(char::is_control)), "{text:?}");
        }

        assert!(accepted > 100, "{accepted}");
    }
}
