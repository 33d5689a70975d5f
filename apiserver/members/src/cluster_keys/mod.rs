//! Gives all API servers of a cluster the same *shared files*: the certificate authority (CA), the key that signs
//! tokens, and the keys that encrypt Secrets.
//!
//! | file | what it does |
//! |---|---|
//! | `authority.rs` | creates the shared files of a new cluster, or gets those of an existing one |
//! | `peers.rs` | finds the other API servers, and calls them |
//! | `rotation.rs` | encrypts all Secrets with a new key |
//! | `scrub.rs` | repairs the files from memory, and reports keys that this server lacks |
//!
//! A *rotation* encrypts all Secrets with a new key. A *purge* then rewrites the datastore's files, so that the old
//! values are removed from disk. The datastore's *encryption record* ([`Encryption`]) lists the required keys and the
//! revision to purge. Each server reconciles with that record, so a server that was down during a rotation needs no
//! special steps.

mod authority;
mod peers;
mod rotation;
mod scrub;

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_pki::{FilesError, PkiDirectory, PkiError, PkiSettings, SharedPki, keyring::Keyring};
use minipod_apiserver_storage::{Encryption, Storage, StoreError, error::ApiError};
use minipod_apiserver_tunnels::{relay::Dialer, sessions::Identity};
use minipod_proto::v1::SharedFilesResponse as SharedFiles;
use minipod_store::replica::run::with_causes;

use crate::Members;

/// The file in an embedded datastore's directory that records the last purged revision.
const PURGED: &str = "purged";

/// Keeps this server's keys in sync with the cluster's.
pub struct KeyManager {
    /// The datastore.
    pub storage: Storage,
    /// Tracks the other API servers, and the Secrets that this one cannot decrypt.
    pub cache: Arc<Cache>,
    /// The datastore's members.
    pub members: Members,
    /// The embedded datastore's directory; `None` with etcd.
    pub store_dir: Option<PathBuf>,
    /// Connects to other API servers.
    pub dialer: Dialer,
    /// This server's id and the addresses at which other API servers reach it.
    pub identity: Identity,
    /// The shared cell that holds this server's in-memory keys.
    pub slot: SharedPki,
    /// The paths of the key files.
    pub settings: PkiSettings,
    /// `--node-grace`. A running API server writes a heartbeat into the datastore at least three times in this period.
    pub grace: Duration,
}

fn keys_of(files: &SharedFiles) -> Result<Keyring, PkiError> {
    Ok(files.secrets_keys.parse()?)
}

impl KeyManager {
    /// The directory of the shared files.
    pub fn directory(&self) -> PkiDirectory {
        PkiDirectory(self.settings.dir.clone())
    }

    /// Loads the keys that encrypt Secrets from this server's files into memory.
    ///
    /// # Errors
    /// When a file cannot be read, or is invalid.
    pub fn load(&self) -> Result<(), ApiError> {
        if let Some(given) = &self.settings.given {
            self.use_keys(&keys_of(&given.read()?)?);
        }
        let unpacked = self.directory().unpack_backup();
        self.use_keys(&self.directory().keys()?);
        Ok(unpacked?)
    }

    fn use_keys(&self, more: &Keyring) {
        self.slot.keys.send_if_modified(|keys| keys.add(more));
    }

    /// Reconciles with the encryption record: fetches the keys that this server lacks, and purges if a purge is due.
    /// `purge_snapshots` removes old values from this server's snapshots; a rotation waits for that too.
    ///
    /// # Errors
    /// When a key is still missing, the purge has failed, or the datastore cannot be read. The caller must retry.
    pub async fn follow(&self, purge_snapshots: impl Future<Output = Result<(), ApiError>>) -> Result<(), ApiError> {
        let (record, _) = self.storage.encryption().await?;
        let fetched = if self.check_keys(&record).is_err() { self.fetch_keys().await } else { Ok(()) };

        self.purge(record.purge_revision).await?;
        if record.purge_revision != 0 {
            purge_snapshots.await?;
        }
        self.slot.purged_revision.send_replace(record.purge_revision);

        fetched?;
        Ok(self.check_keys(&record)?)
    }

    /// Checks that this server can decrypt all Secrets, and has the keys that `record` lists.
    fn check_keys(&self, record: &Encryption) -> Result<(), StoreError> {
        if let Some(secret) = self.cache.locked().first_in("") {
            return Err(StoreError::locked(secret));
        }
        match record.key.into_iter().chain(record.next_key).find(|id| self.slot.keys.borrow().get(*id).is_none()) {
            Some(id) => Err(StoreError::NoKey { action: format!("encrypt Secrets (key {id:016x})") }),
            None => Ok(()),
        }
    }

    /// Loads the Secret encryption keys from this server's files, and adds those that the other API servers have.
    async fn fetch_keys(&self) -> Result<(), ApiError> {
        let loaded = self.load();
        for files in self.files_of_peers().await {
            let mut keys = self.slot.keys.borrow().clone();
            if keys.add(&keys_of(&files)?) {
                // Save a key before using it. A rotation encrypts Secrets with the key as soon as all servers use it,
                // so by then it has to survive a restart.
                warn_unsaved(self.directory().add_keys(&keys).map(drop));
                self.use_keys(&keys);
            }
        }

        loaded
    }

    /// Rewrites the files of the embedded datastore without the values that were replaced up to `revision`. The file
    /// [`PURGED`] prevents a second purge for the same revision.
    async fn purge(&self, revision: i64) -> Result<(), ApiError> {
        if let Some(mark) = self.store_dir.as_ref().map(|dir| dir.join(PURGED))
            && revision != 0
            && fs::read_to_string(&mark).ok() != Some(revision.to_string())
        {
            if let Some(error) = self.members.defragment().await.pop() {
                return Err(ApiError::Unavailable(with_causes(&error)));
            }
            tracing::info!(revision, "the former values of Secrets have left this member's files");
            if let Err(error) = fs::write(&mark, revision.to_string()) {
                tracing::warn!(%error, file = %mark.display(), "this member will write its files anew once more");
            }
        }

        Ok(())
    }

    /// The shared files, for a backup. Like a snapshot, this works without datastore quorum.
    ///
    /// # Errors
    /// When this server lacks the CA, or a key needed to decrypt a Secret.
    pub fn export(&self) -> Result<SharedFiles, ApiError> {
        self.check_keys(&Encryption::default())?;
        self.slot.get().ok_or_else(|| self.missing_ca_error())?;
        Ok(self.slot.shared())
    }
}

/// Logs a failure to save fetched keys. The server continues with the keys in memory.
fn warn_unsaved(saved: Result<(), FilesError>) {
    if let Err(error) = saved {
        tracing::warn!(%error, "the cluster's keys are only in memory; after a restart this server needs another one that has them");
    }
}
