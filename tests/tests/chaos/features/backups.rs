//! Backups in the all-features chaos test, whose apps run in the namespace `shop`. A hook in each app writes the
//! BackupPlan's name to its volume as a *note*. Checks invariant L of `docs/development/chaos.md`: each complete backup
//! restores.

use minipod_proto::Kind;
use minipod_proto::data_kinds::{BackupPlan, Phase, PlanStatus};
use minipod_proto::v1::{BackupName, BackupSummary};
use minipod_tests::wait;
use serde_json::json;

use super::apps::{NAMESPACE, STANDBY_CLAIM, WITH_DATA};
use super::shop::{Shop, until_asleep};
use super::user::User;
use super::visitors::{Note, now_ms};
use crate::journal::lock;
use crate::run::Run;

const DESTINATION: &str = "nas";

pub async fn add_destination(run: &mut Run, user: &User) {
    let node = run.any_node();
    let dir = run.slot().data().join("backups");
    std::fs::create_dir(&dir).expect("created");
    user.run(&format!("backup destination {DESTINATION} --directory={node}:{}", dir.display())).await;
    run.journal.note(format_args!("backups go to {node}"));
}

/// A BackupPlan that runs once.
pub struct Plan {
    name: String,
}

impl Plan {
    pub async fn begin(run: &Run, user: &User, name: String) -> Plan {
        let script = format!("for claim in /data/*; do echo BackupPlan/{name} >>$claim/notes; done");
        let hooks = WITH_DATA
            .map(|app| json!({"selector": {"matchLabels": {"app": app.name}}, "command": ["sh", "-c", script]}));
        let spec = json!({"destination": DESTINATION, "hooks": hooks});
        let plan =
            json!({"apiVersion": "minipod.dev/v1", "kind": "BackupPlan", "metadata": {"name": name}, "spec": spec});
        user.apply(&plan.to_string()).await;
        run.journal.note(format_args!("the plan {name} begins"));
        Plan { name }
    }

    /// Returns the complete backups of this round, the newest first. A plan may give up during a fault, but then the
    /// next one must succeed.
    pub async fn finish(self, run: &Run, user: &User) -> Vec<BackupSummary> {
        let mut end = self.remove(run, user).await;
        let again = format!("{}-again", self.name);
        if end.phase == Phase::Failed {
            end = Plan::begin(run, user, again.clone()).await.remove(run, user).await;
        }

        assert_eq!(end.phase, Phase::Succeeded, "C: a backup after the healing: {}", end.message);
        let repository =
            BackupName { destination: DESTINATION.into(), namespace: NAMESPACE.into(), name: String::new() };
        let mut listed = wait::until("the list of backups", || run.client().list_backups(&repository)).await;
        listed.retain(|it| it.is_complete() && (it.plan.ends_with(&self.name) || it.plan.ends_with(&again)));
        assert!(listed.iter().any(|it| it.name == end.last_backup), "L: {} is not listed as complete", end.last_backup);

        listed.sort_by_key(|backup| -backup.time_ms);
        listed
    }

    /// Waits for the plan to finish, and deletes it.
    async fn remove(&self, run: &Run, user: &User) -> PlanStatus {
        let name = &self.name;
        let end = wait::until(&format!("C: the end of the plan {name}"), || async {
            let object =
                run.client().get_object(Kind::BackupPlan, NAMESPACE, name).await.map_err(|it| it.to_string())?;
            let status = BackupPlan::read(&object).expect("a plan").status;
            if status.phase.is_finished() { Ok(status) } else { Err(format!("{status:?}")) }
        })
        .await;
        run.journal.note(format_args!("the plan {name} has {:?}: {} {:?}", end.phase, end.message, end.warnings));
        user.run(&format!("delete backupplan {name} --ignore-not-found")).await;
        end
    }
}

/// Overwrites all volumes with a backup that was complete at `complete_ms`. The apps must then have the hook's note,
/// each note from before the backup, and none from after it.
pub async fn restore(run: &mut Run, shop: &Shop, backup: &BackupSummary, complete_ms: i64, has_failed_over: bool) {
    let name = &backup.name;
    let claims = WITH_DATA.map(|app| format!("--claim {}", app.claims[0])).join(" ");
    let restored = shop.user.once(&format!("backup restore {name} --overwrite {claims}")).await;
    restored.unwrap_or_else(|error| panic!("L: {error}"));
    let after_the_backup = complete_ms..now_ms();

    // A pod becomes ready shortly before the nodes' reverse proxies learn of it.
    until_asleep(run).await;
    for answer in shop.visit_once(run).await {
        let is_saved =
            |note: &Note| backup.claims.iter().any(|it| it.name == note.claim && note.answered_ms < it.time_ms);
        let lost: Vec<Note> = shop.visitors.take_lost(&answer).into_iter().filter(is_saved).collect();
        assert!(lost.is_empty(), "L: the backup {backup:?} lacks {lost:?}");
        for (claim, notes) in &answer.notes {
            let may_lack_it = has_failed_over && claim == STANDBY_CLAIM;
            assert!(may_lack_it || notes.contains(&backup.plan), "L: {claim} in {name} lacks the note of its hook");
        }
    }

    let newer = lock(&shop.visitors.notes).iter().find(|note| after_the_backup.contains(&note.sent_ms)).cloned();
    assert!(newer.is_none(), "L: {newer:?} has outlived the restore of {name}");
    run.journal.note(format_args!("the backup {name} is restored"));
}
