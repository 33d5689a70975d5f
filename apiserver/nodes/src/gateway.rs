//! The table of the gateway, and the messages that send it to the agents. An agent gets the whole table when its
//! session begins, and then the changed rows. A node that is not chosen for a gateway gets no row, and so no key.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use minipod_apiserver_cache::wire::EncodedMessage;
use minipod_apiserver_ingress::note::Note;
use minipod_proto::v1::{GatewayChanges, ServerMessage, server_message};
use tokio::sync::watch;

/// The size above which the rows go into several messages. gRPC limits a message to 4 MiB.
const MESSAGE_BYTES: usize = 1 << 20;

/// The newest table; `None` until the cache has caught up with the store.
pub type GatewayTables = watch::Receiver<Option<Arc<GatewayTable>>>;

/// All that this API server has decided about the Ingresses.
#[derive(Clone, Default, PartialEq)]
pub struct GatewayTable {
    /// The JSON of each `minipod_routing::table::Row`, by its key. Empty in a cluster without routes.
    pub rows: BTreeMap<Arc<str>, Bytes>,
    /// Whether the gateways may listen at port 80.
    pub has_http: bool,
    /// Whether the gateways may listen at port 443.
    pub has_https: bool,
    /// The nodes that run a gateway; `None`: all.
    pub nodes: Option<BTreeSet<String>>,
    /// The notes of each Ingress that the gateway serves, by its key. An Ingress without findings has an empty list.
    pub notes: BTreeMap<String, Vec<Note>>,
    /// The hosts of sites that need a certificate from the cluster, with the keys of the Ingresses that name them.
    pub uncertified_hosts: BTreeMap<String, BTreeSet<String>>,
}

impl GatewayTable {
    /// Whether this node runs a gateway.
    #[must_use]
    pub fn is_for(&self, node: &str) -> bool {
        !self.rows.is_empty() && self.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }

    /// The messages that turn `old` into this table; without `old`, those of the whole table.
    fn changes_since(&self, old: Option<&GatewayTable>) -> Vec<GatewayChanges> {
        let empty = GatewayChanges { has_http: self.has_http, has_https: self.has_https, ..GatewayChanges::default() };
        let mut messages = Vec::new();
        let mut message = GatewayChanges { is_complete: old.is_none(), ..empty.clone() };
        let mut bytes = 0;
        for (key, row) in self.rows.iter().filter(|(key, row)| old.and_then(|old| old.rows.get(*key)) != Some(row)) {
            if bytes > MESSAGE_BYTES {
                messages.push(GatewayChanges { has_more: true, ..std::mem::replace(&mut message, empty.clone()) });
                bytes = 0;
            }
            bytes += key.len() + row.len();
            message.rows.insert(key.to_string(), row.clone());
        }
        let gone = old.iter().flat_map(|old| old.rows.keys()).filter(|key| !self.rows.contains_key(*key));
        message.removed_rows = gone.map(|key| key.to_string()).collect();
        if message != empty || old.is_some_and(|old| (old.has_http, old.has_https) != (self.has_http, self.has_https)) {
            messages.push(message);
        }
        messages
    }
}

/// Tracks which table a session has sent to its agent.
pub(super) struct AgentGateway {
    tables: GatewayTables,
    node: String,
    sent: Option<Arc<GatewayTable>>,
}

impl AgentGateway {
    pub(super) fn new(mut tables: GatewayTables, node: &str) -> AgentGateway {
        tables.mark_changed();
        AgentGateway { tables, node: node.to_owned(), sent: None }
    }

    /// Waits for a new table, and returns the messages for it. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<EncodedMessage> {
        // The sender of the tables is dropped only when the server shuts down.
        if self.tables.changed().await.is_err() {
            return std::future::pending().await;
        }
        let Some(table) = self.tables.borrow_and_update().clone() else { return Vec::new() };
        let table = if table.is_for(&self.node) { table } else { Arc::default() };
        let old = self.sent.replace(Arc::clone(&table));
        let wrap = |changes| ServerMessage { message: Some(server_message::Message::Gateway(changes)) };
        let changes = table.changes_since(old.as_deref());
        changes.into_iter().map(|changes| EncodedMessage::Plain(Box::new(wrap(changes)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_gets_only_changes_and_no_message_is_too_large() {
        let row = |number: usize| (Arc::from(format!("site/{number}")), Bytes::from(vec![b'a'; 2_000]));
        let old = GatewayTable { rows: (0..3_000).map(row).collect(), has_http: true, ..GatewayTable::default() };
        let whole = old.changes_since(None);
        let marks: Vec<_> = whole.iter().map(|part| (part.is_complete, part.has_more)).collect();
        assert_eq!(marks, [(true, true), (false, true), (false, true), (false, true), (false, true), (false, false)]);
        assert_eq!(whole.iter().map(|part| part.rows.len()).sum::<usize>(), 3_000);
        assert_eq!(old.changes_since(Some(&old)), []);

        let mut new = old.clone();
        new.rows.remove("site/1");
        new.rows.insert("site/2".into(), "b".into());
        let want = GatewayChanges {
            rows: [("site/2".to_owned(), Bytes::from("b"))].into(),
            removed_rows: vec!["site/1".into()],
            has_http: true,
            ..GatewayChanges::default()
        };
        assert_eq!(new.changes_since(Some(&old)), [want]);
        let without_port = GatewayTable { has_http: false, ..old.clone() };
        assert_eq!(without_port.changes_since(Some(&old)), [GatewayChanges::default()]);
    }
}
