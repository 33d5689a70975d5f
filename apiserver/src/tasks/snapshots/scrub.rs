//! The scrub target for the saved snapshots. A damaged one is deleted once a new one has taken its place.

use minipod_identity::rbac::shell_quote;
use minipod_scrub::{Area, Pass, ScrubError, ScrubTarget};
use minipod_store::replica::run::with_causes;
use tokio::runtime::Handle;

use super::{Progress, SnapshotDir, SnapshotError, Snapshotter, damage::Damage, policy};

impl ScrubTarget for Snapshotter {
    fn area(&self) -> Area {
        Area::Snapshots
    }

    fn scrub(&self, pass: &Pass) -> Result<(), ScrubError> {
        let dir = SnapshotDir(self.schedule.dir.clone());
        let mut suspects = Vec::new();
        for name in dir.names_to_check()? {
            if dir.find_damage(&name, pass)?.is_some() {
                suspects.push(name);
            }
        }
        if suspects.is_empty() {
            return Ok(());
        }

        // A snapshot that is just being saved or deleted looks damaged, so the check is repeated under the lock.
        let mut progress = self.progress.blocking_lock();
        let mut damaged = Vec::new();
        for name in suspects {
            damaged.extend(dir.find_damage(&name, &Pass::unlimited())?.map(|damage| (name, damage)));
        }

        Ok(Handle::current().block_on(self.repair(&mut progress, damaged, pass))?)
    }
}

impl Snapshotter {
    async fn repair(
        &self,
        progress: &mut Progress,
        damaged: Vec<(String, Damage)>,
        pass: &Pass,
    ) -> Result<(), SnapshotError> {
        let position = self.position().await?;
        let keys = self.key_manager.slot.keys.borrow().clone();

        let mut replaceable = Vec::new();
        for (name, damage) in damaged {
            let is_replaceable = damage
                .metadata
                .as_ref()
                .is_none_or(|old| policy::is_replaceable(old, &position.cluster, |id| keys.get(id).is_some()));

            if damage.is_metadata {
                let position = position.clone();
                let rebuilt = name.clone();
                let result = self.in_dir(move |dir| dir.rebuild_metadata(&rebuilt, &position)).await;
                self.record(pass, &name, &damage, "its snapshot", &result);
            } else if is_replaceable {
                replaceable.push((name, damage));
            } else {
                self.record(pass, &name, &damage, "", &Err(SnapshotError::Irreplaceable));
            }
        }
        if replaceable.is_empty() {
            return Ok(());
        }

        let names = replaceable.iter().map(|(name, _)| name.clone()).collect();
        let result = self.replace(progress, names).await;
        for (name, damage) in &replaceable {
            self.record(pass, name, damage, "the datastore, as a new snapshot", &result);
        }

        Ok(())
    }

    fn record(&self, pass: &Pass, name: &str, damage: &Damage, source: &str, repair: &Result<(), SnapshotError>) {
        let Err(error) = repair else { return pass.repaired(&damage.path, &damage.description, source) };

        let files = self.schedule.dir.join(name);
        let remedy = format!(
            "the snapshot is not replaced ({}). If you do not need it, delete it with `rm -f {}*`",
            with_causes(error),
            shell_quote(&files.to_string_lossy())
        );
        pass.unrepaired(&damage.path, &damage.description, remedy);
    }
}
