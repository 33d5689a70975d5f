//! Tests the problem rules for backup plans, volume moves and restores, and for the daily maintenance (`care`) of
//! backup destinations: the node directories and S3 buckets that store backups.

use minipod_proto::data_kinds::{CARE, CareRecord};

use super::{claims::claim, *};

const DAY_S: i64 = 86_400;

/// A daily backup plan for the backup destination `a`, which is also the `default` one.
pub fn plan(kind: Kind, spec: &str, status: &str) -> Object {
    let namespace = if kind == Kind::BackupPlan { "shop" } else { "" };
    let defaults = [("schedule", "'0 3 * * *'"), ("destination", "default")];
    let defaults =
        defaults.iter().filter(|(key, _)| !spec.contains(key)).map(|(key, value)| format!("{key}: {value}, "));
    object(kind, namespace, &format!("spec: {{{}{spec}}}, status: {{{status}}}", String::from_iter(defaults)))
}

pub fn destination(spec: &str, maintenance: &CareRecord) -> Object {
    let mut destination = object(Kind::BackupDestination, "", &format!("spec: {{{spec}}}"));
    destination
        .meta_mut()
        .expect("metadata")
        .annotations
        .insert(CARE.into(), serde_json::json!(maintenance).to_string());
    destination
}

fn with_plan(spec: &str, status: &str) -> Fixture {
    Fixture::new([plan(Kind::BackupPlan, spec, status), destination("", &CareRecord::default())])
}

#[test]
fn a_plan_that_fails_or_is_overdue_has_one_problem() {
    for (spec, status, want) in [
        ("", "phase: Succeeded, dueAt: @1800", ""),
        ("", "dueAt: @5400", "BackupOverdue/BackupPlan/shop/a*is overdue*minictl describe backupplan/a -n shop"),
        ("", "phase: Failed, failures: 1, dueAt: @500, lastFailure: disk full", ""),
        ("", "phase: Copying, failures: 1, dueAt: @600, lastFailure: disk full", "BackupFailed*has failed: disk full"),
        ("", "phase: Failed, failures: 9, dueAt: @9000, message: disk full", "BackupFailed*disk full"),
        ("overdueSeconds: 1", "phase: Failed, failures: 1, dueAt: @2", "BackupFailed"),
        ("", "phase: Succeeded, failures: 1, dueAt: @-900, finishedAt: @1", ""),
        ("", "phase: Succeeded, failures: 3, dueAt: @-900, finishedAt: @1, lastFailure: a hook", "BackupFailed*a hook"),
        ("", "phase: Failed, failures: 1, finishedAt: @-99999", "BackupFailed"),
        ("schedule: ''", "phase: Failed, finishedAt: @1, message: no room", "BackupFailed*no room"),
        ("schedule: ''", "phase: Waiting, message: no place", "BackupOverdue*still waits: no place"),
        ("schedule: ''", "phase: Copying", ""),
    ] {
        with_plan(spec, status)
            .lists(want)
            .put(plan(Kind::BackupPlan, spec, "phase: Succeeded, dueAt: @-900"))
            .lists("");
    }
}

#[test]
fn a_backup_gets_a_grace_period_after_cluster_downtime() {
    let mut fixture = with_plan("", "dueAt: @900000");
    fixture.timers.steady_since_ms = fixture.timers.now_ms;
    assert_eq!(fixture.lists("").report().unconfirmed.iter().filter(|id| id.object.kind == "BackupPlan").count(), 1);
    fixture.pass(3_599).lists("").pass(1).lists("BackupOverdue");
}

#[test]
fn a_schedule_that_creates_no_backups_is_reported() {
    for (spec, status, want) in [
        ("destination: a, claims: [data]", "", ""),
        ("destination: b", "", "BackupBlocked*destination \"b\" does not exist"),
        ("destination: b", "phase: Failed, failures: 4, dueAt: @9000", "BackupBlocked"),
        ("claims: [data, gone]", "", "PVC \"gone\" does not exist"),
        ("schedule: '', destination: b", "phase: Succeeded", ""),
        ("suspend: true", "lastBackupAt: @90000", ""),
        ("suspend: true", "lastBackupAt: @180000", "BackupSuspended*=> minictl backup resume a -n shop"),
        ("suspend: true", "lastBackupAt: @-180000", "BackupSuspended"),
        ("", "awaitsClaims: true", "RestoreIncomplete*not back yet*restore latest --from default --cluster"),
        ("", "unknownClaims: [shop/new]", "RestoreIncomplete*--claim new -n shop"),
        ("", "unknownClaims: [shop/data]", ""),
        ("", "dueAt: @-700000", "BackupBlocked*too far in the future"),
        ("schedule: '0 3 * * 4'", "dueAt: @-600000", ""),
        ("schedule: '0 3 29 2 *'", "dueAt: '2028-02-29T03:00:00Z'", ""),
    ] {
        with_plan(spec, status).put(claim("", |_| {})).lists(want);
    }

    with_plan("", "").put(destination("namespaces: [bank]", &CareRecord::default())).lists("other namespaces");
    let mut never = plan(Kind::BackupPlan, "schedule: '0 3 30 2 *'", "observedGeneration: 1");
    never.meta_mut().expect("metadata").generation = 1;
    with_plan("", "").put(never).lists("has no next time");

    // A manifest may list the plan before its destination.
    Fixture::new([aged(plan(Kind::BackupPlan, "", ""), 0)]).lists("").pass(300).lists("BackupBlocked");
}

#[test]
fn failed_or_overdue_maintenance_is_reported() {
    let days_ago = |days: i64| CareRecord { cared_at: Some(ago(days * DAY_S)), ..CareRecord::default() };
    let failed = CareRecord { problem: "no disk".into(), ..days_ago(0) };
    let damaged = CareRecord { damage: [("shop".into(), "b is damaged".into())].into(), ..days_ago(0) };
    for (node, maintenance, want) in [
        ("a", days_ago(1), ""),
        ("a", CareRecord::default(), ""),
        ("a", days_ago(4), "BackupCareFailed*has not run since 2026-01-06"),
        ("a", days_ago(-9), "in the future"),
        ("a", failed.clone(), "has failed: no disk"),
        ("lost", failed.clone(), ""),
        ("a", damaged, "critical BackupDamaged/Backups/shop/a: b is damaged => minictl backup list --from a -n shop"),
    ] {
        let spec = format!("directory: {{node: {node}, path: /b}}");
        Fixture::new([destination(&spec, &maintenance)]).lists(want).put(destination(&spec, &days_ago(0))).lists("");
    }

    with_plan("", "phase: Failed, failures: 1, dueAt: @9000").put(destination("", &failed)).lists("BackupFailed");
}

#[test]
fn a_failed_or_long_pending_operation_is_reported() {
    use Kind::{VolumeMove, VolumeRestore};
    for (kind, fields, age_s, want) in [
        (VolumeMove, "spec: {claim: data}", 100, ""),
        (VolumeMove, "spec: {claim: data}", 600, "MoveStuck*the move of PVC data still waits"),
        (VolumeMove, "spec: {claim: data}", -9_000, ""),
        (VolumeMove, "status: {toNode: lost}", 900, ""),
        (VolumeMove, "spec: {promote: true}, status: {fromNode: lost}", 100, "critical PromotionStuck*waits: no API"),
        (VolumeMove, "status: {phase: Switching, doneBytes: 7}", 9_000, ""),
        (VolumeMove, "status: {phase: Failed, message: no room}", 9, "MoveFailed*has failed: no room"),
        (VolumeRestore, "status: {phase: Switching, message: a budget}", 900, "RestoreStuck*still waits: a budget"),
        (VolumeRestore, "status: {phase: Copying}", 900, ""),
        (VolumeRestore, "status: {phase: Failed, finishedAt: @-9000}", 900, "RestoreFailed"),
    ] {
        let mut fixture = Fixture::new([aged(object(kind, "shop", fields), age_s)]);
        fixture.lists(want).put(object(kind, "shop", "status: {phase: Succeeded}")).lists("");
    }

    let hanging = object(VolumeMove, "shop", "status: {phase: Switching, doneBytes: 7}");
    Fixture::new([hanging]).lists("").pass(600).lists("MoveStuck");
}

#[test]
fn a_later_success_for_the_same_claim_ends_a_failed_restore() {
    let restore = |name: &str, claim: &str, status: &str| {
        let mut restore = object(Kind::VolumeRestore, "shop", &format!("status: {{claims: [{claim}], {status}}}"));
        restore.meta_mut().expect("metadata").name = name.to_owned();
        restore
    };
    let mut fixture = Fixture::new([restore("failed", "db", "phase: Failed, finishedAt: @60")]);
    fixture.put(restore("earlier", "db", "phase: Succeeded, finishedAt: @90")).lists("RestoreFailed");
    fixture.put(restore("other", "web", "phase: Succeeded, finishedAt: @30")).lists("RestoreFailed");
    fixture.put(restore("later", "db", "phase: Succeeded, finishedAt: @30")).lists("");
}

#[test]
fn a_failed_move_ends_when_its_data_has_left_the_node() {
    let status = "status: {phase: Failed, fromNode: a, claims: [deleted, data]}";
    let failed = object(Kind::VolumeMove, "shop", &format!("spec: {{claim: deleted}}, {status}"));

    Fixture::new([failed.clone(), claim("a", |_| {})]).lists("MoveFailed").put(claim("b", |_| {})).lists("");
    Fixture::new([failed]).lists("");
}

#[test]
fn the_next_try_of_an_automatic_move_does_not_end_its_problem() {
    let drain = |phase: &str| {
        let mut change = aged(object(Kind::VolumeMove, "shop", &format!("status: {{phase: {phase}}}")), 0);
        change.meta_mut().expect("metadata").labels.insert(minipod_proto::data_kinds::CAUSE.into(), "drain".into());
        change
    };
    let mut fixture = Fixture::new([drain("Copying")]);
    fixture.lists("").put(drain("Failed")).lists("MoveFailed").put(drain("Copying")).lists("MoveFailed*tries again");
    fixture.put(drain("Succeeded")).lists("");
}
