//! The API servers that the agent has learned of in its sessions, and the one to which it leads the calls of pods. The
//! agent saves both, because after a restart the servers of its command line may be gone.

use std::net::{SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use minipod_proto::v1::ApiServers;
use serde::{Deserialize, Serialize};

use crate::net::ApiForward;

/// The port at which pods call the API, as in Kubernetes.
const SERVICE_PORT: u16 = 443;
/// Number of servers that the agent remembers although they do not run. They may come back, but each one can delay the
/// search for a server that works.
const MOST_GONE: usize = 4;
/// Time limit for the address of a host name. The session waits meanwhile.
const LOOKUP: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Learned {
    /// `HOST:PORT` of each server. Those that ran last come first.
    addresses: Vec<String>,
    /// The address that pods call, and the server behind it.
    forward: Option<(SocketAddrV4, SocketAddrV4)>,
}

/// The API servers that the agent has learned of.
#[derive(Debug)]
pub struct KnownServers {
    file: PathBuf,
    learned: Mutex<Learned>,
}

impl KnownServers {
    /// Reads what an earlier agent has saved in `file`.
    #[must_use]
    pub fn load(file: PathBuf) -> Self {
        let saved = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file, learned: Mutex::new(saved.unwrap_or_default()) }
    }

    fn lock(&self) -> MutexGuard<'_, Learned> {
        self.learned.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The servers, `https://HOST:PORT` each.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.lock().addresses.iter().map(|address| format!("https://{address}")).collect()
    }

    /// The way of pods to the API.
    #[must_use]
    pub fn forward(&self) -> Option<ApiForward> {
        self.lock().forward.map(|(service, server)| ApiForward { service, server })
    }

    /// Takes what the API server at the URL `server` has told.
    pub async fn learn(&self, server: &str, told: &ApiServers) {
        let service = told.service_address.parse().ok().map(|address| SocketAddrV4::new(address, SERVICE_PORT));
        let old = self.lock().clone();
        let forward = match told.addresses.first() {
            Some(advertised) => service.zip(server_for_pods(server, advertised).await).or(old.forward),
            None => None,
        };
        let new = Learned { addresses: remembered(&old.addresses, &told.addresses), forward };
        if new == old {
            return;
        }
        if let Err(error) = self.save(&new) {
            tracing::warn!(file = %self.file.display(), %error, "the API servers are not kept for the next start");
        }
        *self.lock() = new;
    }

    fn save(&self, learned: &Learned) -> std::io::Result<()> {
        minipod_podshim::replace::replace(&self.file, &self.file.with_extension("spare"), &serde_json::to_vec(learned)?)
    }
}

fn remembered(before: &[String], running: &[String]) -> Vec<String> {
    let gone = before.iter().filter(|address| !running.contains(address)).take(MOST_GONE);
    running.iter().chain(gone).cloned().collect()
}

/// The secure port of the server that has the agent's session. The agent's own way there is the first choice, because
/// it is known to work. A loopback address is the last one.
async fn server_for_pods(server: &str, advertised: &str) -> Option<SocketAddrV4> {
    let mut loopback = None;
    for name in server.strip_prefix("https://").into_iter().chain([advertised]) {
        let Ok(Ok(found)) = tokio::time::timeout(LOOKUP, tokio::net::lookup_host(name)).await else { continue };
        for address in found {
            match address {
                SocketAddr::V4(address) if address.ip().is_loopback() => loopback = loopback.or(Some(address)),
                SocketAddr::V4(address) => return Some(address),
                SocketAddr::V6(_) => {}
            }
        }
    }
    if loopback.is_none() {
        tracing::warn!(server, advertised, "pods cannot reach this API server: the agent finds no IPv4 address of it");
    }
    loopback
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_servers_that_are_gone_stay_behind_those_that_run() {
        let list = |names: &str| names.chars().map(String::from).collect::<Vec<_>>();
        for (before, running, after) in [("", "ab", "ab"), ("abc", "c", "cab"), ("abcdef", "gb", "gbacde")] {
            assert_eq!(remembered(&list(before), &list(running)), list(after));
        }
    }
}
