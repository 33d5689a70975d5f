//! Restores a namespace, or selected PVCs in it. The backups are those of the connection's namespace, and `target` is
//! the namespace to restore into. Both functions return the names of the backups that they used.

use std::collections::BTreeSet;

use minictl_core::console::{print_note, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::resources::ResourceCatalog;
use minictl_core::view::text;
use minictl_core::volumes::operations;
use minipod_client::ClientError;
use minipod_proto::v1::{BackupSummary, Object, Time};
use minipod_proto::{Kind, Resource};

use super::claims::{NamespaceClaims, WantedClaim};
use super::objects::{self, FailureCounter};
use super::sources::{self, ClaimSource};
use super::startup::{self, WatchedApps};
use super::test_restore::TestRestore;
use super::{RestoreRun, choice, deployments, paused, plans, revisions, volume_data};
use crate::repository::{self, LATEST};

impl RestoreRun<'_> {
    /// The PVCs come first, so that no StatefulSet creates them empty. The data comes after the workloads, so that the
    /// API server can choose nodes that fit their pods. `write_files` runs before the wait for the pods, because their
    /// repair may need the project's files.
    pub async fn namespace(
        &self,
        target: &str,
        write_files: impl AsyncFnOnce(&mut FailureCounter),
        failures: &mut FailureCounter,
    ) -> Result<BTreeSet<String>, CliError> {
        let connection = self.connection;
        let from = connection.namespace.as_str();
        let all = self.backups(from).await?;
        let recent = match sources::since_last_full(&all) {
            recent @ [_, ..] if self.backup.is_none() => recent,
            _ => std::slice::from_ref(repository::find(&all, self.backup.unwrap_or(LATEST))?),
        };
        let base = &recent[0];
        self.announce(base);
        if let Some(fuller) = sources::newest_with_all_kinds(&all, base) {
            print_note!("backup {} has these kinds; restore it afterwards to add them", fuller.name);
        }
        let saved = objects::read(connection, &self.backup_name(from, &base.name), failures).await?;
        let mut created: Vec<Object> = saved
            .iter()
            .filter(|object| choice::is_wanted(object))
            .filter_map(revisions::with_last_good_revision)
            .collect();
        let copies = deployments::choose_revisions(connection, &mut created, &saved, failures).await;
        let paused = paused::resume(&connection.in_namespace(target), &mut created, &saved).await?;
        if target == from {
            objects::ensure_namespace(connection, objects::namespace_of(&saved, from)).await?;
        } else {
            created = TestRestore { from, to: target }.begin(connection, &saved, created).await?;
        }

        let with_data = recent.iter().flat_map(|backup| &backup.claims).map(|copy| copy.name.as_str());
        let listed = saved.iter().filter_map(Object::as_claim).filter(|claim| !choice::is_deleted(claim));
        let names: BTreeSet<&str> = with_data.chain(listed.map(Resource::name)).collect();
        let wanted = names.into_iter().map(|name| WantedClaim { name, source: self.source(&all, name) });
        let claims = NamespaceClaims { run: self, from, target, all: &all, base: Some((base, &saved)) };
        let prepared = claims.prepare(wanted.collect(), failures).await;

        let (plans, mut others): (Vec<_>, Vec<_>) =
            created.into_iter().partition(|object| object.kind_of() == Some(Kind::BackupPlan));
        let quotas = Vec::from_iter(others.extract_if(.., |object| object.kind_of() == Some(Kind::ResourceQuota)));
        others.sort_by_key(choice::rank);
        let mut catalog = ResourceCatalog::default();
        for object in &others {
            if failures.count(copies.create_for(connection, object).await).is_some() {
                failures.count(self.create_unless_empty(&mut catalog, object, &prepared.missing).await);
            }
        }
        for deployment in &paused {
            failures.count(deployment.pause(connection, target, target == from).await);
        }
        for job in saved.iter().filter(|object| object.kind_of() == Some(Kind::Job) && !choice::is_wanted(object)) {
            if job.meta().controller().is_none() {
                print_stderr!("job/{} is left out, because it had finished", text::line(&job.meta().name));
            }
        }
        let apps = WatchedApps::Of { namespace: target, objects: &others, claims: prepared.filled() };
        // Backup plans are created after the data. Otherwise backups of the empty namespace would displace the good
        // ones.
        if self.fill(&prepared.fills, failures).await {
            let is_whole = failures.result().is_ok();
            for plan in &plans {
                failures.count(plans::create(connection, plan, is_whole).await);
            }
        } else if !plans.is_empty() {
            print_warning!("the backup plans are left out until all data is back; restore again");
        }
        // A new ResourceQuota rejects objects until the API server has counted the existing ones.
        for quota in &quotas {
            failures.count(self.create_unless_empty(&mut catalog, quota, &prepared.missing).await);
        }

        write_files(failures).await;
        startup::check(self, &apps, failures).await?;
        Ok(volume_data::backups(&prepared.fills).chain([base.name.clone()]).collect())
    }

    pub(super) async fn chosen_claims(
        &self,
        target: &str,
        names: &[&str],
        new_name: Option<&str>,
        failures: &mut FailureCounter,
    ) -> Result<BTreeSet<String>, CliError> {
        let from = self.connection.namespace.as_str();
        let all = self.backups(from).await?;
        let named = self.backup.map(|name| repository::find(&all, name)).transpose()?;
        let mut wanted = Vec::new();
        for &name in names {
            let source = self.source(&all, name).ok_or_else(|| no_copy(&all, named, name))?;
            wanted.push(WantedClaim { name: new_name.unwrap_or(name), source: Some(source) });
        }

        let sources: Vec<ClaimSource<'_>> = wanted.iter().filter_map(|claim| claim.source).collect();
        for source in sources.iter().filter(|_| new_name.is_none() && !self.allows_mixed) {
            for name in source.group().map(|copy| copy.name.as_str()) {
                if wanted.iter().all(|claim| claim.name != name) {
                    print_note!("PVC {name} belongs to this restore: its pods also use {}", source.copy.name);
                    wanted.push(WantedClaim { name, source: ClaimSource::within(source.backup, name) });
                }
            }
        }

        let base = sources::since_last_full(&all).first().filter(|backup| backup.damage.is_empty());
        let saved = match base {
            Some(backup) => objects::read_quietly(self.connection, &self.backup_name(from, &backup.name)).await,
            None => Vec::new(),
        };
        let mut namespace = objects::namespace_of(&saved, from);
        if target != from {
            namespace = TestRestore { from, to: target }.namespace(namespace);
        }

        objects::ensure_namespace(self.connection, namespace).await?;
        let base = base.map(|backup| (backup, saved.as_slice()));
        let prepared = NamespaceClaims { run: self, from, target, all: &all, base }.prepare(wanted, failures).await;
        for name in &prepared.kept {
            let hint = "add --overwrite to replace its data, or give --into a name that no PVC has";
            failures.fail(format!("PVC {name} exists, and is not restored"), hint);
        }

        if !self.fill(&prepared.fills, failures).await
            && let Some(name) = new_name
        {
            let claim = operations::named(target, name);
            if prepared.created.contains(name) && failures.count(self.delete_unfilled(&claim).await) == Some(true) {
                print_stderr!("PVC {name} is deleted again, because it has got no data");
            } else if !self.overwrites {
                print_note!("backups are incomplete while PVC {name} waits for its data");
                print_stderr!("to give it up: minictl delete pvc {name} -n {target}");
            }
        }

        startup::check(self, &WatchedApps::Of { namespace: target, objects: &[], claims: prepared.filled() }, failures)
            .await?;
        Ok(volume_data::backups(&prepared.fills).collect())
    }

    /// The backup copy of a PVC that the command line selects.
    pub(super) fn source<'a>(&self, all: &'a [BackupSummary], claim: &str) -> Option<ClaimSource<'a>> {
        match self.backup {
            Some(name) => ClaimSource::within(all.iter().find(|backup| backup.name == name)?, claim),
            None => ClaimSource::newest(all, claim, self.allows_mixed),
        }
    }

    pub(super) fn announce(&self, backup: &BackupSummary) {
        let name = text::line(&backup.name);
        let time = Time::from_unix_ms(backup.time_ms);
        let content = if backup.is_partial { ", which has only some PVCs" } else { "" };
        let claims = if self.backup.is_none() { "; each PVC comes from its newest good copy" } else { "" };
        print_stderr!("restoring backup {name} of {time}{content}{claims}");
        for sentence in &backup.left_out {
            print_warning!("backup {name}: {sentence}");
        }
    }

    async fn create_unless_empty(
        &self,
        catalog: &mut ResourceCatalog,
        object: &Object,
        missing: &BTreeSet<String>,
    ) -> Result<(), CliError> {
        let is_limit = matches!(object.kind_of(), Some(Kind::ResourceQuota | Kind::LimitRange));
        let is_test_restore = object.meta().namespace != self.connection.namespace;
        match choice::would_create_empty_claim(object, missing) {
            Some(claim) if operations::find(self.connection, Kind::StatefulSet, object.meta()).await?.is_none() => {
                Err(CliError::failed(
                    format!("statefulset/{} is left out, as it would create PVC {claim} empty", object.meta().name),
                    "create that PVC with its data, and restore again",
                ))
            }
            _ => match objects::create(self.connection, catalog, object).await {
                Err(CliError::Client(ClientError::Denied { .. })) if is_limit && is_test_restore => {
                    let name = minictl_core::objects::name(object);
                    print_stderr!("test restore: {name} is left out, because you may not create it");
                    Ok(())
                }
                created => created,
            },
        }
    }
}

/// The error for a selected PVC that has no intact copy, either in the specified backup or in any.
pub(super) fn no_copy(all: &[BackupSummary], named: Option<&BackupSummary>, claim: &str) -> CliError {
    let copies = named.map_or(all, std::slice::from_ref).iter().flat_map(|backup| &backup.claims);
    if let Some(damaged) = copies.clone().rfind(|copy| copy.name == claim) {
        let message = format!("the copy of PVC {claim} is damaged: {}", damaged.damage);
        return CliError::failed(message, "look for another backup: minictl backup list -o wide");
    }
    let known = BTreeSet::from_iter(copies.map(|copy| copy.name.as_str()));
    let location = named.map_or("backup with".to_owned(), |backup| format!("data in backup {} for", backup.name));
    CliError::unknown(&format!("{location} the PVC"), claim, &Vec::from_iter(known), "minictl backup create")
}
