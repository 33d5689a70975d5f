//! Resolves the IPv4 addresses of the API servers and the cluster's datastore (embedded or etcd), whose traffic no
//! Service may intercept.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;

use super::lock;

/// Timeout for resolving a host name. It is short, because Service rule updates wait for new names to resolve.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The last known addresses of each server, by its `HOST:PORT` or URL.
#[derive(Debug, Default)]
pub(super) struct ServerAddresses(Mutex<BTreeMap<String, Vec<SocketAddrV4>>>);

impl ServerAddresses {
    /// Forgets all servers but these, and resolves the new ones.
    pub async fn reconcile(&self, servers: BTreeSet<String>) {
        let new: Vec<String> = {
            let mut known = lock(&self.0);
            known.retain(|server, _| servers.contains(server));
            servers.into_iter().filter(|server| !known.contains_key(server)).collect()
        };
        self.resolve(new).await;
    }

    /// Resolves all names again. A name that fails to resolve keeps its addresses.
    pub async fn refresh(&self) {
        let all = lock(&self.0).keys().cloned().collect();
        self.resolve(all).await;
    }

    pub fn all(&self) -> BTreeSet<SocketAddrV4> {
        lock(&self.0).values().flatten().copied().collect()
    }

    async fn resolve(&self, servers: Vec<String>) {
        let results = join_all(servers.iter().map(|server| look_up(server))).await;
        let mut known = lock(&self.0);
        for (server, result) in servers.into_iter().zip(results) {
            let addresses = known.entry(server).or_default();
            if !result.is_empty() {
                *addresses = result;
            }
        }
    }
}

async fn look_up(server: &str) -> Vec<SocketAddrV4> {
    let (scheme, rest) = server.split_once("://").unwrap_or(("", server));
    let authority = rest.split('/').next().unwrap_or_default();
    let name = match scheme {
        "https" if !authority.contains(':') => format!("{authority}:443"),
        "http" if !authority.contains(':') => format!("{authority}:80"),
        _ => authority.to_owned(),
    };
    let Ok(Ok(found)) = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(name)).await else {
        return Vec::new();
    };

    let only_ipv4 = |address| match address {
        SocketAddr::V4(address) => Some(address),
        SocketAddr::V6(_) => None,
    };
    found.filter_map(only_ipv4).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_is_extracted_from_each_server_url_form() {
        let addresses = ServerAddresses::default();
        for (servers, want) in [
            ("https://192.0.2.1:6443/ 192.0.2.2:7660 https://192.0.2.3", "192.0.2.1:6443 192.0.2.2:7660 192.0.2.3:443"),
            ("192.0.2.2:7660 [2001:db8::1]:6443 no-port", "192.0.2.2:7660"),
        ] {
            addresses.reconcile(servers.split(' ').map(str::to_owned).collect()).await;
            assert_eq!(addresses.all().iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), want);
        }
    }
}
