//! Encrypts all Secrets with a new key (a *rotation*). Then the datastore *purges* their old values: it rewrites its
//! files without them. A rotation may be interrupted after any step: all Secrets stay readable, and the next rotation
//! does the rest.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use minipod_apiserver_pki::{PkiError, keyring::Key};
use minipod_apiserver_storage::{
    CommitOutcome, ENCRYPTION, Encryption, Guard, Item, KeyWrite, SECRETS, StoreError, error::ApiError, is_locked, keys,
};
use minipod_proto::v1::{KeyStateResponse, RotateKeyResponse};
use minipod_store::replica::run::with_causes;

use super::{KeyManager, peers::Peer};

/// Timeout for the other servers to fetch the new key.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a rotation waits for the members of an embedded datastore to purge. A slower purge still runs to
/// completion.
const PURGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of Secrets that are written concurrently. They share one disk sync, and stay far below the datastore's limit
/// on the size of queued writes.
const CONCURRENT_WRITES: usize = 16;

const NEW_AUTHORITY: &str =
    "the cluster gets a new CA: take the new admin.conf, and let nodes and schedulers that had credentials join again";
const LOG_OF_ETCD: &str = "an etcd keeps former values in its write-ahead log (member/wal) until it has written five more files of 64 MB; \
    to remove them now, restore the etcd from a new snapshot";

impl KeyManager {
    /// Creates a new key, distributes it to all servers, encrypts all Secrets with it, and removes their old values.
    /// `discard_lost`: see [`minipod_proto::v1::RotateKeyRequest`].
    ///
    /// # Errors
    /// When a server would be unable to read the Secrets after the rotation, when keys are lost and `discard_lost` is
    /// not set, when another rotation supersedes this one, and when the datastore fails.
    pub async fn rotate(&self, discard_lost: bool) -> Result<RotateKeyResponse, ApiError> {
        let (before, guard) = self.storage.encryption().await?;
        let absent = self.absent_members().await?;
        check_absent(&absent, discard_lost)?;
        let peers = self.running_peers().await?;
        self.fetch_keys().await?;
        let lost: Vec<Item> =
            self.secrets().await?.into_iter().filter(|item| is_locked(&item.key, &item.value)).collect();
        if let Some(item) = lost.first().filter(|_| !discard_lost) {
            return Err(StoreError::locked(&name(item)).into());
        }

        let key = self.make_key()?;
        let guard = self.record(Encryption { next_key: Some(key.id), ..before }, guard).await?;
        if let Some(late) = self.late_peers(&peers, FETCH_TIMEOUT, |state| state.keys.contains(&key.id)).await.first() {
            self.record(before, guard).await?;
            let text = format!(
                "the API server {late} has not fetched the new key from {}, so it is not used. \
                 `minictl problems` shows whether its disk or its connection has failed",
                self.identity.relay
            );
            return Err(ApiError::Precondition(text));
        }
        let record = Encryption { key: Some(key.id), purge_revision: before.purge_revision, ..Encryption::default() };
        let guard = self.record(record, guard).await?;

        let mut done = RotateKeyResponse { key: format!("{:016x}", key.id), ..RotateKeyResponse::default() };
        if discard_lost {
            self.discard(lost, &mut done).await?;
        }
        done.encrypted = self.encrypt_all(&key, &guard).await?;
        let purge_revision = self.storage.revision().await?;
        self.storage.compact_now(purge_revision).await?;
        self.record(Encryption { purge_revision, ..record }, guard).await?;
        done.warnings.extend(self.purge_all(&peers, purge_revision).await);
        done.warnings.extend(absent.iter().map(|member| {
            format!("member {member} is away; when it is back, it fetches the key and removes the former values from its files")
        }));
        tracing::info!(key = done.key, secrets = done.encrypted, discarded = ?done.discarded, "the key for Secrets is rotated");
        Ok(done)
    }

    /// Generates a key, and saves it on this server's disk before the server uses it.
    pub(super) fn make_key(&self) -> Result<Key, ApiError> {
        let key = Key::generate().map_err(PkiError::from)?;
        let mut keys = self.slot.keys.borrow().clone();
        keys.add(&key.clone().into());
        let unsaved = |error| {
            ApiError::Precondition(format!("{error}; a new key needs an API server with a writable --data-dir"))
        };
        self.directory().add_keys(&keys).map_err(unsaved)?;
        self.use_keys(&keys);
        Ok(key)
    }

    async fn secrets(&self) -> Result<Vec<Item>, StoreError> {
        Ok(self.storage.all(SECRETS, 0).await?.0)
    }

    /// Replaces the datastore's record of the keys in use. Returns a transaction guard that fails once another rotation
    /// changes the record.
    async fn record(&self, record: Encryption, unchanged: Guard) -> Result<Guard, ApiError> {
        match self.storage.txn(vec![unchanged], vec![record.write()]).await? {
            CommitOutcome::Done { revision } => Ok(Guard::new(ENCRYPTION, revision)),
            CommitOutcome::Conflict { .. } => {
                Err(ApiError::Overtaken("another rotation has begun, and takes the place of this one".into()))
            }
        }
    }

    /// Waits until `is_reached` accepts the state of each peer. Returns the addresses of the peers that time out.
    async fn late_peers(
        &self,
        peers: &[Peer],
        time_limit: Duration,
        is_reached: impl Fn(KeyStateResponse) -> bool,
    ) -> Vec<String> {
        let begun = Instant::now();
        let mut late = Vec::new();
        for peer in peers {
            while !self.state_of(peer).await.is_ok_and(&is_reached) {
                if begun.elapsed() > time_limit {
                    late.push(peer.seen.address.clone());
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }

        late
    }

    /// Deletes Secrets that nobody can decrypt, and the CA's certificate if nobody has its key.
    async fn discard(&self, lost: Vec<Item>, done: &mut RotateKeyResponse) -> Result<(), ApiError> {
        for items in lost.chunks(self.storage.max_ops()) {
            let guards = items.iter().map(|item| Guard::new(item.key.clone(), item.revision)).collect();
            let writes = items.iter().map(|item| KeyWrite::Delete(item.key.clone())).collect();
            if let CommitOutcome::Done { .. } = self.storage.txn(guards, writes).await? {
                done.discarded.extend(items.iter().map(name));
            }
        }

        if self.slot.get().is_none() && self.is_ca_lost().await? {
            self.storage.put(vec![KeyWrite::Delete(keys::ca_certificate())]).await?;
            done.warnings.push(NEW_AUTHORITY.to_owned());
        }
        Ok(())
    }

    /// Rewrites all Secrets, encrypted with `key`. Returns how many there were.
    async fn encrypt_all(&self, key: &Key, is_current: &Guard) -> Result<i64, ApiError> {
        let encrypt = |item: Item| async move {
            if is_locked(&item.key, &item.value) {
                return Err(ApiError::from(StoreError::locked(&name(&item))));
            }
            let value = key.encrypt(&item.key, &item.value).map_err(PkiError::from)?;
            let guards = vec![Guard::new(item.key.clone(), item.revision), is_current.clone()];
            // A failed guard needs no retry. Either a client has changed the Secret, which used the new key, or a newer
            // rotation has begun and will encrypt it.
            self.storage.txn(guards, vec![KeyWrite::Put(item.key, value)]).await?;
            Ok(())
        };
        let written = stream::iter(self.secrets().await?).map(encrypt).buffer_unordered(CONCURRENT_WRITES);
        written.try_fold(0, |count, ()| std::future::ready(Ok(count + 1))).await
    }

    /// Purges the compacted values from the datastore's files, and waits for completion. Returns a warning for each
    /// location where such values remain.
    async fn purge_all(&self, peers: &[Peer], revision: i64) -> Vec<String> {
        if !self.members.is_embedded() {
            let failed = self.members.defragment().await.into_iter();
            let failed = failed.map(|error| format!("{}; run `etcdctl defrag` for this member", with_causes(&error)));
            return failed.chain([LOG_OF_ETCD.to_owned()]).collect();
        }

        let mut late = self.late_peers(peers, PURGE_TIMEOUT, |state| state.purged_revision >= revision).await;
        let mut own = self.slot.purged_revision.subscribe();
        if tokio::time::timeout(PURGE_TIMEOUT, own.wait_for(|purged| *purged >= revision)).await.is_err() {
            late.push(self.identity.address.clone());
        }

        late.iter()
            .map(|server| {
                format!(
                    "the API server {server} still has former values in its files; its log says when they have left"
                )
            })
            .collect()
    }
}

/// `namespace/name` of a Secret.
fn name(item: &Item) -> String {
    String::from_utf8_lossy(item.key.get(SECRETS.len()..).unwrap_or_default()).into_owned()
}

/// Decides whether a rotation may proceed although the datastore members in `absent` do not respond.
fn check_absent(absent: &[String], discard_lost: bool) -> Result<(), ApiError> {
    match absent.first() {
        Some(member) if discard_lost => Err(ApiError::Precondition(format!(
            "member {member} does not respond, and may have the keys that seem lost: start it, or remove it with: \
             minictl store member remove {member}"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lossless_rotation_proceeds_while_a_member_is_unavailable() {
        assert!(check_absent(&[], true).is_ok());
        assert!(check_absent(&["c".into()], false).is_ok());
        assert!(check_absent(&["c".into()], true).is_err());
    }
}
