//! Receives a release's archive in chunks. Nothing is written before one of the machine's own keys has verified the
//! checksums, and nothing is unpacked before the archive has matched them.

use std::fs::{self, File};
use std::io::BufReader;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use flate2::bufread::GzDecoder;
use minipod_component_base::version::architecture;
use minipod_fs::file_error;
use minipod_proto::v1::{ReleaseChunk, SignedChecksums};
use minipod_release::{Checksums, PublicKey, Version, sha256, space_to_unpack};

use crate::layout::{CHECKSUM_FILE, read_info};
use crate::{Installation, InstallationError, Link};

impl Installation {
    /// Parses checksums that one of the machine's keys verifies, and that list an archive for the machine.
    pub(crate) fn verify(&self, signed: &SignedChecksums) -> Result<Checksums, InstallationError> {
        self.verify_signature(signed)?;

        let checksums = Checksums::parse(&signed.checksums)?;
        match checksums.archive_checksum(architecture()) {
            Some(_) => Ok(checksums),
            None => Err(InstallationError::NoArchive(checksums.archive_name(architecture()))),
        }
    }

    fn verify_signature(&self, signed: &SignedChecksums) -> Result<(), InstallationError> {
        let files = fs::read_dir(&self.keys_dir).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut refusal = InstallationError::NoKeys(self.keys_dir.clone());

        for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "pem")) {
            let text = fs::read(&file).unwrap_or_default();
            match PublicKey::from_pem(&String::from_utf8_lossy(&text)) {
                Ok(key) if key.verifies(&signed.checksums, &signed.signature) => return Ok(()),
                // A damaged key is the more useful explanation.
                Ok(_) if matches!(refusal, InstallationError::Key(..)) => {}
                Ok(_) => refusal = InstallationError::Signature(self.keys_dir.clone()),
                Err(error) => refusal = InstallationError::Key(file, error),
            }
        }

        Err(refusal)
    }

    /// Stores a chunk, and unpacks the archive after the last one. A failure discards the upload.
    pub(crate) fn receive(&self, chunk: &ReleaseChunk) -> Result<(), InstallationError> {
        let checksums = self.verify(&chunk.signed.clone().unwrap_or_default())?;
        let _lock = self.lock()?;
        if self.read_link(Link::Fallback).is_some() {
            return Err(InstallationError::Busy);
        }

        // This also covers a repeated last chunk.
        if self.has_uploaded(&checksums) || self.read_link(Link::Current).as_ref() == Some(&checksums.release.version) {
            return Ok(());
        }

        let stored = self.store(chunk, &checksums);
        if stored.is_err() {
            // The first error is the one to report.
            let _ = self.clear_incoming();
        }
        stored
    }

    /// Whether exactly this build has been unpacked.
    pub(crate) fn has_uploaded(&self, checksums: &Checksums) -> bool {
        checksums.archive_checksum(architecture()) == self.archive_checksum(&checksums.release.version).as_deref()
    }

    /// The checksum of the archive that a release was unpacked from. `None` unless it was uploaded.
    pub(crate) fn archive_checksum(&self, version: &Version) -> Option<String> {
        fs::read_to_string(self.release_dir(version).join(CHECKSUM_FILE)).ok()
    }

    fn store(&self, chunk: &ReleaseChunk, checksums: &Checksums) -> Result<(), InstallationError> {
        let dir = self.incoming_dir();
        let path = dir.join("archive");
        if chunk.offset == 0 {
            self.clear_incoming()?;
            self.remove_unused_releases()?;
            self.require_space(space_to_unpack(chunk.total_bytes))?;
            fs::create_dir(&dir).and_then(|()| File::create(&path)).map_err(file_error("create", &path))?;
        }

        let stored_bytes = path.metadata().map_or(0, |file| file.len());
        let end = chunk.offset.saturating_add(chunk.data.len() as u64);
        if chunk.offset > stored_bytes || end > chunk.total_bytes {
            return Err(InstallationError::Request(format!(
                "chunk: found bytes {} to {end} of {}, and the machine has {stored_bytes}: start again at 0",
                chunk.offset, chunk.total_bytes
            )));
        }

        let written =
            File::options().write(true).open(&path).and_then(|file| file.write_all_at(&chunk.data, chunk.offset));
        written.map_err(file_error("write", &path))?;

        if end == chunk.total_bytes { self.unpack(&path, checksums) } else { Ok(()) }
    }

    /// Fails unless the disk has `needed` bytes free.
    ///
    /// # Errors
    /// When it has less.
    pub fn require_space(&self, needed: u64) -> Result<(), InstallationError> {
        let free = self.free_bytes()?;
        if free >= needed {
            return Ok(());
        }

        let [free_mb, needed_mb] = [free, needed].map(|bytes| bytes / 1_000_000);
        Err(InstallationError::NoSpace { dir: self.root.clone(), free_mb, needed_mb })
    }

    fn unpack(&self, archive: &Path, checksums: &Checksums) -> Result<(), InstallationError> {
        let name = checksums.archive_name(architecture());
        let checksum = File::open(archive).and_then(sha256).map_err(file_error("read", archive))?;
        if checksums.archive_checksum(architecture()) != Some(&checksum) {
            return Err(InstallationError::Checksum(name));
        }

        let dir = self.incoming_dir();
        let file = File::open(archive).map_err(file_error("open", archive))?;
        tar::Archive::new(GzDecoder::new(BufReader::new(file))).unpack(&dir).map_err(file_error("unpack", archive))?;

        // The archive has one directory, with its own name.
        let tree = dir.join(name.trim_end_matches(".tar.gz"));
        if read_info(&tree)? != checksums.release {
            return Err(InstallationError::Checksum(format!("the version in {name}")));
        }

        let path = tree.join(CHECKSUM_FILE);
        fs::write(&path, checksum).map_err(file_error("write", &path))?;
        Ok(self.add_release(&tree, &checksums.release.version)?)
    }
}
