//! Tests of resizing a PVC that has a standby copy (a replica on a second node), and of that copy's age.

use minipod_apiserver_volumes::decide::{
    disk::{ResizeFailure, is_standby_old, record_size},
    idle::{snapshots_of_one_instant, with_latest_time},
};
use minipod_proto::{
    manifest,
    v1::{MicroTime, PersistentVolumeClaim as Claim, Time},
    validate,
    volume_data::{Policy, Standby, StandbyPolicy},
    volume_work::CopyName,
};

const GIB: u64 = 1 << 30;

/// A PVC whose disk size is not recorded, with a standby copy made at second 100.
fn stored(size: &str) -> Claim {
    let text = format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: db, namespace: shop}}, \
         spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: {size}}}}}}}}}"
    );
    let mut claim = manifest::parse(&text).expect("a manifest")[0].as_claim().expect("a claim").clone();
    claim
        .change_data(|data| {
            let standby = Some(StandbyPolicy { max_age_seconds: 10, ..StandbyPolicy::default() });
            data.policy = Some(Policy { standby, ..Policy::default() });
            data.standby = Some(Standby { node: "b".into(), snapshot: 1, time: MicroTime::from_unix_ms(100_000) });
        })
        .expect("a readable record");
    claim.bind("a");
    claim
}

/// The PVC after a user requests this size; `None` if the API server rejects that.
fn resized(old: &Claim, size: &str) -> Option<Claim> {
    let mut new = Claim { spec: stored(size).spec, ..old.clone() };
    new.keep_place_of(old);
    let problems = validate::update(&old.clone().into(), &new.clone().into());
    problems.iter().all(|problem| problem.path != "spec.resources.requests.storage").then_some(new)
}

fn sizes(claim: &Claim) -> (&str, Option<u64>) {
    (
        &claim.status.as_ref().expect("a status").capacity["storage"],
        CopyName::of(claim).expect("a readable record").disk_bytes,
    )
}

#[test]
fn an_expansion_that_no_disk_has_applied_can_be_reverted() {
    let mut claim = stored("128Ti");
    assert!(resized(&claim, "1Gi").is_none(), "the copy is renewed, so the disk has that size");
    claim.change_data(|data| data.standby_problem = "no room".into()).expect("a readable record");
    assert!(resized(&claim, "1Gi").is_some());

    for message in ["first", "second"] {
        let failure = ResizeFailure { request: "128Ti".into(), message: message.into() };
        record_size(&mut claim, GIB, Some(&failure), Time::default()).expect("a readable record");
    }
    assert_eq!((sizes(&claim), claim.resize_problem()), (("1Gi", Some(GIB)), Some("first")));
    assert!(resized(&claim, "1023Mi").is_none() && resized(&claim, "1Gi").is_some());

    let mut lost = claim.clone();
    lost.mark_lost();
    assert_eq!(sizes(&lost), ("1Gi", Some(GIB)));
    assert_eq!(sizes(&resized(&lost, "2Gi").expect("lowered")), ("1Gi", Some(2 * GIB)));

    let mut claim = resized(&claim, "2Gi").expect("lowered");
    assert_eq!((sizes(&claim), claim.resize_problem()), (("1Gi", Some(GIB)), None));
    record_size(&mut claim, 2 * GIB, None, Time::default()).expect("a readable record");
    assert_eq!(claim.status, stored("2Gi").status);
}

#[test]
fn a_stale_standby_copy_is_detected_despite_clock_changes() {
    for (has_copy, now_ms, round_ms, is_old) in [
        (true, 130_000, 0, false),
        (true, 131_000, 0, true),
        (true, 50_000, 30_000, false),
        (true, 50_000, 31_000, true),
        (false, 500_000, 60_000, false),
        (false, 500_000, 61_000, true),
    ] {
        let mut data = stored("1Gi").data().expect("a readable record");
        data.standby = data.standby.filter(|_| has_copy);
        assert_eq!(is_standby_old(&data, now_ms, round_ms), is_old, "{has_copy} {now_ms} {round_ms}");
    }
}

#[test]
fn the_age_of_an_idle_copy_counts_from_the_last_known_check() {
    let copy = stored("1Gi").data().expect("a readable record").standby.expect("a copy");

    for (case, confirmed_ms, time_ms) in [
        ("both remember", [Some(890_000), Some(895_000)], 895_000),
        ("one has restarted", [Some(890_000), None], 890_000),
        ("both have restarted", [None, None], 100_000),
        ("the record is newer", [Some(90_000), None], 100_000),
        ("a clock was ahead", [Some(890_000), Some(999_000)], 890_000),
    ] {
        assert_eq!(with_latest_time(&copy, &confirmed_ms, 900_000).time_ms(), time_ms, "{case}");
    }
}

#[test]
fn a_promotion_uses_one_point_in_time_even_if_sync_rounds_skipped_claims() {
    for (case, recorded, available, chosen) in [
        ("as recorded", [5, 9], [vec![5], vec![8, 9]], [5, 9]),
        ("an incomplete round", [5, 9], [vec![5, 10], vec![9]], [5, 9]),
        ("a restored datastore", [2, 2], [vec![5], vec![9]], [5, 9]),
        ("both", [2, 2], [vec![5, 10], vec![8, 9]], [5, 8]),
        ("never an older one", [5, 9], [vec![5], vec![8]], [5, 9]),
        ("a node without snapshots", [5, 9], [vec![], vec![]], [5, 9]),
    ] {
        assert_eq!(snapshots_of_one_instant(&recorded, &available), chosen, "{case}");
    }
}
