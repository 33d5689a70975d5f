//! The cluster id in the datastore. Node agents check it, so that they do not stop their pods when the datastore has
//! been replaced by an empty one.

use crate::{
    CommitOutcome, Guard, Item, KeyWrite, PREFIX, Storage, StoreError, StoreTransaction,
    level::{self, FIRST_LEVEL},
    prefix_end,
};

/// The datastore key of the cluster id. Snapshots include it, so a restored datastore keeps its identity.
fn key() -> Vec<u8> {
    format!("{PREFIX}cluster").into_bytes()
}

fn text(item: Item) -> String {
    String::from_utf8_lossy(&item.value).into_owned()
}

impl Storage {
    /// The cluster's id. If the datastore has none yet, this writes a random id; servers that start together agree on
    /// one. `None`: the datastore has no id yet and is too full to store one.
    ///
    /// # Errors
    /// [`StoreError::Replaced`] if the datastore held another cluster before, and all errors of reads and writes.
    pub async fn cluster(&self) -> Result<Option<String>, StoreError> {
        // This line must come before the read. In the opposite order, another task could store and remember the first
        // id between the two steps. This task would then see a remembered id but none in the datastore, and report a
        // replaced datastore.
        let known = self.cluster.get();
        let found = match (self.get(key()).await?.0, known) {
            (Some(item), _) => text(item),
            (None, Some(known)) => return Err(StoreError::Replaced { known: known.clone(), found: None }),
            (None, None) => match self.create_cluster_id().await {
                Err(StoreError::Full { .. }) => return Ok(None),
                named => named?,
            },
        };
        let known = self.cluster.get_or_init(|| found.clone());
        if *known == found {
            return Ok(Some(found));
        }

        Err(StoreError::Replaced { known: known.clone(), found: Some(found) })
    }

    /// Writes a random id and returns it. If another API server has just written an id, returns that id instead. A new
    /// cluster gets its level too.
    async fn create_cluster_id(&self) -> Result<String, StoreError> {
        let id = uuid::Uuid::new_v4().to_string();
        let mut writes = vec![KeyWrite::Put(key(), id.clone().into_bytes())];

        // Data without an id keeps its level.
        let is_empty = self.page(PREFIX, prefix_end(PREFIX), 1, 0).await?.items.is_empty();
        if !is_empty {
            self.level().await?;
        } else if self.level_of_new_cluster() > FIRST_LEVEL {
            writes.push(level::write(self.level_of_new_cluster()));
        }

        match self.txn_at_any_level(StoreTransaction { guards: vec![Guard::new(key(), 0)], writes }).await? {
            CommitOutcome::Done { .. } => Ok(id),
            CommitOutcome::Conflict { present } => present.into_iter().flatten().next().map(text).ok_or_else(|| {
                let detail = "the cluster's id was there and is gone again".to_owned();
                StoreError::Unavailable { operation: "read the cluster's id", detail }
            }),
        }
    }
}
