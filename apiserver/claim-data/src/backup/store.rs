//! Saves the cluster's store, its keys and the passwords of all namespaces in the cluster's repository.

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

use super::run::Run;
use crate::{
    protect::LockedRepository,
    setback::{Attempt, Setback},
};

/// The pieces of the store's snapshot that wait to be saved.
const QUEUED_PIECES: usize = 16;

pub async fn save(run: &Run, into: &LockedRepository, manifest: Manifest) -> Attempt<Manifest> {
    let cluster = &*run.cluster;
    // A namespace that this backup lacks may have earlier ones.
    let namespaces = cluster.cache().all(Kind::Namespace);
    let line = |namespace: &str| format!("{namespace} {}\n", namespace_password(&into.password.0, namespace));
    let passwords: String = namespaces.iter().map(|entry| line(&entry.key)).collect();
    let (store, store_pieces) = mpsc::channel(QUEUED_PIECES);
    let (keys, key_pieces) = mpsc::channel(2);
    let files: Vec<(String, Box<dyn Read + Send>)> = vec![
        (PASSWORDS_FILE.to_owned(), Box::new(Cursor::new(passwords))),
        (STORE_FILE.to_owned(), Box::new(Reader::new(store_pieces))),
        (KEYS_FILE.to_owned(), Box::new(Reader::new(key_pieces))),
    ];

    // If this fails, a file lacks the mark of its end, and the backup does not complete.
    let feed = async move {
        let unreadable = |why: String| Setback::Wait(format!("read the store: {why}"));
        // This read fails on a member of the store that is cut off, and whose snapshot would be outdated.
        cluster.registry().catch_up().await?;
        let mut pieces = cluster.keeper.members.snapshot().await.map_err(|error| unreadable(chain(&error)))?;
        while let Some(piece) = pieces.message().await.map_err(|error| unreadable(chain(&error)))? {
            if !piece.blob().is_empty() {
                let _ = store.send(Bytes::copy_from_slice(piece.blob())).await;
            }
        }

        let _ = store.send(Bytes::new()).await;
        // The keys are read after the content, so that they include a key that was made meanwhile.
        let _ = keys.send(cluster_keys::backup(&cluster.keeper.export()?).into()).await;
        let _ = keys.send(Bytes::new()).await;
        Attempt::Ok(())
    };
    tokio::try_join!(feed, into.call(move |repository| repository.finish(&manifest, files)))
        .map(|((), written)| written)
}
