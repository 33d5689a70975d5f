//! A datastore in memory, whose clients can be interrupted before any operation.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use futures_util::FutureExt;
use minipod_apiserver_storage::{CommitOutcome, Item, KeyWrite, StoreError, StoreTransaction, keys, level::Levels};
use minipod_proto::{
    Kind,
    v1::{Object, SetAsideEntry},
};

use crate::{
    datastore::{Datastore, decode},
    migration, set_aside,
};

pub const LEVELS: Levels = Levels { lowest: 1, highest: 2 };

#[derive(Clone, Default)]
pub struct Data {
    items: RefCell<BTreeMap<Vec<u8>, Item>>,
    pub revision: Cell<i64>,
    pub is_full: Cell<bool>,
}

impl Data {
    pub fn put(&self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        let key = key.into();
        self.revision.update(|revision| revision + 1);
        self.items.borrow_mut().insert(key.clone(), Item { key, value: value.into(), revision: self.revision.get() });
    }

    pub fn store(&self, object: &Object) {
        self.put(keys::object(object.kind_of().expect("a kind"), &object.key()), object.encode_inner());
    }

    pub fn delete(&self, key: &[u8]) {
        self.items.borrow_mut().remove(key);
    }

    pub fn item(&self, key: &[u8]) -> Option<Item> {
        self.items.borrow().get(key).cloned()
    }

    pub fn text(&self, key: &str) -> Option<String> {
        self.item(key.as_bytes()).map(|item| String::from_utf8_lossy(&item.value).into_owned())
    }

    pub fn object(&self, kind: Kind, key: &str) -> Option<Object> {
        decode(&self.item(&keys::object(kind, key))?)
    }

    pub fn values(&self) -> BTreeMap<String, String> {
        let items = self.items.borrow();
        items
            .values()
            .map(|item| (item.key.escape_ascii().to_string(), item.value.escape_ascii().to_string()))
            .collect()
    }

    pub fn client(&self) -> Client<'_> {
        Client { data: self, work: Cell::new(0), operations: Cell::new(0), before_operation: &|_| Ok(()) }
    }

    pub fn set_aside(&self) -> Vec<SetAsideEntry> {
        set_aside::list_in(&self.client()).now_or_never().expect("nothing waits").expect("a list")
    }
}

pub struct Client<'a> {
    pub data: &'a Data,
    /// The keys that were read, compared or written.
    pub work: Cell<usize>,
    pub operations: Cell<usize>,
    /// Gets the number of earlier operations.
    pub before_operation: &'a dyn Fn(usize) -> Result<(), StoreError>,
}

impl Client<'_> {
    pub fn migrate(&self, levels: Levels) -> Result<(), StoreError> {
        migration::migrate(self, Some(levels)).now_or_never().expect("nothing waits")
    }

    fn begin(&self, keys: usize) -> Result<(), StoreError> {
        self.work.update(|work| work + keys);
        (self.before_operation)(self.operations.replace(self.operations.get() + 1))
    }
}

impl Datastore for Client<'_> {
    async fn read(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Item>>, StoreError> {
        self.begin(keys.len())?;
        Ok(keys.iter().map(|key| self.data.item(key)).collect())
    }

    async fn scan(&self, prefix: &str, mut visit: impl FnMut(Item)) -> Result<(), StoreError> {
        self.begin(1)?;
        for item in self.data.items.borrow().values().filter(|item| item.key.starts_with(prefix.as_bytes())) {
            self.work.update(|work| work + 1);
            visit(item.clone());
        }
        Ok(())
    }

    async fn commit(&self, transaction: StoreTransaction) -> Result<CommitOutcome, StoreError> {
        let StoreTransaction { guards, writes } = transaction;
        self.begin(guards.len() + writes.len())?;
        if self.data.is_full.get() {
            return Err(StoreError::Full { operation: "write", advice: "" });
        }

        let present: Vec<Option<Item>> = guards.iter().map(|guard| self.data.item(&guard.key)).collect();
        if guards
            .iter()
            .zip(&present)
            .any(|(guard, item)| item.as_ref().map_or(0, |item| item.revision) != guard.revision)
        {
            return Ok(CommitOutcome::Conflict { present });
        }

        let revision = self.data.revision.get() + 1;
        self.data.revision.set(revision);
        for write in writes {
            match write {
                KeyWrite::Put(key, value) => {
                    self.data.items.borrow_mut().insert(key.clone(), Item { key, value, revision });
                }
                KeyWrite::Delete(key) => self.data.delete(&key),
            }
        }
        Ok(CommitOutcome::Done { revision })
    }

    async fn wait(&self, _: Duration) {}
}
