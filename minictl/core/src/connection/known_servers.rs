//! Remembers a cluster's API servers in minictl's cache, so that a kubeconfig outlives the server that it names.
//!
//! Each command requests the current list alongside its own work, and replaces the cached one. A cache file belongs to
//! a CA *and* to the server in the kubeconfig, because a cluster restored from a snapshot has the same CA as the
//! original. A wrong entry cannot leak credentials: every server must still present a certificate of that CA.
//!
//! The cache is only an aid, so all its errors are ignored.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use minipod_client::{Client, ResolvedContext, Servers};
use minipod_identity::tls::{Trust, fingerprint};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::task::JoinHandle;

use super::WITHOUT_WARNINGS;

/// How long a finished command waits for the list. It was requested first, so it has usually arrived.
const EXIT_TIMEOUT: Duration = Duration::from_millis(250);
/// Each unreachable server delays a command, so a damaged list must not be long.
const MAX_SERVERS: usize = 16;

/// The use of the cache by one command. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct KnownServers {
    refresh: Arc<Mutex<Option<JoinHandle<()>>>>,
}

impl KnownServers {
    /// Updates `cache` in the background.
    pub(super) fn start_refresh(&self, cache: &ServerCache, client: &Client) {
        let cache = cache.clone();
        let client = client.clone();
        let task = tokio::spawn(async move { cache.refresh(&client).await });
        *self.refresh.lock().unwrap_or_else(PoisonError::into_inner) = Some(task);
    }

    /// Gives the update a moment to complete before minictl exits.
    pub async fn finish(&self) {
        let task = self.refresh.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(task) = task {
            let _ = tokio::time::timeout(EXIT_TIMEOUT, task).await;
        }
    }
}

/// The cache file of one cluster.
#[derive(Debug, Clone)]
pub(super) struct ServerCache {
    path: PathBuf,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServerList {
    /// All API servers, as the cluster last reported them.
    servers: Vec<String>,
    /// The address at which minictl received that report.
    last_used: String,
}

impl ServerCache {
    /// `None` if the kubeconfig does not verify its servers with a CA, or the user has no home directory.
    pub(super) fn of(context: &ResolvedContext) -> Option<ServerCache> {
        let Trust::Authorities(ca) = &context.login.trust else { return None };
        if !context.login.server.starts_with("https://") {
            return None;
        }

        let key = Sha256::new().chain_update(fingerprint(ca).ok()?).chain_update(&context.login.server).finalize();
        Some(ServerCache { path: cache_dir()?.join(format!("minipod/servers/{}.json", hex::encode(key))) })
    }

    /// The servers of `context` and the remembered ones, in the order in which to try them.
    pub(super) fn servers(&self, context: &ResolvedContext) -> Vec<String> {
        combine(context.servers(), &self.read())
    }

    /// Asks the cluster for its servers, and saves them if they have changed.
    pub(super) async fn refresh(&self, client: &Client) {
        let Ok(mut servers) = WITHOUT_WARNINGS.scope((), client.cluster_servers()).await else { return };
        servers.sort();

        let list = ServerList { servers, last_used: client.current_server().to_owned() };
        if !list.servers.is_empty() && list != self.read() {
            let _ = self.write(&list);
        }
    }

    fn read(&self) -> ServerList {
        std::fs::read(&self.path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// Uses a temporary file with a unique name, because several commands may run at once.
    fn write(&self, list: &ServerList) -> std::io::Result<()> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        std::fs::create_dir_all(dir)?;

        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(&serde_json::to_vec(list)?)?;
        file.persist(&self.path)?;
        Ok(())
    }
}

/// The servers of a kubeconfig context, with the remembered ones.
pub(super) fn with_remembered(context: &ResolvedContext) -> Vec<String> {
    ServerCache::of(context).map_or_else(|| context.servers(), |cache| cache.servers(context))
}

fn cache_dir() -> Option<PathBuf> {
    let directory = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    directory("XDG_CACHE_HOME").or_else(|| Some(directory("HOME")?.join(".cache")))
}

/// The kubeconfig's servers come first, because they may be a tunnel or a load balancer. But once minictl has had to
/// fall back to a remembered server, it starts with that one, so that a lost machine does not delay every command.
fn combine(configured: Vec<String>, remembered: &ServerList) -> Vec<String> {
    let mut seen: Vec<String> = configured.iter().filter_map(|server| normalized(server)).collect();
    let mut all = configured;

    let secure = remembered.servers.iter().filter(|server| server.starts_with("https://"));
    for server in secure.filter_map(|server| normalized(server)).take(MAX_SERVERS) {
        if !seen.contains(&server) {
            seen.push(server.clone());
            let position = if server == remembered.last_used { 0 } else { all.len() };
            all.insert(position, server);
        }
    }
    all
}

/// The address as the client spells it. `None` unless it is exactly one valid address.
fn normalized(server: &str) -> Option<String> {
    if server.contains(',') || server.parse::<http::Uri>().is_err() {
        return None;
    }
    Servers::new([server]).ok().map(|servers| servers.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(hosts: &str) -> Vec<String> {
        let url = |host: &str| if host.contains("://") { host.to_owned() } else { format!("https://{host}") };
        hosts.split_whitespace().map(url).collect()
    }

    #[test]
    fn remembered_servers_follow_the_configured_ones_unless_they_were_needed() {
        for (configured, remembered, last_used, expected) in [
            ("a:1", "", "", "a:1"),
            ("a:1", "a:1 b:1 c:1", "a:1", "a:1 b:1 c:1"),
            ("a:1", "a:1 b:1 c:1", "c:1", "c:1 a:1 b:1"),
            ("a:1 b:1", "a:1 b:1", "b:1", "a:1 b:1"),
            ("tunnel:1", "a:1 b:1", "tunnel:1", "tunnel:1 a:1 b:1"),
            ("a:1", "b:1", "removed:1", "a:1 b:1"),
            ("a a:443", "a:6443 b:1 b:1", "", "a a:443 b:1"),
            ("a:1", "http://b:1 c:0 d:1,e:1 f:1/path g\"h:1", "http://b:1", "a:1"),
        ] {
            let list = ServerList { servers: urls(remembered), last_used: urls(last_used).concat() };
            assert_eq!(combine(urls(configured), &list), urls(expected), "{configured} with {remembered}");
        }
    }

    #[test]
    fn a_damaged_list_never_makes_the_addresses_invalid() {
        let mut random = fastrand::Rng::with_seed(1);
        let parts = ["a", "b", ":", "1", "6443", "/", ",", " ", "[", "]", "@", "https://"];
        for _ in 0..2_000 {
            let mut entry = || (0..random.usize(..5)).map(|_| parts[random.usize(..parts.len())]).collect::<String>();
            let servers: Vec<String> = (0..4).map(|_| format!("https://{}", entry())).collect();

            let all = combine(urls("a"), &ServerList { servers, last_used: String::new() }).join(",");
            assert!(all.parse::<Servers>().is_ok(), "{all}");
        }
    }
}
