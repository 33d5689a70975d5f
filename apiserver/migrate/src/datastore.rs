//! The operations of a datastore that a migration needs. Tests count and interrupt them.

use std::time::Duration;

use minipod_apiserver_storage::{CommitOutcome, Item, Storage, StoreError, StoreTransaction, keys};
use minipod_proto::v1::Object;

/// Secrets are decrypted when read, and encrypted when written.
pub(crate) trait Datastore {
    /// Reads these keys.
    async fn read(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Item>>, StoreError>;
    /// Visits the items with a prefix, without holding all of them in memory.
    async fn scan(&self, prefix: &str, visit: impl FnMut(Item)) -> Result<(), StoreError>;
    /// Writes everything if all guards hold.
    async fn commit(&self, transaction: StoreTransaction) -> Result<CommitOutcome, StoreError>;
    /// Gives other servers time to write.
    async fn wait(&self, duration: Duration);
}

impl Datastore for Storage {
    async fn read(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Item>>, StoreError> {
        self.get_many(keys).await
    }

    async fn scan(&self, prefix: &str, mut visit: impl FnMut(Item)) -> Result<(), StoreError> {
        self.each_page(prefix, 0, |page| page.into_iter().for_each(&mut visit)).await.map(drop)
    }

    async fn commit(&self, mut transaction: StoreTransaction) -> Result<CommitOutcome, StoreError> {
        if transaction.writes_secret() {
            self.encrypt(&mut transaction).await?;
        }
        self.txn(transaction.guards, transaction.writes).await
    }

    async fn wait(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// `None` for an internal record, a locked Secret, and a damaged object. The server does not serve these either.
pub(crate) fn decode(item: &Item) -> Option<Object> {
    let keys::ParsedKey::Object(kind, _) = keys::parse(&item.key) else { return None };
    if minipod_apiserver_storage::is_locked(&item.key, &item.value) {
        return None;
    }
    Object::decode_inner(kind, &item.value).ok()
}
