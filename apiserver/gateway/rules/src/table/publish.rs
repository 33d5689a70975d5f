//! Writes pending changes to the ingress proxy's routing table. Each affected entry (a *topic*) is rebuilt from the
//! groups of Ingresses that contribute to it. A *source* is an Ingress or a Gateway API object, and its *notes* are
//! diagnostics.

use std::sync::Arc;

use minipod_routing::{HTTP_PORT, HTTPS_PORT, NAMESPACE, SETTINGS, gateway_api::Source, table::BACKEND_PREFIX};

use super::{
    GatewayTable,
    builder::{GatewayPlacement, ResolvedBackend, TableBuilder, Topic},
};
use crate::{
    endpoints::BackendRef,
    ingress::keep_most_important,
    note::{Note, Stage},
    sites::SiteDecision,
};

/// The effects of [`TableBuilder::publish`].
#[derive(Default)]
pub struct TableUpdate {
    /// Whether anything besides notes has changed.
    pub has_changes: bool,
    /// Each Ingress and each object of the Gateway API whose result may have changed, with its new notes.
    pub sources: Vec<(String, Vec<Note>)>,
}

impl TableBuilder {
    fn decisions(&self, topic: Topic) -> impl Iterator<Item = &SiteDecision> {
        self.topics.get(topic).map(|id| &self.groups[id].decision)
    }

    /// Whether an Ingress or a route contributes to a virtual host on the nodes' ports 80 and 443.
    #[must_use]
    pub fn serves(&self, source: &str) -> bool {
        self.decisions(Topic::Source(source.to_owned())).any(|decision| decision.served.contains(source))
    }

    /// The backends that are new, or whose endpoints may have changed. Those of one Service are adjacent.
    pub fn take_stale_backends(&mut self) -> Vec<BackendRef> {
        let names = std::mem::take(&mut self.stale_backends);
        let used =
            names.iter().filter_map(|name| self.decisions(Topic::Backend(name.clone())).next()?.backends.get(name));
        used.map(|used| used.backend.clone()).collect()
    }

    /// Updates the endpoints of a backend.
    pub fn set_backend(&mut self, name: &str, new: ResolvedBackend) {
        if self.remove_backend(name).and_then(|old| old.note) != new.note {
            let used =
                self.decisions(Topic::Backend(name.to_owned())).filter_map(|decision| decision.backends.get(name));
            let sources: Vec<Topic> = used.flat_map(|used| &used.sources).cloned().map(Topic::Source).collect();
            self.unpublished.extend(sources);
        }
        new.addresses.iter().for_each(|address| self.backends_by_address.set(*address, name.to_owned(), true));
        self.backends.insert(name.to_owned(), new);
        self.unpublished.insert(Topic::Backend(name.to_owned()));
    }

    fn remove_backend(&mut self, name: &str) -> Option<ResolvedBackend> {
        let old = self.backends.remove(name)?;
        old.addresses.iter().for_each(|address| self.backends_by_address.set(*address, name.to_owned(), false));
        Some(old)
    }

    /// Brings the table up to date. It must be the same table at each call.
    pub fn publish(&mut self, table: &mut GatewayTable) -> TableUpdate {
        let mut update = TableUpdate::default();
        let version = table.history.version;
        for topic in std::mem::take(&mut self.unpublished) {
            let is_used = self.topics.has(topic.clone());
            match topic {
                Topic::Source(source) => {
                    let old_notes = table.notes.get(&source).cloned();
                    let new_notes = self.publish_notes(&source, table);
                    table.notes_version += usize::from(table.notes.get(&source) != old_notes.as_ref());
                    update.sources.push((source, new_notes));
                }
                Topic::Row(key) => {
                    let json =
                        self.decisions(Topic::Row(Arc::clone(&key))).find_map(|decision| decision.rows.get(&key));
                    table.set_row(key, json);
                }
                Topic::Backend(name) => {
                    if !is_used {
                        self.remove_backend(&name);
                    }
                    let json = self.backends.get(&name).map(|resolved| &resolved.row);
                    table.set_row(format!("{BACKEND_PREFIX}{name}").into(), json);
                }
                Topic::Object(key) if !is_used => drop(self.object_cache.remove(&key)),
                Topic::Uncertified(host) => update.has_changes |= set_uncertified(table, host, None, is_used),
                Topic::UncertifiedFor(host, source) => {
                    update.has_changes |= set_uncertified(table, host, Some(source), is_used);
                }
                Topic::Object(_) | Topic::BackendOf(..) => {}
            }
        }

        let GatewayPlacement { recorded_ports, nodes, .. } = &self.placement;
        let [has_http, has_https] = [HTTP_PORT, HTTPS_PORT].map(|port| recorded_ports.contains(&port));
        if (table.has_http, table.has_https, &table.nodes) != (has_http, has_https, nodes) {
            (table.has_http, table.has_https, table.nodes, update.has_changes) =
                (has_http, has_https, nodes.clone(), true);
        }

        update.has_changes |= table.history.version != version;
        update
    }

    /// Returns the notes that the source did not have before.
    fn publish_notes(&self, source: &str, table: &mut GatewayTable) -> Vec<Note> {
        let old = table.notes.remove(source).unwrap_or_default();
        let of_groups =
            self.decisions(Topic::Source(source.to_owned())).filter_map(|decision| decision.notes.get(source));
        let Some(mut notes) = of_groups.cloned().reduce(|first, second| [first, second].concat()) else {
            return Vec::new();
        };

        for topic in self.topics.keys_from(Topic::BackendOf(source.to_owned(), String::new())) {
            match topic {
                Topic::BackendOf(user, name) if user == source => {
                    notes.extend(self.backends.get(name).and_then(|resolved| resolved.note.clone()));
                }
                _ => break,
            }
        }

        if Source::parse(source).is_none() || self.serves(source) {
            notes.extend(self.placement.ports.notes(source.split('/').next().unwrap_or_default()));
        }
        if self.placement.nodes.as_ref().is_some_and(|nodes| nodes.is_empty()) {
            let message = format!("no node has a valid label that node-label in {NAMESPACE}/{SETTINGS} names");
            notes.push(Note::fatal(Stage::Listener, "NoGatewayNode", message));
        }

        keep_most_important(&mut notes);
        let new_notes = notes.iter().filter(|note| old.binary_search(note).is_err()).cloned().collect();
        table.notes.insert(source.to_owned(), notes);
        new_notes
    }
}

/// Adds or removes a host that needs a certificate, or one of its sources. Returns whether that is a change. Only a
/// change copies the map, which the API server's certificate task holds too.
fn set_uncertified(table: &mut GatewayTable, host: String, source: Option<String>, is_wanted: bool) -> bool {
    let sources = table.uncertified_hosts.get(&host);
    if sources.is_some_and(|sources| source.as_ref().is_none_or(|source| sources.contains(source))) == is_wanted {
        return false;
    }

    let hosts = Arc::make_mut(&mut table.uncertified_hosts);
    match source {
        _ if is_wanted => hosts.entry(host).or_default().extend(source),
        Some(source) => _ = hosts.entry(host).or_default().remove(&source),
        None => _ = hosts.remove(&host),
    }

    true
}
