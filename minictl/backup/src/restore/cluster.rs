//! `minictl backup restore --cluster`: restores the images from `image load` and the PVC data of all namespaces. The
//! API objects have already been restored with the datastore.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::console::{print, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::view::age;
use minictl_core::view::table::Table;
use minipod_client::Query;
use minipod_proto::data_kinds::{VolumeMove, VolumeRestore};
use minipod_proto::v1::{BackupSummary, PersistentVolumeClaim, Time};
use minipod_proto::{Kind, Resource};

use super::claims::{NamespaceClaims, WantedClaim};
use super::objects::FailureCounter;
use super::sources::{self, ClaimSource};
use super::startup::{self, WatchedApps};
use super::{RestoreRun, choice, volume_data};
use crate::repository;

impl RestoreRun<'_> {
    /// Restores the cluster's data and prints a table of all PVCs. Returns the names of the backups used. `were_ready`
    /// is only set for `backup recover`; see [`WatchedApps::Cluster`]. `write_files` is as in [`Self::namespace`].
    pub async fn cluster(
        &self,
        were_ready: Option<&BTreeSet<String>>,
        write_files: impl AsyncFnOnce(&mut FailureCounter),
        failures: &mut FailureCounter,
    ) -> Result<BTreeSet<String>, CliError> {
        let of_cluster = self.backups("").await?;
        match self.backup {
            Some(name) => self.announce(repository::find(&of_cluster, name)?),
            None => print_stderr!("restoring each PVC from its newest good copy"),
        }

        // Images come first, because a PVC restore prefers a node that can pull them.
        for error in self.images().await {
            failures.count::<()>(Err(error));
        }

        let existing = self.persistent_claims().await?;
        // All reruns of `backup recover` count as a single restore.
        let mut earlier = BTreeSet::new();
        if were_ready.is_none() {
            // A PVC with an unreadable record fails below.
            earlier.extend(existing.iter().flat_map(PersistentVolumeClaim::data).map(|data| data.changed_by));
        }
        let directories = existing.iter().filter(|claim| claim.is_directory());

        let saved = self.saved_namespaces().await;
        let saved = saved.iter().map(String::as_str);
        let namespaces: BTreeSet<&str> = directories.clone().map(Resource::namespace).chain(saved).collect();
        let mut lists = BTreeMap::new();
        let mut fills = Vec::new();
        let mut filled = BTreeSet::new();
        let mut missing = BTreeSet::new();

        for namespace in namespaces {
            let own = directories.clone().filter(|claim| claim.namespace() == namespace);
            let listed = self.backups(namespace).await;
            let listed = if own.clone().next().is_some() { failures.count(listed) } else { listed.ok() };
            let Some(all) = listed else { continue };
            let wanted: Vec<_> = own.map(|claim| self.wanted(&all, claim)).collect();
            warn_of_unknown_claims(namespace, &all, &wanted);

            let claims = NamespaceClaims { run: self, from: namespace, target: namespace, all: &all, base: None };
            let prepared = claims.prepare(wanted, failures).await;
            missing.extend(prepared.missing.iter().map(|name| format!("{namespace}/{name}")));
            filled.extend(prepared.filled().iter().map(|name| format!("{namespace}/{name}")));
            fills.extend(prepared.fills);
            lists.insert(namespace, all);
        }

        self.fill(&fills, failures).await;
        write_files(failures).await;
        startup::check(self, &WatchedApps::Cluster { claims: filled, were_ready }, failures).await?;
        let shown = self.print_table(&lists, &missing, &earlier, failures).await?;
        Ok(volume_data::backups(&fills).filter(|name| shown.contains(name)).collect())
    }

    /// The namespaces that have backups. Empty if the destination cannot be listed, which the restore of a PVC reports.
    pub(super) async fn saved_namespaces(&self) -> Vec<String> {
        let stored = self.connection.client.backup_usage(&self.backup_name("", "")).await.unwrap_or_default();
        stored.into_iter().map(|repository| repository.namespace).filter(|name| !name.is_empty()).collect()
    }

    async fn persistent_claims(&self) -> Result<Vec<PersistentVolumeClaim>, CliError> {
        let mut claims = self.connection.client.list::<PersistentVolumeClaim>(&Query::all()).await?.items;
        claims.retain(|claim| !minipod_volume_binding::removal::is_scratch(claim) && !choice::is_deleted(claim));
        Ok(claims)
    }

    /// Chooses the backup to restore a PVC from. Falls back to another backup if the requested one lacks it.
    fn wanted<'a>(&self, all: &'a [BackupSummary], claim: &'a PersistentVolumeClaim) -> WantedClaim<'a> {
        let name = claim.name();
        let other = ClaimSource::newest(all, name, self.allows_mixed);
        WantedClaim { name, source: self.source(all, name).or(other) }
    }

    /// The rows come from the cluster's objects, so that they also show the work of an interrupted run. Returns the
    /// backups in the table. `earlier` contains the UIDs of the volume operations that are not part of this restore.
    async fn print_table(
        &self,
        lists: &BTreeMap<&str, Vec<BackupSummary>>,
        missing: &BTreeSet<String>,
        earlier: &BTreeSet<String>,
        failures: &mut FailureCounter,
    ) -> Result<BTreeSet<String>, CliError> {
        let client = &self.connection.client;
        let restores = client.list_objects(Kind::VolumeRestore, &Query::all()).await?.items;
        let moves = client.list_objects(Kind::VolumeMove, &Query::all()).await?.items;
        let mut shown = BTreeSet::new();
        let mut table = Table::new(&["NAMESPACE", "CLAIM", "DATA", "NODE", "BACKUP", "AGE"]);

        for claim in self.persistent_claims().await? {
            let (Ok(data), Ok(needs_data)) = (claim.data(), choice::needs_data(&claim)) else {
                table.row([claim.namespace(), claim.name(), "UNREADABLE", "-", "-", "-"].map(str::to_owned));
                continue;
            };

            // Promoting standby copies (replicas on another node) recovers only those of a pod's PVCs that have one.
            if claim.is_directory() && needs_data && failures.result().is_ok() {
                failures.fail(format!("PVC {} has no data yet", claim.key()), "run the same command again");
            }

            let changed_by = Some(data.changed_by).filter(|uid| !earlier.contains(uid)).unwrap_or_default();
            let restore = restores.iter().find(|object| object.meta().uid == changed_by).and_then(VolumeRestore::read);
            let moved = moves.iter().find(|object| object.meta().uid == changed_by).and_then(VolumeMove::read);
            let promotion = moved.filter(|moved| moved.spec.promote);
            let backup = restore.map(|restore| restore.spec.backup).filter(|name| !name.is_empty());
            let node = claim.node();
            let (state, node, backup) = match backup.as_deref() {
                _ if needs_data || missing.contains(&claim.key()) => ("MISSING", None, None),
                _ if !claim.is_directory() => ("on its volume", None, None),
                _ if node.is_none() => ("none yet", None, None),
                Some(name) => ("restored", node, Some(name)),
                None if promotion.is_some() => ("standby copy", node, None),
                None => ("kept", node, None),
            };
            let listed = backup.and_then(|name| repository::find(lists.get(claim.namespace())?, name).ok());
            let source = listed.and_then(|listed| ClaimSource::within(listed, claim.name()));
            let time = source.map(|source| Time::from_unix_ms(source.copy.time_ms));
            let time = time.or(promotion.and_then(|moved| moved.status.data_time));
            let age = time.map(|time| age::since(Some(time), minipod_clock::now().into()));
            shown.extend(backup.map(str::to_owned));

            let details = [node, backup, age.as_deref()];
            let cells = [claim.namespace(), claim.name(), state].into_iter();
            table.row(cells.chain(details.map(|cell| cell.unwrap_or("-"))).map(str::to_owned));
        }

        if !table.is_empty() {
            print(&table.render(true))?;
        }
        Ok(shown)
    }
}

/// Warns about backed-up PVCs that the cluster does not know. Namespace backups may be newer than the datastore
/// snapshot.
fn warn_of_unknown_claims(namespace: &str, all: &[BackupSummary], known: &[WantedClaim<'_>]) {
    let saved = sources::since_last_full(all).iter().flat_map(|backup| &backup.claims).map(|copy| copy.name.as_str());
    let unknown: BTreeSet<&str> = saved.filter(|name| known.iter().all(|claim| claim.name != *name)).collect();
    if !unknown.is_empty() {
        print_warning!(
            "the last backups of namespace {namespace} have PVCs that the cluster lacks: {}. To get them: minictl \
             backup restore latest -n {namespace}",
            Vec::from_iter(unknown).join(", ")
        );
    }
}
