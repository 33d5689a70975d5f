//! Monitors the health of the datastore, the API servers and the certificates. No API object records this, so the task
//! publishes it as `DataFacts` for the rules behind `minictl problems` and alerts.
//!
//! It runs even while nobody lists problems, so that the start time of each failure is known. In a healthy cluster it
//! contacts no other API server: each server regularly writes a *summary* with its clock and its failures to the
//! datastore.

mod certificates;
mod members;
mod servers;
mod upgrade;

use std::{collections::BTreeSet, path::PathBuf, sync::Arc, time::Duration};

use minipod_apiserver_cache::Cache;
use minipod_apiserver_members::Members;
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_problem_rules::data::{AccessChange, DataFacts, OngoingFailure, UnfinishedUpgrade};
use minipod_apiserver_recovery::Datastore;
use minipod_apiserver_storage::StoreError;
use minipod_apiserver_tunnels::{
    servers::{others_running, releases},
    sessions::Sessions,
};
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{
    encryption::EncryptionChoice,
    v1::{EncryptionStage, Time},
};
use tokio::{sync::watch, time::sleep};

pub use self::servers::LocalFailures;

/// Bounds of a tick: the interval at which the datastore connection and the servers' summaries are checked.
const MIN_TICK: Duration = Duration::from_millis(200);
const MAX_TICK: Duration = Duration::from_secs(5);
/// How often to poll the datastore's status, in ticks.
const STORE_TICKS: u32 = 2;
/// How often to check the certificates, in ticks.
const CERTIFICATE_TICKS: u32 = 6;

/// The published facts, without a datastore outage that has ended since the last poll, as after each start. A task
/// cannot do this, because a request may arrive before it wakes. `is_cut_off` is the cache's present state.
pub(crate) fn current(published: &DataFacts, is_cut_off: bool) -> DataFacts {
    let mut facts = published.clone();
    if !is_cut_off {
        facts.store.unreachable = None;
    }

    facts
}

/// Polls its sources, and publishes the results through `facts`. `gateway` provides the ingress proxy's routing table,
/// which lists the certificates in use.
pub(crate) struct DataFactsTask {
    pub registry: Arc<Registry>,
    pub sessions: Arc<Sessions>,
    pub members: Members,
    pub own_failures: Arc<LocalFailures>,
    pub pki: SharedPki,
    pub gateway: GatewayTables,
    /// This server's peer certificate file, if the datastore has a static member list.
    pub member_certificate: Option<PathBuf>,
    pub changes_of_finish: fn(&Registry) -> BTreeSet<AccessChange>,
    pub local_datastore: fn(&Cache) -> Datastore,
    pub facts: watch::Sender<Arc<DataFacts>>,
}

impl DataFactsTask {
    /// Runs forever. The loops are independent, so a hung datastore member delays only the member and quota checks.
    pub async fn run(self, node_grace: Duration) {
        let tick = (node_grace / 3).clamp(MIN_TICK, MAX_TICK);
        tokio::join!(
            self.poll_servers(tick),
            self.poll_upgrade(tick),
            self.poll_store(tick * STORE_TICKS),
            self.poll_certificates(tick * CERTIFICATE_TICKS)
        );
    }

    async fn poll_servers(&self, interval: Duration) {
        let cache = &self.registry.cache;
        let own = self.sessions.identity();
        loop {
            let now = self.registry.now();
            let others = others_running(own, cache);

            self.update(
                |facts| &mut facts.store.unreachable,
                |before| OngoingFailure::after(before.as_ref(), cache.unhealthy_reason(), now),
            );
            self.update(
                |facts| &mut facts.servers,
                |before| servers::all(own, &self.own_failures, &others, before, now),
            );
            self.check_security(now);

            sleep(interval).await;
        }
    }

    fn check_security(&self, now: Time) {
        let cache = &self.registry.cache;
        let closing = cache.last_restore().filter(|restore| restore.is_closed);
        self.update(|facts| &mut facts.closed_since, |_| closing.map(|restore| Time::from_unix_ms(restore.time_ms)));

        let is_unencrypted = cache.encryption_choice() == Some(EncryptionChoice::On)
            && cache.encryption_stage().stage != EncryptionStage::On;
        self.update(|facts| &mut facts.unencrypted_since, |before| is_unencrypted.then(|| before.unwrap_or(now)));
    }

    /// Reads the datastore only when the levels have changed.
    async fn poll_upgrade(&self, interval: Duration) {
        let cache = &self.registry.cache;
        let mut recorded = None;
        loop {
            sleep(interval).await;

            let cluster_level = cache.level().level;
            let servers = releases(self.sessions.identity(), cache);
            let supported_level = servers.values().map(|server| server.levels.highest).min().unwrap_or(cluster_level);
            self.find_access_changes(supported_level > cluster_level).await;
            if cache.unhealthy_reason().is_some() || recorded == Some((cluster_level, supported_level)) {
                continue;
            }

            match self.record_upgrade(cluster_level, supported_level).await {
                Ok(()) => recorded = Some((cluster_level, supported_level)),
                Err(error) => tracing::debug!(%error, "the state of the upgrade is not recorded yet"),
            }
        }
    }

    async fn find_access_changes(&self, is_unfinished: bool) {
        let mut changes = BTreeSet::new();
        if is_unfinished {
            let registry = Arc::clone(&self.registry);
            let changes_of_finish = self.changes_of_finish;
            changes = tokio::task::spawn_blocking(move || changes_of_finish(&registry)).await.unwrap_or_default();
        }

        self.update(|facts| &mut facts.access_changes, |_| changes);
    }

    async fn record_upgrade(&self, cluster_level: i32, supported_level: i32) -> Result<(), StoreError> {
        let storage = &self.registry.storage;
        if supported_level <= cluster_level {
            self.update(|facts| &mut facts.unfinished_upgrade, |_| None);
            return upgrade::forget_start(storage).await;
        }

        let since = upgrade::record_start(storage, supported_level, self.registry.now()).await?;
        let unfinished = UnfinishedUpgrade { cluster_level, supported_level, since };
        self.update(|facts| &mut facts.unfinished_upgrade, |_| Some(unfinished));
        Ok(())
    }

    async fn poll_store(&self, interval: Duration) {
        loop {
            sleep(interval).await;
            self.check_store().await;
            self.locate_store().await;
        }
    }

    /// Updates the health of the datastore's members and its quota usage.
    async fn check_store(&self) {
        let member_reports = if self.are_all_members_healthy().await {
            Vec::new()
        } else {
            // If no member responds, `poll_servers` reports the datastore as unreachable.
            self.members.report().await.unwrap_or_default()
        };
        let used_percent = self.highest_quota_usage().await;

        let now = self.registry.now();
        self.update(
            |facts| &mut facts.store,
            |before| {
                let mut store = before.clone();
                store.members = members::facts(&member_reports, &before.members, now);
                if let Some(used_percent) = used_percent {
                    store.note_space(used_percent, self.registry.space.unhealthy_reason(), now);
                }
                store
            },
        );
    }

    /// Notes the machine of a datastore that has only one member.
    async fn locate_store(&self) {
        let is_single = self.members.is_only_member().await;
        let datastore = if is_single { (self.local_datastore)(&self.registry.cache) } else { Datastore::default() };

        self.update(|facts| &mut facts.datastore, |_| datastore);
    }

    /// Whether all members are known to be healthy without contacting them. Each member of an embedded datastore is an
    /// API server, and a server that can write its summary is healthy.
    async fn are_all_members_healthy(&self) -> bool {
        let cache = &self.registry.cache;
        let own = self.sessions.identity();
        let member_count = self.members.embedded_member_count().await;

        cache.unhealthy_reason().is_none() && member_count == Some(others_running(own, cache).len() + 1)
    }

    /// How much of its quota the fullest member uses, in percent. `None` if no member responds.
    async fn highest_quota_usage(&self) -> Option<u64> {
        let statuses = self.members.statuses().await;

        statuses
            .iter()
            .filter_map(|(_, status)| status.as_ref().ok())
            .map(|status| (status.used_bytes * 100).checked_div(status.quota_bytes).unwrap_or(0))
            .max()
    }

    async fn poll_certificates(&self, interval: Duration) {
        let mut reader = certificates::SecretReader::default();
        loop {
            sleep(interval).await;

            let mut all = certificates::of_server(self.pki.get().as_deref(), self.member_certificate.as_deref());
            let table = self.gateway.borrow().clone();
            if let Some(table) = table {
                all.extend(reader.of_gateway(&table, &self.registry.cache, self.registry.now()));
            }

            self.update(|facts| &mut facts.certificates, |_| all);
        }
    }

    /// Replaces the field that `select` returns with the result of `compute`. Notifies receivers only if it changed.
    fn update<T: PartialEq>(&self, select: impl FnOnce(&mut DataFacts) -> &mut T, compute: impl FnOnce(&T) -> T) {
        self.facts.send_if_modified(|facts| {
            let field = select(Arc::make_mut(facts));
            let updated = compute(field);
            let previous = std::mem::replace(field, updated);

            previous != *field
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datastore_outage_ends_without_a_poll() {
        let mut published = DataFacts::default();
        published.store.unreachable = Some(OngoingFailure::default());

        assert_eq!(current(&published, true), published);
        assert_eq!(current(&published, false), DataFacts::default());
    }
}
