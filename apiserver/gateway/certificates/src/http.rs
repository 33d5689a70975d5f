//! The HTTP client for servers outside the cluster: CAs, DNS providers and alert receivers.

use std::{
    error::Error,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use reqwest::{
    Url,
    dns::{Addrs, Name, Resolve, Resolving},
    header::{DATE, HeaderMap, RETRY_AFTER},
    redirect::Policy,
};
use rustls::{ClientConfig, RootCertStore};

use crate::settings::read_machine_roots;
pub use crate::settings::roots;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const LOCAL_ADDRESS: &str = "its host has a loopback or link-local address";

/// This machine's trusted CAs, plus those in a PEM string. Each call reads the machine's files, so an idle server keeps
/// none of them in memory, and a newly installed CA takes effect without a restart.
#[must_use]
pub fn machine_roots_with(pem: &str) -> RootCertStore {
    let mut ca_bundle = read_machine_roots();
    ca_bundle.extend(roots(pem).into_iter().flat_map(|own| own.roots));
    ca_bundle
}

/// An empty trust store, for a URL without TLS. This avoids reading the machine's CAs.
#[must_use]
pub fn no_roots() -> RootCertStore {
    RootCertStore::empty()
}

/// An HTTP client for the server of `url`. It follows no redirect.
///
/// # Errors
/// When the TLS or proxy settings are unusable.
pub fn client(url: &Url, roots: RootCertStore) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
    Ok(builder(url, roots)?.build()?)
}

/// Like [`client`], for a URL that comes from the server at `referrer` and not from the administrator. That server must
/// not direct the API server to this machine's loopback, unless it is there itself, or to a cloud's metadata address.
pub(crate) fn client_for_referral(
    url: &Url,
    referrer: &Url,
    roots: RootCertStore,
) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
    if url.scheme() != "https" || !url.username().is_empty() || url.password().is_some() {
        return Err("want an https:// URL without a user".into());
    }

    let host = url.host_str().unwrap_or_default();
    let resolver = ReferralResolver { host: host.to_owned(), allows_loopback: is_on_loopback(referrer) };
    if host.trim_matches(['[', ']']).parse().is_ok_and(|address| !resolver.allows(address)) {
        return Err(LOCAL_ADDRESS.into());
    }
    Ok(builder(url, roots)?.dns_resolver(resolver).build()?)
}

/// Hides the addresses of `host` that a referral must not lead to. Any other name is that of the administrator's proxy.
#[derive(Clone)]
struct ReferralResolver {
    host: String,
    allows_loopback: bool,
}

impl ReferralResolver {
    fn allows(&self, address: IpAddr) -> bool {
        match address.to_canonical() {
            address if address.is_loopback() => self.allows_loopback,
            IpAddr::V4(v4) => !(v4.is_unspecified() || v4.is_link_local() || v4.is_broadcast()),
            IpAddr::V6(v6) => !(v6.is_unspecified() || v6.is_unicast_link_local()),
        }
    }
}

impl Resolve for ReferralResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            addresses.retain(|address| name.as_str() != resolver.host || resolver.allows(address.ip()));
            if addresses.is_empty() {
                return Err(LOCAL_ADDRESS.into());
            }
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

fn is_on_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    matches!(host, "localhost" | "[::1]") || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback())
}

fn builder(url: &Url, roots: RootCertStore) -> Result<reqwest::ClientBuilder, rustls::Error> {
    let tls = ClientConfig::builder_with_provider(Arc::new(minipod_tls::provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let http = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(Policy::none())
        .timeout(REQUEST_TIMEOUT)
        .user_agent(concat!("minipod/", env!("CARGO_PKG_VERSION")));

    // A proxy cannot reach this machine's loopback, and would see the password in a request without TLS.
    Ok(if is_on_loopback(url) || url.scheme() == "http" { http.no_proxy() } else { http })
}

/// The root cause of a request that got no response. It does not include the URL.
#[must_use]
pub fn cause_of(error: reqwest::Error) -> String {
    let first: &dyn Error = &error.without_url();
    std::iter::successors(Some(first), |error| (*error).source()).last().unwrap_or(first).to_string()
}

/// The `Retry-After` header in seconds; 0 if it is missing or invalid.
#[must_use]
pub fn retry_after_seconds(headers: &HeaderMap) -> u64 {
    let [text, date] = [RETRY_AFTER, DATE].map(|name| headers.get(name).and_then(|value| value.to_str().ok()));
    let text = text.unwrap_or_default();
    // Use the server's own time, because our clock may be wrong.
    let sent = date.and_then(|date| httpdate::parse_http_date(date).ok()).unwrap_or_else(minipod_clock::now);
    let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(sent).ok();
    text.parse().ok().or_else(|| Some(until_date()?.as_secs() + 1)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn referral(url: &str, referrer: &str) -> Result<reqwest::Client, String> {
        let [url, referrer] = [url, referrer].map(|text| Url::parse(text).expect("a URL"));
        client_for_referral(&url, &referrer, no_roots()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_referral_needs_tls_and_a_remote_address() {
        for (url, referrer, is_allowed) in [
            ("https://ari.test/", "https://ca.test/", true),
            ("https://192.0.2.1/", "https://ca.test/", true),
            ("https://127.0.0.2/", "https://localhost/", true),
            ("http://ari.test/", "https://ca.test/", false),
            ("https://user:word@ari.test/", "https://ca.test/", false),
            ("https://127.0.0.2/", "https://ca.test/", false),
            ("https://[::ffff:127.0.0.1]/", "https://ca.test/", false),
            ("https://0.0.0.0/", "https://ca.test/", false),
            ("https://169.254.0.9/", "https://localhost/", false),
            ("https://[fe80::1]/", "https://localhost/", false),
        ] {
            assert_eq!(referral(url, referrer).is_ok(), is_allowed, "{url} from {referrer}");
        }
    }

    #[tokio::test]
    async fn a_referral_by_name_does_not_connect_to_loopback() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("https://localhost:{}/", listener.local_addr().expect("bound").port());

        let refusal = referral(&url, "https://ca.test/").expect("a client").get(&url).send().await;
        assert_eq!(refusal.map(drop).map_err(cause_of), Err(LOCAL_ADDRESS.to_owned()));
    }
}
