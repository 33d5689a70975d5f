//! Finds the other API servers (*peers*), and requests their keys.
//!
//! Each server regularly writes a *summary*, a heartbeat record with its addresses, to the datastore. The datastore is
//! either etcd or *embedded*, in which case each API server runs one member of it.

use std::time::Duration;

use futures_util::future::join_all;
use minipod_apiserver_cache::ObservedReplica;
use minipod_apiserver_storage::{Guard, KeyWrite, error::ApiError, keys};
use minipod_proto::v1::{
    KeyStateResponse, SharedFilesRequest, SharedFilesResponse as SharedFiles, key_peers_client::KeyPeersClient,
};
use tonic::{Response, Status, transport::Channel};

use super::KeyManager;

/// Timeout for a call. The other server responds from memory.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A running server writes its summary at least three times in this period, regardless of its flags.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(15);

/// Another API server.
pub(super) struct Peer {
    id: String,
    pub seen: ObservedReplica,
}

impl Peer {
    fn request(&self) -> SharedFilesRequest {
        SharedFilesRequest { replica: self.id.clone(), key: self.seen.key.clone() }
    }
}

impl KeyManager {
    fn peers(&self) -> Vec<Peer> {
        let others = self.cache.replicas().into_iter().filter(|(id, _)| *id != self.identity.id);
        others.map(|(id, seen)| Peer { id, seen }).collect()
    }

    /// Writes this server's summary unless the datastore has one already, so that servers without nodes discover each
    /// other too.
    pub(super) async fn introduce(&self) {
        let key = keys::replica(&self.identity.id);
        let write = KeyWrite::Put(key.clone(), self.identity.summary(Vec::new()).to_stored());
        if !self.cache.replicas().contains_key(&self.identity.id)
            && let Err(error) = self.storage.txn(vec![Guard::new(key, 0)], vec![write]).await
        {
            tracing::debug!(%error, "the other API servers do not know of this one yet");
        }
    }

    async fn call<T, F>(&self, url: &str, call: impl FnOnce(Channel) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let called = async { call(self.dialer.connect(url).await.map_err(Status::unavailable)?).await };
        let response = tokio::time::timeout(CALL_TIMEOUT, called).await;
        Ok(response.map_err(|_| Status::deadline_exceeded("it has not responded"))??.into_inner())
    }

    /// The shared files of all other servers that respond.
    pub(super) async fn files_of_peers(&self) -> Vec<SharedFiles> {
        let calls = self.peers().into_iter().map(|peer| async move {
            let server = &peer.seen.relay;
            let request = peer.request();
            let files = self.call(server, |channel| async { KeyPeersClient::new(channel).shared_files(request).await });
            files.await.inspect_err(|status| tracing::debug!(server, %status, "this API server has sent no keys")).ok()
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    pub(super) async fn state_of(&self, peer: &Peer) -> Result<KeyStateResponse, Status> {
        self.call(&peer.seen.relay, |channel| async { KeyPeersClient::new(channel).key_state(peer.request()).await })
            .await
    }

    /// The other API servers that are running. Fails if one of them is unreachable, because it could not use a
    /// new key for Secrets.
    pub(super) async fn running_peers(&self) -> Result<Vec<Peer>, ApiError> {
        self.cache.wait_for_revision(self.storage.revision().await?).await?;
        let mut running = Vec::new();
        for peer in self.peers() {
            let Err(status) = self.state_of(&peer).await else {
                running.push(peer);
                continue;
            };

            if self.writes_summaries(&peer).await {
                let relay = &peer.seen.relay;
                let why = status.message();
                return Err(ApiError::Precondition(format!(
                    "an API server runs, and is not reached at {relay} ({why}): correct its --advertise, give it the cluster's keys, or stop it"
                )));
            }
        }

        Ok(running)
    }

    /// Determines whether a peer is still running. Waits until the peer writes its next summary (returns true) or that
    /// summary is overdue (returns false). An existing summary is not proof, because the summary of a killed server
    /// stays for a while.
    async fn writes_summaries(&self, peer: &Peer) -> bool {
        loop {
            match self.cache.replicas().get(&peer.id) {
                Some(seen) if seen.revision != peer.seen.revision => return true,
                Some(seen) if seen.at.elapsed() < self.grace.min(SUMMARY_TIMEOUT) => {}
                _ => return false,
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The names of the embedded datastore's members that do not respond.
    pub(super) async fn absent_members(&self) -> Result<Vec<String>, ApiError> {
        let members = if self.members.is_embedded() { self.members.report().await? } else { Vec::new() };
        Ok(members.into_iter().filter(|member| member.status.is_none()).map(|member| member.name).collect())
    }
}
