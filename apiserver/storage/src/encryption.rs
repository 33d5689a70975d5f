//! Encryption at rest: encrypts Secrets before they are written to the datastore, and decrypts them when they are read.
//!
//! If this server lacks a Secret's encryption key, a read returns the ciphertext. Such a Secret is *locked*, which
//! readers detect with [`is_locked`]. A key rotation re-encrypts all Secrets.

use std::time::{Duration, Instant};

use minipod_apiserver_pki::keyring::{Key, SharedKeyring, is_encrypted};
use prost::Message;

use crate::{CommitOutcome, Guard, Item, KeyWrite, Storage, StoreError, StoreTransaction};

/// The key prefix of Secrets.
pub const SECRETS: &str = "/minipod/secrets/";
/// The datastore key of the [`Encryption`] record.
pub const ENCRYPTION: &str = "/minipod/encryption";
/// Every API server creates the `default` namespace at startup, so a datastore without it belongs to a new cluster.
const DEFAULT_NAMESPACE: &str = "/minipod/namespaces/default";

/// How long a Secret write waits for the encryption key, which a starting server may still be creating or fetching.
const KEY_TIMEOUT: Duration = Duration::from_secs(3);

/// The stored encryption configuration for Secrets. A cluster without one stores them in plaintext.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Encryption {
    /// The id of the key for all writes; `None`: plaintext.
    #[prost(fixed64, optional, tag = "1")]
    pub key: Option<u64>,
    /// Whether the cluster is new and has no key yet. Secret writes then wait for the first key.
    #[prost(bool, tag = "2")]
    pub is_awaited: bool,
    /// The id of the key that a rotation is about to use. All servers fetch it.
    #[prost(fixed64, optional, tag = "3")]
    pub next_key: Option<u64>,
    /// The datastore's files must not keep values that were replaced up to this revision, because those values are in
    /// plaintext or use an old key. Each member of the embedded datastore (minipod's etcd replacement) rewrites its
    /// files when this field changes.
    #[prost(int64, tag = "4")]
    pub purge_revision: i64,
}

impl Encryption {
    /// The write that stores the record.
    pub fn write(&self) -> KeyWrite {
        KeyWrite::Put(ENCRYPTION.into(), self.encode_to_vec())
    }
}

/// Whether a value read from the datastore is a Secret that this server cannot decrypt.
pub fn is_locked(key: &[u8], value: &[u8]) -> bool {
    is_encrypted(value) && key.starts_with(SECRETS.as_bytes())
}

fn decrypt(keys: &SharedKeyring, key: &[u8], value: &mut Vec<u8>) {
    if is_locked(key, value)
        && let Some(plain) = keys.borrow().decrypt(key, value)
    {
        *value = plain;
    }
}

impl StoreTransaction {
    /// Whether this transaction writes a Secret, and so has to go through [`Storage::encrypt`].
    pub fn writes_secret(&self) -> bool {
        self.writes.iter().any(|write| matches!(write, KeyWrite::Put(key, _) if key.starts_with(SECRETS.as_bytes())))
    }
}

impl Storage {
    /// Sets the keys with which Secrets are encrypted and decrypted.
    #[must_use]
    pub fn with_keys(self, keys: SharedKeyring) -> Storage {
        Storage { keys, ..self }
    }

    /// This server's encryption keys.
    pub fn keys(&self) -> &SharedKeyring {
        &self.keys
    }

    pub(super) fn decrypted(&self, mut item: Item) -> Item {
        decrypt(&self.keys, &item.key, &mut item.value);
        item
    }

    pub(super) fn decrypted_outcome(&self, mut outcome: CommitOutcome) -> CommitOutcome {
        if let CommitOutcome::Conflict { present } = &mut outcome {
            present.iter_mut().flatten().for_each(|item| decrypt(&self.keys, &item.key, &mut item.value));
        }
        outcome
    }

    /// Reads the `Encryption` record, and returns it with a guard (transaction condition) that holds until the record
    /// changes. In a new cluster, the first call writes a record that makes Secret writes wait for the first key.
    ///
    /// # Errors
    /// When the datastore cannot be read or written.
    pub async fn encryption(&self) -> Result<(Encryption, Guard), StoreError> {
        loop {
            match self.get_many(vec![ENCRYPTION.into(), DEFAULT_NAMESPACE.into()]).await?.as_slice() {
                [Some(item), _] => {
                    let record = Encryption::decode(item.value.as_slice()).map_err(refused)?;
                    return Ok((record, Guard::new(ENCRYPTION, item.revision)));
                }
                [None, None] => {
                    let is_new = vec![Guard::new(ENCRYPTION, 0), Guard::new(DEFAULT_NAMESPACE, 0)];
                    self.txn(is_new, vec![Encryption { is_awaited: true, ..Encryption::default() }.write()]).await?;
                }
                _ => return Ok((Encryption::default(), Guard::new(ENCRYPTION, 0))),
            }
        }
    }

    /// Encrypts the Secrets that a transaction writes, and appends a guard. The guard makes the write fail after a
    /// rotation, so that a slow writer cannot store plaintext or use the previous key.
    ///
    /// # Errors
    /// [`StoreError::NoKey`] if this server lacks the key, and when the datastore cannot be read.
    pub async fn encrypt(&self, part: &mut StoreTransaction) -> Result<(), StoreError> {
        let (key, guard) = self.key_for_writes().await?;
        part.guards.push(guard);
        for write in &mut part.writes {
            if let (Some(key), KeyWrite::Put(store_key, value)) = (&key, write)
                && store_key.starts_with(SECRETS.as_bytes())
            {
                *value = key.encrypt(store_key, value).map_err(refused)?;
            }
        }

        Ok(())
    }

    /// Stores a value that may contain Secret data, encrypted as Secrets are. A rotation does not re-encrypt it.
    ///
    /// # Errors
    /// [`StoreError::NoKey`] if this server lacks the key, and when the datastore fails.
    pub async fn put_confidential(&self, store_key: &str, mut value: Vec<u8>) -> Result<(), StoreError> {
        if let (Some(key), _) = self.key_for_writes().await? {
            value = key.encrypt(store_key.as_bytes(), &value).map_err(refused)?;
        }
        self.put(vec![KeyWrite::Put(store_key.into(), value)]).await.map(drop)
    }

    /// Reads a value stored by [`Storage::put_confidential`]. It is empty if this server lacks the key.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn get_confidential(&self, store_key: &str) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.get(store_key).await?.0.map(|item| match is_encrypted(&item.value) {
            true => self.keys.borrow().decrypt(&item.key, &item.value).unwrap_or_default(),
            false => item.value,
        }))
    }

    async fn key_for_writes(&self) -> Result<(Option<Key>, Guard), StoreError> {
        let begun = Instant::now();
        loop {
            let (record, guard) = self.encryption().await?;
            let key = record.key.and_then(|id| self.keys.borrow().get(id).cloned());
            if !record.is_awaited && key.is_some() == record.key.is_some() {
                return Ok((key, guard));
            }
            if begun.elapsed() > KEY_TIMEOUT {
                return Err(StoreError::NoKey { action: "encrypt Secrets".to_owned() });
            }
            tokio::time::sleep(KEY_TIMEOUT / 100).await;
        }
    }
}

fn refused(error: impl std::error::Error) -> StoreError {
    StoreError::Refused { operation: "encrypt Secrets", detail: error.to_string() }
}
