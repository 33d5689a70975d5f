//! Creates the PVCs during `minictl backup restore`, and determines which of them need to be
//! *filled* with data from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minictl_core::console::{print_note, print_progress, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::view::project_names::DataName;
use minictl_core::view::text;
use minictl_core::volumes::operations;
use minictl_core::volumes::recreation;
use minictl_core::waiting;
use minipod_client::{ClientError, Query};
use minipod_compose::{NODE_CLAIM, PROJECT_LABEL, is_bind_mount_name};
use minipod_proto::annotation_record::RecordError;
use minipod_proto::data_kinds::{RestoreSpec, RestoredClaim};
use minipod_proto::deleted_volumes::ERASE_ON_DELETE;
use minipod_proto::v1::{BackupSummary, Node, Object, PersistentVolumeClaim, Time};
use minipod_proto::{Kind, Resource, node_loss};
use minipod_volume_binding::host_claims::{self, HostClaim};
use minipod_volume_binding::volume::Volume;
use serde_json::json;

use super::choice::{self, ClaimRestoreInputs, ClaimStep};
use super::objects::{self, FailureCounter};
use super::sources::{self, ClaimSource};
use super::volume_data::GroupRestore;
use super::{RestoreRun, sanitize, test_restore};

/// How long the API server may take to notice that a PVC's node was deleted, or is back with the PVC's directory.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);

/// Restores the PVCs of one namespace.
pub struct NamespaceClaims<'a> {
    pub run: &'a RestoreRun<'a>,
    /// The namespace that was backed up.
    pub from: &'a str,
    /// The namespace to restore into.
    pub target: &'a str,
    pub all: &'a [BackupSummary],
    /// A backup whose objects have already been read.
    pub base: Option<(&'a BackupSummary, &'a [Object])>,
}

/// A PVC to restore, and the backup copy to restore it from.
#[derive(Clone, Copy)]
pub struct WantedClaim<'a> {
    pub name: &'a str,
    pub source: Option<ClaimSource<'a>>,
}

/// A PVC with the action chosen for it.
struct DecidedClaim<'a> {
    wanted: WantedClaim<'a>,
    saved: Option<PersistentVolumeClaim>,
    existing: Option<PersistentVolumeClaim>,
    step: ClaimStep,
    /// Whether `existing` has data.
    has_data: bool,
}

/// The state of the PVCs after [`NamespaceClaims::prepare`].
#[derive(Default)]
pub struct PreparedClaims {
    pub fills: Vec<GroupRestore>,
    /// The PVCs that had data which cannot be restored.
    pub missing: BTreeSet<String>,
    /// The existing PVCs that are left unchanged.
    pub kept: BTreeSet<String>,
    /// The PVCs that were created to receive data.
    pub created: BTreeSet<String>,
}

impl PreparedClaims {
    /// The names of the PVCs that receive data.
    pub fn filled(&self) -> BTreeSet<&str> {
        self.fills.iter().flat_map(|fill| &fill.spec.claims).map(|claim| claim.name.as_str()).collect()
    }
}

impl<'a> DecidedClaim<'a> {
    fn filled_from(&self) -> Option<ClaimSource<'a>> {
        self.wanted.source.filter(|_| matches!(self.step, ClaimStep::Fill | ClaimStep::CreateAndFill))
    }
}

impl<'a> NamespaceClaims<'a> {
    /// Chooses an action for every PVC before creating any, because a pod's PVCs depend on each other.
    pub async fn prepare(&self, wanted: Vec<WantedClaim<'a>>, failures: &mut FailureCounter) -> PreparedClaims {
        let mut prepared = PreparedClaims::default();
        let mut others: BTreeSet<&str> = wanted.iter().map(|claim| claim.name).collect();
        let mut decided = Vec::new();
        for claim in wanted {
            match self.decide(claim).await {
                Ok(claim) => decided.push(claim),
                Err(error) => {
                    failures.count::<()>(Err(error));
                    prepared.missing.insert(claim.name.to_owned());
                }
            }
        }

        for claim in decided.iter().filter(|claim| claim.filled_from().is_some()) {
            others.remove(claim.wanted.name);
        }

        let filled = Vec::from_iter(decided.iter().filter_map(DecidedClaim::filled_from));
        self.warn_of_moved_mounts(&filled).await;

        let mixed = sources::mixed(&filled, &others);
        let mut groups = BTreeMap::new();
        for claim in &decided {
            let name = claim.wanted.name;
            let performed = self.perform(claim, mixed.get(name).copied()).await;
            if failures.count(performed).is_none() {
                prepared.missing.insert(name.to_owned());
            } else if let Some(source) = claim.filled_from() {
                let from = if source.copy.name == name { String::new() } else { source.copy.name.clone() };
                let fill = groups.entry(source.instant()).or_insert_with(|| self.empty_fill(source));
                fill.spec.claims.push(RestoredClaim { name: name.to_owned(), from });
                fill.replaces_data |= claim.has_data;
                fill.has_host_paths |= !source.copy.host_paths.is_empty();
                prepared.created.extend(claim.existing.is_none().then(|| name.to_owned()));
            } else if claim.step == ClaimStep::Keep {
                prepared.kept.insert(name.to_owned());
            }
        }

        PreparedClaims { fills: groups.into_values().collect(), ..prepared }
    }

    /// Warns if a Compose project has mounted paths in a PVC that the backup lacks, as after `minictl compose data`.
    async fn warn_of_moved_mounts(&self, filled: &[ClaimSource<'_>]) {
        let has_mounts = |name: &str| name != NODE_CLAIM && is_bind_mount_name(name);
        let Some(source) = filled.iter().find(|source| has_mounts(&source.copy.name)) else { return };

        // The restore itself reports a failing API server.
        let query = Query::namespace(self.target).with_labels(PROJECT_LABEL);
        let listed = self.run.connection.client.list_objects(Kind::PersistentVolumeClaim, &query).await;
        let Ok(present) = listed else { return };

        for name in present.items.iter().map(|claim| claim.meta().name.as_str()) {
            if has_mounts(name) && source.backup.claims.iter().all(|copy| copy.name != name) {
                print_warning!(
                    "PVC {} has mounted paths that backup {} lacks. Services that use it keep its data beside the \
                     restored volumes. See: minictl compose data",
                    self.key(name),
                    text::line(&source.backup.name)
                );
            }
        }
    }

    fn is_test_restore(&self) -> bool {
        self.from != self.target
    }

    fn key(&self, claim: &str) -> String {
        text::line(&format!("{}/{claim}", self.target)).into_owned()
    }

    fn empty_fill(&self, source: ClaimSource<'_>) -> GroupRestore {
        let spec = RestoreSpec {
            destination: self.run.destination.to_owned(),
            backup: source.backup.name.clone(),
            node: self.run.node.to_owned(),
            overwrite: self.run.overwrites,
            from_namespace: if self.is_test_restore() { self.from.to_owned() } else { String::new() },
            ..RestoreSpec::default()
        };
        let time = Time::from_unix_ms(source.copy.time_ms);
        GroupRestore { namespace: self.target.to_owned(), spec, time, has_host_paths: false, replaces_data: false }
    }

    async fn decide(&self, mut wanted: WantedClaim<'a>) -> Result<DecidedClaim<'a>, CliError> {
        let existing = self.existing(wanted).await?;
        let has_data = existing.as_ref().map(choice::needs_data).transpose()? == Some(false);
        let is_replaced = self.run.overwrites && has_data;
        if let Some(source) = wanted.source.filter(|_| is_replaced && !self.run.has_chosen)
            && let Some(expected) = self.skipped_backup(source)
        {
            // The other copy may be months old.
            let message = format!("PVC {} keeps its data: {expected} has no good copy", self.key(wanted.name));
            let backup = self.all.iter().find(|backup| backup.name == expected);
            if backup.is_none_or(|backup| sources::plan_included_claim(backup, wanted.name)) {
                return Err(CliError::failed(message, "name it with --claim to take the copy of another backup"));
            }
            print_warning!("{message}");
            wanted.source = None;
        }

        let saved = if existing.is_none() { self.saved(wanted).await } else { None };
        let has_failed = self.base.is_some_and(|(backup, _)| sources::plan_included_claim(backup, wanted.name));
        let has_copy = self.all.iter().flat_map(|backup| &backup.claims).any(|copy| copy.name == wanted.name);
        let step = choice::claim_step(ClaimRestoreInputs {
            saved: saved.as_ref(),
            has_data: wanted.source.is_some(),
            is_excluded: !has_failed && !has_copy,
            existing: existing.as_ref(),
            overwrites: self.run.overwrites,
        })?;
        Ok(DecidedClaim { wanted, saved, existing, step, has_data })
    }

    /// The saved PVC object, preferably from the backup that has its data, because its size may have changed since.
    async fn saved(&self, wanted: WantedClaim<'_>) -> Option<PersistentVolumeClaim> {
        let mut own = Vec::new();
        if let Some(source) = wanted.source
            && self.base.is_none_or(|(base, _)| base.name != source.backup.name)
        {
            let backup = self.run.backup_name(self.from, &source.backup.name);
            own = objects::read_quietly(self.run.connection, &backup).await;
        }

        let name = wanted.source.map_or(wanted.name, |source| &source.copy.name);
        let objects = own.iter().chain(self.base.into_iter().flat_map(|(_, objects)| objects));
        objects.filter_map(Object::as_claim).find(|claim| claim.name() == name).cloned()
    }

    /// The live PVC, once its phase reflects a node that has just left or returned. Fails if the PVC would be kept
    /// although its data is unreachable.
    async fn existing(&self, wanted: WantedClaim<'_>) -> Result<Option<PersistentVolumeClaim>, CliError> {
        let connection = self.run.connection;
        let kind = Kind::PersistentVolumeClaim;
        let found = operations::find(connection, kind, &operations::named(self.target, wanted.name)).await?;
        found.iter().try_for_each(objects::require_not_terminating)?;
        let Some(claim) = found.as_ref().and_then(Object::as_claim) else { return Ok(None) };
        if host_claims::is_unused(claim) && wanted.source.is_some() && !self.run.overwrites {
            return Ok(None);
        }

        let Some(node) = claim.node() else { return Ok(Some(claim.clone())) };
        let is_replaced = self.run.overwrites && wanted.source.is_some();
        let is_lost = match connection.client.get::<Node>("", node).await {
            Err(error) if error.is_not_found() => Some(true),
            _ if is_replaced => Some(claim.is_lost()),
            Ok(node) if node_loss::is_marked_silent(&node) => None,
            _ if wanted.source.is_none() || claim.may_get_directory() => Some(claim.is_lost()),
            // A namespace-scoped user may not read nodes, and the nodes in a restored datastore appear ready for a few
            // seconds.
            _ => match connection.client.measure_claims(self.target, wanted.name).await {
                Ok(measured) => (!measured.is_empty()).then_some(false),
                Err(_) => Some(claim.is_lost()),
            },
        };
        let Some(is_lost) = is_lost.or(claim.is_lost().then_some(true)) else {
            return Err(CliError::failed(
                format!("PVC {} is not restored: its node {node} is unreachable, or lacks the data", claim.key()),
                format!("if that machine is off for good, run `minictl node remove {node}`, and restore again"),
            ));
        };

        let deadline = waiting::deadline(NOTICE_TIMEOUT);
        let noticed = waiting::within(connection, kind, (self.target, wanted.name), deadline, |object| {
            object?.as_claim().filter(|claim| claim.is_lost() == is_lost).cloned()
        });
        Ok(noticed.await?.or_else(|| Some(claim.clone())))
    }

    /// Performs the chosen action. `mixed_with` is a PVC of the same pod whose data would be from a different point in
    /// time.
    async fn perform(&self, claim: &DecidedClaim<'_>, mixed_with: Option<&str>) -> Result<(), CliError> {
        let DecidedClaim { wanted, saved, step, .. } = claim;
        let key = self.key(wanted.name);
        if let Some(other) = mixed_with.map(text::line) {
            let why = format!("its pods also use PVC {other}, whose data is of another time");
            if !self.run.allows_mixed {
                let hint = "restore both from one backup, if needed with --overwrite; or add --allow-mixed";
                return Err(CliError::failed(format!("PVC {key} is not restored: {why}"), hint));
            }
            print_warning!("PVC {key}: {why}");
        }

        if let Some(source) = claim.filled_from() {
            self.warn_of_source(&key, source, claim.existing.as_ref())?;
        }

        let named = claim.existing.as_ref().map(|existing| DataName::of(existing).subject());
        let subject = named.map_or_else(|| format!("PVC {key}"), |subject| text::line(&subject).into_owned());
        match (step, saved) {
            (ClaimStep::Fill, _) => {}
            (ClaimStep::Keep, _) if wanted.source.is_some() => {
                print_progress!("{subject} exists, and is kept; --overwrite replaces its data");
            }
            (ClaimStep::Keep, _) => match self.host_claim_of(wanted.name) {
                Some(own) => print_progress!("PVC {key} exists; its files belong to PVC {own}"),
                None => print_progress!("{subject} exists, and is kept"),
            },
            (ClaimStep::Ephemeral, _) => print_note!("PVC {key} is left out, because it ends with its pod"),
            (ClaimStep::LacksData, _) => {
                let other_destination = self.other_destination(claim.existing.as_ref())?;
                return Err(self.lack_of_data(claim, other_destination));
            }
            (ClaimStep::LacksObject, _) | (_, None) => {
                let hint = "create it with the annotation minipod.dev/await-restore, and restore again";
                return Err(CliError::failed(format!("PVC {key} does not exist, and its object is not known"), hint));
            }
            (_, Some(saved)) => self.create(saved, wanted.name, *step).await?,
        }

        Ok(())
    }

    /// The host claim that has the files of this `local` volume's PVC in the backup.
    fn host_claim_of(&self, name: &str) -> Option<String> {
        let objects = self.base.into_iter().flat_map(|(_, objects)| objects);
        let mut saved = objects.filter_map(|object| HostClaim::of(object.as_claim()?));

        saved.find(|own| own.local_path(name).is_some()).map(|own| text::line(own.claim.name()).into_owned())
    }

    /// The backup that the user expects, if `source` is only a fallback for it.
    fn skipped_backup(&self, source: ClaimSource<'_>) -> Option<&str> {
        let recent = sources::since_last_full(self.all).iter().map(|backup| backup.name.as_str());
        let expected = self.run.backup.map_or_else(|| recent.collect(), |name| vec![name]);
        expected.first().copied().filter(|_| !expected.contains(&source.backup.name.as_str()))
    }

    fn warn_of_source(
        &self,
        key: &str,
        source: ClaimSource<'_>,
        existing: Option<&PersistentVolumeClaim>,
    ) -> Result<(), RecordError> {
        let ClaimSource { backup, copy } = source;
        let mut warnings = Vec::new();
        if let Some(expected) = self.skipped_backup(source) {
            warnings.push(format!("comes from backup {}, because {expected} has no good copy", backup.name));
        }
        if !copy.excluded.is_empty() {
            warnings.push(format!("will lack the paths that the plan has left out: {}", copy.excluded.join(", ")));
        }

        // The paths of another namespace have another root.
        let mut present = existing.map(PersistentVolumeClaim::host_paths).transpose()?.flatten();
        if self.is_test_restore() {
            present = None;
        }

        for (path, earlier) in source.lost_paths(self.all) {
            if present.as_ref().is_none_or(|present| present.covers(path)) {
                warnings.push(format!(
                    "gets no {path}, which backup {} lacks. To restore it, add --path to a restore of backup {earlier}",
                    backup.name
                ));
            }
        }
        if let Some(present) = present {
            for path in copy.host_paths.iter().filter(|path| !present.covers(path)) {
                warnings.push(format!("no longer stands for {path}, which is not restored. --into gets a copy"));
            }
        }
        if let Some(other) = self.other_destination(existing)?.filter(|_| self.run.backup.is_none()) {
            warnings.push(format!("has its last backup in another destination: {other}"));
        }
        for warning in warnings {
            print_warning!("PVC {key} {warning}");
        }
        Ok(())
    }

    /// The backup destination (directory or bucket) that holds the PVC's last backup, if the repository being restored
    /// lacks it.
    fn other_destination(&self, existing: Option<&PersistentVolumeClaim>) -> Result<Option<String>, RecordError> {
        let Some(claim) = existing else { return Ok(None) };
        let last = claim.data()?.backup.filter(|last| self.all.iter().all(|backup| backup.name != last.name));

        Ok(last.map(|last| last.destination).filter(|other| other != self.run.destination))
    }

    fn lack_of_data(&self, claim: &DecidedClaim<'_>, other_destination: Option<String>) -> CliError {
        let name = claim.wanted.name;
        let own = ClaimSource::newest(self.all, name, true).map(|_| self.run.destination.to_owned());
        let hint = match own.or(other_destination) {
            Some(_) if self.is_test_restore() => "another backup has it: test with the backup latest".to_owned(),
            Some(destination) => format!(
                "another backup has it: minictl backup restore latest --claim {name} --from {destination} -n {}",
                self.from
            ),
            None if claim.existing.is_some() => {
                format!("no backup has it; ask minictl why pvc/{name} -n {}", self.target)
            }
            None => "no backup has it; to go on without its data, create the PVC, and restore again".to_owned(),
        };
        CliError::failed(format!("PVC {} is not restored: the backup has no good copy of it", self.key(name)), hint)
    }

    async fn create(&self, saved: &PersistentVolumeClaim, name: &str, step: ClaimStep) -> Result<(), CliError> {
        let connection = self.run.connection;
        let key = self.key(name);
        let has_data = step == ClaimStep::CreateAndFill;
        check_host_paths(saved)?;

        let mut claim = recreation::claim(saved, name, has_data)?;
        self.target.clone_into(&mut claim.meta_mut().namespace);
        sanitize::keep_host_paths(&mut claim, saved, self.run.node)?;
        if self.is_test_restore() {
            claim.meta_mut().annotations.insert(ERASE_ON_DELETE.to_owned(), "true".to_owned());
        }

        let spec = claim.spec.get_or_insert_default();
        if self.is_test_restore() && !has_data && !saved.is_directory() {
            test_restore::use_directory(spec);
            if self.host_claim_of(saved.name()).is_none() {
                print_stderr!("test restore: PVC {key} gets an empty directory in place of its PersistentVolume");
            }
        } else if step == ClaimStep::BindAgain {
            self.free_volume(saved).await?;
            saved.volume_name().clone_into(&mut spec.volume_name);
        } else if step == ClaimStep::CreateExcluded && saved.host_paths()?.is_some() {
            print_warning!("the host paths of PVC {key} are not restored, because the plan has left them out");
        } else if step == ClaimStep::CreateExcluded {
            print_warning!("PVC {key} will be empty, because the plan has left out its data");
        }

        if host_claims::is_host_claim(saved) {
            self.delete_unused_host_claim(name).await?;
        }

        let created = connection.client.create(claim).await?;
        if created.is_directory() || !has_data {
            // A PVC that only stands for folders is of no interest before they are restored.
            let data = DataName::of(&created);
            if data.holds_data() {
                print_progress!("{} created", text::line(&data.subject()));
            }
            return Ok(());
        }

        // No restore could fill this PVC, and a driver might give it an empty volume.
        operations::delete(connection, Kind::PersistentVolumeClaim, created.meta()).await?;
        Err(CliError::failed(
            format!("PVC {key} is not restored, because its class {:?} makes no directories", created.class()),
            "create that StorageClass with the provisioner minipod.dev/local-path, and restore again",
        ))
    }

    /// A host claim that only remembers deleted workloads has no data to keep. Its paths keep their files anyway.
    async fn delete_unused_host_claim(&self, name: &str) -> Result<(), CliError> {
        let connection = self.run.connection;
        let kind = Kind::PersistentVolumeClaim;
        let found = operations::find(connection, kind, &operations::named(self.target, name)).await?;
        let Some(unused) = found.filter(|found| found.as_claim().is_some_and(host_claims::is_unused)) else {
            return Ok(());
        };

        operations::delete(connection, kind, unused.meta()).await?;
        let is_gone = |object: Option<&Object>| object.is_none().then_some(());
        waiting::within(connection, kind, (self.target, name), waiting::deadline(NOTICE_TIMEOUT), is_gone).await?;
        Ok(())
    }

    /// Makes the saved PVC's PersistentVolume available to a new PVC of the same name.
    async fn free_volume(&self, saved: &PersistentVolumeClaim) -> Result<(), CliError> {
        let connection = self.run.connection;
        let name = saved.volume_name();
        let found = match operations::find(connection, Kind::PersistentVolume, &operations::named("", name)).await {
            // The PVC then stays pending until an administrator frees the volume.
            Err(ClientError::Denied { .. }) => return Ok(()),
            found => found?,
        };
        let volume = found.as_ref().and_then(Object::as_document).and_then(Volume::read);
        let Some(volume) = volume.filter(|volume| choice::is_retained_for(volume, saved)) else {
            let hint = match self.host_claim_of(saved.name()) {
                Some(own) => format!("PVC {own} restores its files; create that volume, and restore again"),
                None => "no backup has such data; bring that volume back or create the PVC, and restore again".into(),
            };
            let message = format!("PVC {} is not restored: its PersistentVolume {name} is gone or taken", saved.key());
            return Err(CliError::failed(message, hint));
        };

        if volume.spec.claim_ref.is_some_and(|former| !former.uid.is_empty()) {
            let patch = json!({
                "metadata": {"resourceVersion": volume.meta.resource_version},
                "spec": {"claimRef": {"uid": null, "resourceVersion": null}},
            });
            connection.client.patch_object(Kind::PersistentVolume, "", name, &patch.to_string()).await?;
        }

        Ok(())
    }
}

/// Fails if it is unknown which host paths a saved PVC stands for, or which workloads use them.
pub fn check_host_paths(saved: &PersistentVolumeClaim) -> Result<(), RecordError> {
    saved.host_paths()?;
    HostClaim::of(saved).and_then(|own| own.unreadable).map_or(Ok(()), Err)
}
