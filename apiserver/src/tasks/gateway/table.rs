//! Puts the sites, the endpoints and the state of the nodes together into one table.

use std::sync::Arc;

use minipod_apiserver_ingress::{
    ingress::keep_most_important,
    note::{Note, Stage},
    ports::Ports,
    sites::Decision,
};
use minipod_apiserver_nodes::gateway::GatewayTable;
use minipod_routing::{HTTP_PORT, HTTPS_PORT, NAMESPACE, SETTINGS, gateway_api::Source};

use super::{backends::Backends, nodes::Nodes};

/// The parts of a table.
pub(super) struct Parts<'a> {
    pub decision: &'a Decision,
    pub backends: &'a Backends,
    pub nodes: &'a Nodes,
    pub ports: &'a Ports,
    /// The ports that the store records as the gateway's. A gateway takes no other port.
    pub recorded_ports: &'a [u16],
}

impl Parts<'_> {
    pub fn assemble(&self) -> GatewayTable {
        let mut table = GatewayTable {
            rows: self.decision.rows.clone(),
            has_http: self.recorded_ports.contains(&HTTP_PORT),
            has_https: self.recorded_ports.contains(&HTTPS_PORT),
            nodes: self.nodes.chosen(),
            notes: self.decision.notes.clone(),
            uncertified_hosts: self.decision.uncertified_hosts.clone(),
        };
        for used in self.decision.backends.values() {
            let Some(resolved) = self.backends.get(&used.backend) else { continue };
            table.rows.insert(Arc::clone(&resolved.row.0), resolved.row.1.clone());
            let Some(note) = &resolved.note else { continue };
            for key in &used.sources {
                table.notes.entry(key.clone()).or_default().push(note.clone());
            }
        }
        let has_no_node = table.nodes.as_ref().is_some_and(|nodes| nodes.is_empty());
        for (key, notes) in &mut table.notes {
            if Source::parse(key).is_none() || self.decision.served.contains(key) {
                notes.extend(self.ports.notes(key.split('/').next().unwrap_or_default()));
            }
            if has_no_node {
                let message = format!("no node has a valid label that node-label in {NAMESPACE}/{SETTINGS} names");
                notes.push(Note::fatal(Stage::Listener, "NoGatewayNode", message));
            }
            keep_most_important(notes);
        }
        table
    }
}
