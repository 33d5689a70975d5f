//! The routes to the other nodes, as the API servers have sent them. An API server sends all routes, or only the
//! changes since the version that the agent has. The routes outlast a session, so that the next session need not send
//! them again.

use std::collections::BTreeMap;
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_proto::v1::Routes;
use minipod_proto::v1::routes::Route;

/// The routes that the agent knows.
#[derive(Debug, Default)]
pub struct KnownRoutes(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    version: String,
    by_node: BTreeMap<String, Route>,
}

impl KnownRoutes {
    /// The version of the routes; empty if no API server has sent a version.
    #[must_use]
    pub fn version(&self) -> String {
        lock(&self.0).version.clone()
    }

    /// Applies a message, and returns all routes. Returns `None` if the message has changes since a version that is not
    /// the agent's version. Such changes come only from an API server of another cluster, whose first message the agent
    /// has ignored.
    pub fn apply(&self, message: Routes) -> Option<Vec<Route>> {
        let mut table = lock(&self.0);
        if message.since.is_empty() {
            table.by_node.clear();
        } else if message.since != table.version {
            return None;
        }
        for node in &message.removed {
            table.by_node.remove(node);
        }
        table.by_node.extend(message.routes.into_iter().map(|route| (route.node.clone(), route)));
        table.version = message.version;
        Some(table.by_node.values().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_apply_only_to_their_version() {
        let known = KnownRoutes::default();
        // `a1` is a route to the node `a` with the address `1`.
        for (since, version, routes, removed, want, want_version) in [
            ("", "1", "a1 b2", "", Some("a1 b2"), "1"),
            ("1", "2", "b3 c4", "a", Some("b3 c4"), "2"),
            ("2", "2", "", "", Some("b3 c4"), "2"),
            ("1", "3", "d5", "b", None, "2"),
            // An API server of version 0.1.0.
            ("", "", "e6", "", Some("e6"), ""),
        ] {
            let route = |word: &str| Route { node: word[..1].into(), via: word[1..].into(), ..Route::default() };
            let routes_of = |words: &str| words.split_whitespace().map(route).collect::<Vec<_>>();
            let removed = removed.split_whitespace().map(str::to_owned).collect();
            let message = Routes { routes: routes_of(routes), version: version.into(), since: since.into(), removed };
            assert_eq!((known.apply(message), known.version().as_str()), (want.map(routes_of), want_version));
        }
    }
}
