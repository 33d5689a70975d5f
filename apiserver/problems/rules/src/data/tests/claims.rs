//! Tests the problem rules for PVCs (`claim`). A `DataRecord` holds the replication and backup state of a PVC, a
//! *standby copy* is its replica on a second node, and its *epoch* is the generation number of its data directory.

use minipod_proto::{
    claims::{LOST, SELECTED_NODE},
    data_kinds::CareRecord,
    v1::{FullFileSystem, MicroTime, PersistentVolumeClaim},
    volume_data::{DataRecord, LastBackup, Policy, Role, Spare, Standby, StandbyPolicy},
};

use super::{
    backups::{destination, plan},
    *,
};

/// The PVC `shop/data`, an hour old. It has its directory on `node`, unless that is empty.
pub fn claim(node: &str, change: impl FnOnce(&mut DataRecord)) -> Object {
    let mut claim = PersistentVolumeClaim::default();
    (claim.meta_mut().namespace, claim.meta_mut().name) = ("shop".into(), "data".into());
    claim.meta_mut().annotations.extend((!node.is_empty()).then(|| (SELECTED_NODE.to_owned(), node.to_owned())));
    claim.change_data(change).expect("a readable record");
    aged(claim.into(), 3_600)
}

pub fn lost(object: &Object) -> Object {
    let mut claim = object.as_claim().expect("a claim").clone();
    claim.status.get_or_insert_default().phase = LOST.to_owned();
    claim.into()
}

/// Sets a policy that allows a lag of at most 10 s, and adds a standby copy with this node and age.
fn give_standby(data: &mut DataRecord, copy: Option<(&str, i64)>) {
    let standby = Some(StandbyPolicy { max_age_seconds: 10, ..StandbyPolicy::default() });
    data.policy = Some(Policy { standby, ..Policy::default() });
    data.standby = copy.map(|(node, age_s)| Standby {
        node: node.to_owned(),
        time: MicroTime::from_unix_ms(ago(age_s).unix_ms()),
        ..Standby::default()
    });
}

pub fn with_standby(node: &str, copy: Option<(&str, i64)>, problem: &str) -> Object {
    claim(node, |data| {
        give_standby(data, copy);
        data.standby_problem = problem.to_owned();
    })
}

#[test]
fn the_copy_of_an_idle_volume_does_not_age() {
    let idle = claim("a", |data| {
        give_standby(data, Some(("b", 900)));
        data.standby_idle = true;
    });

    Fixture::new([idle]).lists("").pass(86_400).lists("");
}

#[test]
fn a_stale_or_missing_standby_copy_is_reported() {
    for (node, copy, problem, want) in [
        ("a", Some(("b", 1)), "", ""),
        ("a", Some(("b", 329)), "disk full", ""),
        ("a", Some(("b", 330)), "disk full", "ClaimCopyOld*is old, from 2026-01-09T23:54:30Z: disk full"),
        ("a", Some(("b", 900)), "", "the next copy is slow"),
        ("a", None, "no second node", "is missing: no second node"),
        ("", None, "", ""),
        ("lost", Some(("b", 900)), "no response", ""),
        ("a", Some(("lost", 900)), "no response", ""),
    ] {
        Fixture::new([with_standby(node, copy, problem)])
            .lists(want)
            .put(with_standby("a", Some(("b", 1)), ""))
            .lists("");
    }

    for (copy, want) in [(None, "is missing"), (Some(("b", -3_600)), "in the future")] {
        Fixture::new([with_standby("a", copy, "")]).lists("").pass(300).lists(want);
    }

    let mut fixture = Fixture::new([with_standby("a", Some(("lost", 900)), "no response")]);
    fixture.lists("").put(with_standby("a", Some(("b", 900)), "no response")).lists("").pass(180).lists("ClaimCopyOld");
    let moved = object(Kind::VolumeMove, "shop", "spec: {claim: data}, status: {phase: Succeeded, finishedAt: @10}");
    Fixture::new([with_standby("a", None, "busy"), moved]).lists("").pass(290).lists("is missing: busy");
}

#[test]
fn a_lost_claim_has_one_problem_with_its_restore_hint() {
    let saved = claim("gone", |data| {
        data.backup = Some(LastBackup { destination: "nas".into(), ..LastBackup::default() });
        data.backup_problem = "it is Lost".into();
    });
    for (healthy, want) in [
        (claim("gone", |_| {}), "critical ClaimLost/PersistentVolumeClaim/shop/data*node gone is gone"),
        (claim("", |_| {}), "its PersistentVolume is gone"),
        (saved, "minictl delete pvc data -n shop => minictl backup restore latest --from nas --claim data -n shop"),
        (with_standby("gone", Some(("b", 900)), ""), "=> minictl volume promote data -n shop"),
    ] {
        Fixture::new([lost(&healthy)]).lists(want).put(claim("a", |_| {})).lists("");
    }

    let automatic = claim("gone", |data| {
        give_standby(data, Some(("b", 20)));
        data.policy.iter_mut().flat_map(|policy| &mut policy.standby).for_each(|policy| policy.is_automatic = true);
    });
    Fixture::new([lost(&automatic)]).lists("").pass(600).lists("ClaimLost");
}

#[test]
fn a_claim_with_a_newer_copy_is_reported() {
    for (role, epoch, want) in [
        (Role::SetAside, 3, "RestoreIncomplete*newer data on node b in /copy*volume discard data -n shop"),
        (Role::SetAside, 2, ""),
        (Role::SetAside, 0, ""),
        (Role::Unused, 3, ""),
    ] {
        let claim = claim("a", |data| {
            (data.epoch, data.undo_epochs) = (1, vec![2]);
            data.add_spare(Spare { node: "b".into(), epoch, role, path: "/copy".into(), ..Spare::default() });
        });
        Fixture::new([claim]).lists(want);
    }
}

#[test]
fn data_that_a_restore_has_superseded_is_reported_when_its_node_is_back() {
    for (node, by_restore, want) in [
        ("b", true, "RestoreIncomplete*node b was away*in /copy*volume discard data -n shop"),
        ("b", false, ""),
        ("lost", true, ""),
    ] {
        let copy = Spare { node: node.into(), role: Role::SetAside, path: "/copy".into(), ..Spare::default() };
        let claim = claim("a", |data| {
            data.epoch = 1;
            data.add_spare(Spare { by_restore: Some(by_restore), ..copy });
        });
        Fixture::new([claim]).lists(want);
    }
}

#[test]
fn a_claim_that_its_schedule_does_not_back_up_is_reported() {
    let failing = |node| claim(node, |data| data.backup_problem = "too deep".into());
    let awaiting = claim("", |data| data.awaits_restore = true);
    for (claim, spec, status, want) in [
        (failing("a"), "", "", "ClaimNotBackedUp*has a problem: too deep"),
        (failing("a"), "exclude: [{path: /tmp}]", "", "too deep"),
        (failing("a"), "exclude: [{claim: data}]", "", ""),
        (failing("a"), "", "phase: Copying", ""),
        (failing("a"), "", "phase: Failed, dueAt: @9000", "BackupFailed"),
        (failing("lost"), "", "", ""),
        (claim("a", |_| {}), "", "lastBackupAt: @3000", "has no backup, although ClusterBackupPlan a has run"),
        (claim("a", |_| {}), "", "lastBackupAt: @4000", ""),
        (claim("a", |_| {}), "", "lastBackupAt: @-9000", ""),
        (claim("", |_| {}), "", "lastBackupAt: @3000", ""),
        (awaiting.clone(), "", "", "RestoreIncomplete*delete pvc data -n shop*--from default --claim data -n shop"),
        (awaiting.clone(), "", "awaitsClaims: true", "RestoreIncomplete/ClusterBackupPlan"),
        (aged(awaiting, 500), "", "", ""),
    ] {
        let plan = plan(Kind::ClusterBackupPlan, spec, status);
        Fixture::new([claim, plan, destination("", &CareRecord::default())]).lists(want);
    }
}

#[test]
fn a_full_claim_or_disk_is_one_problem() {
    let full = |name: &str, claim: &str, below_percent: i32, age_s: i64| {
        let claim = claim.to_owned();
        let path = "/data".to_owned();
        let since = Some(ago(age_s));
        let file_systems = vec![FullFileSystem { claim, path, below_percent, since, lacks_inodes: false }];
        node(name, NodeWarnings { file_systems, ..NodeWarnings::default() })
    };

    for (nodes, want) in [
        (vec![full("a", "shop/data", 10, 299)], ""),
        (vec![full("a", "shop/data", 10, 300)], "warning ClaimNearlyFull*free space has fallen below 10 %"),
        (vec![full("a", "shop/data", 10, 900), full("b", "shop/data", 1, 900)], "critical*the PVC is full"),
        (vec![full("lost", "shop/data", 1, 900)], ""),
        (vec![full("a", "shop/deleted", 1, 900)], ""),
        (vec![full("a", "", 15, 900)], "NodeDiskLow/Node//a: the disk with /data is nearly full"),
        (vec![full("a", "", 15, 10)], ""),
        (vec![full("lost", "", 15, 900)], ""),
    ] {
        let mut fixture = Fixture::new(nodes.into_iter().chain([claim("a", |_| {})]));
        fixture.lists(want).put(node("a", NodeWarnings::default())).put(node("b", NodeWarnings::default())).lists("");
    }

    Fixture::new([full("a", "shop/data", 10, -9_000), claim("a", |_| {})]).lists("").pass(300).lists("ClaimNearlyFull");
}
