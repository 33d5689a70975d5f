//! Reads and writes the files that all API servers of a cluster share: the certificate and key of the certificate
//! authority (CA), the keys that encrypt Secrets, and the key that signs tokens.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_identity::cluster_keys::{self, BACKUP, CA_CERTIFICATE, CA_KEY, SECRETS_KEYS, TOKEN_KEY};
use minipod_proto::v1::SharedFilesResponse as SharedFiles;

use crate::PkiError;
use crate::keyring::Keyring;

/// Files that the operator specified with flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProvidedFiles {
    /// `--ca-cert`
    pub authority_certificate: PathBuf,
    /// `--ca-key`
    pub authority_key: PathBuf,
    /// `--secrets-key`
    pub secrets_keys: PathBuf,
    /// `--token-key`. Without it, the server reads the cluster's key from the datastore.
    pub token_key: Option<PathBuf>,
}

/// A file that cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {}: {source}", path.display())]
pub struct FilesError {
    operation: &'static str,
    path: PathBuf,
    source: io::Error,
}

/// The directory with the shared files. Several servers may use the same one.
#[derive(Debug, Clone)]
pub struct PkiDirectory(pub PathBuf);

impl ProvidedFiles {
    /// Reads the files.
    ///
    /// # Errors
    /// When one of them cannot be read.
    pub fn read(&self) -> Result<SharedFiles, FilesError> {
        Ok(SharedFiles {
            authority_certificate: read(&self.authority_certificate)?,
            authority_key: read(&self.authority_key)?,
            secrets_keys: read_keys(&self.secrets_keys)?.to_text(),
            token_key: self.token_key.as_deref().map(read).transpose()?.unwrap_or_default(),
        })
    }
}

impl PkiDirectory {
    /// Reads the files; `None` if the CA's certificate or key is missing. Any other missing file is read as empty.
    ///
    /// # Errors
    /// When a file exists and cannot be read.
    pub fn read(&self) -> Result<Option<SharedFiles>, FilesError> {
        let (Some(certificate), Some(key)) = (self.existing(CA_CERTIFICATE), self.existing(CA_KEY)) else {
            return Ok(None);
        };

        let _lock = self.lock()?;
        Ok(Some(SharedFiles {
            authority_certificate: read(&certificate)?,
            authority_key: read(&key)?,
            secrets_keys: self.keys()?.to_text(),
            token_key: self.existing(TOKEN_KEY).as_deref().map(read).transpose()?.unwrap_or_default(),
        }))
    }

    /// Reads the Secret encryption keys.
    ///
    /// # Errors
    /// When their file exists and cannot be read.
    pub fn keys(&self) -> Result<Keyring, FilesError> {
        self.existing(SECRETS_KEYS).map_or_else(|| Ok(Keyring::default()), |path| read_keys(&path))
    }

    /// Writes the files durably, readable only by their owner. It never destroys a key: Secret encryption keys are
    /// added to the existing ones, and other files that differ are first renamed to `NAME.oldN`.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn write(&self, files: &SharedFiles) -> Result<(), FilesError> {
        self.write_locked(files, &self.lock()?)
    }

    /// Same as [`PkiDirectory::write`], but does nothing if the directory has a CA. Another server may have just
    /// written one.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn write_first(&self, files: &SharedFiles) -> Result<(), FilesError> {
        let lock = self.lock()?;
        let has_one = self.existing(CA_CERTIFICATE).and(self.existing(CA_KEY)).is_some();
        if has_one { Ok(()) } else { self.write_locked(files, &lock) }
    }

    /// Adds Secret encryption keys to their file, durably.
    ///
    /// # Errors
    /// When the file cannot be read or written.
    pub fn add_keys(&self, more: &Keyring) -> Result<(), FilesError> {
        self.add_keys_locked(more, &self.lock()?)
    }

    /// If the directory has the file `backup.keys`, unpacks the shared files from it, and then deletes it.
    ///
    /// # Errors
    /// When it is invalid, or a file cannot be written.
    pub fn unpack_backup(&self) -> Result<(), FilesError> {
        let Some(path) = self.existing(BACKUP) else { return Ok(()) };
        let mut texts: HashMap<String, String> = serde_json::from_str(&read(&path)?).unwrap_or_default();
        let invalid = || io::Error::other("want the FILE.keys that `minictl store snapshot FILE` has saved");
        let mut take = |name| texts.remove(name).ok_or_else(invalid).map_err(failed("read", &path));
        self.write(&SharedFiles {
            authority_certificate: take(CA_CERTIFICATE)?,
            authority_key: take(CA_KEY)?,
            secrets_keys: take(SECRETS_KEYS)?,
            token_key: take(TOKEN_KEY)?,
        })?;
        fs::remove_file(&path).map_err(failed("remove", &path))
    }

    fn existing(&self, name: &str) -> Option<PathBuf> {
        Some(self.0.join(name)).filter(|path| self.0.is_dir() && path.exists())
    }

    /// Creates the directory if needed, and locks it against other servers until the returned file is dropped.
    fn lock(&self) -> Result<File, FilesError> {
        let lock = || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            let dir = File::open(&self.0)?;
            // Some network file systems cannot lock a directory. A single server does not need the lock.
            let _ = dir.lock();
            Ok(dir)
        };
        lock().map_err(failed("create", &self.0))
    }

    fn add_keys_locked(&self, more: &Keyring, _lock: &File) -> Result<(), FilesError> {
        let mut keys = self.keys()?;
        if keys.add(more) { self.write_file(SECRETS_KEYS, &keys.to_text()) } else { Ok(()) }
    }

    fn write_locked(&self, files: &SharedFiles, lock: &File) -> Result<(), FilesError> {
        let keys = files.secrets_keys.parse().map_err(io::Error::other);
        self.add_keys_locked(&keys.map_err(failed("write", &self.0.join(SECRETS_KEYS)))?, lock)?;
        let texts = [
            (TOKEN_KEY, &files.token_key),
            (CA_KEY, &files.authority_key),
            (CA_CERTIFICATE, &files.authority_certificate),
        ];

        // The old certificate is moved away first, and the new one is written last. A directory without a certificate
        // counts as having no CA, so a crash cannot leave a mix of two CAs.
        texts.iter().rev().try_for_each(|(name, text)| self.set_aside(name, text))?;
        texts.iter().try_for_each(|(name, text)| self.write_file(name, text))
    }

    /// Renames an existing file to `NAME.oldN`, unless its content equals `text`.
    fn set_aside(&self, name: &str, text: &str) -> Result<(), FilesError> {
        let Some(path) = self.existing(name).filter(|path| !read(path).is_ok_and(|old| old == text)) else {
            return Ok(());
        };
        let unused = (1..u32::MAX).map(|number| self.0.join(format!("{name}.old{number}"))).find(|path| !path.exists());
        fs::rename(&path, unused.unwrap_or_default()).map_err(failed("rename", &path))
    }

    /// Writes the kubeconfig file with this name.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write_kubeconfig(&self, name: &str, text: &str) -> Result<(), FilesError> {
        let _lock = self.lock()?;
        self.write_file(name, text)
    }

    /// Writes a file atomically, by renaming a temporary file, so that nobody reads half of it.
    fn write_file(&self, name: &str, text: &str) -> Result<(), FilesError> {
        let path = self.0.join(name);
        let draft = self.0.join(format!("{name}.new"));
        replace(&path, &draft, text.as_bytes(), ReadableBy::Owner, Fsync::ContentAndName)
            .map_err(failed("write", &path))
    }
}

/// Creates the files of a new cluster.
///
/// # Errors
/// When the system's random number generator fails.
pub fn create(now: SystemTime) -> Result<SharedFiles, PkiError> {
    Ok(cluster_keys::generate(now)?)
}

fn read(path: &Path) -> Result<String, FilesError> {
    fs::read_to_string(path).map_err(failed("read", path))
}

fn read_keys(path: &Path) -> Result<Keyring, FilesError> {
    read(path)?.parse().map_err(io::Error::other).map_err(failed("read", path))
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FilesError {
    move |source| FilesError { operation, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn files_are_read_as_they_were_written_and_only_root_can_read_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory = PkiDirectory(dir.path().join("pki"));
        assert!(directory.read().expect("nothing").is_none());

        let files = create(SystemTime::now()).expect("new files");
        directory.write(&files).expect("written");
        assert!(directory.read().expect("files") == Some(files));

        for entry in fs::read_dir(&directory.0).expect("a directory") {
            let entry = entry.expect("an entry");
            assert_eq!(entry.metadata().expect("metadata").permissions().mode() & 0o777, 0o600, "{entry:?}");
        }
    }

    #[test]
    fn the_files_of_other_clusters_replace_no_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory = PkiDirectory(dir.path().to_owned());
        let all = [(); 3].map(|()| create(SystemTime::now()).expect("new files"));
        for files in all.iter().chain(all.last()) {
            directory.write(files).expect("written");
        }

        assert_eq!(directory.keys().expect("keys").ids().len(), 3);
        for (files, name) in all.iter().zip(["ca-key.pem.old1", "ca-key.pem.old2", "ca-key.pem"]) {
            assert!(read(&dir.path().join(name)).expect(name) == files.authority_key, "{name}");
        }
    }

    #[test]
    fn a_half_written_directory_counts_as_empty() {
        let dir = tempfile::tempdir().expect("a directory");
        let directory = PkiDirectory(dir.path().to_owned());
        directory.write_file(CA_KEY, "x").expect("written");
        assert!(directory.read().expect("nothing").is_none());
        directory.write_file(CA_CERTIFICATE, "x").expect("written");
        assert!(directory.read().expect("a CA").is_some_and(|files| files.secrets_keys.is_empty()));
        directory.write_file(SECRETS_KEYS, "x").expect("written");
        let said = directory.read().expect_err("the keys are invalid").to_string();
        assert!(said.starts_with("read ") && said.contains("secrets.key: line 1 is no key"), "{said}");
    }
}
