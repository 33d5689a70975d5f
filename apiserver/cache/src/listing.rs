//! Decodes a full listing of the datastore for the watch cache. Each page is decoded in its own task, so a large list
//! uses all cores while later pages are being read. *Locked* Secrets, which this server cannot decrypt, are collected
//! separately.

use minipod_apiserver_storage::RawEvent;
use tokio::task::JoinHandle;

use crate::{
    LockedSecrets,
    records::{self, DecodedChange},
};

/// A list whose pages are being decoded.
pub(super) struct ListDecoder {
    /// How many of the first items stay decoded.
    max_decoded: usize,
    items: usize,
    locked: Vec<String>,
    pages: Vec<JoinHandle<Vec<DecodedChange>>>,
}

/// A decoded list.
#[derive(Default)]
pub(super) struct DecodedList {
    pub records: Vec<DecodedChange>,
    pub locked: LockedSecrets,
}

impl ListDecoder {
    pub fn new(max_decoded: usize) -> ListDecoder {
        ListDecoder { max_decoded, items: 0, locked: Vec::new(), pages: Vec::new() }
    }

    /// Starts decoding the next page.
    pub fn add(&mut self, mut page: Vec<RawEvent>) {
        self.items += page.len();
        self.locked.extend(LockedSecrets::take_from(&mut page));
        let keeps_decoded = self.items <= self.max_decoded;
        self.pages.push(tokio::spawn(async move { records::decode_items(page, keeps_decoded) }));
    }

    /// Waits for all pages. `None` if the runtime is shutting down.
    pub async fn finish(self) -> Option<DecodedList> {
        let mut records = Vec::with_capacity(self.items);
        for page in self.pages {
            records.extend(page.await.ok()?);
        }
        Some(DecodedList { records, locked: self.locked.into_iter().collect() })
    }
}
