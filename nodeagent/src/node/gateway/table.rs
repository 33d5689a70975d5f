//! Stores the routing table of the gateway (the node's ingress proxy), which the API servers send as keyed JSON rows.
//! The agent passes the rows on unchanged, including those from a newer server.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::mem;
use std::path::Path;

use minipod_proto::v1::GatewayChanges;
use minipod_routing::{HTTP_PORT, HTTPS_PORT, table};
use prost::bytes::Bytes;

use super::{files, ports};

/// The rows, and the ports that the API server allows.
///
/// Has no `Debug`, because the rows contain private keys.
#[derive(Default)]
pub(super) struct Table {
    rows: BTreeMap<String, Bytes>,
    ports: Vec<u16>,
    /// The parts of a multi-message update that have arrived so far.
    waiting: Vec<GatewayChanges>,
    /// The number of updates that this agent has applied.
    version: u64,
}

/// One version of the table, serialized for writing to disk.
pub(super) struct Contents {
    pub version: u64,
    rows: Vec<u8>,
    ports: String,
}

impl Table {
    /// Reads the files that [`Contents::save`] has written. The table is empty without them.
    pub fn load(dir: &Path) -> Table {
        let read = |name| fs::read_to_string(dir.join(name)).unwrap_or_default();
        let file = read(files::TABLE);
        let rows = table::rows_of(&file).map(|(key, json)| (key.to_owned(), Bytes::from(json.to_owned())));
        Table { rows: rows.collect(), ports: ports::parse(&read(files::PORTS)), ..Table::default() }
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Whether any Gateway API object has a port. The gateway is then needed even without a host port.
    pub fn has_gateways(&self) -> bool {
        let first = self.rows.range(table::PORT_PREFIX.to_owned()..).next();
        first.is_some_and(|(key, _)| key.starts_with(table::PORT_PREFIX))
    }

    /// Whether the access log is enabled.
    pub fn has_access_log(&self) -> bool {
        let row = self.rows.get("settings").map(|json| table::Row::from_json(json));
        matches!(row, Some(Ok(table::Row::Settings(settings))) if settings.access_log.is_some())
    }

    pub fn ports(&self) -> Vec<u16> {
        self.ports.clone()
    }

    /// Processes a message. Returns whether it completes an update.
    pub fn update(&mut self, message: GatewayChanges) -> bool {
        // Each connection to an API server starts with the full table. The previous one may have broken mid-update.
        if message.is_complete {
            self.waiting.clear();
        }

        let has_more = message.has_more;
        self.waiting.push(message);
        if has_more {
            return false;
        }

        for part in mem::take(&mut self.waiting) {
            if part.is_complete {
                self.rows.clear();
            }
            for key in &part.removed_rows {
                self.rows.remove(key);
            }

            // Copy each row, because a decoded row keeps the whole message buffer alive.
            self.rows.extend(part.rows.into_iter().map(|(key, json)| (key, Bytes::copy_from_slice(&json))));
            let allowed = [part.has_http.then_some(HTTP_PORT), part.has_https.then_some(HTTPS_PORT)];
            self.ports = allowed.into_iter().flatten().collect();
        }

        self.version += 1;
        true
    }

    /// The message that gives an empty table this content.
    pub fn whole(&self) -> GatewayChanges {
        GatewayChanges {
            rows: self.rows.clone().into_iter().collect(),
            is_complete: true,
            has_http: self.ports.contains(&HTTP_PORT),
            has_https: self.ports.contains(&HTTPS_PORT),
            ..GatewayChanges::default()
        }
    }

    /// Serializes the table, unless the current version is already saved.
    pub fn newer_than(&self, saved: u64) -> Option<Contents> {
        let is_newer = self.version != saved;
        is_newer.then(|| Contents {
            version: self.version,
            rows: table::to_file(&self.rows),
            ports: ports::to_text(&self.ports),
        })
    }
}

impl Contents {
    /// Writes the files into the gateway's directory.
    pub fn save(&self, dir: &Path) -> io::Result<()> {
        files::create(dir)?;
        files::replace(&dir.join(files::PORTS), self.ports.as_bytes())?;
        files::replace(&dir.join(files::TABLE), &self.rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(keys: &[&str]) -> GatewayChanges {
        let rows = keys.iter().map(|key| ((*key).to_owned(), Bytes::from("{}"))).collect();
        GatewayChanges { rows, has_https: true, ..GatewayChanges::default() }
    }

    fn keys(table: &Table) -> Vec<&str> {
        table.rows.keys().map(String::as_str).collect()
    }

    #[test]
    fn a_table_update_applies_only_when_complete_and_survives_an_agent_restart() {
        let mut table = Table::default();
        assert!(table.update(GatewayChanges { is_complete: true, ..rows(&["a", "b"]) }));
        assert!(!table.update(GatewayChanges { has_more: true, ..rows(&["of-a-broken-session"]) }));
        assert!(!table.update(GatewayChanges { is_complete: true, has_more: true, ..rows(&["b", "c"]) }));
        assert_eq!(keys(&table), ["a", "b"]);
        assert!(table.update(rows(&["d"])));
        assert!(table.update(GatewayChanges { removed_rows: vec!["c".into()], ..rows(&[]) }));
        assert_eq!(keys(&table), ["b", "d"]);

        let dir = tempfile::tempdir().expect("a directory");
        let contents = table.newer_than(0).expect("a change");
        contents.save(dir.path()).expect("this test needs root");
        assert!(table.newer_than(contents.version).is_none());
        let loaded = Table::load(dir.path());
        assert_eq!((&loaded.rows, loaded.ports()), (&table.rows, vec![HTTPS_PORT]));
    }
}
