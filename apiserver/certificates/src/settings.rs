//! The administrator's settings for certificates, and the kind of certificate that they give to a host.

use ring::digest::{SHA256, digest};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};

use crate::{names::hex, text::printable};

/// The domains that the cluster's CA may always sign for. No public CA signs for them.
const PRIVATE_DOMAINS: [&str; 3] = ["home.arpa", "internal", "localhost"];
/// The top-level domains for special uses (RFC 6761 and its registry). A public CA cannot check a name below them.
const SPECIAL_DOMAINS: [&str; 7] = ["alt", "arpa", "example", "invalid", "local", "onion", "test"];
/// The most domains in `private-domains`. Each makes the CA's certificate larger.
const MAX_DOMAINS: usize = 100;

/// The settings for certificates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The domains that the cluster's CA signs for, in order.
    pub private_domains: Vec<String>,
    /// The CA for public names.
    pub acme: Option<Acme>,
    /// One message for each invalid value. While there is one, nothing is ordered: after a slip in `private-domains`, a
    /// private name must not reach the public logs of certificates.
    pub problems: Vec<String>,
}

/// The settings for a CA that speaks ACME.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acme {
    /// The URL of its directory.
    pub directory: String,
    /// The address for its messages.
    pub email: Option<String>,
    /// The PEM of the authorities that may sign its HTTPS. `None`: those of the machine.
    pub authorities: Option<String>,
    /// How it checks a name.
    pub method: Method,
}

/// The type of ACME's challenge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// A file at port 80.
    Http,
    /// A certificate at port 443.
    TlsAlpn,
}

impl Method {
    /// The name in the settings, and in ACME.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Method::Http => "http-01",
            Method::TlsAlpn => "tls-alpn-01",
        }
    }
}

impl Acme {
    /// A short text that changes with each of these settings.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let [email, authorities] = [&self.email, &self.authorities].map(|text| text.as_deref().unwrap_or_default());
        let text = [&self.directory, email, authorities, self.method.name()].join("\0");
        hex(&digest(&SHA256, text.as_bytes()).as_ref()[..8])
    }
}

impl Settings {
    /// Reads the settings from the data of their ConfigMap. An empty value counts as a missing one.
    pub fn read<'a>(value_of: impl Fn(&str) -> Option<&'a str>) -> Settings {
        let value = |key| value_of(key).map(str::trim).filter(|value| !value.is_empty());
        let mut problems = Vec::new();
        let mut check = |key: &str, found: &str, is_valid: bool, advice: &str| {
            if !is_valid && problems.len() < 10 {
                problems.push(format!("{key}: found \"{}\": {advice}", printable(found, 80)));
            }
            is_valid
        };

        let mut private_domains = Vec::from(PRIVATE_DOMAINS.map(str::to_owned));
        let listed = value("private-domains").unwrap_or_default().split(',').map(str::trim);
        for (index, domain) in listed.filter(|domain| !domain.is_empty()).enumerate() {
            if !check("private-domains", domain, index < MAX_DOMAINS, &format!("name at most {MAX_DOMAINS} domains")) {
                break;
            }
            let lower = domain.to_ascii_lowercase();
            let advice = "write domains such as corp.example.org, with commas between them";
            if check("private-domains", domain, is_domain(&lower), advice) {
                private_domains.push(lower);
            }
        }
        private_domains.sort();
        private_domains.dedup();

        let directory = value("acme-directory")
            .filter(|url| check("acme-directory", url, is_directory(url), "write a URL that begins with https://"));
        let email = value("acme-email")
            .filter(|email| check("acme-email", email, is_email(email), "write one address such as ops@example.org"));
        let authorities = value("acme-ca")
            .filter(|pem| check("acme-ca", pem, roots(pem).is_some(), "write one or more certificates as PEM"));
        let name = value("acme-challenge").unwrap_or(Method::Http.name());
        let method = [Method::Http, Method::TlsAlpn].into_iter().find(|method| method.name() == name);
        check("acme-challenge", name, method.is_some(), "write http-01 or tls-alpn-01");

        let acme = directory.map(|directory| Acme {
            directory: directory.to_owned(),
            email: email.map(str::to_owned),
            authorities: authorities.map(str::to_owned),
            method: method.unwrap_or(Method::Http),
        });
        Settings { private_domains, acme, problems }
    }

    /// Whether the cluster's CA signs for a host.
    #[must_use]
    pub fn is_private(&self, host: &str) -> bool {
        self.private_domains.iter().any(|domain| is_within(host, domain))
    }

    /// Whether a public CA can check a host by the challenges that a gateway answers.
    #[must_use]
    pub fn is_public(&self, host: &str) -> bool {
        let is_special = SPECIAL_DOMAINS.iter().any(|domain| is_within(host, domain));
        is_domain(host) && host.contains('.') && !is_special && !self.is_private(host)
    }

    /// The CA that a host gets its certificate from by ACME.
    #[must_use]
    pub fn acme_for(&self, host: &str) -> Option<&Acme> {
        self.acme.as_ref().filter(|_| self.is_public(host))
    }
}

/// The authorities in a PEM text; `None` if it has none, or an invalid one.
pub(crate) fn roots(pem: &str) -> Option<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate.ok()?).ok()?;
    }
    Some(roots).filter(|roots| !roots.is_empty())
}

fn is_within(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Whether a text is a name of the DNS in lower case, and neither a wildcard nor an address.
fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_letters = label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        has_letters && (1..=63).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    let is_address = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= 253 && text.split('.').all(is_label) && !is_address
}

/// A URL with a password is refused, because the URL appears in events that all teams see.
fn is_directory(text: &str) -> bool {
    let is_plain = text.len() <= 500 && text.bytes().all(|byte| byte.is_ascii_graphic());
    let url = reqwest::Url::parse(text).ok().filter(|url| url.username().is_empty() && url.password().is_none());
    is_plain && text.starts_with("https://") && url.is_some()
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
        Settings::read(|key| data.iter().find(|(name, _)| *name == key).map(|(_, value)| *value))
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
            ("acme-challenge", "dns\u{1b}01", "\"dns 01\": write http-01 or"),
        ];
        for (key, value, want) in cases {
            let problems = settings(&[(key, value)]).problems;
            assert!(matches!(&problems[..], [it] if it.starts_with(&format!("{key}: found {want}"))), "{problems:?}");
        }
    }

    #[test]
    fn no_text_makes_a_bad_domain_or_a_long_message() {
        let pieces = ["a", "Z", "0", ".", "-", ",", " ", "*", "\n", "\0", "ü", "@", "https://", "internal"];
        let mut random = fastrand::Rng::with_seed(38);
        let mut accepted = 0;
        for _ in 0..5_000 {
            let text: String = (0..random.usize(..8)).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let settings = Settings::read(|_| Some(&text));
            accepted += settings.private_domains.len() - PRIVATE_DOMAINS.len();
            for domain in &settings.private_domains {
                assert!(rustls::pki_types::DnsName::try_from(domain.as_str()).is_ok(), "{text:?}");
            }
            assert!(settings.problems.iter().all(|it| it.len() < 300 && !it.contains(char::is_control)), "{text:?}");
        }
        assert!(accepted > 100, "{accepted}");
    }
}
