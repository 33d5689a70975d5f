//! The HTTP clients that all image pulls share. They differ in the addresses that they may reach and the certificates
//! that they trust.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder};

use super::error::RegistryError;
use super::trust;
use crate::certs::{self, CertsError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The HTTP clients of all pulls.
#[derive(Debug)]
pub(crate) struct Clients {
    /// For hosts in image names and in the operator's configuration.
    pub(super) named: Client,
    /// For hosts that a registry redirects to.
    pub(super) redirected: Client,
    /// How long a connection to a registry may stay idle.
    pub(super) idle_timeout: Duration,
    /// The directory in which the operator has a subdirectory of certificates for each registry.
    pub(super) certs_dir: PathBuf,
}

impl Clients {
    /// Creates the clients for all pulls.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub(crate) fn new(idle_timeout: Duration, certs_dir: PathBuf) -> Result<Self, reqwest::Error> {
        let named = build_with_system_roots(|| client_builder(idle_timeout))?;
        let redirected = build_with_system_roots(|| client_builder(idle_timeout).dns_resolver(RemoteOnlyResolver))?;
        Ok(Self { named, redirected, idle_timeout, certs_dir })
    }

    /// A client that uses the operator's certificates for this host; `None` if there are none.
    pub(super) fn with_operator_certs(&self, host: &str) -> Result<Option<Client>, RegistryError> {
        let unusable = |error| RegistryError::Certs(Box::new(error));
        let Some(certs) = certs::read(&self.certs_dir, host).map_err(unusable)? else { return Ok(None) };
        let tls = trust::tls(certs);
        let tls = tls.map_err(|source| unusable(CertsError::Identity { dir: self.certs_dir.join(host), source }))?;
        Ok(Some(client_builder(self.idle_timeout).tls_backend_preconfigured(tls).build()?))
    }
}

/// Builds a client that trusts the system's certificate authorities. If the system has none (Debian without
/// ca-certificates), the client can still reach registries without TLS.
fn build_with_system_roots(client: impl Fn() -> ClientBuilder) -> Result<Client, reqwest::Error> {
    client().build().or_else(|_| client().tls_certs_only([]).build())
}

/// The settings of all clients. A client does not follow redirects itself. `Registry::send` follows them, after it has
/// checked the target.
fn client_builder(idle_timeout: Duration) -> ClientBuilder {
    Client::builder()
        .redirect(Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(idle_timeout)
        .user_agent(concat!("minipod/", env!("CARGO_PKG_VERSION")))
}

/// Resolves host names, but filters out the addresses for which [`is_local_address`] is true, so that a registry cannot
/// redirect the node agent to them.
#[derive(Debug)]
struct RemoteOnlyResolver;

impl Resolve for RemoteOnlyResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let all = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let remote: Vec<SocketAddr> = all.filter(|address| !is_local_address(address.ip())).collect();
            if remote.is_empty() {
                return Err("the name stands for an address of this machine itself".into());
            }
            Ok(Box::new(remote.into_iter()) as Addrs)
        })
    }
}

/// Whether an address is loopback, unspecified, broadcast or link-local (like a cloud's metadata address).
pub(super) fn is_local_address(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_unspecified() || v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unspecified() || v6.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_of_local_addresses_do_not_resolve() {
        let addresses =
            RemoteOnlyResolver.resolve("localhost".parse().expect("a name")).await.map(|found| found.count());
        let why = addresses.expect_err("localhost is here").to_string();
        assert!(why.contains("this machine"), "{why}");
    }
}
