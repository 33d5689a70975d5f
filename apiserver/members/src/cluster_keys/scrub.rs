//! Scrubs the directory `pki`. Each file is repaired from its second copy, and otherwise from the keys in memory. Keys
//! that the server needs and does not have are reported as damage.

use std::{path::Path, time::Duration};

use minipod_apiserver_pki::provided_file_remedy;
use minipod_apiserver_storage::{Encryption, error::ApiError};
use minipod_identity::cluster_keys::{self, CA_CERTIFICATE, CA_KEY, SECRETS_KEYS};
use minipod_scrub::protected::ProtectedFiles;
use minipod_scrub::{Area, Pass, ScrubError, ScrubTarget};

use super::{KeyManager, keys_of};

/// How long a pass waits for the datastore and the other API servers.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

impl ScrubTarget for KeyManager {
    fn area(&self) -> Area {
        Area::Keys
    }

    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        if !self.settings.dir.as_os_str().is_empty() {
            ProtectedFiles::below(Area::Keys, self.settings.dir.clone()).scrub(pass)?;
        }
        self.restore_from_memory(pass)?;

        // An outage of the datastore is a problem of its own.
        let check = async { tokio::time::timeout(CLUSTER_TIMEOUT, self.report_missing_keys(pass)).await };
        let _ = tokio::runtime::Handle::current().block_on(check);
        Ok(())
    }
}

impl KeyManager {
    /// Writes the keys that the files still lack, for example because the whole directory is gone. A server without a
    /// writable directory keeps them in memory, which is no damage.
    fn restore_from_memory(&self, pass: &Pass) -> Result<(), ScrubError> {
        let directory = self.directory();
        let in_memory = self.slot.shared();
        let on_disk = directory.read_all()?;

        let mut wanted_keys = keys_of(&in_memory)?;
        if let Some(given) = &self.settings.given {
            let at_start = self.slot.get().map(|pki| pki.shared.clone()).unwrap_or_default();
            let keys_at_start = keys_of(&at_start)?;
            given.scrub(&at_start.authority_certificate, &keys_at_start.without(&keys_of(&on_disk)?), pass);

            // The operator may be keeping these keys away from the data on purpose.
            let provided = given.read().ok().and_then(|files| keys_of(&files).ok());
            wanted_keys = provided.map(|keys| wanted_keys.without(&keys).without(&keys_at_start)).unwrap_or_default();
        } else {
            let files = cluster_keys::files(&in_memory).into_iter().zip(cluster_keys::files(&on_disk));
            for ((name, text), (_, stored)) in files {
                let is_lost = name != SECRETS_KEYS && stored.is_empty() && !text.is_empty();
                if is_lost && directory.restore(name, text).is_ok() {
                    pass.repaired(&directory.0.join(name), "was missing or corrupt", "memory");
                }
            }
        }

        if !wanted_keys.ids().is_empty() && directory.add_keys(&wanted_keys).unwrap_or(false) {
            pass.repaired(&directory.0.join(SECRETS_KEYS), "lacked a key", "memory");
        }
        Ok(())
    }

    async fn report_missing_keys(&self, pass: &Pass) -> Result<(), ApiError> {
        // The next key of a rotation is not in use yet.
        let (record, _) = self.storage.encryption().await?;
        let in_use = Encryption { key: record.key, ..Encryption::default() };
        if self.check_keys(&in_use).is_err() {
            // The keys of rotations are in the directory, even with `--secrets-key`.
            let given = if record.purge_revision == 0 { self.settings.given.as_ref() } else { None };
            let given = given.map(|given| given.secrets_keys.as_path());
            self.report_missing(SECRETS_KEYS, given, "lacks a key, so Secrets cannot be decrypted", pass);
        }

        if self.slot.get().is_none() && self.is_ca_lost().await? {
            let damage = "is missing, damaged or of another cluster, so the TLS port stays closed";
            match &self.settings.given {
                Some(given) => self.report_missing(CA_CERTIFICATE, Some(&given.authority_certificate), damage, pass),
                None => self.report_missing(CA_KEY, None, damage, pass),
            }
        }

        Ok(())
    }

    /// `given` is the path in the file's flag.
    fn report_missing(&self, name: &str, given: Option<&Path>, damage: &str, pass: &Pass) {
        let directory = self.directory();
        match given {
            Some(path) => pass.unrepaired(path, damage, provided_file_remedy(name, path)),
            None => pass.unrepaired(&directory.0.join(name), damage, directory.remedy()),
        }
    }
}
