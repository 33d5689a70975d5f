//! `minictl store snapshot`: saves the datastore to a file.

use std::path::{Path, PathBuf};

use clap::Args;
use minipod_client::ClientError;
use minipod_store::admin;
use minipod_store::remote::{MemberClient, SavedSnapshot, SnapshotDownload};

use super::args::EndpointArgs;
use crate::connection::{self, ConnectionArgs};
use crate::console::{print, print_warning};
use crate::error::CliError;
use crate::output_file;

/// The datastore address to fall back to if no API server can provide a snapshot.
const LOCAL_ENDPOINT: &str = "127.0.0.1:2379";

#[derive(Debug, Args)]
pub struct SnapshotArgs {
    /// Output file. An existing file is replaced only once the snapshot is complete.
    file: PathBuf,
    /// Don't save the cluster's keys to FILE.keys, for example if you back them up separately.
    #[arg(long)]
    no_keys: bool,
    #[command(flatten)]
    at: EndpointArgs,
}

/// Saves the snapshot, checks the file, and then saves the cluster's keys.
pub async fn run(args: &ConnectionArgs, options: &SnapshotArgs) -> Result<(), CliError> {
    output_file::refuse_special(&options.file)?;

    let SnapshotArgs { file, no_keys, at } = options;
    let (saved, from) = match at.endpoints.as_deref().filter(|endpoint| !endpoint.is_empty()) {
        Some(endpoint) if endpoint.contains(',') => {
            return Err(CliError::usage(
                format!("--endpoints {endpoint:?} names several members"),
                "a snapshot comes from one member: name one HOST:PORT",
            ));
        }
        Some(endpoint) => {
            (MemberClient::new(endpoint, at.tls.load()?.as_ref()).await?.save(file).await?, endpoint.to_owned())
        }
        None => match from_api(args, file).await {
            Err(CliError::Client(error @ ClientError::Unreachable { .. })) => {
                let tls = at.tls.load()?;
                let Ok(remote) = MemberClient::new(LOCAL_ENDPOINT, tls.as_ref()).await else {
                    return Err(error.into());
                };
                print_warning!("{error}; this is a snapshot of the datastore at {LOCAL_ENDPOINT}");
                (remote.save(file).await?, LOCAL_ENDPOINT.to_owned())
            }
            saved => saved?,
        },
    };
    // Reads the whole file again, so that the user learns now, rather than at restore time, if it is unusable.
    let report = admin::verify_snapshot(file)?;
    if report.keys == 0 {
        print_warning!("there is nothing in this datastore: is {from} that of the cluster?");
    }
    print(&format!(
        "saved {}: {} bytes, revision {}, {} keys, hash {}\n",
        file.display(),
        saved.bytes,
        report.revision,
        report.keys,
        report.hash
    ))?;
    // The keys that encrypt Secrets are saved after the snapshot. The snapshot may need a key that was generated while
    // it was being taken, and only this order puts such a key into the backup.
    super::keys::save(args, file, !no_keys).await
}

/// Saves the snapshot that the API server sends. Also returns the server's address.
async fn from_api(args: &ConnectionArgs, file: &Path) -> Result<(SavedSnapshot, String), CliError> {
    let client = connection::open(args)?.client;
    let mut chunks = client.store_snapshot().await?;
    let mut arriving = SnapshotDownload::create(file)?;
    while let Some(chunk) = chunks.next().await? {
        if !chunk.warning.is_empty() {
            print_warning!("{}", chunk.warning);
        }
        arriving.write_chunk(&chunk.data)?;
    }

    let servers = client.servers();
    Ok((arriving.finish(&servers)?, servers))
}
