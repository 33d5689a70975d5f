//! Chooses the cryptographic keys that are saved alongside a datastore snapshot.
//!
//! An administrator who passes key files as flags may be keeping them separate from the data on purpose, so the default
//! automatic snapshots do not copy them.

use minipod_apiserver_members::cluster_keys::KeyManager;
use minipod_apiserver_pki::{PkiError, keyring::Keyring};
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::cluster_keys;

use super::policy::Timing;

/// The suffix of the file with all keys of the cluster.
pub(super) const ALL_KEYS: &str = ".keys";
/// The suffix of the file with the Secret encryption keys that `--secrets-key` lacks. It has the format of
/// `secrets.key`, and is empty before the first key rotation.
pub(super) const ROTATED_KEYS: &str = ".rotated-keys";

/// The key file of one snapshot.
pub(super) struct KeyFile {
    pub suffix: &'static str,
    pub text: String,
}

impl KeyFile {
    pub fn export(key_manager: &KeyManager, timing: Timing) -> Result<Self, ApiError> {
        let all = key_manager.export()?;
        let Some(given) = key_manager.settings.given.as_ref().filter(|_| timing.is_automatic()) else {
            return Ok(KeyFile { suffix: ALL_KEYS, text: cluster_keys::backup(&all) });
        };

        let text = keys_without(&all.secrets_keys, &given.read()?.secrets_keys)?;
        Ok(KeyFile { suffix: ROTATED_KEYS, text })
    }
}

/// The arguments and the result have the format of `secrets.key`.
fn keys_without(all: &str, excluded: &str) -> Result<String, PkiError> {
    let all: Keyring = all.parse()?;
    let excluded: Keyring = excluded.parse()?;

    let mut rest = Keyring::default();
    for key in all.ids().into_iter().filter_map(|id| all.get(id)) {
        if excluded.get(key.id).is_none() {
            rest.add(&key.clone().into());
        }
    }

    Ok(rest.to_text())
}
