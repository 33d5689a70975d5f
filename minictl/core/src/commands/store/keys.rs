//! Saves and restores the cluster's cryptographic keys: the key of the certificate authority (CA), the keys that
//! encrypt Secrets, and the key that signs tokens. A datastore snapshot does not contain them, so a backup has them in
//! a second file, `SNAPSHOT.keys`.
//!
//! The file is a JSON object with the name and contents of each file that API servers share. An API server unpacks it
//! when it finds it as `pki/backup.keys` in its data directory.
//!
//! If a server gets its keys from flags, its automatic snapshots have `SNAPSHOT.rotated-keys` instead. That file has
//! only the Secret encryption keys that `--secrets-key` lacks, in the format of `secrets.key`.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use minipod_apiserver_pki::keyring::Keyring;
use minipod_apiserver_pki::parse_backup;
use minipod_identity::cluster_keys::{self, BACKUP, SECRETS_KEYS};
use minipod_store::admin::salvage_dir;

use crate::connection::{self, ConnectionArgs};
use crate::console::{print_stderr, print_warning};
use crate::error::CliError;
use crate::files::write_private;

/// The key of the datastore entry with the CA's certificate. If a snapshot lacks this entry, its cluster has no keys to
/// save.
const CA_STORE_KEY: &str = "/minipod/ca";
const FILES: &str =
    "the files secrets.key, tokens.key, ca.pem and ca-key.pem of the directory pki in an API server's --data-dir";

fn keys_file(snapshot: &Path) -> PathBuf {
    snapshot.with_added_extension("keys")
}

fn rotated_keys_file(snapshot: &Path) -> PathBuf {
    snapshot.with_added_extension("rotated-keys")
}

/// Whether the cluster's keys are beside a snapshot.
pub fn has_keys(snapshot: &Path) -> bool {
    keys_file(snapshot).exists()
}

fn contains(snapshot: &Path, text: &str) -> Result<bool, CliError> {
    let bytes = fs::read(snapshot).map_err(CliError::file("read", snapshot))?;
    let text = text.as_bytes();
    Ok(!text.is_empty() && bytes.windows(text.len()).any(|window| window[0] == text[0] && window == text))
}

/// Whether a snapshot has a CA, and it is not the one with this certificate (PEM).
pub fn is_of_other_cluster(snapshot: &Path, ca_certificate: &str) -> Result<bool, CliError> {
    Ok(contains(snapshot, CA_STORE_KEY)? && !contains(snapshot, ca_certificate.trim())?)
}

/// Fails if the key file that a restore would use is damaged, or belongs to another cluster than the snapshot.
pub fn verify(snapshot: &Path) -> Result<(), CliError> {
    let file = keys_file(snapshot);
    let rotated = rotated_keys_file(snapshot);
    let hint = "replace it with that of a later snapshot of the same cluster, or move it away to restore without it";

    if file.exists() {
        let Some(keys) = parse_backup(&read_text(&file)?) else {
            return Err(CliError::failed(format!("{}: the cluster's keys are damaged", file.display()), hint));
        };
        if is_of_other_cluster(snapshot, &keys.authority_certificate)? {
            return Err(CliError::failed(format!("{}: these are the keys of another cluster", file.display()), hint));
        }
    } else if rotated.exists()
        && let Err(error) = read_text(&rotated)?.parse::<Keyring>()
    {
        return Err(CliError::failed(format!("{}: {error}", rotated.display()), hint));
    }
    Ok(())
}

/// Warns if a snapshot needs keys, and has none beside it.
pub(crate) fn warn_if_missing(snapshot: &Path) -> Result<(), CliError> {
    if !has_keys(snapshot) && !rotated_keys_file(snapshot).exists() && contains(snapshot, CA_STORE_KEY)? {
        let file = keys_file(snapshot);
        print_warning!("{} is missing, and a restore needs it or {FILES}", file.display());
    }
    Ok(())
}

/// Invalid UTF-8 is damage, which the caller's parser reports.
fn read_text(file: &Path) -> Result<String, CliError> {
    Ok(String::from_utf8_lossy(&fs::read(file).map_err(CliError::file("read", file))?).into_owned())
}

/// Saves the keys beside a snapshot, unless `is_wanted` is false. If the API server does not return the keys, this only
/// warns: all objects except Secrets can be read from the snapshot without them.
pub(crate) async fn save(args: &ConnectionArgs, snapshot: &Path, is_wanted: bool) -> Result<(), CliError> {
    if !contains(snapshot, CA_STORE_KEY)? {
        return Ok(());
    }
    if !is_wanted {
        print_stderr!("a restore also needs the cluster's keys: {FILES}");
        return Ok(());
    }

    match export(args, snapshot).await {
        Ok(keys) => {
            let file = keys_file(snapshot);
            write_private(&file, keys.as_bytes())?;
            print_stderr!(
                "a restore also needs the cluster's keys: they are in {}; a reader of this file is an administrator",
                file.display()
            );
        }
        Err(error) => {
            print_warning!("a restore also needs the cluster's keys, and they are not saved: {error}; copy {FILES}");
        }
    }

    Ok(())
}

async fn export(args: &ConnectionArgs, snapshot: &Path) -> Result<String, CliError> {
    let files = connection::open(args)?.client.export_keys().await?;
    // Keys and snapshot must belong to the same cluster. With --endpoints the snapshot comes directly from a datastore,
    // which may not be this API server's.
    if !contains(snapshot, files.authority_certificate.trim())? {
        return Err(CliError::usage("the API server belongs to another cluster", "name the right one with --server"));
    }
    Ok(cluster_keys::backup(&files))
}

/// Copies the snapshot's keys into a restored data directory, or warns that they are missing.
pub fn restore(snapshot: &Path, data_dir: &Path) -> Result<(), CliError> {
    let file = keys_file(snapshot);
    let dir = data_dir.join("pki");
    let target = dir.join(BACKUP);
    let rotated = rotated_keys_file(snapshot);

    if file.exists() {
        let keys = fs::read(&file).map_err(CliError::file("read", &file))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(CliError::file("create", &dir))?;
        write_private(&target, &keys)?;
        print_stderr!("the cluster's keys are restored from {}", file.display());
    } else if rotated.exists() {
        add_rotated_keys(&rotated, &dir)?;
        print_stderr!(
            "this snapshot has no copy of the keys from flags: the API server needs the same --ca-cert, --ca-key and \
             --secrets-key as before"
        );
    } else if is_salvaged_from(snapshot, data_dir) {
        print_stderr!("the snapshot comes from this data directory, so the cluster's keys stay as they are");
    } else if contains(snapshot, CA_STORE_KEY)? {
        let file = file.display();
        let target = target.display();
        let dir = dir.display();
        print_warning!(
            "{file} is missing, and Secrets and credentials need the cluster's keys: copy that file to {target}, or \
            {FILES} into {dir}"
        );
    }
    Ok(())
}

fn is_salvaged_from(snapshot: &Path, data_dir: &Path) -> bool {
    let snapshot = snapshot.canonicalize().unwrap_or_default();

    data_dir.canonicalize().is_ok_and(|data_dir| snapshot.starts_with(salvage_dir(&data_dir)))
}

/// Adds the keys in `file` to `secrets.key` in `dir`. Existing keys are kept, because newer snapshots may need them.
fn add_rotated_keys(file: &Path, dir: &Path) -> Result<(), CliError> {
    let saved = fs::read_to_string(file).map_err(CliError::file("read", file))?;
    let target = dir.join(SECRETS_KEYS);
    let present = match fs::read_to_string(&target) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        result => result.map_err(CliError::file("read", &target))?,
    };

    let missing: Vec<&str> = saved.lines().filter(|line| !has_key_of(&present, line)).collect();
    if missing.is_empty() {
        return Ok(());
    }

    let lines: Vec<&str> = present.lines().chain(missing).collect();
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(CliError::file("create", dir))?;
    Ok(write_private(&target, format!("{}\n", lines.join("\n")).as_bytes())?)
}

/// Whether `keys` already contains the key in `line`, under any key number.
fn has_key_of(keys: &str, line: &str) -> bool {
    line.split_once(' ').is_some_and(|(_, key)| keys.contains(key))
}
