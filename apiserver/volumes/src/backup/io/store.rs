//! Backs up the datastore, the cluster's keys and every namespace's repository password into the cluster repository.

use std::io::{Cursor, Read};

use bytes::Bytes;
use minipod_backup::{Manifest, namespace_password};
use minipod_component_base::{blocking_pipe::Reader, report::chain};
use minipod_identity::cluster_keys;
use minipod_proto::{
    Kind,
    data_kinds::{KEYS_FILE, PASSWORDS_FILE, STORE_FILE},
};
use tokio::sync::mpsc;

use super::run::BackupRun;
use crate::{
    backup::logic::LockedRepository,
    job_error::{JobError, JobResult},
};

/// Maximum number of datastore snapshot chunks queued for saving.
const QUEUED_CHUNKS: usize = 16;

pub async fn save(run: &BackupRun, into: &LockedRepository, manifest: Manifest) -> JobResult<Manifest> {
    let cluster = &*run.cluster;
    // A namespace that is missing from this backup may still have earlier backups.
    let namespaces = cluster.cache().all(Kind::Namespace);
    let line = |namespace: &str| format!("{namespace} {}\n", namespace_password(&into.password.0, namespace));
    let passwords: String = namespaces.iter().map(|entry| line(&entry.key)).collect();
    let (store, store_chunks) = mpsc::channel(QUEUED_CHUNKS);
    let (keys, key_chunks) = mpsc::channel(2);
    let files: Vec<(String, Box<dyn Read + Send>)> = vec![
        (PASSWORDS_FILE.to_owned(), Box::new(Cursor::new(passwords))),
        (STORE_FILE.to_owned(), Box::new(Reader::new(store_chunks))),
        (KEYS_FILE.to_owned(), Box::new(Reader::new(key_chunks))),
    ];

    // If this fails, a file lacks its end marker, and the backup does not complete.
    let feed = async move {
        let unreadable = |why: String| JobError::wait(format!("read the datastore: {why}"));
        // This read fails on a partitioned datastore member, whose snapshot would be stale.
        cluster.registry().catch_up().await?;
        let mut chunks = cluster.key_manager.members.snapshot().await.map_err(|error| unreadable(chain(&error)))?;
        while let Some(chunk) = chunks.message().await.map_err(|error| unreadable(chain(&error)))? {
            if !chunk.blob().is_empty() {
                let _ = store.send(Bytes::copy_from_slice(chunk.blob())).await;
            }
        }

        let _ = store.send(Bytes::new()).await;
        // Read the keys after the snapshot, so that they include any key created in the meantime.
        let _ = keys.send(cluster_keys::backup(&cluster.key_manager.export()?).into()).await;
        let _ = keys.send(Bytes::new()).await;
        JobResult::Ok(())
    };
    tokio::try_join!(feed, into.call(move |repository| repository.finish(&manifest, files)))
        .map(|((), written)| written)
}
