//! Decodes a list of the whole store, page by page. Each page has its own task, so a large list uses all cores while
//! the next pages are read.

use minipod_apiserver_storage::Item;
use tokio::task::JoinHandle;

use crate::{
    Locked,
    records::{self, Decoded},
};

/// A list whose pages are being decoded.
pub(super) struct Listing {
    /// The objects of the first so many items stay decoded.
    max_decoded: usize,
    items: usize,
    locked: Vec<String>,
    pages: Vec<JoinHandle<Vec<Decoded>>>,
}

/// A decoded list.
#[derive(Default)]
pub(super) struct Listed {
    pub records: Vec<Decoded>,
    pub locked: Locked,
}

impl Listing {
    pub fn new(max_decoded: usize) -> Listing {
        Listing { max_decoded, items: 0, locked: Vec::new(), pages: Vec::new() }
    }

    /// Begins to decode the next page.
    pub fn add(&mut self, mut page: Vec<Item>) {
        self.items += page.len();
        self.locked.extend(Locked::take_from(&mut page));
        let keeps_decoded = self.items <= self.max_decoded;
        self.pages.push(tokio::spawn(async move { records::decode_items(page, keeps_decoded) }));
    }

    /// Waits for all pages. `None` if the runtime is shutting down.
    pub async fn finish(self) -> Option<Listed> {
        let mut records = Vec::with_capacity(self.items);
        for page in self.pages {
            records.extend(page.await.ok()?);
        }
        Some(Listed { records, locked: self.locked.into_iter().collect() })
    }
}
