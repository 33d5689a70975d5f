//! The table of NetworkPolicies, and the messages that send it to the agents. An agent gets the whole
//! table when its session begins, and then the changes.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use minipod_proto::{Kind, v1::NetworkRules};
use prost::Message;
use tokio::sync::watch;

use crate::wire::EncodedMessage;

/// One row for each policy: an encoded [`NetworkRules`] message that contains only that object.
/// Protobuf merges concatenated messages, so rows can be joined without decoding them.
pub type Rows = BTreeMap<(Kind, Arc<str>), Bytes>;

/// The newest table; `None` until the cache has caught up with the store.
pub type PolicyTables = watch::Receiver<Option<Arc<PolicyTable>>>;

/// One state of the table.
pub struct PolicyTable {
    /// The sequence number of this table on this server.
    number: u64,
    rows: Rows,
    /// The encoded changes since the previous table. They are cached, because nearly all sessions need them.
    last_changes: OnceLock<Bytes>,
}

impl PolicyTable {
    /// The table with this number.
    #[must_use]
    pub fn new(number: u64, rows: Rows) -> PolicyTable {
        PolicyTable { number, rows, last_changes: OnceLock::new() }
    }

    fn changes_since(&self, old: Option<&PolicyTable>) -> Bytes {
        let none = Rows::new();
        let before = old.map_or(&none, |old| &old.rows);
        let removed = |wanted: Kind| {
            let gone = before.keys().filter(|key| key.0 == wanted && !self.rows.contains_key(key));
            gone.map(|(_, key)| key.to_string()).collect()
        };
        let removed_policies = removed(Kind::NetworkPolicy);
        let head = NetworkRules { removed_policies, ..Default::default() };
        let mut message = head.encode_to_vec();
        self.rows.iter().filter(|(key, row)| before.get(key) != Some(row)).for_each(|(_, row)| message.extend(row));
        message.into()
    }
}

/// Tracks which table a session has sent to its agent.
pub(super) struct AgentPolicies {
    tables: PolicyTables,
    sent: Option<Arc<PolicyTable>>,
}

impl AgentPolicies {
    pub(super) fn new(tables: PolicyTables) -> AgentPolicies {
        AgentPolicies { tables, sent: None }
    }

    /// Waits for a table that the agent lacks, and returns the message for it. Cancel safe.
    pub(super) async fn next(&mut self) -> EncodedMessage {
        let sent = self.sent.as_ref().map(|sent| sent.number);
        let table = self.tables.wait_for(|table| table.as_ref().map(|table| table.number) != sent).await;
        // The sender of the tables is dropped only when the server shuts down.
        let Some(table) = table.ok().and_then(|table| table.clone()) else { return std::future::pending().await };
        EncodedMessage::NetworkRules(match self.sent.replace(Arc::clone(&table)) {
            Some(old) if old.number + 1 == table.number => {
                table.last_changes.get_or_init(|| table.changes_since(Some(&old))).clone()
            }
            old => table.changes_since(old.as_deref()),
        })
    }
}
