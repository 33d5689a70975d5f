//! `upgrade key`: changes the cluster's release keys. The API servers pass them on to every machine. This command does
//! so too, in order to report the machines that refuse.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use futures_util::StreamExt;
use minipod_client::Client;
use minipod_proto::Kind;
use minipod_proto::v1::machine_request::Action;
use minipod_proto::v1::{ConfigMap, ReleaseKeys};
use minipod_release::{KEYS_CONFIG_MAP, KEYS_NAMESPACE, KeySet, PublicKey};
use serde::Serialize;

use super::survey::{MAX_CALLS, Survey};
use crate::args::JsonArgs;
use crate::console::{print, print_json_items, print_note, print_warning};
use crate::error::{CliError, if_found};
use crate::view::text;
use crate::volumes::operations::named;
use crate::waiting::retry_on_conflict;

#[derive(Debug, Subcommand)]
pub(super) enum KeyCommand {
    /// Make all machines trust the releases that a key has signed.
    Add {
        /// File with an Ed25519 public key in PEM format.
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
    /// Print the ids of the cluster's keys.
    #[command(visible_alias = "ls")]
    List(JsonArgs),
    /// Make all machines distrust a key. It cannot be added again.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        /// An id from `upgrade key list`, or a file with the key.
        #[arg(value_name = "ID|FILE")]
        key: String,
    },
}

pub(super) async fn run(client: &Client, command: &KeyCommand) -> Result<(), CliError> {
    match command {
        KeyCommand::List(output) => list(client, output).await,
        KeyCommand::Add { files } => {
            let added = files.iter().map(|file| read_key(file)).collect::<Result<Vec<_>, _>>()?;
            change_everywhere(client, |keys| add(keys, &added)).await?;
            added.iter().try_for_each(|key| print(&format!("the cluster trusts the release key {}\n", key.id())))
        }
        KeyCommand::Remove { key } => {
            let removed = find_key(client, key).await?;
            change_everywhere(client, |keys| remove(keys, &removed)).await?;
            print(&format!("the cluster no longer trusts the release key {}\n", removed.id()))
        }
    }
}

/// Gives a new cluster the keys of its first machine. Does nothing if it has or had any.
pub async fn set_first_keys(client: &Client, first: &KeySet) -> Result<(), CliError> {
    if *first != KeySet::default() && read(client).await?.is_none() {
        write(client, None, first).await?;
    }
    Ok(())
}

/// Reads a key that the user has named.
pub(crate) fn read_key(file: &Path) -> Result<PublicKey, CliError> {
    let bytes = fs::read(file).map_err(CliError::file("read", file))?;
    PublicKey::from_pem(&String::from_utf8_lossy(&bytes)).map_err(|error| {
        CliError::usage(format!("{}: {error}", file.display()), "name the public key of the release's publisher")
    })
}

/// An item of `upgrade key list -o json`.
#[derive(Serialize)]
struct ListedKey {
    id: String,
}

async fn list(client: &Client, output: &JsonArgs) -> Result<(), CliError> {
    let keys = keys_in(read(client).await?.as_ref());
    if output.is_json() {
        return print_json_items(keys.trusted().iter().map(|key| ListedKey { id: key.id() }));
    }

    if keys.trusted().is_empty() {
        print_note!("the cluster has no release key; each machine may have its own. `upgrade key add FILE` adds one");
    }

    keys.trusted().iter().try_for_each(|key| print(&format!("{}\n", key.id())))
}

async fn find_key(client: &Client, word: &str) -> Result<PublicKey, CliError> {
    let keys = keys_in(read(client).await?.as_ref());
    match keys.trusted().iter().find(|key| key.id() == word) {
        Some(key) => Ok(key.clone()),
        None if Path::new(word).exists() => read_key(Path::new(word)),
        None => Err(CliError::usage(
            format!("{word:?} is neither a release key of the cluster nor a file"),
            "`minictl upgrade key list` prints the ids",
        )),
    }
}

fn add(keys: &mut KeySet, added: &[PublicKey]) -> Result<(), CliError> {
    if let Some(key) = added.iter().find(|key| keys.is_removed(key)) {
        return Err(CliError::failed(format!("the key {} was removed for good", key.id()), "sign with a new key"));
    }

    added.iter().cloned().for_each(|key| keys.add(key));
    Ok(())
}

/// On a machine without any key, `install.sh` would accept every release.
fn remove(keys: &mut KeySet, removed: &PublicKey) -> Result<(), CliError> {
    keys.remove(removed.clone());
    if keys.trusted().is_empty() {
        return Err(CliError::failed("no key would remain", "add the next one first: minictl upgrade key add FILE"));
    }
    Ok(())
}

async fn change_everywhere(
    client: &Client,
    change: impl Fn(&mut KeySet) -> Result<(), CliError>,
) -> Result<(), CliError> {
    // This also fails for a user who may not upgrade the cluster.
    let survey = Survey::take(client).await?;
    let keys = retry_on_conflict(async || {
        let stored = read(client).await?;
        let mut keys = keys_in(stored.as_ref());
        change(&mut keys)?;

        write(client, stored, &keys).await?;
        Ok(keys)
    })
    .await?;

    let action = &Action::Keys(ReleaseKeys { files: keys.to_files() });
    let managed = survey.machines.iter().filter(|machine| machine.current().is_some());
    let calls = futures_util::stream::iter(managed).map(|machine| machine.call(client, action));
    let mut refusals: Vec<_> = calls.buffered(MAX_CALLS).filter_map(async |outcome| outcome.err()).collect().await;

    for daemon in &survey.missing {
        print_note!("{} gets the change when it is back", text::line(&daemon.name));
    }
    let Some(last) = refusals.pop() else { return Ok(()) };
    refusals.iter().for_each(|refusal| print_warning!("{refusal}"));
    Err(CliError::failed(last.to_string(), "the cluster has the change; a machine needs 0.2.0 or later to take it"))
}

fn keys_in(stored: Option<&ConfigMap>) -> KeySet {
    stored.map(|map| KeySet::from_files(&map.data)).unwrap_or_default()
}

async fn read(client: &Client) -> Result<Option<ConfigMap>, CliError> {
    let found = if_found(client.get_object(Kind::ConfigMap, KEYS_NAMESPACE, KEYS_CONFIG_MAP).await)?;
    Ok(found.and_then(|object| ConfigMap::try_from(object).ok()))
}

async fn write(client: &Client, stored: Option<ConfigMap>, keys: &KeySet) -> Result<(), CliError> {
    let data = keys.to_files();
    if let Some(stored) = stored {
        client.update_object(ConfigMap { data, ..stored }.into(), false).await?;
    } else {
        let metadata = Some(named(KEYS_NAMESPACE, KEYS_CONFIG_MAP));
        client.create_object(ConfigMap { metadata, data, ..ConfigMap::default() }.into(), false).await?;
    }
    Ok(())
}
