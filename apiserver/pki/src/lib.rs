//! The cluster's certificate authority (CA) on this API server, and this server's own certificate.
//!
//! All API servers of a cluster share four files: the CA certificate, the CA key, the keys that encrypt Secrets, and
//! the key that signs service account tokens. The first server generates them. The datastore holds only the CA
//! certificate and an encrypted copy of the token key. A server that lacks the files gets them from another API server,
//! see `minipod_apiserver_members::cluster_keys`.
//!
//! | module | purpose |
//! |---|---|
//! | `files` | reads and writes the shared files |
//! | `keyring` | encryption of Secrets at rest |
//! | `kubeconfigs` | the kubeconfigs of the administrator and the scheduler |
//! | `serving` | this server's serving certificate |
#![forbid(unsafe_code)]

mod files;
pub mod keyring;
pub mod kubeconfigs;
mod serving;
#[cfg(test)]
#[path = "../../tests/support/test_rng.rs"]
#[expect(dead_code, reason = "other crates use the rest")]
mod test_rng;

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, SystemTime},
};

use minipod_identity::{
    authority::{CaError, CertificateAuthority},
    front_proxy,
    tls::{ClientCertificates, OwnCertificate, TlsError},
    token::{TokenKey, TokenKeyError},
};
use minipod_proto::v1::SharedFilesResponse as SharedFiles;
use tokio::sync::watch;

use crate::keyring::{KeyError, SharedKeyring};
pub use files::{FilesError, PkiDirectory, ProvidedFiles, create, parse_backup, provided_file_remedy};
pub use serving::hosts;

/// Everything that needs the CA. It exists once this server has the shared files.
pub struct Pki {
    /// The CA, which issues certificates.
    pub authority: CertificateAuthority,
    /// The shared files as they were when this server started. [`SharedPki::shared`] also has the keys of later
    /// rotations.
    pub shared: SharedFiles,
    /// The certificate that this server presents to clients.
    pub own: Arc<OwnCertificate>,
    /// Verifies client certificates.
    pub clients: Arc<ClientCertificates>,
    /// Signs and verifies service account tokens.
    pub tokens: TokenKey,
    /// The last result of [`Pki::front_proxy`], and when it was issued.
    front_proxy: Mutex<Option<(Arc<OwnCertificate>, SystemTime)>>,
}

/// The front proxy's certificate is replaced after this time, which is a small part of its lifetime.
const FRONT_PROXY_RENEWAL: Duration = Duration::from_secs(3_600);

/// Why the shared files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The CA cannot issue certificates.
    #[error(transparent)]
    Authority(#[from] CaError),
    /// The certificates cannot be used for TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The token signing key cannot be generated or used.
    #[error(transparent)]
    Tokens(#[from] TokenKeyError),
    /// A Secret encryption key cannot be generated or read.
    #[error("secrets.key: {0}")]
    Secrets(#[from] KeyError),
}

impl Pki {
    /// Parses the shared files, and issues this server's certificate for `hosts`.
    ///
    /// # Errors
    /// When the files are invalid.
    pub fn new(shared: SharedFiles, hosts: Vec<String>) -> Result<Pki, PkiError> {
        let authority = CertificateAuthority::from_pem(&shared.authority_certificate, &shared.authority_key)?;
        let (own, clients) = tls_certificates(&authority, hosts)?;
        let tokens = TokenKey::from_pem(&shared.token_key)?;
        Ok(Pki { authority, shared, own, clients, tokens, front_proxy: Mutex::default() })
    }

    /// The client certificate that this server presents to aggregated API servers (APIServices).
    ///
    /// # Errors
    /// When the CA cannot issue it.
    pub fn front_proxy(&self, now: SystemTime) -> Result<Arc<OwnCertificate>, PkiError> {
        let mut cached = self.front_proxy.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((certificate, issued)) = &*cached
            && now.duration_since(*issued).is_ok_and(|age| age < FRONT_PROXY_RENEWAL)
        {
            return Ok(Arc::clone(certificate));
        }

        let certificate = OwnCertificate::new(&front_proxy::client(&self.authority, now)?)?;
        *cached = Some((Arc::clone(&certificate), now));
        Ok(certificate)
    }

    /// Replaces this server's certificate by a new one for `hosts`.
    ///
    /// # Errors
    /// When a host is invalid. The old certificate then stays.
    pub fn renew(&self, hosts: Vec<String>) -> Result<(), PkiError> {
        let issued = serving::issue(&self.authority, hosts, minipod_clock::now())?;
        Ok(self.own.replace(&issued)?)
    }
}

/// Issues this server's certificate for `hosts`. Returns it, and the client certificate verifier.
///
/// # Errors
/// When a host is invalid, or the CA cannot be used.
pub fn tls_certificates(
    ca: &CertificateAuthority,
    hosts: Vec<String>,
) -> Result<(Arc<OwnCertificate>, Arc<ClientCertificates>), PkiError> {
    let issued = serving::issue(ca, hosts, minipod_clock::now())?;
    let own = OwnCertificate::new(&issued)?;
    Ok((own, ClientCertificates::of(ca.certificate())?))
}

/// A shared handle through which the server's components get the [`Pki`] once it exists.
#[derive(Clone, Default)]
pub struct SharedPki {
    pki: watch::Sender<Option<Arc<Pki>>>,
    /// The Secret encryption keys. A server may have them without the CA.
    pub keys: SharedKeyring,
    /// The revision up to which this server has removed replaced values from the files of its embedded datastore. A
    /// rotation of the Secret encryption key waits until this reaches the rotation's revision, so that no old value of
    /// a Secret stays on the disk.
    pub purged_revision: watch::Sender<i64>,
}

impl SharedPki {
    /// The shared files, with all Secret encryption keys that this server has now. A file that this server lacks is
    /// empty.
    #[must_use]
    pub fn shared(&self) -> SharedFiles {
        let files = self.get().map(|pki| pki.shared.clone()).unwrap_or_default();
        SharedFiles { secrets_keys: self.keys.borrow().to_text(), ..files }
    }

    /// The PKI; `None` as long as this server lacks the shared files.
    #[must_use]
    pub fn get(&self) -> Option<Arc<Pki>> {
        self.pki.borrow().clone()
    }

    /// Publishes the PKI to all of the server's components.
    pub fn set(&self, pki: Pki) {
        self.pki.send_replace(Some(Arc::new(pki)));
    }

    /// Waits for the PKI.
    pub async fn wait(&self) -> Arc<Pki> {
        let mut receiver = self.pki.subscribe();
        loop {
            if let Some(pki) = receiver.borrow_and_update().clone() {
                return pki;
            }
            // `self` holds the sender, so this never fails.
            let _ = receiver.changed().await;
        }
    }
}

/// The settings of the PKI.
#[derive(Debug, Clone, Default)]
pub struct PkiSettings {
    /// The directory of the shared files and of `admin.conf`; empty: the server has none.
    pub dir: PathBuf,
    /// Shared files that the operator specified.
    pub given: Option<ProvidedFiles>,
    /// Additional names and addresses for this server's certificate.
    pub names: Vec<String>,
}

impl PkiSettings {
    /// Reads the shared files: those in `given`, or else those in `dir`. `None` if `dir` is read and has no CA.
    ///
    /// # Errors
    /// When a file cannot be read.
    pub fn shared_files(&self) -> Result<Option<SharedFiles>, FilesError> {
        match &self.given {
            Some(provided) => provided.read().map(Some),
            None => PkiDirectory(self.dir.clone()).read(),
        }
    }
}
