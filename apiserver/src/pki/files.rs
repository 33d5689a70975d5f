//! Reads and writes the files that all API servers of a cluster share.

use std::{
    fs::{self, OpenOptions},
    io::{self, ErrorKind, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::SystemTime,
};

use minipod_identity::{authority::Authority, token::TokenKey};
use minipod_proto::{base64, v1::SharedFilesResponse as SharedFiles};

use super::PkiError;

const AUTHORITY_CERTIFICATE: &str = "ca.pem";
const AUTHORITY_KEY: &str = "ca-key.pem";
const SECRETS_KEYS: &str = "secrets.key";
const TOKEN_KEY: &str = "tokens.key";
const ADMIN: &str = "admin.conf";

/// Files that the operator has named with flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Given {
    /// `--ca-cert`
    pub authority_certificate: PathBuf,
    /// `--ca-key`
    pub authority_key: PathBuf,
    /// `--secrets-key`
    pub secrets_keys: PathBuf,
    /// `--token-key`
    pub token_key: PathBuf,
}

/// A file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {}: {source}", path.display())]
pub struct FilesError {
    operation: &'static str,
    path: PathBuf,
    source: io::Error,
}

/// The directory with the shared files.
#[derive(Debug, Clone)]
pub struct Directory(pub PathBuf);

impl Given {
    /// Reads the files.
    ///
    /// # Errors
    /// When one of them cannot be read.
    pub fn read(&self) -> Result<SharedFiles, FilesError> {
        Ok(SharedFiles {
            authority_certificate: read(&self.authority_certificate)?,
            authority_key: read(&self.authority_key)?,
            secrets_keys: read(&self.secrets_keys)?,
            token_key: read(&self.token_key)?,
        })
    }
}

impl Directory {
    /// Reads the files; `None` if there are none.
    ///
    /// # Errors
    /// When they exist and cannot be read.
    pub fn read(&self) -> Result<Option<SharedFiles>, FilesError> {
        // `write` writes this file last. If it exists, all do.
        if !self.0.join(AUTHORITY_CERTIFICATE).exists() {
            return Ok(None);
        }
        let file = |name| self.0.join(name);
        let given = Given {
            authority_certificate: file(AUTHORITY_CERTIFICATE),
            authority_key: file(AUTHORITY_KEY),
            secrets_keys: file(SECRETS_KEYS),
            token_key: file(TOKEN_KEY),
        };
        given.read().map(Some)
    }

    /// Writes the files, durably. Only root can read the keys.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn write(&self, files: &SharedFiles) -> Result<(), FilesError> {
        self.write_file(SECRETS_KEYS, &files.secrets_keys)?;
        self.write_file(TOKEN_KEY, &files.token_key)?;
        self.write_file(AUTHORITY_KEY, &files.authority_key)?;
        self.write_file(AUTHORITY_CERTIFICATE, &files.authority_certificate)
    }

    /// Keeps the present files under other names, because this server now belongs to another cluster.
    ///
    /// # Errors
    /// When a file cannot be renamed.
    pub fn set_aside(&self) -> Result<(), FilesError> {
        for name in [AUTHORITY_CERTIFICATE, AUTHORITY_KEY, SECRETS_KEYS, TOKEN_KEY] {
            let path = self.0.join(name);
            match fs::rename(&path, self.0.join(format!("{name}.old"))) {
                Err(source) if source.kind() != ErrorKind::NotFound => {
                    return Err(FilesError { operation: "rename", path, source });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The path of the administrator's kubeconfig.
    #[must_use]
    pub fn admin(&self) -> PathBuf {
        self.0.join(ADMIN)
    }

    /// Writes the administrator's kubeconfig.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write_admin(&self, text: &str) -> Result<(), FilesError> {
        self.write_file(ADMIN, text)
    }

    /// Writes a file by a rename, so that nobody reads half of it.
    fn write_file(&self, name: &str, text: &str) -> Result<(), FilesError> {
        let (path, draft) = (self.0.join(name), self.0.join(format!("{name}.new")));
        let write = || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let _ = fs::remove_file(&draft);
            let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&draft, &path)?;
            fs::File::open(&self.0)?.sync_all()
        };
        write().map_err(|source| FilesError { operation: "write", path: path.clone(), source })
    }
}

/// Makes the files of a new cluster.
///
/// # Errors
/// When the system has no randomness.
pub fn create(now: SystemTime) -> Result<SharedFiles, PkiError> {
    let authority = Authority::create(now)?;
    let mut key = [0; 32];
    let random = ring::rand::SystemRandom::new();
    ring::rand::SecureRandom::fill(&random, &mut key)
        .map_err(|_| minipod_identity::tls::TlsError::Unusable("the system has no randomness".to_owned()))?;
    Ok(SharedFiles {
        authority_certificate: authority.certificate().to_owned(),
        authority_key: authority.key(),
        secrets_keys: format!("1 {}\n", base64::encode(&key)),
        token_key: TokenKey::generate()?,
    })
}

fn read(path: &Path) -> Result<String, FilesError> {
    fs::read_to_string(path).map_err(|source| FilesError { operation: "read", path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn files_are_read_as_they_were_written_and_only_root_can_read_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory = Directory(dir.path().join("pki"));
        assert!(directory.read().expect("nothing").is_none());
        let files = create(SystemTime::now()).expect("new files");
        directory.write(&files).expect("written");
        assert!(directory.read().expect("files") == Some(files));
        for entry in fs::read_dir(&directory.0).expect("a directory") {
            let entry = entry.expect("an entry");
            assert_eq!(entry.metadata().expect("metadata").permissions().mode() & 0o777, 0o600, "{entry:?}");
        }
        directory.set_aside().expect("renamed");
        assert!(directory.read().expect("nothing").is_none() && directory.0.join("ca-key.pem.old").exists());
    }

    #[test]
    fn a_half_written_directory_counts_as_empty() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory = Directory(dir.path().to_owned());
        directory.write_file(AUTHORITY_KEY, "x").expect("written");
        assert!(directory.read().expect("nothing").is_none());
        directory.write_file(AUTHORITY_CERTIFICATE, "x").expect("written");
        let said = directory.read().expect_err("the keys are missing").to_string();
        assert!(said.starts_with("read ") && said.contains(SECRETS_KEYS), "{said}");
    }
}
