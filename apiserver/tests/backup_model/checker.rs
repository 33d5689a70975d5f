//! Checks the three backup invariants after each step of the simulation, from a user's point of view.

use std::{collections::BTreeMap, fs, sync::Arc};

use minipod_apiserver_volumes::{backup::logic::Destination, decide::content::claims_of};
use minipod_proto::{
    Resource,
    data_kinds::{OBJECTS_FILE, Phase, newest_good_copy},
    v1::{BackupSummary, PersistentVolumeClaim as Claim},
};

use super::{
    nodes::{files_of, scratch},
    world::{DAY, NAMESPACES, World},
};

pub const RESTORES: &str = "a backup that is shown as good does not restore";
pub const LAST_STAYS: &str = "a claim's last good backup is gone";
pub const GAP_IS_REPORTED: &str = "a claim is without protection, and nothing says so";
/// The daily schedule may be late by this much without a warning. A clock that is set back costs up to a day.
const QUIET_SECONDS: i64 = 3 * DAY;

#[derive(Default)]
pub struct InvariantChecker {
    /// For each PVC, the true time (ignoring clock errors) of its newest good backup.
    newest: BTreeMap<String, i64>,
    /// For each PVC, the last time at which a user had a reason not to expect a fresh backup.
    excused_at: BTreeMap<String, i64>,
    /// Repositories with corruption that verification may not have found yet, each with the deadline for finding it.
    pub corrupt_until: BTreeMap<String, i64>,
}

impl InvariantChecker {
    /// Exempts the PVCs with this key prefix, because a user or a bad disk destroyed their backups.
    pub fn exempt(&mut self, prefix: &str) {
        self.newest.retain(|key, _| !key.starts_with(prefix));
        self.excused_at.retain(|key, _| !key.starts_with(prefix));
    }

    pub async fn check(&mut self, world: &World) -> Result<(), String> {
        let now = world.state().seconds;
        let wholes = world.listed("").await;
        self.restore_all(world, "", &wholes)?;
        for namespace in NAMESPACES {
            let listed = world.listed(namespace).await;
            self.restore_all(world, namespace, &listed)?;
            for whole in wholes.iter().filter(|whole| whole.is_complete()) {
                if !listed.iter().any(|part| part.name == whole.name && part.is_complete()) {
                    return Err(format!("{RESTORES}: {} lacks its part in {namespace}", whole.name));
                }
            }

            if self.corrupt_until.contains_key(namespace) {
                self.newest.retain(|key, _| !key.starts_with(namespace));
            }
            for claim in claims_of(world, namespace) {
                self.check_claim(world, &claim, &listed)?;
            }
        }

        self.corrupt_until.retain(|_, until| *until > now);
        self.newest.retain(|key, _| world.claim(key).is_some());
        self.excused_at.retain(|key, _| world.claim(key).is_some());
        Ok(())
    }

    fn restore_all(&self, world: &World, namespace: &str, listed: &[BackupSummary]) -> Result<(), String> {
        let now = world.state().seconds;
        let is_excused = self.corrupt_until.get(namespace).is_some_and(|until| *until > now);
        for backup in listed {
            if let Some(error) = restore(world, namespace, backup).err().filter(|_| !is_excused) {
                return Err(format!("{RESTORES}: {} in {namespace:?}: {error}", backup.name));
            }
        }
        Ok(())
    }

    fn check_claim(&mut self, world: &World, claim: &Claim, listed: &[BackupSummary]) -> Result<(), String> {
        let key = claim.key();
        let now = world.state().seconds;
        let saved_at = newest_good_copy(listed, claim.name()).map(|(_, copy)| world.state().saved[&copy.snapshot].1);
        if saved_at < self.newest.get(&key).copied() {
            return Err(format!("{LAST_STAYS}: {key}"));
        }

        self.newest.extend(saved_at.map(|time| (key.clone(), time)));
        let plan = world.plan("");
        let is_reported = plan.status.phase == Phase::Failed
            || plan.status.awaits_claims
            || plan.is_overdue(world.now())
            || claim.is_lost()
            || !claim.data().expect("a readable record").backup_problem.is_empty();

        let excused_at = self.excused_at.entry(key.clone()).or_insert(now);
        if is_reported {
            *excused_at = now;
        }
        if now - saved_at.unwrap_or(0).max(*excused_at) > QUIET_SECONDS {
            return Err(format!("{GAP_IS_REPORTED}: {key}, {:?}", plan.status));
        }

        Ok(())
    }
}

/// Restores everything in a backup that is not reported as damaged. Wrong content is always a failure.
pub fn restore(world: &World, namespace: &str, backup: &BackupSummary) -> Result<(), minipod_backup::Error> {
    let repository = world.repository(namespace);
    if backup.damage.is_empty() {
        let mut objects = Vec::new();
        repository.read_file(&backup.name, OBJECTS_FILE, &mut objects)?;
        assert_eq!(objects, backup.name.as_bytes());
    }

    for copy in backup.claims.iter().filter(|copy| copy.damage.is_empty()) {
        let into = scratch();
        repository.restore_tree(&copy.snapshot, &copy.name, into.path(), Arc::default())?;
        let (key, seconds) = world.state().saved[&copy.snapshot].clone();
        assert_eq!(key, format!("{namespace}/{}", copy.name));
        assert!(into.path().join("empty").is_dir());
        for (name, content) in files_of(&key, seconds) {
            assert_eq!(fs::read_to_string(into.path().join(name)).unwrap(), content);
        }
    }

    Ok(())
}
