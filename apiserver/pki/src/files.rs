//! Reads and writes the files that all API servers of a cluster share: the certificate and key of the certificate
//! authority (CA), the keys that encrypt Secrets, and the key that signs tokens.
//!
//! Each file has a second copy. If both are damaged, the file counts as missing, so that the server looks for the key
//! elsewhere. What is left of it is set aside, and never overwritten.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use minipod_identity::cluster_keys::{self, BACKUP, CA_CERTIFICATE, CA_KEY, SECRETS_KEYS, TOKEN_KEY};
use minipod_identity::{tls::fingerprint, token::TokenKey};
use minipod_proto::v1::SharedFilesResponse as SharedFiles;
use minipod_scrub::protected::{DirectoryLock, ProtectedFile};
use minipod_scrub::{Area, Pass};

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

    /// Reads the files from the disk, and reports those that a restart could not use. The server never changes them.
    /// `ca` is the CA certificate in use, or empty. `needed_keys` are the Secret encryption keys that no other file has.
    pub fn scrub(&self, ca: &str, needed_keys: &Keyring, pass: &Pass) {
        let files = [
            (CA_CERTIFICATE, Some(&self.authority_certificate)),
            (CA_KEY, Some(&self.authority_key)),
            (SECRETS_KEYS, Some(&self.secrets_keys)),
            (TOKEN_KEY, self.token_key.as_ref()),
        ];

        for (name, path) in files {
            let Some(path) = path else { continue };
            let damage = match pass.read(path) {
                Ok(content) if !validator(name)(&content) => "is corrupt".to_owned(),
                Ok(content) if name == SECRETS_KEYS && Keyring::salvage(&content).add(needed_keys) => {
                    "has lost a key that the server uses".to_owned()
                }
                Ok(content) if name == CA_CERTIFICATE && is_other_certificate(&content, ca) => {
                    "is no longer the certificate of the cluster's CA".to_owned()
                }
                Ok(_) => continue,
                Err(error) if minipod_scrub::is_damage(&error) => format!("cannot be read ({error})"),
                Err(_) => continue,
            };
            pass.unrepaired(path, damage, provided_file_remedy(name, path));
        }
    }
}

fn is_other_certificate(content: &[u8], known: &str) -> bool {
    fingerprint(known).is_ok_and(|known| fingerprint(&String::from_utf8_lossy(content)).ok() != Some(known))
}

/// What to do about a damaged file that a flag names. `name` is the shared file that it stands for.
#[must_use]
pub fn provided_file_remedy(name: &str, path: &Path) -> String {
    // `minictl up` keeps second copies of the files that it passes by flag.
    if ProtectedFile::new(path).read_copy().is_some() {
        return format!("restore it from its second copy: `tail -n +2 {0}.copy > {0}`", path.display());
    }

    format!(
        "restore it from your backup. If an API server still runs with the key, save it before a restart: `minictl \
         store snapshot keys.db && jq -j '.\"{name}\"' keys.db.keys > {}`",
        path.display()
    )
}

impl PkiDirectory {
    /// Reads the files; `None` without a CA certificate and its key. Any other missing file is read as empty.
    ///
    /// # Errors
    /// When a file exists and cannot be read.
    pub fn read(&self) -> Result<Option<SharedFiles>, FilesError> {
        let files = self.read_all()?;
        Ok(has_ca(&files).then_some(files))
    }

    /// Reads the files, even if they are no complete set. A missing file is read as empty.
    ///
    /// # Errors
    /// As [`PkiDirectory::read`].
    pub fn read_all(&self) -> Result<SharedFiles, FilesError> {
        if self.0.is_dir() { self.read_locked(&self.lock()?) } else { Ok(SharedFiles::default()) }
    }

    /// Reads the Secret encryption keys.
    ///
    /// # Errors
    /// When their file exists and cannot be read.
    pub fn keys(&self) -> Result<Keyring, FilesError> {
        if self.0.is_dir() { self.keys_locked(&self.lock()?) } else { Ok(Keyring::default()) }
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
        if has_ca(&self.read_locked(&lock)?) { Ok(()) } else { self.write_locked(files, &lock) }
    }

    /// Adds Secret encryption keys to their file, durably. Returns whether it lacked any.
    ///
    /// # Errors
    /// When the file cannot be read or written.
    pub fn add_keys(&self, more: &Keyring) -> Result<bool, FilesError> {
        self.add_keys_locked(more, &self.lock()?)
    }

    /// Writes one of the files other than `secrets.key`. Different content is renamed to `NAME.oldN`.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn restore(&self, name: &str, text: &str) -> Result<(), FilesError> {
        let lock = self.lock()?;
        self.set_aside(name, text, &lock)?;
        write_file(&self.file(name), text, &lock)
    }

    /// If the directory has the file `backup.keys`, unpacks the shared files from it, and then deletes it.
    ///
    /// # Errors
    /// When it is invalid, or a file cannot be written.
    pub fn unpack_backup(&self) -> Result<(), FilesError> {
        let path = self.0.join(BACKUP);
        if !self.0.is_dir() || !path.exists() {
            return Ok(());
        }

        let invalid = || io::Error::other("want an intact FILE.keys that `minictl store snapshot FILE` has saved");
        self.write(&parse_backup(&read(&path)?).ok_or_else(invalid).map_err(failed("read", &path))?)?;
        fs::remove_file(&path).map_err(failed("remove", &path))
    }

    /// What to do when one of the files is lost, and no other API server has it.
    #[must_use]
    pub fn remedy(&self) -> String {
        format!(
            "start an API server that has the cluster's keys, or restore those of the newest snapshot: `install -m 600 \
             \"$(ls -t {}/*.keys | head -n 1)\" {}`. If they are lost for good, run `minictl secrets rotate-key \
             --discard-lost`",
            self.0.with_file_name("snapshots").display(),
            self.0.join(BACKUP).display(),
        )
    }

    /// Writes a kubeconfig file in this directory.
    pub(crate) fn write_kubeconfig(&self, file: &ProtectedFile, text: &str) -> Result<(), FilesError> {
        write_file(file, text, &self.lock()?)
    }

    fn file(&self, name: &str) -> ProtectedFile {
        let file = ProtectedFile::new(self.0.join(name));
        file.in_area(Area::Keys).validated_by(validator(name)).editable().with_remedy(self.remedy())
    }

    /// Creates the directory if needed, and locks it against other servers.
    fn lock(&self) -> Result<DirectoryLock, FilesError> {
        // Opening fails for the empty path of a server that has no directory.
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.and_then(|()| File::open(&self.0)).map_err(failed("create", &self.0))?;
        Ok(DirectoryLock::across_processes(&self.0))
    }

    fn read_locked(&self, lock: &DirectoryLock) -> Result<SharedFiles, FilesError> {
        Ok(SharedFiles {
            authority_certificate: self.read_file(CA_CERTIFICATE, lock)?.unwrap_or_default(),
            authority_key: self.read_file(CA_KEY, lock)?.unwrap_or_default(),
            secrets_keys: self.keys_locked(lock)?.to_text(),
            token_key: self.read_file(TOKEN_KEY, lock)?.unwrap_or_default(),
        })
    }

    /// `None` if the file is missing, or damaged beyond repair.
    fn read_file(&self, name: &str, lock: &DirectoryLock) -> Result<Option<String>, FilesError> {
        let file = self.file(name);
        match file.read_locked(lock) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => Ok(None),
            Err(error) => Err(failed("read", file.path())(error)),
        }
    }

    /// Any 32 bytes are a key, so damage can look like an edit. Therefore no edit removes a key that the copy has.
    fn keys_locked(&self, lock: &DirectoryLock) -> Result<Keyring, FilesError> {
        let file = self.file(SECRETS_KEYS);
        let mut keys = Keyring::salvage(&file.read_copy().unwrap_or_default());
        let Some(text) = self.read_file(SECRETS_KEYS, lock)? else {
            return Ok(Keyring::salvage(&fs::read(file.path()).unwrap_or_default()));
        };

        let of_file = Keyring::salvage(text.as_bytes());
        if keys.without(&of_file).ids().is_empty() {
            return Ok(of_file);
        }

        // On a read-only disk, the copy keeps the keys.
        keys.add(&of_file);
        let _ = write_file(&file, &keys.to_text(), lock);
        Ok(keys)
    }

    fn add_keys_locked(&self, more: &Keyring, lock: &DirectoryLock) -> Result<bool, FilesError> {
        let mut keys = self.keys_locked(lock)?;
        let lacks_keys = keys.add(more);
        let is_intact = self.read_file(SECRETS_KEYS, lock)?.is_some();
        if more.ids().is_empty() || (is_intact && !lacks_keys) {
            return Ok(false);
        }

        if !is_intact {
            self.set_aside(SECRETS_KEYS, "", lock)?;
        }
        write_file(&self.file(SECRETS_KEYS), &keys.to_text(), lock)?;
        Ok(true)
    }

    fn write_locked(&self, files: &SharedFiles, lock: &DirectoryLock) -> Result<(), FilesError> {
        let keys = files.secrets_keys.parse().map_err(io::Error::other);
        self.add_keys_locked(&keys.map_err(failed("write", &self.0.join(SECRETS_KEYS)))?, lock)?;
        let texts = [
            (TOKEN_KEY, &files.token_key),
            (CA_KEY, &files.authority_key),
            (CA_CERTIFICATE, &files.authority_certificate),
        ];

        // The old certificate is moved away first, and the new one is written last. A directory without a certificate
        // counts as having no CA, so a crash cannot leave a mix of two CAs.
        texts.iter().rev().try_for_each(|(name, text)| self.set_aside(name, text, lock))?;
        texts.iter().try_for_each(|(name, text)| write_file(&self.file(name), text, lock))
    }

    /// Renames an existing file to `NAME.oldN`, unless it is intact and its content equals `text`.
    fn set_aside(&self, name: &str, text: &str, lock: &DirectoryLock) -> Result<(), FilesError> {
        let file = self.file(name);
        if self.read_file(name, lock)?.is_some_and(|old| old == text) || !file.path().exists() {
            return Ok(());
        }

        let unused = (1..u32::MAX).map(|number| self.0.join(format!("{name}.old{number}"))).find(|path| !path.exists());
        fs::rename(file.path(), unused.unwrap_or_default())
            .and_then(|()| file.remove_locked(lock))
            .map_err(failed("rename", file.path()))
    }
}

fn write_file(file: &ProtectedFile, text: &str, lock: &DirectoryLock) -> Result<(), FilesError> {
    file.write_locked(text.as_bytes(), lock).map_err(failed("write", file.path()))
}

fn has_ca(files: &SharedFiles) -> bool {
    cluster_keys::is_key_of(&files.authority_key, &files.authority_certificate)
}

/// The check for the content of the shared file with this name.
fn validator(name: &str) -> fn(&[u8]) -> bool {
    match name {
        CA_CERTIFICATE => cluster_keys::is_certificate,
        CA_KEY => cluster_keys::is_private_key,
        TOKEN_KEY => |bytes| str::from_utf8(bytes).is_ok_and(|pem| TokenKey::from_pem(pem).is_ok()),
        _ => |bytes| str::from_utf8(bytes).is_ok_and(|text| text.parse::<Keyring>().is_ok()),
    }
}

/// Parses the keys that are saved with a snapshot. `None` for a damaged backup, which must not displace good files.
#[must_use]
pub fn parse_backup(json: &str) -> Option<SharedFiles> {
    let mut texts: HashMap<String, String> = serde_json::from_str(json).ok()?;
    let mut take = |name| texts.remove(name).filter(|text| validator(name)(text.as_bytes()));
    let files = SharedFiles {
        authority_certificate: take(CA_CERTIFICATE)?,
        authority_key: take(CA_KEY)?,
        secrets_keys: take(SECRETS_KEYS)?,
        token_key: take(TOKEN_KEY)?,
    };

    has_ca(&files).then_some(files)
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

    /// A directory as an administrator may copy it: without second copies.
    fn without_copies(dir: &Path) -> (PkiDirectory, SharedFiles) {
        let files = create(SystemTime::now()).expect("new files");
        for (name, text) in cluster_keys::files(&files) {
            fs::write(dir.join(name), text).expect("written");
        }

        (PkiDirectory(dir.to_owned()), files)
    }

    /// Replaces `count` characters in the base64 of a file.
    fn garble(path: &Path, count: usize) {
        let mut bytes = fs::read(path).expect("the file");
        let start = bytes.len() / 2;
        for byte in &mut bytes[start..start + count] {
            *byte = if *byte == b'A' { b'B' } else { b'A' };
        }
        fs::write(path, bytes).expect("written");
    }

    #[test]
    fn files_without_copies_are_repaired_once_they_have_been_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let (directory, files) = without_copies(dir.path());
        assert!(directory.read().expect("files").as_ref() == Some(&files));

        let damages: [fn(&Path); 3] = [
            |path| garble(path, 1),
            |path| fs::write(path, "").expect("emptied"),
            |path| fs::remove_file(path).expect("removed"),
        ];
        for (name, text) in cluster_keys::files(&files) {
            for damage in damages {
                damage(&dir.path().join(name));
                assert!(directory.read().expect("files").as_ref() == Some(&files), "{name}");
                assert!(read(&dir.path().join(name)).expect(name) == text, "{name}");
            }
        }
    }

    #[test]
    fn damage_that_looks_like_another_secrets_key_loses_none() {
        let dir = tempfile::tempdir().expect("a directory");
        let (directory, _) = without_copies(dir.path());
        let ids = directory.keys().expect("keys").ids();

        garble(&dir.path().join(SECRETS_KEYS), 8);
        for _ in 0..2 {
            assert!(directory.keys().expect("keys").get(ids[0]).is_some());
        }
    }

    #[test]
    fn a_damaged_file_without_a_copy_counts_as_missing_and_is_never_overwritten() {
        let dir = tempfile::tempdir().expect("a directory");
        let (directory, files) = without_copies(dir.path());
        garble(&dir.path().join(CA_KEY), 1);
        let damaged_keys = format!("{}2 half a k", files.secrets_keys);
        fs::write(dir.path().join(SECRETS_KEYS), &damaged_keys).expect("written");

        assert!(directory.read().expect("no CA").is_none());
        assert!(directory.keys().expect("the intact line").to_text() == files.secrets_keys);

        directory.write(&files).expect("written");
        assert!(directory.read().expect("files") == Some(files));
        assert!(read(&dir.path().join("secrets.key.old1")).expect("set aside") == damaged_keys);
        assert!(dir.path().join("ca-key.pem.old1").exists());
    }

    #[test]
    fn a_damaged_backup_displaces_no_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let (directory, files) = without_copies(dir.path());
        let damaged = SharedFiles { authority_key: files.token_key.clone(), ..files.clone() };
        fs::write(dir.path().join(BACKUP), cluster_keys::backup(&damaged)).expect("written");

        assert!(directory.unpack_backup().expect_err("damaged").to_string().contains(BACKUP));
        assert!(directory.read().expect("files") == Some(files));
    }
}
