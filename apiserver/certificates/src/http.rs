//! The HTTP client for servers outside the cluster: CAs, DNS providers and alert receivers.

use std::{error::Error, net::Ipv4Addr, sync::Arc, time::Duration};

use reqwest::{
    Url,
    header::{DATE, HeaderMap, RETRY_AFTER},
    redirect::Policy,
};
use rustls::{ClientConfig, RootCertStore};

use crate::settings::read_machine_roots;
pub use crate::settings::roots;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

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
    let tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let http = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(Policy::none())
        .timeout(REQUEST_TIMEOUT)
        .user_agent(concat!("minipod/", env!("CARGO_PKG_VERSION")));

    // A proxy cannot reach this machine's loopback, and would see the password in a request without TLS.
    let host = url.host_str().unwrap_or_default();
    let is_local = matches!(host, "localhost" | "[::1]") || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback());
    Ok(if is_local || url.scheme() == "http" { http.no_proxy() } else { http }.build()?)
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
