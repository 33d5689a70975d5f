//! Remembers the cluster's API servers. The server to which the agent is connected sends their addresses. The agent
//! also chooses one server for the pods: they call the API at a fixed service address, which the node forwards to that
//! server. The list and the choice are saved in a file, because after an agent restart the servers on its command line
//! may be gone.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use minipod_component_base::{ip, lock};
use minipod_fs::replace::Fsync;
use minipod_identity::kubeconfig::Kubeconfig;
use minipod_proto::v1::ApiServers;
use minipod_scrub::protected::ProtectedFile;
use serde::{Deserialize, Serialize};

use super::forward::{self, ApiPath};
use super::routes::KnownRoutes;
use crate::net::ApiForward;

/// The port at which pods call the API, as in Kubernetes.
const SERVICE_PORT: u16 = 443;
/// The maximum number of stopped servers that the agent remembers. They may come back, but each one can delay the
/// search for a server that works.
const MAX_STOPPED_SERVERS: usize = 4;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ServerRecord {
    /// `HOST:PORT` of each server. The running servers come first, then the stopped ones.
    addresses: Vec<String>,
    /// The service address that pods call, and the server to which the node forwards these calls.
    forward: Option<(SocketAddrV4, SocketAddrV4)>,
    /// Whether the agent's own connection uses the forwarding target too. See [`ApiForward::is_used_by_agent`].
    #[serde(default, rename = "is_way_of_agent")]
    is_used_by_agent: bool,
}

/// The API servers that the agent has learned of.
#[derive(Debug)]
pub struct KnownServers {
    file: ProtectedFile,
    record: Mutex<ServerRecord>,
    /// The service address and the addresses of [`ApiPath::ThroughNode`], while that path is in use.
    through_node: Mutex<Option<(SocketAddrV4, Vec<SocketAddr>)>>,
}

impl KnownServers {
    /// Reads the servers that a previous run of the agent has saved in `file`.
    #[must_use]
    pub fn load(file: PathBuf) -> Self {
        let file = ProtectedFile::new(file)
            .with_fsync(Fsync::Nothing)
            .validated_by(|bytes| serde_json::from_slice::<ServerRecord>(bytes).is_ok())
            .editable();
        let saved = file.read().ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self { file, record: Mutex::new(saved.unwrap_or_default()), through_node: Mutex::default() }
    }

    /// The servers, `https://HOST:PORT` each.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        lock(&self.record).addresses.iter().map(|address| format!("https://{address}")).collect()
    }

    /// Where the node forwards the API calls of pods. `None` if no server is known for them.
    #[must_use]
    pub fn forward(&self) -> Option<ApiForward> {
        let ServerRecord { forward, is_used_by_agent, .. } = *lock(&self.record);
        forward.map(|(service, server)| ApiForward { service, server, is_used_by_agent })
    }

    /// Records the list of running servers that the API server at the URL `server` has sent. The first address in the
    /// list is the sender's own. `node_ip` is this node's address.
    pub async fn learn(&self, server: &str, running: &ApiServers, node_ip: IpAddr) {
        let service = running.service_address.parse().ok().map(|address| SocketAddrV4::new(address, SERVICE_PORT));
        let path =
            if running.addresses.is_empty() { None } else { Some(forward::find(server, running, node_ip).await) };
        let old = lock(&self.record).clone();
        let is_used_by_agent =
            service.is_some() && matches!(path, Some(ApiPath::Direct { is_used_by_agent: true, .. }));
        let (forward, through_node) = match path {
            Some(ApiPath::Direct { server, .. }) => (service.zip(Some(server)).or(old.forward), None),
            Some(ApiPath::ThroughNode(addresses)) => {
                tracing::info!(
                    server,
                    "this machine has no IPv4 route to the API server: pods call that server's node"
                );
                (old.forward, service.zip(Some(addresses)))
            }
            None => (None, None),
        };
        *lock(&self.through_node) = through_node;
        let addresses = merge_addresses(&old.addresses, &in_family_of(server, running));
        self.keep(ServerRecord { addresses, forward, is_used_by_agent });
    }

    /// Forwards the pods' API requests to the node of an API server, if this machine has no IPv4 route to the server.
    /// Returns whether [`KnownServers::forward`] has changed.
    pub fn update_from_routes(&self, routes: &KnownRoutes) -> bool {
        let Some((service, addresses)) = lock(&self.through_node).clone() else { return false };
        let at_node = |server: &SocketAddr| Some(SocketAddrV4::new(routes.gateway_at(server.ip())?, server.port()));
        let Some(server) = addresses.iter().find_map(at_node) else { return false };
        let old = lock(&self.record).clone();
        self.keep(ServerRecord { forward: Some((service, server)), ..old })
    }

    /// Stores the record, and returns whether it has changed.
    fn keep(&self, new: ServerRecord) -> bool {
        if new == *lock(&self.record) {
            return false;
        }
        if let Err(error) = self.save(&new) {
            tracing::warn!(file = %self.file.path().display(), %error, "the API servers are not kept for the next start");
        }
        *lock(&self.record) = new;
        true
    }

    fn save(&self, record: &ServerRecord) -> std::io::Result<()> {
        self.file.write(&serde_json::to_vec(record)?)
    }
}

/// The URL of this machine's API server, whatever address the machine has now. The server updates its `admin.conf` when
/// it starts. Until then it is reached at loopback.
pub(super) fn own_server() -> Option<String> {
    let admin = Path::new(minipod_client::LOCAL_ADMIN);
    let url = Kubeconfig::read(admin).and_then(|file| file.login(None, admin)).ok()?.server;
    let address: SocketAddr = url.strip_prefix("https://")?.parse().ok()?;

    Some(if ip::is_own(address.ip()) { url } else { format!("https://{}:{}", Ipv4Addr::LOCALHOST, address.port()) })
}

/// One address for each running server. For a dual-stack server it is the one in the IP family of the URL `server`,
/// which is known to work on this machine.
fn in_family_of(server: &str, running: &ApiServers) -> Vec<String> {
    let family = is_ipv4(server.trim_start_matches("https://"));
    let choose = |address: &String| {
        let second = running.second_addresses.get(address).filter(|second| is_ipv4(second) == family);
        second.unwrap_or(address).clone()
    };
    running.addresses.iter().map(choose).collect()
}

/// Whether `HOST:PORT` has an IPv4 address. `None` for a host name.
fn is_ipv4(address: &str) -> Option<bool> {
    address.parse::<SocketAddr>().ok().map(|address| address.is_ipv4())
}

fn merge_addresses(before: &[String], running: &[String]) -> Vec<String> {
    let removed = before.iter().filter(|address| !running.contains(address)).take(MAX_STOPPED_SERVERS);
    running.iter().chain(removed).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dual_stack_server_is_recorded_with_the_ip_family_of_the_session() {
        let seconds = [("192.0.2.1:1", "[2001:db8::1]:1"), ("[2001:db8::2]:1", "192.0.2.2:1")];
        let running = ApiServers {
            addresses: ["192.0.2.1:1", "[2001:db8::2]:1", "192.0.2.3:1"].map(String::from).to_vec(),
            second_addresses: seconds.map(|(first, second)| (first.to_owned(), second.to_owned())).into(),
            ..ApiServers::default()
        };

        for (server, known) in [
            ("https://192.0.2.1:1", "192.0.2.1:1 192.0.2.2:1 192.0.2.3:1"),
            ("https://[2001:db8::1]:1", "[2001:db8::1]:1 [2001:db8::2]:1 192.0.2.3:1"),
            ("https://api.example:1", "192.0.2.1:1 [2001:db8::2]:1 192.0.2.3:1"),
        ] {
            assert_eq!(in_family_of(server, &running).join(" "), known, "{server}");
        }
    }

    #[test]
    fn a_few_former_servers_stay_listed_after_the_running_ones() {
        let list = |names: &str| names.chars().map(String::from).collect::<Vec<_>>();
        for (before, running, after) in [("", "ab", "ab"), ("abc", "c", "cab"), ("abcdef", "gb", "gbacde")] {
            assert_eq!(merge_addresses(&list(before), &list(running)), list(after));
        }
    }
}
