//! Keeps the DNS zone in sync with the file in which the node agent stores the Services.

use std::path::PathBuf;

use crate::{rules_file::RulesReader, zone::Zone};

/// The file of Services, and the zone that was created from it.
pub(crate) struct ZoneSource {
    reader: RulesReader,
    zone: Option<Zone>,
}

impl ZoneSource {
    pub fn new(path: PathBuf) -> Self {
        Self { reader: RulesReader::new(path), zone: None }
    }

    /// The zone, after the file's latest changes. `None` until a complete snapshot has been read.
    pub fn zone(&mut self) -> Option<&Zone> {
        for message in self.reader.read_updates() {
            if message.is_complete {
                self.zone = None;
            }

            let zone = self.zone.get_or_insert_default();
            for key in &message.removed_services {
                zone.remove(key);
            }
            for service in &message.services {
                zone.set(service);
            }
        }

        self.zone.as_ref()
    }
}
