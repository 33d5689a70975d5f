//! The Service table, and the messages that distribute it to node agents. An agent gets the full table when its session
//! (control stream) starts, and then only changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use minipod_api_types::service_traffic::ZONE;
use minipod_apiserver_cache::wire::EncodedMessage;
use minipod_proto::{
    publishing::Labels,
    v1::{NetworkRules, PublishingLabels, ReservedAddresses, ServiceRoute},
};
use prost::Message;
use tokio::sync::watch;

/// The number of shards in a table. A change copies and compares one shard: about 20 rows with 5,000 Services.
const PARTS: usize = 256;

/// The newest table; `None` until the cache has caught up with the datastore.
pub type RuleTables = watch::Receiver<Option<Arc<RuleTable>>>;

type Part = BTreeMap<Arc<str>, Bytes>;

/// One row for each Service, by its key: an encoded [`NetworkRules`] message that contains only that Service. Protobuf
/// merges concatenated messages, so rows can be joined without decoding them. Clones share the unchanged shards.
#[derive(Clone)]
pub struct ServiceRows {
    parts: Vec<Arc<Part>>,
    /// A message with only the reserved addresses, which no Service may use.
    reserved: Bytes,
    /// For each node, by name: a message with its zone and its labels. An agent gets only its own.
    nodes: Vec<Arc<Part>>,
    /// The addresses of the pods that were recently removed from lost nodes.
    lost_pods: Arc<BTreeSet<String>>,
}

impl Default for ServiceRows {
    fn default() -> ServiceRows {
        let empty = || (0..PARTS).map(|_| Arc::default()).collect();
        ServiceRows { parts: empty(), reserved: Bytes::new(), nodes: empty(), lost_pods: Arc::default() }
    }
}

fn part_of(key: &str) -> usize {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key) as usize % PARTS
}

/// Sets or removes a row. Returns whether anything changed.
fn set_row(parts: &mut [Arc<Part>], key: Arc<str>, row: Option<NetworkRules>) -> bool {
    let row = row.map(|row| Bytes::from(row.encode_to_vec()));
    let part = &mut parts[part_of(&key)];
    if part.get(&key) == row.as_ref() {
        return false;
    }

    match row {
        Some(row) => Arc::make_mut(part).insert(key, row),
        None => Arc::make_mut(part).remove(&key),
    };
    true
}

impl ServiceRows {
    /// The keys of all Services.
    pub fn keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.parts.iter().flat_map(|part| part.keys())
    }

    /// Sets or removes a Service's row. Returns whether anything changed.
    pub fn set(&mut self, key: Arc<str>, route: Option<ServiceRoute>) -> bool {
        let row = route.map(|route| NetworkRules { services: vec![route], ..NetworkRules::default() });
        set_row(&mut self.parts, key, row)
    }

    /// Sets the reserved addresses. Returns whether they have changed.
    pub fn set_reserved(&mut self, reserved: ReservedAddresses) -> bool {
        let row = NetworkRules { reserved_addresses: Some(reserved), ..NetworkRules::default() }.encode_to_vec();
        let old = std::mem::replace(&mut self.reserved, row.into());
        old != self.reserved
    }

    /// Sets the addresses of the pods that were recently removed from lost nodes. Returns whether they have changed.
    pub fn set_lost_pods(&mut self, addresses: BTreeSet<String>) -> bool {
        let has_changed = *self.lost_pods != addresses;
        if has_changed {
            self.lost_pods = Arc::new(addresses);
        }
        has_changed
    }

    /// Sets a node's [labels for publishing](minipod_proto::publishing::labels), which include its zone. `None`: the
    /// node was deleted. Returns whether anything changed.
    pub fn set_node(&mut self, node: &str, labels: Option<Labels>) -> bool {
        let row = labels.map(|labels| NetworkRules {
            zone: Some(labels.get(ZONE).cloned().unwrap_or_default()),
            publishing_labels: Some(PublishingLabels { labels }),
            ..NetworkRules::default()
        });
        set_row(&mut self.nodes, node.into(), row)
    }

    fn node(&self, node: &str) -> Option<&Bytes> {
        self.nodes[part_of(node)].get(node)
    }

    /// The message that turns `old` into these rows; without `old`, a complete message.
    fn changes_since(&self, old: Option<&ServiceRows>) -> Bytes {
        let mut head = NetworkRules { is_complete: old.is_none(), ..NetworkRules::default() };
        let mut message = Vec::new();
        let none = Arc::<Part>::default();
        for (index, part) in self.parts.iter().enumerate() {
            let before = old.map_or(&none, |old| &old.parts[index]);
            if Arc::ptr_eq(before, part) {
                continue;
            }
            head.removed_services
                .extend(before.keys().filter(|key| !part.contains_key(*key)).map(|key| key.to_string()));
            for (_, row) in part.iter().filter(|(key, row)| before.get(*key) != Some(row)) {
                message.extend_from_slice(row);
            }
        }

        if old.is_none_or(|old| old.reserved != self.reserved) {
            message.extend_from_slice(&self.reserved);
        }

        let is_news = |address: &&String| old.is_none_or(|old| !old.lost_pods.contains(*address));
        head.lost_pods = self.lost_pods.iter().filter(is_news).cloned().collect();

        message.extend(head.encode_to_vec());
        message.into()
    }
}

/// One version of the table.
pub struct RuleTable {
    /// The sequence number of this table on this server.
    number: u64,
    rows: ServiceRows,
    /// The encoded changes since the previous table. They are cached, because nearly all sessions need them.
    last_changes: OnceLock<Bytes>,
}

impl RuleTable {
    /// Creates a table with this sequence number.
    #[must_use]
    pub fn new(number: u64, rows: ServiceRows) -> RuleTable {
        RuleTable { number, rows, last_changes: OnceLock::new() }
    }
}

/// Tracks which table a session has sent to its agent.
pub(super) struct AgentRules {
    tables: RuleTables,
    node: String,
    sent: Option<Arc<RuleTable>>,
}

impl AgentRules {
    pub(super) fn new(tables: RuleTables, node: &str) -> AgentRules {
        AgentRules { tables, node: node.to_owned(), sent: None }
    }

    /// Waits for a table that has changes for the agent, and returns the message for it. Cancel safe.
    pub(super) async fn next(&mut self) -> EncodedMessage {
        loop {
            let sent = self.sent.as_ref().map(|sent| sent.number);
            let table = self.tables.wait_for(|table| table.as_ref().map(|table| table.number) != sent).await;
            // The sender is dropped only when the server shuts down.
            let Some(table) = table.ok().and_then(|table| table.clone()) else { return std::future::pending().await };
            let message = self.advance(&table);
            if !message.is_empty() {
                return EncodedMessage::NetworkRules(message);
            }
        }
    }

    /// The message that updates the agent to this table. It is empty if only the labels of other nodes have changed.
    fn advance(&mut self, table: &Arc<RuleTable>) -> Bytes {
        let old = self.sent.replace(Arc::clone(table));
        let changes = match &old {
            Some(old) if old.number + 1 == table.number => {
                table.last_changes.get_or_init(|| table.rows.changes_since(Some(&old.rows))).clone()
            }
            old => table.rows.changes_since(old.as_ref().map(|old| &old.rows)),
        };

        // A node that this table lacks keeps its labels, so that its restrictions outlast the deletion of its object.
        match table.rows.node(&self.node) {
            Some(own) if old.is_none_or(|old| old.rows.node(&self.node) != Some(own)) => {
                [&changes[..], own].concat().into()
            }
            _ => changes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_copies_one_part_and_sends_one_row() {
        let route = |key: &str, ip: &str| ServiceRoute { key: key.into(), cluster_ip: ip.into(), ..Default::default() };
        let decode = |bytes: Bytes| NetworkRules::decode(bytes).expect("a message");
        let mut rows = ServiceRows::default();
        for key in (0..5_000).map(|number| format!("n/{number}")) {
            assert!(rows.set(key.as_str().into(), Some(route(&key, "old"))));
        }
        let reserved = ReservedAddresses { service_cidr: "10.43.0.0/16".into(), ..Default::default() };
        assert_eq!((rows.set_reserved(reserved.clone()), rows.set_reserved(reserved.clone())), (true, false));
        let whole = decode(rows.changes_since(None));
        assert_eq!((whole.services.len(), whole.is_complete, whole.reserved_addresses), (5_000, true, Some(reserved)));

        let old = rows.clone();
        assert!(!rows.set("n/1".into(), Some(route("n/1", "old"))));
        assert!(rows.set("n/2".into(), Some(route("n/2", "new"))));
        let copied = rows.parts.iter().zip(&old.parts).filter(|(new, old)| !Arc::ptr_eq(new, old));
        assert!(copied.map(|(part, _)| part.len()).sum::<usize>() < 100);
        assert!(rows.set("n/3".into(), None));
        let want = NetworkRules {
            services: vec![route("n/2", "new")],
            removed_services: vec!["n/3".into()],
            ..NetworkRules::default()
        };
        assert_eq!(decode(rows.changes_since(Some(&old))), want);
    }

    #[test]
    fn a_session_names_each_lost_pod_once() {
        let mut agent = AgentRules::new(watch::channel(None).1, "a");
        let mut rows = ServiceRows::default();

        for (number, (listed, sent)) in (1..).zip([("a", "a"), ("a b", "b"), ("b", ""), ("a b", "a")]) {
            assert!(rows.set_lost_pods(listed.split(' ').map(str::to_owned).collect()));
            let message = agent.advance(&Arc::new(RuleTable::new(number, rows.clone())));
            assert_eq!(NetworkRules::decode(message).expect("a message").lost_pods.join(" "), sent);
        }
    }

    #[test]
    fn an_agent_gets_its_own_zone_and_labels_first_and_after_each_change() {
        let mut agent = AgentRules::new(watch::channel(None).1, "a");
        let mut rows = ServiceRows::default();

        // The node, its label as KEY=VALUE (empty: the node is deleted), and the zone that the agent then receives.
        let steps = [
            ("a", "disk=ssd".to_owned(), Some("")),
            ("b", format!("{ZONE}=east"), None),
            ("a", format!("{ZONE}=east"), Some("east")),
            ("b", String::new(), None),
            ("a", "disk=hdd".to_owned(), Some("")),
            ("a", String::new(), None),
        ];
        for (number, (node, label, want)) in (1..).zip(steps) {
            let labels = label.split_once('=').map(|(key, value)| Labels::from([(key.to_owned(), value.to_owned())]));
            assert_eq!([rows.set_node(node, labels.clone()), rows.set_node(node, labels.clone())], [true, false]);

            let message = agent.advance(&Arc::new(RuleTable::new(number, rows.clone())));
            assert_eq!(message.is_empty(), want.is_none());
            let message = NetworkRules::decode(message).expect("a message");
            assert_eq!(message.zone.as_deref(), want);
            assert_eq!(message.publishing_labels.map(|own| own.labels), want.and(labels));
        }
    }
}
