//! Gathers the facts for the cluster's problems that no object has: the state of the store, of the other API servers
//! and of the certificates.
//!
//! The task runs also while nobody asks for problems, so that each fact has the time of its start. While all is well,
//! it asks no other API server: each server's summary in the store has its time and its failures.

mod certificates;
mod members;
mod servers;

use std::{path::PathBuf, sync::Arc, time::Duration};

use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_pki::PkiSlot;
use minipod_apiserver_problems::data::{DataFacts, OngoingFailure};
use minipod_apiserver_tunnels::{servers::others_running, sessions::Sessions};
use minipod_apiserver_write::registry::Registry;
use tokio::{sync::watch, time::sleep};

pub use self::servers::OwnFailures;

/// The shortest and the longest pause between two looks at the feed and at the summaries.
const TICK: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// The ticks between two questions to the store, and between two looks at the certificates.
const STORE_TICKS: u32 = 2;
const CERTIFICATE_TICKS: u32 = 6;

/// The sources of the facts, and their place.
pub(crate) struct DataFactsTask {
    pub registry: Arc<Registry>,
    pub sessions: Arc<Sessions>,
    pub members: Members,
    pub own_failures: Arc<OwnFailures>,
    pub pki: PkiSlot,
    pub gateway: GatewayTables,
    /// The file with this server's certificate in a fixed list of members.
    pub member_certificate: Option<PathBuf>,
    pub facts: watch::Sender<Arc<DataFacts>>,
}

impl DataFactsTask {
    /// Runs for ever. A member of the store that hangs delays only the facts about the members and the space.
    pub async fn run(self, node_grace: Duration) {
        let tick = (node_grace / 3).clamp(TICK.0, TICK.1);
        tokio::join!(
            self.follow_servers(tick),
            self.follow_store(tick * STORE_TICKS),
            self.follow_certificates(tick * CERTIFICATE_TICKS)
        );
    }

    async fn follow_servers(&self, pause: Duration) {
        let cache = &self.registry.cache;
        let own = self.sessions.identity();
        loop {
            let now = self.registry.now();
            let others = others_running(own, cache);
            let unreachable =
                |before: &Option<_>| OngoingFailure::after(Option::as_ref(before), cache.unhealthy_reason(), now);
            self.update(|facts| &mut facts.store.unreachable, unreachable);
            self.update(
                |facts| &mut facts.servers,
                |before| servers::all(own, &self.own_failures, &others, before, now),
            );
            sleep(pause).await;
        }
    }

    async fn follow_store(&self, pause: Duration) {
        loop {
            sleep(pause).await;
            let cache = &self.registry.cache;
            let own = self.sessions.identity();

            // Each member of an embedded store is an API server, and one that can write its summary works.
            let count = self.members.own_count().await;
            let is_complete = cache.unhealthy_reason().is_none() && count == Some(others_running(own, cache).len() + 1);

            // The feed's state says that no member answers.
            let report = if is_complete { Vec::new() } else { self.members.report().await.unwrap_or_default() };
            let statuses = self.members.statuses().await;
            let now = self.registry.now();
            let statuses = statuses.iter().filter_map(|(_, status)| status.as_ref().ok());
            let used_percent =
                statuses.map(|status| (status.used_bytes * 100).checked_div(status.quota_bytes).unwrap_or(0));
            let used_percent = used_percent.max();
            self.update(
                |facts| &mut facts.store,
                |before| {
                    let mut store = before.clone();
                    store.members = members::facts(&report, &before.members, now);
                    if let Some(used_percent) = used_percent {
                        store.note_space(used_percent, self.registry.space.unhealthy_reason(), now);
                    }
                    store
                },
            );
        }
    }

    async fn follow_certificates(&self, pause: Duration) {
        let mut reader = certificates::SecretReader::default();
        loop {
            sleep(pause).await;
            let mut all = certificates::of_server(self.pki.get().as_deref(), self.member_certificate.as_deref());
            let table = self.gateway.borrow().clone();
            if let Some(table) = table {
                all.extend(reader.of_gateway(&table, &self.registry.cache, self.registry.now()));
            }
            self.update(|facts| &mut facts.certificates, |_| all);
        }
    }

    /// Replaces a part of the facts. The receivers wake only if it has changed.
    fn update<T: PartialEq>(&self, part: impl FnOnce(&mut DataFacts) -> &mut T, next: impl FnOnce(&T) -> T) {
        self.facts.send_if_modified(|facts| {
            let part = part(Arc::make_mut(facts));
            let next = next(part);
            std::mem::replace(part, next) != *part
        });
    }
}
