//! Distributes the routing table of the gateway (the built-in ingress proxy) to node agents. An agent gets the full
//! table when its session (control stream) starts, and then the changed rows. A node that runs no gateway gets no rows,
//! and therefore no TLS keys.

use std::{collections::BTreeSet, sync::Arc};

use minipod_apiserver_cache::wire::EncodedMessage;
use minipod_apiserver_gateway_rules::table::GatewayTable;
use minipod_proto::v1::{GatewayChanges, ServerMessage, server_message};
use minipod_routing::{
    publishing::{NODE_ROW, NodePublishing},
    table::Row,
};
use tokio::sync::watch;

/// The size above which the rows are split into several messages. gRPC limits a message to 4 MiB.
const MESSAGE_BYTES: usize = 1 << 20;

/// The newest table; `None` until the cache has caught up with the datastore. The `gateway` task updates the table in
/// place, and must copy it if anyone else holds the `Arc`.
pub type GatewayTables = watch::Receiver<Option<Arc<GatewayTable>>>;

/// The table that an agent has.
#[derive(Clone, Copy, PartialEq)]
enum SentTable {
    /// Its node runs no gateway.
    Empty,
    Rows {
        version: usize,
        has_http: bool,
        has_https: bool,
    },
}

impl SentTable {
    fn of(table: &GatewayTable, node: &str) -> SentTable {
        let GatewayTable { has_http, has_https, .. } = *table;
        if table.is_for(node) {
            SentTable::Rows { version: table.history.version, has_http, has_https }
        } else {
            SentTable::Empty
        }
    }
}

/// The messages that update an agent's copy of this table from `old` to `new`.
fn changes(table: &GatewayTable, old: Option<SentTable>, new: SentTable) -> Vec<GatewayChanges> {
    if old == Some(new) {
        return Vec::new();
    }

    let SentTable::Rows { has_http, has_https, .. } = new else {
        return vec![GatewayChanges { is_complete: true, ..GatewayChanges::default() }];
    };
    let changed = if let Some(SentTable::Rows { version, .. }) = old { table.history.since(version) } else { None };
    let empty = GatewayChanges { has_http, has_https, ..GatewayChanges::default() };
    let mut messages = Vec::new();
    let mut message = GatewayChanges { is_complete: changed.is_none(), ..empty.clone() };
    let mut bytes = 0;
    let keys: BTreeSet<&str> = changed.unwrap_or_else(|| table.rows.keys().map(|key| &**key).collect());

    for key in keys {
        if bytes > MESSAGE_BYTES {
            messages.push(GatewayChanges { has_more: true, ..std::mem::replace(&mut message, empty.clone()) });
            bytes = 0;
        }

        bytes += key.len();
        if let Some(row) = table.rows.get(key) {
            bytes += row.len();
            message.rows.insert(key.to_owned(), row.clone());
        } else {
            message.removed_rows.push(key.to_owned());
        }
    }

    messages.push(message);
    messages
}

/// Tracks which table a session has sent to its agent.
pub(super) struct AgentGateway {
    tables: GatewayTables,
    node: String,
    sent: Option<SentTable>,
    /// The node's own row.
    sent_publishing: Option<NodePublishing>,
}

impl AgentGateway {
    pub(super) fn new(mut tables: GatewayTables, node: &str) -> AgentGateway {
        tables.mark_changed();
        AgentGateway { tables, node: node.to_owned(), sent: None, sent_publishing: None }
    }

    /// Waits for a new table, and returns the messages for it. Cancel safe.
    pub(super) async fn next(&mut self) -> Vec<EncodedMessage> {
        // The sender is dropped only when the server shuts down.
        if self.tables.changed().await.is_err() {
            return std::future::pending().await;
        }

        let table = self.tables.borrow_and_update();
        let Some(table) = table.as_deref() else { return Vec::new() };
        let new = SentTable::of(table, &self.node);
        let wrap = |changes| ServerMessage { message: Some(server_message::Message::Gateway(changes)) };
        let mut changes = changes(table, self.sent.replace(new), new);

        let publishing = table.publishing_of(&self.node).filter(|_| new != SentTable::Empty);
        // Below level 2, only a closed cluster has the row, and reopening must replace it.
        let had_row = self.sent_publishing.is_some() && new != SentTable::Empty;
        let publishing = publishing.or_else(|| had_row.then(Default::default));
        let is_new = std::mem::replace(&mut self.sent_publishing, publishing.clone()) != publishing;
        if let Some(publishing) = publishing.filter(|_| is_new || changes.iter().any(|part| part.is_complete)) {
            if changes.is_empty() {
                let GatewayTable { has_http, has_https, .. } = *table;
                changes.push(GatewayChanges { has_http, has_https, ..GatewayChanges::default() });
            }
            changes[0].rows.insert(NODE_ROW.to_owned(), Row::Node(publishing).to_json().into());
        }

        changes.into_iter().map(|changes| EncodedMessage::Plain(Box::new(wrap(changes)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn an_agent_gets_only_changes_and_no_message_is_too_large() {
        let mut table = GatewayTable { has_http: true, ..GatewayTable::default() };
        for number in 0..3_000 {
            table.set_row(format!("site/{number}").into(), Some(&vec![b'a'; 2_000].into()));
        }
        let since = |table: &GatewayTable, old| changes(table, old, SentTable::of(table, "n"));
        let old = Some(SentTable::of(&table, "n"));
        let whole = since(&table, None);
        let marks: Vec<_> = whole.iter().map(|part| (part.is_complete, part.has_more)).collect();
        assert_eq!(marks, [(true, true), (false, true), (false, true), (false, true), (false, true), (false, false)]);
        assert_eq!(whole.iter().map(|part| part.rows.len()).sum::<usize>(), 3_000);
        assert_eq!(since(&table, old), []);
        let without_port = GatewayTable { has_http: false, ..table.clone() };
        assert_eq!(since(&without_port, old), [GatewayChanges::default()]);

        table.set_row("site/1".into(), None);
        table.set_row("site/2".into(), Some(&"b".into()));
        let want = GatewayChanges {
            rows: [("site/2".to_owned(), Bytes::from("b"))].into(),
            removed_rows: vec!["site/1".into()],
            has_http: true,
            ..GatewayChanges::default()
        };
        assert_eq!(since(&table, old), [want]);
    }

    #[test]
    fn an_agent_gets_the_whole_table_if_it_is_far_behind_or_has_had_no_gateway() {
        let mut table = GatewayTable::default();
        table.set_row("settings".into(), Some(&"a".into()));
        let old = SentTable::of(&table, "n");
        for number in 0..20_000 {
            table.set_row("site/a".into(), Some(&number.to_string().into()));
        }

        let new = SentTable::of(&table, "n");
        let summary = |old, new| {
            changes(&table, Some(old), new).iter().map(|part| (part.is_complete, part.rows.len())).collect::<Vec<_>>()
        };
        assert_eq!([summary(old, new), summary(SentTable::Empty, new)], [[(true, 2)], [(true, 2)]]);
        assert_eq!(summary(new, SentTable::Empty), [(true, 0)]);
    }
}
