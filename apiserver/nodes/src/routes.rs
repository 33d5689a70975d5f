//! The table of pod network routes between nodes, and the messages that send it to the agents.
//!
//! With 5,000 nodes, sending the whole table to every node would take a gigabyte. So an agent gets the whole table only
//! if it lacks the current table when its session (control stream) begins. After that it gets the changes.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use minipod_apiserver_cache::{StoredStage, wire::EncodedMessage};
use minipod_proto::v1::{Routes, routes::Route};
use prost::Message;
use sha2::{Digest, Sha256};
use tokio::sync::watch;

/// The newest table; `None` until this server has read the datastore.
pub type RouteTables = watch::Receiver<Option<Arc<RouteTable>>>;

/// The routes to all nodes.
pub struct RouteTable {
    /// The WireGuard rollout stage for which the table was built.
    pub(crate) stage: StoredStage,
    /// The cluster's level.
    pub(crate) level: i32,
    /// Sorted by node name.
    routes: Vec<Route>,
    /// The node that owns each virtual IP (*moving address* in the API).
    moving: BTreeMap<String, String>,
    /// A digest of the fields above, so all API servers give equal tables the same version.
    version: String,
    /// The encoded message with all fields above.
    encoded: Bytes,
    /// The position of each route in `encoded`, and the position after the last one.
    offsets: Vec<usize>,
    /// Caches the first delta message that any session has needed, as (version of the older table, message). Nearly all
    /// sessions need the same message.
    usual_changes: OnceLock<(String, Bytes)>,
}

impl RouteTable {
    /// Creates a table. `routes` must be sorted by node name.
    #[must_use]
    pub fn new(routes: Vec<Route>, stage: StoredStage, level: i32, moving: BTreeMap<String, String>) -> RouteTable {
        let mut encoded = Vec::new();
        let mut offsets = vec![0];
        for route in &routes {
            prost::encoding::message::encode(1, route, &mut encoded);
            offsets.push(encoded.len());
        }

        encoded.extend(common_part(stage, level, &moving).encode_to_vec());
        let version: String = Sha256::digest(&encoded).iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        encoded.extend(Routes { version: version.clone(), ..Routes::default() }.encode_to_vec());
        RouteTable {
            stage,
            level,
            routes,
            moving,
            version,
            encoded: encoded.into(),
            offsets,
            usual_changes: OnceLock::new(),
        }
    }

    /// Whether the table was built from these values.
    pub fn has<'a>(
        &'a self,
        routes: impl Iterator<Item = &'a Route>,
        stage: StoredStage,
        level: i32,
        moving: &BTreeMap<String, String>,
    ) -> bool {
        self.stage == stage && self.level == level && self.routes.iter().eq(routes) && self.moving == *moving
    }

    /// A node besides `node` that has this public key.
    pub(crate) fn other_owner(&self, key: &str, node: &str) -> Option<&str> {
        let has_key = |route: &&Route| route.peer.as_ref().is_some_and(|peer| peer.public_key == key);
        self.routes.iter().filter(has_key).map(|route| route.node.as_str()).find(|owner| *owner != node)
    }

    fn position(&self, node: &str) -> Option<usize> {
        self.routes.binary_search_by(|route| route.node.as_str().cmp(node)).ok()
    }

    /// The message with the routes to all nodes except `node`, in two slices that share the memory of `encoded`.
    fn all_but(&self, node: &str) -> [Bytes; 2] {
        let (start, end) = self.position(node).map_or((0, 0), |at| (self.offsets[at], self.offsets[at + 1]));
        [self.encoded.slice(..start), self.encoded.slice(end..)]
    }

    /// The message with the changes since an older table.
    fn changes_since(&self, old: &RouteTable) -> Bytes {
        let compare = || {
            let is_new = |route: &&Route| old.position(&route.node).is_none_or(|at| old.routes[at] != **route);
            let removed = old.routes.iter().filter(|route| self.position(&route.node).is_none());
            let changes = Routes {
                routes: self.routes.iter().filter(is_new).cloned().collect(),
                removed: removed.map(|route| route.node.clone()).collect(),
                version: self.version.clone(),
                since: old.version.clone(),
                ..common_part(self.stage, self.level, &self.moving)
            };
            Bytes::from(changes.encode_to_vec())
        };
        let (since, usual) = self.usual_changes.get_or_init(|| (old.version.clone(), compare()));
        if *since == old.version { usual.clone() } else { compare() }
    }
}

/// The fields that every message has.
fn common_part(stage: StoredStage, level: i32, moving: &BTreeMap<String, String>) -> Routes {
    Routes {
        encryption: stage.stage.into(),
        cluster_level: level,
        moving_addresses: moving.clone(),
        ..Routes::default()
    }
}

/// The session's record of the routes that its agent has.
pub(super) enum AgentRoutes {
    /// The table version that the agent reported in its `Hello`, the session's first message; empty if it has none.
    Version(String),
    /// The table that this session has sent last.
    Table(Arc<RouteTable>),
}

impl AgentRoutes {
    /// Returns the message that brings the agent of `node` up to `table`, and records that the agent has this table.
    pub(super) fn update(&mut self, table: Arc<RouteTable>, node: &str) -> EncodedMessage {
        let pieces = match self {
            AgentRoutes::Version(version) if *version == table.version => {
                let common = common_part(table.stage, table.level, &table.moving);
                let same = Routes { version: version.clone(), since: version.clone(), ..common };
                [same.encode_to_vec().into(), Bytes::new()]
            }
            AgentRoutes::Version(_) => table.all_but(node),
            AgentRoutes::Table(old) => [table.changes_since(old), Bytes::new()],
        };
        *self = AgentRoutes::Table(table);
        EncodedMessage::Routes(pieces)
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{ServerMessage, server_message};

    use super::*;

    /// Builds a table from shorthand like `a1`, which means that node `a` has address `1`.
    fn table(words: &str) -> Arc<RouteTable> {
        let route = |word: &str| Route { node: word[..1].into(), via: word[1..].into(), ..Route::default() };
        Arc::new(RouteTable::new(
            words.split_whitespace().map(route).collect(),
            StoredStage::default(),
            1,
            BTreeMap::new(),
        ))
    }

    /// The message to node `b`, in that shorthand. `had` is the table that the changes must start from.
    fn sent(agent: &mut AgentRoutes, had: &str, new: &Arc<RouteTable>) -> String {
        let message: ServerMessage =
            minipod_apiserver_cache::wire::decoded(&agent.update(Arc::clone(new), "b")).expect("decodes");
        let Some(server_message::Message::Routes(routes)) = message.message else { panic!("{message:?}") };
        assert_eq!((&routes.version, routes.encryption()), (&new.version, new.stage.stage));
        assert_eq!(routes.moving_addresses, new.moving);
        assert_eq!(routes.cluster_level, new.level);
        assert!(routes.since.is_empty() || routes.since == table(had).version, "{routes:?}");

        let mut words = vec![if routes.since.is_empty() { "all" } else { "changes" }.to_owned()];
        words.extend(routes.routes.iter().map(|route| format!("{}{}", route.node, route.via)));
        words.extend(routes.removed.iter().map(|node| format!("-{node}")));
        words.join(" ")
    }

    #[test]
    fn an_agent_gets_all_routes_only_if_it_needs_them() {
        let first = "a1 b2 c3";
        let second = "b2 c4 d5";
        for (hello, want) in [
            (String::new(), ["all a1 c3", "changes c4 d5 -a"]),
            (table("a1 b2 c9").version.clone(), ["all a1 c3", "changes c4 d5 -a"]),
            (table(first).version.clone(), ["changes", "changes c4 d5 -a"]),
        ] {
            let mut agent = AgentRoutes::Version(hello.clone());
            let got = [sent(&mut agent, first, &table(first)), sent(&mut agent, first, &table(second))];
            assert_eq!(got, want, "{hello:?}");
        }
    }

    #[test]
    fn a_new_encryption_stage_level_or_vip_owner_changes_the_version() {
        let held = [("192.0.2.9".to_owned(), "a".to_owned())].into();
        for (stage, level, moving) in [
            (StoredStage::decode(b"On", 7), 1, BTreeMap::new()),
            (StoredStage::default(), 2, BTreeMap::new()),
            (StoredStage::default(), 1, held),
        ] {
            let new = Arc::new(RouteTable::new(table("a1").routes.clone(), stage, level, moving));
            assert_eq!(sent(&mut AgentRoutes::Version(table("a1").version.clone()), "a1", &new), "all a1");
            assert_eq!(sent(&mut AgentRoutes::Table(table("a1")), "a1", &new), "changes");
        }
    }

    #[test]
    fn sessions_that_have_sent_different_tables_send_different_changes() {
        let new = table("a1 c3");
        for (had, want) in [("a1", "changes c3"), ("", "changes a1 c3"), ("a1", "changes c3")] {
            assert_eq!(sent(&mut AgentRoutes::Table(table(had)), had, &new), want);
        }
    }
}
