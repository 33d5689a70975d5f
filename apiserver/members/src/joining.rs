//! Lets an embedded datastore that began with one API server grow to several.
//!
//! A single server does not listen on a peer port. It opens the port when a second server presents a join token. From
//! then on both servers are *joined members*: each has a [`MemberRecord`] in its data directory, and opens the port at
//! every start. The datastore itself adds the new member, initially as a *learner*, which does not vote.

use std::{
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use minipod_component_base::ip;
use minipod_identity::members;
use minipod_proto::v1::store_peers_server::StorePeersServer;
use minipod_scrub::protected::ProtectedFile;
use minipod_store::{
    machine::{MemberChange, Replicator as _},
    members::host_and_port,
    peer::tls::PeerTls,
    remote::MemberClient,
    replica::{run::Replica, wal_dir},
    service::PeerServer,
    wal,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{net::TcpListener, sync::OnceCell};
use tonic::service::Routes;

use crate::peers::PeersApi;

/// The name of the file with the [`MemberRecord`].
const RECORD_FILE: &str = "member.json";
/// The file that lists the other members' URLs, as JSON. It lets `minictl uninstall` find them while this server is
/// down.
const OTHERS_FILE: &str = "others.json";
/// How often that file is compared with the current membership.
const OTHERS_CHECK: Duration = Duration::from_secs(2);
/// How often a new member checks whether it has become a voter.
const VOTE_CHECK: Duration = Duration::from_millis(200);

/// The record that a joined member keeps beside the datastore's own files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MemberRecord {
    /// The member's name. Empty until its first start.
    pub name: String,
    /// The URL at which the other members reach it. Empty until its first start.
    pub url: String,
    /// The URLs of the existing members to send the join request to. Empty once this member is a voter, because its
    /// Raft log then lists the other members.
    pub join_at: Vec<String>,
}

/// Why a server cannot work as a joined member.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The record cannot be read or written.
    #[error("{}: {source}", path.display())]
    Record {
        /// The record's file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The peer port cannot be opened.
    #[error(
        "listen on {address} for the other members of the datastore: {source}; name another address with --peer-listen"
    )]
    Listen {
        /// The port's address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The member's certificate cannot be generated.
    #[error("make the certificate for the other members of the datastore: {0}")]
    Certificate(String),
    /// The datastore has not recorded the member's address.
    #[error("record this member's address in the datastore: {0}")]
    Store(String),
    /// The data directory is incomplete.
    #[error(
        "{} belongs to a member of a datastore, and has lost its {what}: make a token on another API server \
         (minictl token create --for=apiserver), and run `minictl join TOKEN` here", dir.display()
    )]
    Lost {
        /// The data directory.
        dir: PathBuf,
        /// The missing part.
        what: &'static str,
    },
}

impl MemberRecord {
    /// Reads the record from a data directory; `None` if its server has always been the only member.
    ///
    /// # Errors
    /// When the file exists and cannot be read.
    pub fn read(dir: &Path) -> Result<Option<MemberRecord>, MembershipError> {
        match read_json(&record_file(dir)) {
            Ok(record) => Ok(Some(record)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(MembershipError::Record { path: dir.join(RECORD_FILE), source }),
        }
    }

    /// Like [`MemberRecord::read`], but never writes to the directory. `None` if neither copy of the record is usable.
    #[must_use]
    pub fn read_unrepaired(dir: &Path) -> Option<MemberRecord> {
        let file = record_file(dir);
        let mut versions = fs::read(file.path()).into_iter().chain(file.read_copy());
        versions.find_map(|content| serde_json::from_slice(&content).ok())
    }

    /// Writes the record durably.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, dir: &Path) -> Result<(), MembershipError> {
        // A server whose disk is read-only must still start.
        if Self::read(dir).is_ok_and(|saved| saved.as_ref() == Some(self)) {
            return Ok(());
        }

        let written = write_json(&record_file(dir), self);
        written.map_err(|source| MembershipError::Record { path: dir.join(RECORD_FILE), source })
    }
}

fn record_file(dir: &Path) -> ProtectedFile {
    json_file::<MemberRecord>(dir.join(RECORD_FILE))
        .with_remedy("join again with `minictl join TOKEN`, and a token from `minictl token create --for=apiserver`")
}

fn others_file(dir: &Path) -> ProtectedFile {
    json_file::<Vec<String>>(dir.join(OTHERS_FILE))
}

/// The file is editable, because an administrator may correct the name or the address in it.
fn json_file<T: DeserializeOwned>(path: PathBuf) -> ProtectedFile {
    ProtectedFile::new(path).validated_by(|bytes| serde_json::from_slice::<T>(bytes).is_ok()).editable()
}

fn read_json<T: DeserializeOwned>(file: &ProtectedFile) -> io::Result<T> {
    Ok(serde_json::from_slice(&file.read()?)?)
}

fn write_json(file: &ProtectedFile, value: &impl Serialize) -> io::Result<()> {
    file.write(&serde_json::to_vec(value)?)
}

/// The URLs of the other members when this member last ran; `None` if it has not saved them.
#[must_use]
pub fn saved_peer_urls(dir: &Path) -> Option<Vec<String>> {
    read_json(&others_file(dir)).ok()
}

/// Whether a data directory contains a datastore log.
#[must_use]
pub fn has_log(dir: &Path) -> bool {
    let mut files = fs::read_dir(wal_dir(dir)).into_iter().flatten().flatten();
    files.any(|file| file.file_name().to_str().and_then(wal::segment_sequence).is_some())
}

/// This server's settings as a member of the datastore. They are known before the datastore is open.
pub struct MemberSettings {
    /// The data directory.
    pub dir: PathBuf,
    /// The member's name and URL.
    pub record: MemberRecord,
    /// The peer port's listen address.
    pub listen: SocketAddr,
    /// See [`ip::listen`].
    pub takes_both_families: bool,
    /// The URLs that the member publishes for clients. If the datastore has them, it knows that the member has run
    /// before.
    pub client_urls: Vec<String>,
    /// The member's certificates. [`MemberSettings::take`] fills them in.
    pub tls: PeerTls,
}

impl MemberSettings {
    /// Binds the port, generates the member's certificate, and saves the record. `cluster_key` is the cluster CA's
    /// private key.
    ///
    /// # Errors
    /// When one of these steps fails.
    pub async fn take(&self, cluster_key: &str) -> Result<TcpListener, MembershipError> {
        let listener = ip::listen(self.listen, self.takes_both_families);
        let listener = listener.map_err(|source| MembershipError::Listen { address: self.listen, source })?;
        let host = host_and_port(&self.record.url).map_or("", |(host, _)| host);
        let issued = members::issue(cluster_key, host);
        let issued = issued.map_err(|error| MembershipError::Certificate(error.to_string()))?;
        self.tls
            .set(&issued.own, &issued.authority)
            .map_err(|error| MembershipError::Certificate(error.to_string()))?;
        self.record.write(&self.dir)?;
        Ok(listener)
    }
}

/// A member's identity, for detecting name conflicts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedMember {
    /// Empty until the member has started.
    pub name: String,
    /// The URLs at which the other members reach it.
    pub urls: Vec<String>,
    /// Whether it runs in this process.
    pub is_own: bool,
}

/// Admits new members to a running embedded datastore.
pub struct MemberAdmission {
    settings: MemberSettings,
    replica: Replica,
    server: PeerServer,
    status: MemberClient,
    /// Set once the peer port is open.
    is_serving: OnceCell<()>,
}

impl MemberAdmission {
    /// `listener` is the result of [`MemberSettings::take`] if the server is a joined member already. `status` is a
    /// client of the datastore in this process.
    pub fn new(
        settings: MemberSettings,
        store: &minipod_store::service::Store,
        status: MemberClient,
        listener: Option<TcpListener>,
    ) -> Self {
        let replica = store.replica().clone();
        let server = store.peer_server();
        let is_serving = OnceCell::new_with(listener.as_ref().map(drop));
        let member_admission = MemberAdmission { settings, replica, server, status, is_serving };
        if let Some(listener) = listener {
            member_admission.serve(listener);
        }
        if !member_admission.settings.record.join_at.is_empty() {
            tokio::spawn(record_promotion(
                member_admission.replica.clone(),
                member_admission.settings.record.clone(),
                member_admission.settings.dir.clone(),
            ));
        }

        member_admission
    }

    fn serve(&self, listener: TcpListener) {
        let api = PeersApi { member: self.status.clone(), replica: self.replica.clone() };
        let status = Routes::new(StorePeersServer::new(api));
        tokio::spawn(self.server.clone().serve(listener, status));
        tokio::spawn(save_peer_urls(self.replica.clone(), self.settings.dir.clone()));
    }

    /// The URLs of the members' peer ports. Empty while this member is alone and has not opened its port.
    pub fn open_peer_urls(&self) -> Vec<String> {
        if !self.is_serving.initialized() {
            return Vec::new();
        }
        self.named_members().into_iter().flat_map(|member| member.urls).collect()
    }

    /// Each member's name and URLs. A sole member is listed with those that it will have once another one joins.
    pub fn named_members(&self) -> Vec<NamedMember> {
        let own_id = self.replica.identity().member_id;
        let MemberRecord { name, url, .. } = &self.settings.record;
        let own = NamedMember { name: name.clone(), urls: vec![url.clone()], is_own: true };

        let others = self.replica.members().into_iter().filter(|member| member.id != own_id);
        others
            .map(|member| NamedMember { name: member.name, urls: member.peer_urls, is_own: false })
            .chain([own])
            .collect()
    }

    /// Makes this member reachable for a new one, and returns the URLs of all voters.
    ///
    /// # Errors
    /// When the port cannot be opened, or the datastore cannot be updated.
    pub async fn admit(&self, cluster_key: &str) -> Result<Vec<String>, MembershipError> {
        let open = || async { self.settings.take(cluster_key).await.map(|listener| self.serve(listener)) };
        self.is_serving.get_or_try_init(open).await?;
        let (id, MemberSettings { record, client_urls, .. }) = (self.replica.identity().member_id, &self.settings);
        let peer_urls = vec![record.url.clone()];
        if self.replica.members().iter().any(|member| member.id == id && member.peer_urls != peer_urls) {
            let changed = self.replica.change_members(MemberChange::Update { id, peer_urls }).await;
            changed.map_err(|error| MembershipError::Store(error.to_string()))?;
        }

        self.replica.publish(&record.name, client_urls.clone()).await;
        let mut voters = self.replica.members();
        voters.retain(|member| !member.is_learner);

        // This member is known to be running, so the new member should try it first.
        voters.sort_by_key(|member| member.id != id);
        Ok(voters.into_iter().flat_map(|member| member.peer_urls).collect())
    }
}

/// Keeps the file with the other members up to date, until the datastore shuts down.
async fn save_peer_urls(replica: Replica, dir: PathBuf) {
    let id = replica.identity().member_id;
    let file = others_file(&dir);
    let mut saved = saved_peer_urls(&dir);
    loop {
        // Both arms are cancel safe.
        tokio::select! {
            () = tokio::time::sleep(OTHERS_CHECK) => {}
            _ = replica.ended() => return,
        }

        let (own, others): (Vec<_>, Vec<_>) = replica.members().into_iter().partition(|member| member.id == id);
        let urls: Vec<String> = others.into_iter().flat_map(|member| member.peer_urls).collect();

        // A new member that is still replicating the log does not know the current members.
        if own.is_empty() || saved.as_ref() == Some(&urls) {
            continue;
        }
        match write_json(&file, &urls) {
            Ok(()) => saved = Some(urls),
            Err(error) => tracing::debug!(%error, "the other members are not noted yet"),
        }
    }
}

/// Waits until this new member becomes a voter, and then clears `join_at` in its record. At its next start, the member
/// then need not wait for another member.
async fn record_promotion(replica: Replica, record: MemberRecord, dir: PathBuf) {
    let id = replica.identity().member_id;
    while !replica.members().iter().any(|member| member.id == id && !member.is_learner) {
        tokio::time::sleep(VOTE_CHECK).await;
    }
    if let Err(error) = (MemberRecord { join_at: Vec::new(), ..record }).write(&dir) {
        tracing::warn!(%error, "this member will ask the others again at its next start");
    }
}
