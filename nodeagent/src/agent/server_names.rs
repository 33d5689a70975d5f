//! Keeps the pods' API requests on the current address of an API server that has a DNS name. A new session resolves the
//! name anyway. But the lookup may fail then, and a session over IPv6 outlives a change of the IPv4 address.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use minipod_proto::v1::ApiServers;
use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};

use super::Agent;

/// The interval between two lookups. Dynamic DNS records usually live for a minute.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The URL of the latest session's API server, and the list of servers that it has sent.
pub(super) type LatestServers = tokio::sync::Mutex<Option<(String, ApiServers)>>;

impl Agent {
    /// Chooses the target of the pods' API requests again whenever the server's name has new addresses. Never returns.
    pub(super) async fn follow_server_name(&self) {
        let mut known = BTreeSet::new();
        loop {
            sleep(LOOKUP_INTERVAL).await;
            let url = self.latest_servers.lock().await.as_ref().map(|(url, _)| url.clone()).unwrap_or_default();
            let Some(name) = url.strip_prefix("https://").filter(|host| host.parse::<SocketAddr>().is_err()) else {
                continue;
            };
            let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, lookup_host(name)).await else { continue };

            let addresses: BTreeSet<SocketAddr> = found.collect();
            let target = self.sessions.known.forward().map(|forward| SocketAddr::V4(forward.server));
            let is_current = target.is_some_and(|target| addresses.contains(&target));
            if !is_current
                && addresses != known
                && let Some((url, servers)) = &*self.latest_servers.lock().await
            {
                self.apply_servers(url, servers).await;
            }
            known = addresses;
        }
    }
}
