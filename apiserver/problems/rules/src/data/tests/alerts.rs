//! Tests that each problem kind about data and the datastore reaches an alert receiver. In identifiers, `login` is a
//! node's client certificate, `care` is backup maintenance, and `standby` is a PVC's replica on a second node.

use minipod_cluster_images::{AVAILABLE, REDUNDANT};
use minipod_proto::{
    data_kinds::CareRecord,
    v1::{ClockOffset, FullFileSystem},
};

use super::{
    backups::{destination, plan},
    claims::{claim, lost, with_standby},
    cluster::{failure, image, server, unfinished_for},
    damage::{damaged, failing_for},
    *,
};
use crate::{
    ProblemKind::{self, *},
    data::{AccessChange, ApiServerFacts, StoreFacts, StoreMemberFacts},
    tests::alerts::notified_kinds,
};

/// A cluster that has had a problem of this kind for a while.
fn broken(kind: ProblemKind) -> Option<Fixture> {
    let of_store =
        |store| Fixture::with_facts(DataFacts { store, servers: vec![server("own")], ..DataFacts::default() });
    let of_server = |server| Fixture::with_facts(DataFacts { servers: vec![server], ..DataFacts::default() });
    let of_node = |warnings| Fixture::new([node("a", warnings), claim("a", |_| {})]);
    let of_plan = |spec, status, claim| {
        Fixture::new([plan(Kind::BackupPlan, spec, status), destination("", &Default::default()), claim])
    };

    let with_maintenance =
        |maintenance| Fixture::new([destination("", &CareRecord { cared_at: Some(ago(0)), ..maintenance })]);
    let of_operation = |kind, fields| Fixture::new([object(kind, "shop", fields)]);
    let member = |absence| StoreMemberFacts { name: "b".into(), address: None, is_voter: true, absence };
    let saved = claim("a", |_| {});
    Some(match kind {
        StoreDown => of_store(StoreFacts { unreachable: failure(900), ..StoreFacts::default() }),
        StoreMemberDown => {
            of_store(StoreFacts { members: [None, None, failure(900)].map(member).into(), ..StoreFacts::default() })
        }
        StoreNearlyFull => of_store(StoreFacts { fullness: failure(900), ..StoreFacts::default() }),
        SnapshotFailed => of_server(ApiServerFacts { snapshot_failure: failure(900), ..server("own") }),
        DiskDamaged => of_server(ApiServerFacts { scrub: Some(damaged(false, 1)), ..server("own") }),
        ScrubFailed => of_node(NodeWarnings { scrub: Some(failing_for(3_600)), ..NodeWarnings::default() }),
        CertificateNotIssued => of_server(ApiServerFacts { renewal_failure: failure(900), ..server("own") }),
        CertificateExpiring => of_node(NodeWarnings { login_end: Some(ago(0)), ..NodeWarnings::default() }),
        ClockOff => {
            let clock = Some(ClockOffset { ahead_seconds: 600, server: "own".into(), since: Some(ago(900)) });
            of_node(NodeWarnings { clock, ..NodeWarnings::default() })
        }
        UpgradeUnfinished => unfinished_for(300_000),
        AccessWillChange => {
            let mut fixture = unfinished_for(900);
            let description = "port 80/tcp will close".to_owned();
            let change = AccessChange { subject: "a".into(), description, command: "ufw allow 80/tcp".into() };
            fixture.facts.access_changes.insert(change);
            fixture
        }
        ClosedAfterRestore => Fixture::with_facts(DataFacts { closed_since: Some(ago(900)), ..DataFacts::default() }),
        NetworkUnencrypted => {
            Fixture::with_facts(DataFacts { unencrypted_since: Some(ago(900)), ..DataFacts::default() })
        }
        BackupFailed => of_plan("", "phase: Failed, failures: 9, dueAt: @9000", saved),
        BackupOverdue => of_plan("", "dueAt: @9000", saved),
        BackupBlocked => of_plan("destination: b", "", saved),
        BackupSuspended => of_plan("suspend: true", "lastBackupAt: @900000", saved),
        ClaimNotBackedUp => of_plan("", "", claim("a", |data| data.backup_problem = "too deep".into())),
        AppNotRecoverable => super::recovery::backups_beside_data(),
        BackupDamaged => with_maintenance(CareRecord {
            damage: [("shop".into(), "b is damaged".into())].into(),
            ..Default::default()
        }),
        BackupCareFailed => with_maintenance(CareRecord { problem: "no disk".into(), ..Default::default() }),
        ClaimLost => Fixture::new([lost(&saved)]),
        ClaimStartedEmpty => Fixture::new([claim("a", |data| data.orphans = [("b".into(), "/old".into())].into())]),
        ClaimShrank => Fixture::new([claim("a", |data| data.shrinkage = "claim shop/data has shrunk".into())]),
        ClaimNearlyFull => {
            let full = FullFileSystem {
                claim: "shop/data".into(),
                below_percent: 10,
                since: Some(ago(900)),
                ..Default::default()
            };
            of_node(NodeWarnings { file_systems: vec![full], ..NodeWarnings::default() })
        }
        ClaimCopyOld => Fixture::new([with_standby("a", Some(("b", 900)), "disk full")]),
        MoveFailed => of_operation(Kind::VolumeMove, "status: {phase: Failed, message: no room}"),
        MoveStuck => of_operation(Kind::VolumeMove, "spec: {claim: data}"),
        PromotionStuck => of_operation(Kind::VolumeMove, "spec: {claim: data, promote: true}"),
        RestoreFailed => of_operation(Kind::VolumeRestore, "status: {phase: Failed, message: no room}"),
        RestoreStuck => of_operation(Kind::VolumeRestore, "status: {phase: Switching, message: a budget}"),
        RestoreIncomplete => Fixture::new([claim("", |data| data.awaits_restore = true)]),
        ImageLost => Fixture::new([image("", AVAILABLE, 900).to_object()]),
        ImageLacksCopies => Fixture::new([image("a", REDUNDANT, 900).to_object()]),
        RecordUnreadable => Fixture::new([super::records::unreadable(saved)]),
        _ => return None,
    })
}

/// The other tests in this directory cover the usual fix for each state.
#[test]
fn a_receiver_is_alerted_to_each_kind_of_data_and_store_problem() {
    for &kind in ProblemKind::ALL.iter().filter(|kind| **kind > JobFailed) {
        let mut fixture = broken(kind).unwrap_or_else(|| panic!("{kind:?} needs a scene"));
        let mut lists = vec![(fixture.timers.now_ms, fixture.report())];
        let healthy = Fixture::new([]);
        (fixture.objects, fixture.facts) = (healthy.objects, healthy.facts);
        for _ in 0..2 {
            lists.push((fixture.pass(600).timers.now_ms, fixture.report()));
        }
        assert_eq!(notified_kinds(&lists), [kind].into());
    }
}
