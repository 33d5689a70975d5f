//! Decodes a full listing of the datastore for the watch cache. Each page is decoded in its own task, so a large list
//! uses all cores while later pages are being read. *Locked* Secrets, which this server cannot decrypt, are collected
//! separately.

use minipod_apiserver_storage::RawEvent;
use tokio::task::JoinHandle;

use crate::{
    Limits, LockedSecrets,
    records::{self, DecodedChange},
};

/// A list whose pages are being decoded.
pub(super) struct ListDecoder {
    /// They say how many of the first items stay decoded.
    limits: Limits,
    items: usize,
    bytes: usize,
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
    pub fn new(limits: Limits) -> ListDecoder {
        ListDecoder { limits, items: 0, bytes: 0, locked: Vec::new(), pages: Vec::new() }
    }

    /// Starts decoding the next page.
    pub fn add(&mut self, mut page: Vec<RawEvent>) {
        self.items += page.len();
        self.locked.extend(LockedSecrets::take_from(&mut page));
        self.bytes += page.iter().filter_map(|item| item.value.as_ref()).map(|value| value.len()).sum::<usize>();
        let keeps_decoded = self.items <= self.limits.decoded && self.bytes <= self.limits.decoded_bytes;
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
