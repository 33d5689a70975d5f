//! The files of the boot record. Each has a checksum, is durable when written, and is written only if it differs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use minipod_fs::replace::{Fsync, ReadableBy, replace, sync_parent};
use minipod_fs::{FileError, checksum, file_error, ignore_absence};
use sha2::{Digest, Sha256};

use super::is_secret;
use super::seal::{RecordKey, SystemdCreds};
use crate::clock::boot_ms;

/// The file with the sealed key.
const KEY: &str = "key";
/// How long a failure of `systemd-creds` stands before the next attempt.
const SEAL_RETRY_MS: u64 = 300_000;

pub(super) struct RecordFiles {
    dir: PathBuf,
    creds: SystemdCreds,
    key: Option<RecordKey>,
    /// Why no key could be sealed, and when.
    seal_failure: Option<(String, u64)>,
    /// The digest of the content of each file that this agent has written or compared.
    digests: BTreeMap<String, [u8; 32]>,
    /// Whether names have changed since the last [`RecordFiles::sync`].
    has_new_names: bool,
    /// The bytes written since the caller has last reset this.
    pub written_bytes: usize,
}

impl RecordFiles {
    pub fn new(dir: PathBuf, creds: SystemdCreds) -> RecordFiles {
        let digests = BTreeMap::new();
        RecordFiles { dir, creds, key: None, seal_failure: None, digests, has_new_names: false, written_bytes: 0 }
    }

    pub fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    pub fn has(&self, name: &str) -> bool {
        self.digests.contains_key(name)
    }

    /// Makes the next writes compare with the disk again, which repairs damaged files.
    pub fn distrust(&mut self) {
        self.digests.clear();
        self.key = None;
    }

    /// Opens the key of the existing Secrets.
    pub fn unseal(&mut self) -> Result<(), String> {
        if self.key.is_none() {
            let sealed = self.read(KEY).map_err(|error| crate::report::chain(&error))?;
            self.key = Some(self.creds.unseal(&sealed).map_err(|error| error.to_string())?);
        }
        Ok(())
    }

    /// Prepares for writing Secrets. A key that no longer opens, as after a firmware update, is replaced.
    pub fn ensure_key(&mut self) -> Result<(), String> {
        if let Some((why, _)) = self.seal_failure.as_ref().filter(|(_, at_ms)| boot_ms() < at_ms + SEAL_RETRY_MS) {
            return Err(why.clone());
        }
        if self.unseal().is_ok() {
            return Ok(());
        }

        let (key, sealed) = self.creds.new_key().map_err(|error| {
            if self.seal_failure.replace((error.to_string(), boot_ms())).is_none() {
                tracing::warn!(%error, "after a reboot, pods with Secrets and the gateway need an API server");
            }
            error.to_string()
        })?;
        self.write(KEY, &sealed).map_err(|error| crate::report::chain(&error))?;
        self.key = Some(key);
        Ok(())
    }

    pub fn read(&self, name: &str) -> Result<Vec<u8>, FileError> {
        let path = self.dir.join(name);
        let stored = fs::read(&path).map_err(file_error("read", &path))?;

        let content = match checksum::verify(&stored) {
            _ if !checksum::is_present(&stored) => None,
            Some(sealed) if is_secret(name) => self.key.as_ref().and_then(|key| key.decrypt(name, sealed)),
            plain => plain.map(<[u8]>::to_vec),
        };
        content.ok_or_else(|| file_error("read", &path)(io::Error::other("the file is damaged")))
    }

    /// After a failure the file is gone, because an older content could start what should not run.
    pub fn write(&mut self, name: &str, content: &[u8]) -> Result<(), FileError> {
        let digest: [u8; 32] = Sha256::digest(content).into();
        let is_current = match self.digests.get(name) {
            Some(known) => *known == digest,
            None => self.read(name).is_ok_and(|stored| stored == content),
        };

        if !is_current && let Err(source) = self.replace(name, content) {
            self.remove(name)?;
            return Err(file_error("write", &self.dir.join(name))(source));
        }
        self.digests.insert(name.to_owned(), digest);
        Ok(())
    }

    fn replace(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let stored = match &self.key {
            _ if !is_secret(name) => checksum::add(content),
            Some(key) => checksum::add(&key.encrypt(name, content)?),
            None => return Err(io::Error::other("there is no key")),
        };
        if !self.dir.exists() {
            DirBuilder::new().mode(0o700).create(&self.dir)?;
            sync_parent(&self.dir)?;
        }

        self.has_new_names = true;
        self.written_bytes += stored.len();
        replace(&self.dir.join(name), &self.dir.join(".draft"), &stored, ReadableBy::Owner, Fsync::Content)
    }

    pub fn remove(&mut self, name: &str) -> Result<(), FileError> {
        let path = self.dir.join(name);
        self.digests.remove(name);
        self.has_new_names |= path.exists();
        ignore_absence(fs::remove_file(&path)).map_err(file_error("remove", &path))
    }

    /// Removes all other files. The key goes with the last Secret, and the directory with the last file.
    pub fn retain(&mut self, wanted: &BTreeSet<String>) -> Result<(), FileError> {
        let has_secret = wanted.iter().any(|name| is_secret(name));
        if !has_secret {
            self.key = None;
        }
        for name in self.names().iter().filter(|name| !(wanted.contains(*name) || (has_secret && *name == KEY))) {
            self.remove(name)?;
        }

        self.sync()?;
        if wanted.is_empty() {
            ignore_absence(fs::remove_dir(&self.dir)).map_err(file_error("remove", &self.dir))?;
        }
        Ok(())
    }

    /// Makes the new and the removed names durable.
    pub fn sync(&mut self) -> Result<(), FileError> {
        if self.has_new_names {
            File::open(&self.dir).and_then(|dir| dir.sync_all()).map_err(file_error("sync", &self.dir))?;
            self.has_new_names = false;
        }
        Ok(())
    }
}
