//! Injects faults at each step of a volume backup. Each step gets its own backup destination, because backups to one
//! destination run sequentially.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use minipod_client::DeleteOptions;
use minipod_proto::Kind;
use minipod_proto::data_kinds::{
    BackupPlan, Phase, PlanSpec, PlanStatus, RestoreSpec, RestoredClaim, VolumeRestore, new_object,
};
use minipod_proto::v1::{BackupName, BackupSummary, Object};
use minipod_tests::cluster::text;
use minipod_tests::wait;

use super::disk::SmallDisk;
use super::operations::{create, end_of, named};
use super::steps::{self, Breakpoints};
use super::victims::{self, Route, Victim};
use super::writers::{Claim, Class, Writers};
use crate::run::Run;

pub async fn disrupt_each_step(run: &mut Run) {
    let victims = victims::choose(run, [&Victim::OF_SENDER[..], &Victim::OTHERS].concat(), 1);
    rounds(run, &victims).await;
}

/// Each backup covers an ordinary PVC and one with a standby copy (a replica on a second node). The receiving node
/// hosts the destination directories.
pub(super) async fn rounds(run: &mut Run, victims: &[Victim]) {
    let route = Route { receiver_dir: backups_dir(run), ..Route::from_node(run, 0) };
    std::fs::create_dir(&route.receiver_dir).expect("created");
    SmallDisk::mount(&route.receiver_dir);
    for step in steps::OF_BACKUP {
        let dir = route.receiver_dir.join(step);
        std::fs::create_dir(&dir).expect("created");
        run.minictl(&["backup", "destination", step, &format!("--directory={}:{}", route.receiver, dir.display())])
            .await;
    }
    let claims = Claim::for_each(&steps::OF_BACKUP, &[Class::Plain, Class::Standby]);
    let writers = Writers::start(run, claims, &route.sender).await;
    let mut completed = Vec::new();
    for &victim in victims {
        let mut stops = Breakpoints::default();
        let plans = steps::OF_BACKUP.map(|step| Plan { name: format!("{step}-{}", run.next_number()), step });
        for plan in &plans {
            stops.add(run, plan.step, &plan.name);
            plan.begin(run, &writers).await;
        }

        stops.until_reached(run).await;
        // A prune that did not wait would delete the snapshots that have no manifest yet.
        let saved = BackupName { destination: "saved".into(), namespace: "default".into(), name: String::new() };
        let pruned = tokio::time::timeout(Duration::from_secs(2), run.client().prune_backups(&saved)).await;
        assert!(!matches!(pruned, Ok(Ok(_))), "L: a prune has run beside a backup: {pruned:?}");

        let first_fails = async |run: &Run| assert_eq!(plans[0].end(run).await.phase, Phase::Failed);
        route.inject(run, victim, stops, first_fails).await;
        for plan in plans {
            completed.push(plan.complete(run, &writers).await);
        }

        // No pod stays frozen.
        writers.until_all_write(run, &route.sender).await;
    }

    let mut first = None;
    for step in steps::OF_BACKUP {
        let repository = BackupName { destination: step.to_owned(), namespace: "default".into(), name: String::new() };
        let listed = wait::until("the list of backups", || run.client().list_backups(&repository)).await;
        let password = run.minictl(&["backup", "password", "--from", step]).await;
        for backup in listed {
            check_with_restic(run, &writers, step, password.trim(), &backup);
            if backup.is_complete() {
                completed.retain(|name| *name != backup.name);
                first = first.or(Some((step, backup)));
            }
        }
    }
    assert!(completed.is_empty(), "L: the backups {completed:?} have succeeded, and are not listed as complete");
    let (step, backup) = first.expect("a backup");
    restore(run, &writers, step, &backup).await;
    writers.until_all_write(run, &route.sender).await;
    writers.remove(run).await;
}

fn backups_dir(run: &Run) -> PathBuf {
    run.slot().data().join("backups")
}

fn claims_of<'a>(writers: &'a Writers, step: &'a str) -> impl Iterator<Item = &'a Claim> {
    writers.claims.iter().filter(move |claim| claim.step == step)
}

/// A BackupPlan that runs once.
struct Plan {
    name: String,
    step: &'static str,
}

impl Plan {
    async fn begin(&self, run: &Run, writers: &Writers) {
        let claims = claims_of(writers, self.step).map(|claim| claim.name.clone()).collect();
        let spec = PlanSpec { destination: self.step.to_owned(), claims, ..PlanSpec::default() };
        create(run, new_object(Kind::BackupPlan, &named(&self.name), &spec)).await;
    }

    async fn end(&self, run: &Run) -> PlanStatus {
        let status = |object: &Object| BackupPlan::read(object).map(|it| (it.status.phase, it.status));
        end_of(run, Kind::BackupPlan, &self.name, status).await
    }

    /// Waits for the plan to finish, then deletes it, because `minictl check` would report a failed plan.
    async fn remove(&self, run: &Run) -> PlanStatus {
        let end = self.end(run).await;
        let options = DeleteOptions::default();
        let deleted = run.client().delete_object(Kind::BackupPlan, "default", &self.name, &options).await;
        deleted.unwrap_or_else(|error| panic!("delete the plan {}: {error}", self.name));
        end
    }

    /// Returns the name of the plan's backup. A plan may give up during a fault, but then the next one must succeed.
    async fn complete(self, run: &Run, writers: &Writers) -> String {
        let mut end = self.remove(run).await;
        if end.phase == Phase::Failed {
            run.journal.note(format_args!("the plan {} has failed: {}", self.name, end.message));
            let next = Plan { name: format!("{}-again", self.name), ..self };
            next.begin(run, writers).await;
            end = next.remove(run).await;
        }
        assert_eq!(end.phase, Phase::Succeeded, "C: a backup after the healing: {}", end.message);
        end.last_backup
    }
}

/// Invariant L of `docs/development/chaos.md`: restic restores each volume of a listed backup from the directory alone,
/// with every write up to the listed time.
fn check_with_restic(run: &Run, writers: &Writers, step: &str, password: &str, backup: &BackupSummary) {
    for claim in claims_of(writers, step).filter(|claim| !backup.missing.contains(&claim.name)) {
        let what = format!("L: the claim {} in the backup {}", claim.name, backup.name);
        let saved = backup.claims.iter().find(|saved| saved.name == claim.name);
        let saved = saved.unwrap_or_else(|| panic!("{what} is missing"));
        let target = tempfile::tempdir().expect("a directory");
        let mut restic = Command::new("restic");
        restic.env("RESTIC_REPOSITORY", backups_dir(run).join(step).join("namespaces/default"));
        restic.env("RESTIC_PASSWORD", password).args(["restore", "--no-cache", "--no-lock", &saved.snapshot]);

        let done = restic.arg("--target").arg(target.path()).output().expect("restic starts: run `cargo xtask setup`");
        assert!(done.status.success(), "{what} does not restore: {}", text(&done.stderr));
        let write = writers.history(claim, |history| history.last_write_before(saved.time_ms).cloned());
        let write = write.unwrap_or_else(|| panic!("{what} is from before the first write"));
        let is_complete =
            writers.ballast().is_complete_copy_up_to(&target.path().join("claims").join(&claim.name), &write);
        assert!(is_complete, "{what} is partial, or lacks {write:?}");
    }

    run.journal.note(format_args!("restic has restored {}", backup.name));
}

/// Restores a backup over the volumes. Their pods verify the contents.
async fn restore(run: &Run, writers: &Writers, step: &str, backup: &BackupSummary) {
    for claim in claims_of(writers, step) {
        let name = &claim.name;
        let time_ms = backup.claims.iter().find(|saved| saved.name == *name).map(|saved| saved.time_ms);
        writers.history(claim, |history| history.announced_ms = time_ms);
        let spec = RestoreSpec {
            destination: step.to_owned(),
            backup: backup.name.clone(),
            claims: vec![RestoredClaim { name: name.clone(), from: String::new() }],
            overwrite: true,
            ..RestoreSpec::default()
        };
        create(run, new_object(Kind::VolumeRestore, &named(name), &spec)).await;

        let status = |object: &Object| VolumeRestore::read(object).map(|it| (it.status.phase, it.status));
        let end = end_of(run, Kind::VolumeRestore, name, status).await;
        assert_eq!(end.phase, Phase::Succeeded, "L: the restore of {name}: {}", end.message);
    }
}
