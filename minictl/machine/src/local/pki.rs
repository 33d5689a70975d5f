//! Generates a local cluster's certificates, and the kubeconfigs of its daemons and its administrator.
//!
//! Daemons normally get their client certificates from a running API server, with a join token. Here the files are
//! written in advance, so that all daemons can start at once.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use minipod_fs::replace::Fsync;
use minipod_identity::authority::{CertificateAuthority, MONTH, Subject, YEAR};
use minipod_identity::cluster_keys::{CA_CERTIFICATE, CA_KEY, SECRETS_KEYS, TOKEN_KEY, is_certificate, is_private_key};
use minipod_identity::credentials::Credentials;
use minipod_identity::kubeconfig::Kubeconfig;
use minipod_identity::user::{NODES, SCHEDULER};
use minipod_scrub::protected::ProtectedFile;
use minipod_store::admin::certs::{self, CLUSTER_KEYS};
use minipod_store::members::Members;

use super::error::LocalError;

/// The certificate lifetime for datastore members, in days.
const MEMBER_DAYS: u32 = 3_650;

/// The cluster CA, which issues the client certificates.
pub struct LocalPki {
    dir: PathBuf,
    authority: CertificateAuthority,
    /// The URLs of the API servers' secure ports.
    servers: Vec<String>,
}

impl LocalPki {
    /// Creates the cluster's keys and the datastore members' certificates in `dir`. `servers` are the URLs of the API
    /// servers' secure ports.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn create(dir: &Path, members: &Members, servers: Vec<String>) -> Result<LocalPki, LocalError> {
        // A cluster that starts from saved data already has its keys.
        if !dir.join(CLUSTER_KEYS).exists() {
            certs::generate(dir, members, MEMBER_DAYS).map_err(failed)?;
        }

        let file = |name| ProtectedFile::new(dir.join(CLUSTER_KEYS).join(name));
        read_key(file(SECRETS_KEYS))?;
        read_key(file(TOKEN_KEY))?;
        let certificate = read_key(file(CA_CERTIFICATE).validated_by(is_certificate))?;
        let key = read_key(file(CA_KEY).validated_by(is_private_key))?;

        let authority = CertificateAuthority::from_pem(&certificate, &key).map_err(failed)?;
        Ok(LocalPki { dir: dir.to_owned(), authority, servers })
    }

    /// The flags with which an API server uses the cluster's keys.
    #[must_use]
    pub fn apiserver_flags(&self) -> [String; 4] {
        [("ca-cert", CA_CERTIFICATE), ("ca-key", CA_KEY), ("secrets-key", SECRETS_KEYS), ("token-key", TOKEN_KEY)]
            .map(|(flag, name)| format!("--{flag}={}", self.dir.join(CLUSTER_KEYS).join(name).display()))
    }

    /// The URLs of the API servers' secure ports.
    #[must_use]
    pub fn servers(&self) -> &[String] {
        &self.servers
    }

    /// Writes a kubeconfig file with a new certificate for a user. `group` may be empty.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, path: &Path, user: &str, group: &str) -> Result<(), LocalError> {
        let (start, lifetime) = match (user, group) {
            // Nothing renews this certificate once it expires, so make it valid at any date. It is stored next to the
            // CA's key anyway.
            (SCHEDULER, _) => (UNIX_EPOCH, 200 * YEAR),
            (_, NODES) => (minipod_clock::now(), MONTH),
            _ => (minipod_clock::now(), YEAR),
        };
        let subject = Subject { name: user.to_owned(), group: group.to_owned(), hosts: Vec::new(), lifetime };
        let own = self.authority.issue(&subject, start).map_err(failed)?;
        let text = Kubeconfig::new(&self.servers, self.authority.certificate(), user, &own).to_yaml();
        let file = ProtectedFile::new(path).with_fsync(Fsync::Nothing);
        file.write(text.as_bytes()).map_err(LocalError::file("write", path))
    }
}

/// Reads one of the cluster's keys, and repairs it from its second copy. API servers never change files that flags name.
fn read_key(file: ProtectedFile) -> Result<String, LocalError> {
    let remedy = "restore it from a backup, or start anew after `minictl down NAME --delete-data`";
    let file = file.editable().with_remedy(remedy);
    let content = file.read().map_err(LocalError::file("read", file.path()))?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}

/// Reads the credentials (the "login") from a kubeconfig file.
pub(super) fn credentials(path: &Path) -> Result<Credentials, LocalError> {
    let credentials = Kubeconfig::read(path).and_then(|file| file.login(None, path)).map_err(failed)?;
    Credentials::of(&credentials).map_err(failed)
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> LocalError {
    LocalError::Certificates(Box::new(error))
}

#[cfg(test)]
mod tests {
    use minipod_identity::Certificate;

    use super::*;

    #[test]
    fn only_the_scheduler_certificate_is_valid_at_any_date() {
        let dir = tempfile::tempdir().expect("a directory");
        let servers = vec!["https://localhost:1".to_owned()];
        let local_pki = LocalPki::create(&dir.path().join("certs"), &Members::default(), servers).expect("a CA");
        let path = dir.path().join("login.conf");
        for (user, is_due) in [(SCHEDULER, false), ("admin", true)] {
            local_pki.write(&path, user, "").expect("written");
            let credentials = Kubeconfig::read(&path).and_then(|file| file.login(None, &path)).expect("a login");
            let own = Certificate::from_pem(&credentials.certificate.expect("a certificate").certificate).expect("PEM");
            let wrong_times = [UNIX_EPOCH, minipod_clock::now() + 30 * YEAR];
            assert_eq!(wrong_times.map(|time| own.is_due(time)), [is_due; 2], "{user}");
        }
    }
}
