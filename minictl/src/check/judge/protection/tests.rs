use minipod_proto::claim_data::{LastBackup, Policy, Role, Spare, Standby, StandbyPolicy};
use minipod_proto::data_kinds::{CARE, CareRecord};
use minipod_proto::v1::{MicroTime, PersistentVolumeClaim};
use minipod_proto::{Resource, manifest};

use super::*;

fn warnings(objects: Vec<Object>) -> String {
    let mut facts = Facts::default();
    facts.store.now_ms = 7_200_000;
    for object in objects {
        facts.objects.insert(object.kind_of().expect("a kind"), Ok(vec![object]));
    }
    let mut out = Judgement::default();
    judge(&facts, &mut out);
    assert!(out.findings.is_empty());
    out.warnings.join("\n")
}

fn object(kind: Kind, fields: &str) -> Object {
    let text = format!("{{apiVersion: minipod.dev/v1, kind: {kind}, metadata: {{name: a}}, {fields}}}");
    Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object")
}

#[test]
fn a_plan_that_fails_or_is_overdue_is_named() {
    for (status, want) in [
        ("phase: Succeeded, dueAt: '1970-01-01T01:30:00Z'", ""),
        ("dueAt: '1970-01-01T00:30:00Z'", "is overdue"),
        ("phase: Copying, failures: 1, lastFailure: disk full", "has failed: disk full"),
    ] {
        let found = warnings(vec![object(Kind::BackupPlan, &format!("spec: {{schedule: x}}, status: {{{status}}}"))]);
        assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{status}: {found}");
    }
}

#[test]
fn a_schedule_with_a_missing_destination_or_claim_is_named() {
    for (spec, want) in [
        ("schedule: x, destination: a, claims: [data]", ""),
        ("schedule: x, destination: default", ""),
        ("schedule: x, destination: b", "destination \"b\" does not exist"),
        ("schedule: x, destination: a, claims: [data, gone]", "claim \"gone\" does not exist"),
        ("destination: b", ""),
    ] {
        let plan = object(Kind::BackupPlan, &format!("spec: {{{spec}}}"));
        let mut claim = PersistentVolumeClaim::default();
        claim.meta_mut().name = "data".into();
        let found = warnings(vec![plan, claim.into(), object(Kind::BackupDestination, "spec: {}")]);
        assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{spec}: {found}");
    }
}

#[test]
fn a_claim_with_weak_copies_is_named() {
    for (node, age_ms, problem, want) in [
        ("a", Some(1_000), "", ""),
        ("nas", Some(1_000), "", "on the same node nas"),
        ("a", Some(20_000), "disk full", ""),
        ("a", Some(40_000), "disk full", "is 40s old: disk full"),
        ("a", None, "no second node", "is missing: no second node"),
        ("a", None, "", ""),
        ("a", Some(47_000), "", "is 47s old: the next copy is slow"),
        ("a", Some(-3_600_000), "", "in the future"),
    ] {
        let mut claim = PersistentVolumeClaim::default();
        claim.bind(node);
        claim.change_data(|data| {
            let standby = Some(StandbyPolicy { max_age_seconds: 10, ..StandbyPolicy::default() });
            data.policy = Some(Policy { standby, ..Policy::default() });
            let time = age_ms.map(|ms| MicroTime::from_unix_ms(7_200_000 - ms));
            data.standby = time.map(|time| Standby { time, ..Standby::default() });
            data.standby_problem = problem.into();
            data.backup = Some(LastBackup { destination: "a".into(), ..LastBackup::default() });
        });
        let destination = object(Kind::BackupDestination, "spec: {directory: {node: nas, path: /b}}");
        let found = warnings(vec![claim.into(), destination]);
        assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{want}: {found}");
    }
}

/// An empty `want` stands for no warning.
#[track_caller]
fn assert_warns(objects: Vec<Object>, want: &str) {
    let found = warnings(objects);
    assert!(found.contains(want) && found.is_empty() == want.is_empty(), "want {want:?}: {found}");
}

#[test]
fn a_claim_with_a_newer_copy_is_named() {
    for (role, epoch, want) in [
        (Role::SetAside, 3, "newer data on node b in /copy"),
        (Role::SetAside, 2, ""),
        (Role::SetAside, 0, ""),
        (Role::Unused, 3, ""),
    ] {
        let mut claim = PersistentVolumeClaim::default();
        claim.change_data(|data| {
            (data.epoch, data.undo_epochs) = (1, vec![2]);
            data.add_spare(Spare { node: "b".into(), epoch, role, path: "/copy".into(), ..Spare::default() });
        });
        assert_warns(vec![claim.into()], want);
    }
}

/// Puts an object into the namespace `shop`, and gives it an age.
fn in_shop(object: impl Into<Object>, age_seconds: i64) -> Object {
    let mut object = object.into();
    let meta = object.meta_mut().expect("metadata");
    (meta.namespace, meta.creation_timestamp) = ("shop".into(), Some(Time::from_unix(7_200 - age_seconds, 0)));
    object
}

#[test]
fn a_schedule_that_makes_no_backups_is_named() {
    for (spec, status, want) in [
        ("'@daily', suspend: true", "", "minictl backup resume a -n shop"),
        ("'@daily'", "awaitsClaims: true", "not back yet"),
        ("'@daily'", "unknownClaims: [shop/new]", "--claim new -n shop"),
        ("'0 3 * * *'", "dueAt: '1970-01-09T03:00:00Z'", "too far in the future"),
        ("'0 3 * * 4'", "dueAt: '1970-01-08T03:00:00Z'", ""),
        ("'0 3 29 2 *'", "dueAt: '1972-02-29T03:00:00Z'", ""),
        ("'@daily'", "lastBackupAt: '1971-01-01T00:00:00Z'", "in the future"),
    ] {
        let plan = object(Kind::BackupPlan, &format!("spec: {{schedule: {spec}}}, status: {{{status}}}"));
        assert_warns(vec![in_shop(plan, 3_600)], want);
    }
    let plan = in_shop(object(Kind::BackupPlan, "spec: {schedule: x, destination: a}"), 0);
    assert_warns(vec![plan, object(Kind::BackupDestination, "spec: {namespaces: [bank]}")], "other namespaces");
    let mut never = object(Kind::BackupPlan, "spec: {schedule: '0 3 30 2 *'}, status: {observedGeneration: 1}");
    never.meta_mut().expect("metadata").generation = 1;
    assert_warns(vec![never], "has no next time");
}

#[test]
fn a_claim_that_its_schedule_does_not_save_is_named() {
    let mut plain = PersistentVolumeClaim::default();
    plain.meta_mut().name = "data".into();
    let [mut foreign, mut awaiting, mut failing] = [(); 3].map(|()| plain.clone());
    foreign.spec.get_or_insert_default().volume_name = "nas".into();
    foreign.bar_from_directory();
    awaiting.change_data(|data| data.awaits_restore = true);
    failing.change_data(|data| data.backup_problem = "too deep".into());
    plain.meta_mut().annotations.insert(minipod_proto::claims::SELECTED_NODE.into(), "a".into());
    for (claim, age_seconds, exclude, want) in [
        (&foreign, 0, "", "ClusterBackupPlan a leaves out claim shop/data"),
        (&foreign, 0, "{path: /tmp}", "leaves out"),
        (&foreign, 0, "{namespace: shop}", ""),
        (&awaiting, 0, "", "--claim data -n shop --from b. To give it up: minictl delete pvc data -n shop"),
        (&failing, 0, "", "has a problem: too deep"),
        (&failing, 0, "{claim: data}", ""),
        (&plain, 4_000, "", "has no backup"),
        (&plain, 3_000, "", ""),
    ] {
        let spec = format!("spec: {{schedule: x, destination: b, exclude: [{exclude}]}}");
        let plan =
            object(Kind::ClusterBackupPlan, &format!("{spec}, status: {{lastBackupAt: '1970-01-01T01:00:00Z'}}"));
        assert_warns(vec![plan, in_shop(claim.clone(), age_seconds)], want);
    }
}

#[test]
fn a_care_with_a_bad_result_or_time_is_named() {
    let on_day = |day: i64| CareRecord { cared_at: Some(Time::from_unix(day * DAY_SECONDS, 0)), ..Default::default() };
    for (care, want) in [
        (on_day(-1), ""),
        (on_day(-4), "has not run for 4d"),
        (on_day(9), "in the future"),
        (CareRecord { problem: "no disk".into(), ..on_day(0) }, "has failed: no disk"),
        (CareRecord { damage: [("shop".into(), "b is damaged".into())].into(), ..on_day(0) }, "a: b is damaged"),
    ] {
        let mut destination = object(Kind::BackupDestination, "spec: {}");
        destination.meta_mut().expect("metadata").annotations.insert(CARE.into(), serde_json::json!(care).to_string());
        assert_warns(vec![destination], want);
    }
}

#[test]
fn an_operation_that_waits_long_is_named() {
    for (kind, fields, age_seconds, want) in [
        (Kind::VolumeMove, "spec: {}", 100, ""),
        (Kind::VolumeMove, "spec: {promote: true}", 100, "VolumeMove shop/a: it still waits after 100s: no API"),
        (Kind::VolumeRestore, "status: {phase: Switching, message: a budget}", 900, "after 15m: a budget"),
        (Kind::VolumeRestore, "status: {phase: Copying}", 900, ""),
        (Kind::VolumeMove, "status: {phase: Succeeded}", 900, ""),
        (Kind::BackupPlan, "status: {phase: Waiting, message: no place}", 900, "no place"),
    ] {
        assert_warns(vec![in_shop(object(kind, fields), age_seconds)], want);
    }
}
