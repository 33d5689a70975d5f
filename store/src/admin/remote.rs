//! An admin client for one running member of minipod's datastore or of an etcd cluster. It uses the etcd API to read
//! the member's status and hash, save a snapshot, defragment, and list, add and remove members.

use crate::peer::tls::{PeerTls, TlsError};
use etcd_client::{Client, SnapshotStreaming};
use futures_util::future::BoxFuture;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tonic::transport::Endpoint;

pub use super::download::{SavedSnapshot, SnapshotDownload};

/// Timeout for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a call.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for calls that read all keys, which takes a few seconds per gigabyte.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a call to a member failed, or why its response cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// The address is invalid.
    #[error(
        "address {endpoint:?}: {problem}; write it like 127.0.0.1:2379, http://HOST:PORT, or https://HOST:PORT with certificates"
    )]
    Address {
        /// The address as it was given.
        endpoint: String,
        /// Why it is invalid.
        problem: String,
    },
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The address is unreachable, or the server there uses another protocol.
    #[error("{operation}: {endpoint} does not respond")]
    Connect {
        /// The failed operation.
        operation: &'static str,
        /// The address.
        endpoint: String,
        /// The cause.
        #[source]
        source: tonic::transport::Error,
    },
    /// The member returned an error.
    #[error("{operation} at {endpoint}")]
    Call {
        /// The failed operation.
        operation: &'static str,
        /// The address.
        endpoint: String,
        /// The member's error.
        #[source]
        source: Box<etcd_client::Error>,
    },
    /// The member did not respond in time.
    #[error("{operation} at {endpoint}: no response within {seconds} s")]
    Timeout {
        /// The failed operation.
        operation: &'static str,
        /// The address.
        endpoint: String,
        /// The timeout, in seconds.
        seconds: u64,
    },
    /// The snapshot cannot be saved.
    #[error("{operation} {}", file.display())]
    File {
        /// The failed operation.
        operation: &'static str,
        /// The file.
        file: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The snapshot is incomplete or was corrupted in transit.
    #[error("snapshot from {endpoint}: {problem}; nothing was kept, try again")]
    CorruptDownload {
        /// The address of the member.
        endpoint: String,
        /// The problem.
        problem: &'static str,
    },
}

/// A member of the cluster, as the queried member lists it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberInfo {
    /// The member's id.
    pub id: u64,
    /// The member's name; empty until the member has started.
    pub name: String,
    /// The URLs that clients connect to.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner, which has no vote.
    pub is_learner: bool,
    /// The URLs that other members connect to.
    pub peer_urls: Vec<String>,
}

impl From<&etcd_client::Member> for MemberInfo {
    fn from(member: &etcd_client::Member) -> Self {
        Self {
            id: member.id(),
            name: member.name().to_owned(),
            client_urls: member.client_urls().to_vec(),
            is_learner: member.is_learner(),
            peer_urls: member.peer_urls().to_vec(),
        }
    }
}

/// An active etcd alarm, as shown by `etcdctl alarm list`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Alarm {
    /// The id of the member that raised it.
    pub member_id: u64,
    /// `NOSPACE` or `CORRUPT`.
    pub kind: String,
}

/// The status that a member reports.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberStatus {
    /// The member's id.
    pub member_id: u64,
    /// The id of the leader, as far as the member knows; 0 if it knows no leader.
    pub leader_id: u64,
    /// The etcd version that the member is compatible with.
    pub version: String,
    /// The Raft term.
    pub term: u64,
    /// The index of the last log entry that the member has applied.
    pub applied_index: u64,
    /// The store's revision.
    pub revision: i64,
    /// The size of the member's database, in bytes. For this datastore it is the size of the state in memory.
    pub size_bytes: u64,
    /// The used part of `size_bytes`.
    pub used_bytes: u64,
    /// The quota, in bytes; 0 if there is no limit, or if the member does not report it (etcd before 3.6).
    pub quota_bytes: u64,
    /// The active alarms of the cluster.
    pub alarms: Vec<Alarm>,
    /// Other problems, such as a missing leader.
    pub problems: Vec<String>,
}

impl MemberStatus {
    /// Whether the member runs minipod's datastore rather than etcd.
    #[must_use]
    pub fn is_minipod_store(&self) -> bool {
        self.version.ends_with("+minipod")
    }
}

/// The hash of a member's keys and their history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateHash {
    /// The hash. etcd and this datastore compute it differently.
    pub hash: u32,
    /// The oldest revision that the member can still read. Two hashes are comparable only if they have the same value
    /// here.
    pub compacted: i64,
}

/// A client for one member.
#[derive(Clone)]
pub struct MemberClient {
    client: Client,
    endpoint: String,
}

impl std::fmt::Debug for MemberClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Remote").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

/// Validates an address and returns it as a URL. A bare `host:port` gets the scheme `https` with TLS, and `http`
/// without.
fn address_of(endpoint: &str, has_tls: bool) -> Result<String, RemoteError> {
    let invalid = |problem: &str| RemoteError::Address { endpoint: endpoint.to_owned(), problem: problem.to_owned() };
    let given = endpoint.trim().trim_end_matches('/');
    let (scheme, rest) = match given.split_once("://") {
        Some((scheme, rest)) => (scheme, rest),
        None => (if has_tls { "https" } else { "http" }, given),
    };

    match (scheme, has_tls) {
        ("http", false) | ("https", true) => {}
        ("http", true) => return Err(invalid("certificates are given, and it says http")),
        ("https", false) => return Err(invalid("it says https, and no certificates are given")),
        _ => return Err(invalid("its scheme is neither http nor https")),
    }

    let (host, port) = rest.rsplit_once(':').ok_or_else(|| invalid("it has no port"))?;
    if host.is_empty() || host.contains('/') || !port.parse::<u16>().is_ok_and(|port| port > 0) {
        return Err(invalid("it is no host with a port"));
    }
    Ok(format!("{scheme}://{rest}"))
}

/// Parses an alarm such as `memberID:5 alarm:NOSPACE `; `None` for other strings. A member's status lists alarms in
/// this form, among its other errors.
fn parse_alarm(text: &str) -> Option<Alarm> {
    let (member, kind) = text.trim().strip_prefix("memberID:")?.split_once(" alarm:")?;
    Some(Alarm { member_id: member.trim().parse().ok()?, kind: kind.trim().to_owned() })
}

impl MemberClient {
    /// Connects to the member at `endpoint`, which is `host:port` or a URL with a host and a port.
    ///
    /// # Errors
    /// When the address is invalid or unreachable.
    pub fn new<'a>(endpoint: &'a str, tls: Option<&'a PeerTls>) -> BoxFuture<'a, Result<Self, RemoteError>> {
        Box::pin(async move {
            let address = address_of(endpoint, tls.is_some())?;
            let invalid = |error: tonic::transport::Error| RemoteError::Address {
                endpoint: endpoint.to_owned(),
                problem: crate::replica::run::with_causes(&error),
            };
            let dialled = Endpoint::from_shared(address.clone()).map_err(invalid)?;
            let dialled = dialled.connect_timeout(CONNECT_TIMEOUT).tcp_nodelay(true);
            let dialled = match tls {
                Some(tls) => tls.dial(dialled).map_err(invalid)?,
                None => dialled,
            };

            // Connect right away. With a lazy channel the failure would only show in the first call, whose error hides
            // the cause.
            let channel = dialled.connect().await.map_err(|source| RemoteError::Connect {
                operation: "connect",
                endpoint: address.clone(),
                source,
            })?;
            let created = Client::from_channel(etcd_client::Channel::Tonic(channel), None).await;
            Ok(Self::with(created.map_err(|source| call_error("connect", &address, source))?, &address))
        })
    }

    /// Awaits `client`, a connection attempt set up by the caller. `endpoint` identifies the member in errors.
    ///
    /// # Errors
    /// When the connection fails or takes too long.
    pub async fn when_connected(
        client: impl Future<Output = Result<Client, etcd_client::Error>>,
        endpoint: String,
    ) -> Result<Self, RemoteError> {
        match tokio::time::timeout(TIMEOUT, client).await {
            Ok(Ok(client)) => Ok(Self { client, endpoint }),
            Ok(Err(source)) => Err(call_error("connect", &endpoint, source)),
            Err(_) => Err(RemoteError::Timeout { operation: "connect", endpoint, seconds: TIMEOUT.as_secs() }),
        }
    }

    /// Wraps a `client` that is already connected to a member. `endpoint` identifies the member in errors.
    #[must_use]
    pub fn with(client: Client, endpoint: &str) -> Self {
        Self { client, endpoint: endpoint.to_owned() }
    }

    /// The member's address.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    async fn call<T>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, RemoteError> {
        self.call_with_timeout(TIMEOUT, operation, call).await
    }

    async fn call_with_timeout<T>(
        &self,
        timeout: Duration,
        operation: &'static str,
        call: impl Future<Output = Result<T, etcd_client::Error>>,
    ) -> Result<T, RemoteError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(response) => response.map_err(|source| call_error(operation, &self.endpoint, source)),
            Err(_) => {
                Err(RemoteError::Timeout { operation, endpoint: self.endpoint.clone(), seconds: timeout.as_secs() })
            }
        }
    }

    /// Makes the member rewrite its files, so that compacted values are also erased from the disk.
    ///
    /// # Errors
    /// When the member does not respond within five minutes, which is enough for several gigabytes.
    pub async fn defragment(&self) -> Result<(), RemoteError> {
        let mut client = self.client.maintenance_client();
        self.call_with_timeout(Duration::from_secs(300), "defragment", client.defragment()).await.map(drop)
    }

    /// Lists the members of the cluster, as the connected member knows them. Works without a leader too.
    ///
    /// # Errors
    /// When the member does not respond.
    pub async fn members(&self) -> Result<Vec<MemberInfo>, RemoteError> {
        let mut client = self.client.cluster_client();
        let list = self.call("list the members", client.member_list()).await?;
        Ok(list.members().iter().map(MemberInfo::from).collect())
    }

    /// Adds a voting member. Returns all members.
    ///
    /// # Errors
    /// When the cluster rejects the change or does not respond. In the latter case, the member may still have been
    /// added.
    pub async fn add_member(&self, peer_urls: Vec<String>) -> Result<Vec<MemberInfo>, RemoteError> {
        let mut client = self.client.cluster_client();
        let changed = self.call("add a member", client.member_add(peer_urls, None)).await?;
        Ok(changed.member_list().iter().map(MemberInfo::from).collect())
    }

    /// Removes a member. Returns the remaining members.
    ///
    /// # Errors
    /// When the cluster rejects the change or does not respond. In the latter case, the member may still have been
    /// removed.
    pub async fn remove_member(&self, id: u64) -> Result<Vec<MemberInfo>, RemoteError> {
        let mut client = self.client.cluster_client();
        let changed = self.call("remove a member", client.member_remove(id)).await?;
        Ok(changed.members().iter().map(MemberInfo::from).collect())
    }

    /// The member's status. Works without a leader too.
    ///
    /// # Errors
    /// When the member does not respond.
    pub async fn status(&self) -> Result<MemberStatus, RemoteError> {
        let mut client = self.client.maintenance_client();
        let response = self.call("ask for the status", client.status()).await?;
        let header = response.header();
        let number = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
        let alarms: Vec<Alarm> = response.errors().iter().filter_map(|text| parse_alarm(text)).collect();
        let others = response.errors().iter().filter(|text| parse_alarm(text).is_none());
        Ok(MemberStatus {
            member_id: header.map_or(0, etcd_client::ResponseHeader::member_id),
            leader_id: response.leader(),
            version: response.version().to_owned(),
            term: response.raft_term(),
            applied_index: response.raft_applied_index(),
            revision: header.map_or(0, etcd_client::ResponseHeader::revision),
            size_bytes: number(response.db_size()),
            used_bytes: number(response.raft_used_db_size()),
            quota_bytes: number(response.db_size_quota()),
            alarms,
            problems: others.map(|text| text.trim().to_owned()).collect(),
        })
    }

    /// The hash of all keys and their history up to `revision`. 0 means the current revision.
    ///
    /// # Errors
    /// When the member does not respond, or when the revision is compacted or does not exist yet.
    pub async fn hash(&self, revision: i64) -> Result<StateHash, RemoteError> {
        let mut client = self.client.maintenance_client();
        let response = self.call_with_timeout(LONG_TIMEOUT, "hash the keys", client.hash_kv(revision)).await?;
        Ok(StateHash { hash: response.hash(), compacted: response.compact_version() })
    }

    /// Starts streaming a snapshot of the member's entire state.
    ///
    /// # Errors
    /// When the member does not respond.
    pub async fn snapshot(&self) -> Result<SnapshotStreaming, RemoteError> {
        let mut client = self.client.maintenance_client();
        self.call_with_timeout(LONG_TIMEOUT, "read a snapshot", client.snapshot()).await
    }

    /// Saves the member's whole state to a file, see [`SnapshotDownload`].
    ///
    /// # Errors
    /// When the member does not respond, when the file cannot be written, or when the snapshot arrives corrupt.
    pub async fn save(&self, file: &Path) -> Result<SavedSnapshot, RemoteError> {
        let mut chunks = self.snapshot().await?;
        let mut download = SnapshotDownload::create(file)?;
        while let Some(chunk) = self.call_with_timeout(LONG_TIMEOUT, "read a snapshot", chunks.message()).await? {
            download.write_chunk(chunk.blob())?;
        }
        download.finish(&self.endpoint)
    }
}

fn call_error(operation: &'static str, endpoint: &str, source: etcd_client::Error) -> RemoteError {
    RemoteError::Call { operation, endpoint: endpoint.to_owned(), source: Box::new(source) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_completed_or_refused() {
        for (given, tls, whole) in [
            ("127.0.0.1:2379", false, "http://127.0.0.1:2379"),
            ("http://h:1/", false, "http://h:1"),
            ("h:1", true, "https://h:1"),
            ("https://[::1]:1", true, "https://[::1]:1"),
        ] {
            assert_eq!(address_of(given, tls).expect("good"), whole, "{given}");
        }

        for (given, tls, problem) in [
            ("http://h:1", true, "it says http"),
            ("https://h:1", false, "no certificates"),
            ("etcd://h:1", false, "neither http nor https"),
            ("h", false, "no port"),
            ("h:0", false, "no host with a port"),
            (":1", false, "no host with a port"),
            ("http://h/x:1", false, "no host with a port"),
        ] {
            let message = address_of(given, tls).expect_err("refused").to_string();
            assert!(message.contains(problem) && message.contains(given), "{given}: {message}");
        }
    }

    #[test]
    fn alarms_are_read_as_members_print_them() {
        let alarm = |member_id, kind: &str| Some(Alarm { member_id, kind: kind.to_owned() });
        for (text, expected) in [
            ("memberID:5 alarm:NOSPACE ", alarm(5, "NOSPACE")),
            ("memberID:9372538179322589801 alarm:CORRUPT", alarm(9_372_538_179_322_589_801, "CORRUPT")),
            ("etcdserver: no leader", None),
            ("memberID:x alarm:NOSPACE", None),
        ] {
            assert_eq!(parse_alarm(text), expected, "{text}");
        }
    }
}
