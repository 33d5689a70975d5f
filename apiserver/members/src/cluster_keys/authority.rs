//! Obtains the *shared files*, which must be identical on all API servers of a cluster: the certificate and key of the
//! certificate authority (CA), the key that signs tokens, and the keys that encrypt Secrets.
//!
//! The datastore holds the cluster's CA certificate. The first server writes it there. A server that has the files of a
//! different CA, or no files, fetches the shared files from another API server.

use minipod_apiserver_pki::{
    PkiError, create,
    keyring::{Key, RESTORE_KEYS_ADVICE},
};
use minipod_apiserver_storage::{CommitOutcome, Encryption, Guard, KeyWrite, error::ApiError, keys};
use minipod_identity::cluster_keys::{CA_CERTIFICATE, is_key_of};
use minipod_identity::{authority::CertificateAuthority, tls::fingerprint, token::TokenKey};
use minipod_proto::v1::SharedFilesResponse as SharedFiles;

use super::{KeyManager, keys_of, warn_unsaved};

/// What a server must do next. It depends on the server's own files and on the CA in the datastore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Use the server's own files.
    Use,
    /// Write the CA certificate to the datastore, unless another server does so first.
    Publish,
    /// Generate new files, and publish them.
    Create,
    /// Get the files from another API server.
    Fetch,
}

/// `own` is the fingerprint of the CA in this server's files, and `stored` that of the CA in the datastore.
fn next_step(own: Option<[u8; 32]>, stored: Option<[u8; 32]>) -> Step {
    match (own, stored) {
        (Some(own), Some(stored)) if own == stored => Step::Use,
        (_, Some(_)) => Step::Fetch,
        (Some(_), None) => Step::Publish,
        (None, None) => Step::Create,
    }
}

impl KeyManager {
    /// Returns the cluster's shared files. If the cluster has none yet, this server's files become the cluster's. The
    /// server creates them first if necessary.
    ///
    /// # Errors
    /// When this server cannot get the files now.
    pub async fn agree(&self) -> Result<SharedFiles, ApiError> {
        loop {
            let stored = self.stored_ca().await?;
            let (step, own) = self.step(stored)?;
            if stored.is_some() {
                self.introduce().await;
            }

            match (step, own) {
                (Step::Use, Some(own)) => return self.with_token_key(own).await,
                (Step::Publish, Some(own)) => self.publish(&own).await?,
                (Step::Fetch, _) if self.restore_ca_certificate().await? => {}
                (Step::Fetch, _) => return self.fetch(stored).await,
                _ => self.create().await?,
            }
        }
    }

    /// Reads this server's files, and compares them with the CA in the datastore.
    fn step(&self, stored: Option<[u8; 32]>) -> Result<(Step, Option<SharedFiles>), ApiError> {
        self.load()?;
        let own = self.settings.shared_files()?;
        let own_fingerprint = own.as_ref().map(|own| fingerprint(&own.authority_certificate)).transpose();
        Ok((next_step(own_fingerprint.map_err(PkiError::from)?, stored), own))
    }

    /// Whether the cluster has a CA whose key is neither in this server's files nor on any other server that responds.
    pub(super) async fn is_ca_lost(&self) -> Result<bool, ApiError> {
        let stored = self.stored_ca().await?;
        Ok(self.step(stored)?.0 == Step::Fetch && self.ca_files(stored).await.is_none())
    }

    /// Writes the datastore's CA certificate to its file, if this server has the key for it. Returns whether it did.
    async fn restore_ca_certificate(&self) -> Result<bool, ApiError> {
        let (stored, _) = self.storage.get(keys::ca_certificate()).await?;
        let certificate = stored.map(|item| String::from_utf8_lossy(&item.value).into_owned()).unwrap_or_default();

        let directory = self.directory();
        if self.settings.given.is_some() || !is_key_of(&directory.read_all()?.authority_key, &certificate) {
            return Ok(false);
        }

        let restored = directory.restore(CA_CERTIFICATE, &certificate);
        if restored.is_ok() {
            tracing::warn!(dir = %directory.0.display(), "restored ca.pem from the datastore");
        }
        Ok(restored.is_ok())
    }

    /// The fingerprint of the CA in the datastore.
    async fn stored_ca(&self) -> Result<Option<[u8; 32]>, ApiError> {
        let (stored, _) = self.storage.get(keys::ca_certificate()).await?;
        let read = stored.map(|item| fingerprint(&String::from_utf8_lossy(&item.value))).transpose();
        read.map_err(|error| ApiError::Precondition(format!("the CA in the datastore cannot be read: {error}")))
    }

    pub(super) fn missing_ca_error(&self) -> ApiError {
        ApiError::Unavailable(format!(
            "{} lacks the CA of this cluster: {RESTORE_KEYS_ADVICE}",
            self.settings.dir.display()
        ))
    }

    /// Creates and saves new shared files. If saving fails, a new cluster leaves its Secrets unencrypted: with a key
    /// that is only in memory, they would be unreadable after a restart.
    async fn create(&self) -> Result<(), ApiError> {
        let Err(error) = self.directory().write_first(&create(minipod_clock::now())?) else { return Ok(()) };
        let (record, unchanged) = self.storage.encryption().await?;
        if record.is_awaited {
            self.storage.txn(vec![unchanged], vec![Encryption::default().write()]).await?;
        }
        Err(ApiError::Precondition(format!(
            "{error}; name a writable --data-dir, and then encrypt the Secrets with: minictl secrets rotate-key"
        )))
    }

    /// Makes this server's CA the cluster's CA, unless the cluster has one already. In a new cluster, the same
    /// transaction enables encryption at rest for Secrets.
    async fn publish(&self, own: &SharedFiles) -> Result<(), ApiError> {
        let mut writes = vec![
            KeyWrite::Put(keys::ca_certificate(), own.authority_certificate.clone().into_bytes()),
            KeyWrite::Put(keys::token_key(), encrypted_token_key(own)?),
        ];

        let (record, unchanged) = self.storage.encryption().await?;
        if record.is_awaited {
            let key = keys_of(own)?.ids().pop().map_or_else(|| self.make_key().map(|key| key.id), Ok)?;
            writes.push(Encryption { key: Some(key), ..Encryption::default() }.write());
        }

        if let CommitOutcome::Done { .. } =
            self.storage.txn(vec![Guard::new(keys::ca_certificate(), 0), unchanged], writes).await?
        {
            tracing::info!(dir = %self.settings.dir.display(), "this server's keys are the cluster's; keep a copy of them");
        }
        Ok(())
    }

    /// If `own` lacks the token signing key, adds the copy from the datastore.
    async fn with_token_key(&self, own: SharedFiles) -> Result<SharedFiles, ApiError> {
        if !own.token_key.is_empty() {
            return Ok(own);
        }
        let (key, (stored, _)) = (key_of_ca(&own)?, self.storage.get(keys::token_key()).await?);
        let token_key = stored.and_then(|item| String::from_utf8(key.decrypt(&item.key, &item.value)?).ok());
        let missing = || ApiError::Precondition("--token-key: name the file tokens.key of another API server".into());
        Ok(SharedFiles { token_key: token_key.ok_or_else(missing)?, ..own })
    }

    /// Asks all other API servers for the files of the CA with this fingerprint.
    async fn fetch(&self, wanted: Option<[u8; 32]>) -> Result<SharedFiles, ApiError> {
        if self.settings.given.is_some() {
            let text = "--ca-cert is not the CA of this cluster; take the file of another API server, or leave --ca-cert, \
                --ca-key and --secrets-key away";
            return Err(ApiError::Precondition(text.into()));
        }
        let files = self.ca_files(wanted).await.ok_or_else(|| self.missing_ca_error())?;
        warn_unsaved(self.directory().write(&files));
        self.use_keys(&keys_of(&files)?);
        Ok(files)
    }

    /// The files of another API server that has the CA with this fingerprint.
    async fn ca_files(&self, wanted: Option<[u8; 32]>) -> Option<SharedFiles> {
        self.files_of_peers().await.into_iter().find(|files| fingerprint(&files.authority_certificate).ok() == wanted)
    }
}

/// Derives an encryption key from the CA's private key. The token key in the datastore is encrypted with the derived
/// key. So servers that are given the same CA through flags can read the token key without reaching each other.
fn key_of_ca(files: &SharedFiles) -> Result<Key, PkiError> {
    Ok(Key::derive(&CertificateAuthority::from_pem(&files.authority_certificate, &files.authority_key)?.key()))
}

fn encrypted_token_key(files: &SharedFiles) -> Result<Vec<u8>, PkiError> {
    let text = if files.token_key.is_empty() { TokenKey::generate()? } else { files.token_key.clone() };
    TokenKey::from_pem(&text)?;
    Ok(key_of_ca(files)?.encrypt(&keys::token_key(), text.as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_server_makes_the_ca_and_the_others_get_it() {
        let one = Some([1; 32]);
        let two = Some([2; 32]);
        for (own, stored, step) in [
            (None, None, Step::Create),
            (one, None, Step::Publish),
            (one, one, Step::Use),
            (one, two, Step::Fetch),
            (None, one, Step::Fetch),
        ] {
            assert_eq!(next_step(own, stored), step, "{own:?} {stored:?}");
        }
    }
}
