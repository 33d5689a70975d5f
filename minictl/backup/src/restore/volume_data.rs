//! Restores the data of PVCs ("fills" them) for `minictl backup restore`, by creating VolumeRestore objects and waiting
//! for them.

use minictl_core::console::{print_note, print_progress};
use minictl_core::error::CliError;
use minictl_core::projects;
use minictl_core::view::text;
use minictl_core::volumes::operations;
use minipod_proto::data_kinds::{MoveSpec, Phase, RestoreSet, RestoreSpec, VolumeRestore, new_object};
use minipod_proto::v1::{Object, ObjectMeta, Time};
use minipod_proto::{Kind, Resource};

use super::RestoreRun;
use super::objects::FailureCounter;

/// The restore of a group of PVCs that were backed up at the same instant.
pub struct GroupRestore {
    pub namespace: String,
    pub spec: RestoreSpec,
    pub time: Time,
    /// Whether a copy has host paths. The VolumeRestore's message then says where their former content is.
    pub has_host_paths: bool,
    /// Whether one of the PVCs has data, on which pods may be running.
    pub replaces_data: bool,
}

/// The names of the backups that supply the data.
pub fn backups(fills: &[GroupRestore]) -> impl Iterator<Item = String> {
    fills.iter().map(|fill| fill.spec.backup.clone())
}

impl RestoreRun<'_> {
    /// Starts all restores, and waits for them. Returns whether all have succeeded.
    pub(super) async fn fill(&self, fills: &[GroupRestore], failures: &mut FailureCounter) -> bool {
        self.warn_of_other_images(fills).await;

        let mut started = Vec::new();
        for of_namespace in fills.chunk_by(|one, next| one.namespace == next.namespace) {
            let Some(set) = failures.count(self.set_for(of_namespace).await) else { continue };
            for fill in of_namespace {
                let running = self.start(&fill.namespace, &fill.spec, set.as_ref()).await;
                started.extend(failures.count(running).map(|meta| (fill, meta)));
            }
        }

        let mut succeeded = 0;
        for (GroupRestore { namespace, spec, time, has_host_paths, .. }, meta) in started {
            let ended = operations::follow(self.connection, Kind::VolumeRestore, &meta, self.limit).await;
            if ended.is_err()
                && self.promotes
                && let Some(claim) = self.with_newer_standby(&meta).await
            {
                succeeded += usize::from(failures.count(self.promote(namespace, claim).await).is_some());
                continue;
            }

            let Some(ended) = failures.count(ended) else { continue };
            let line = format!(
                "{} restored on node {} from backup {}, with every write before {time}",
                self.title_of(namespace, spec).await,
                operations::progress(&ended).to_node,
                spec.backup
            );
            print_progress!("{}", text::line(&line));
            if *has_host_paths {
                print_note!("{}", text::line(&operations::progress(&ended).message));
            }
            succeeded += 1;
        }

        succeeded == fills.len()
    }

    /// The data that a restore fills, as its user knows it.
    async fn title_of(&self, namespace: &str, spec: &RestoreSpec) -> String {
        let names = projects::read_names(self.connection, &[namespace]).await;
        let claims = spec.claims.iter().map(|claim| claim.name.as_str());

        names.group(namespace, claims.clone()).unwrap_or_else(|| {
            format!("PVC {}", Vec::from_iter(claims.map(|claim| format!("{namespace}/{claim}"))).join(", "))
        })
    }

    /// The PVC whose restore the API server rejected because its standby copy (a replica on another node) is newer.
    /// Only that node knows the copy's real age.
    async fn with_newer_standby(&self, restore: &ObjectMeta) -> Option<String> {
        let found = operations::find(self.connection, Kind::VolumeRestore, restore).await.ok()??;
        let status = operations::progress(&found);
        status.newer_standby.filter(|_| status.phase == Phase::Failed && found.meta().uid == restore.uid)
    }

    /// Deletes a PVC that received no data, unless its restore is still running. Returns whether it was deleted.
    pub(super) async fn delete_unfilled(&self, claim: &ObjectMeta) -> Result<bool, CliError> {
        let restore = operations::find(self.connection, Kind::VolumeRestore, claim).await?;
        if restore.is_some_and(|restore| !operations::progress(&restore).phase.is_finished()) {
            return Ok(false);
        }

        let found = operations::find(self.connection, Kind::PersistentVolumeClaim, claim).await?;
        let Some(empty) = found.as_ref().and_then(Object::as_claim) else { return Ok(false) };
        if !empty.data()?.awaits_restore {
            return Ok(false);
        }

        operations::delete(self.connection, Kind::PersistentVolumeClaim, empty.meta()).await?;
        Ok(true)
    }

    async fn promote(&self, namespace: &str, claim: String) -> Result<(), CliError> {
        let spec = MoveSpec { claim, promote: true, ..MoveSpec::default() };
        let started = operations::start_move(self.connection, namespace, &spec).await?;
        let ended = operations::follow(self.connection, Kind::VolumeMove, &started.metadata, self.limit).await?;
        print_progress!("PVC {namespace}/{}: {}", spec.claim, text::line(&operations::progress(&ended).message));
        Ok(())
    }

    /// The restores of a namespace form a set if its app may be running. Otherwise its pods wait for their data anyway.
    async fn set_for(&self, fills: &[GroupRestore]) -> Result<Option<RestoreSet>, CliError> {
        let Some(first) = fills.iter().find(|fill| fill.replaces_data) else { return Ok(None) };
        let specs = Vec::from_iter(fills.iter().map(|fill| &fill.spec));

        operations::restore_set(self.connection, &first.namespace, &specs).await
    }

    /// Starts a VolumeRestore, or finds the one that an earlier run has started.
    pub(super) async fn start(
        &self,
        namespace: &str,
        spec: &RestoreSpec,
        set: Option<&RestoreSet>,
    ) -> Result<ObjectMeta, CliError> {
        let mut meta = operations::named(namespace, spec.claims.first().map_or("", |claim| &claim.name));
        if let Some(set) = set {
            set.write_to(&mut meta);
        }

        let object = new_object(Kind::VolumeRestore, &meta, spec);
        let running = operations::start(self.connection, Kind::VolumeRestore, &object).await?;
        if VolumeRestore::read(&running).is_none_or(|running| running.spec != *spec) {
            return Err(CliError::failed(
                format!("volumerestore/{} is not finished, and has another backup or other options", meta.name),
                format!("wait for its end, or stop it: minictl delete volumerestore {} -n {namespace}", meta.name),
            ));
        }

        Ok(running.meta().clone())
    }
}
