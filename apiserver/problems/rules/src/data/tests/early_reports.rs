//! Tests *early reports*: failures that `minictl check` shows before they have lasted long enough to be problems.

use minipod_cluster_images::{AVAILABLE, REDUNDANT};
use minipod_proto::{
    data_kinds::CareRecord,
    volume_data::{Policy, StandbyPolicy},
};

use super::{backups::destination, *};

/// A PVC with data that requests a standby copy (a replica on a second node), and has none.
fn claim(problem: &str, awaits_restore: bool, age_s: i64) -> Object {
    let claim = claims::claim("a", |data| {
        data.policy = Some(Policy { standby: Some(StandbyPolicy::default()), ..Policy::default() });
        (data.standby_problem, data.awaits_restore) = (problem.to_owned(), awaits_restore);
    });
    aged(claim, age_s)
}

#[test]
fn a_first_evaluation_reports_a_failure_that_is_still_pending() {
    let plan = |spec: &str, status: &str| aged(backups::plan(Kind::BackupPlan, spec, status), 1);
    let image = |holders: &str, lack: &str| cluster::image(holders, lack, 1).to_object();
    let moving = |status: &str| object(Kind::VolumeMove, "shop", &format!("status: {{{status}, message: why}}"));
    for (object, want) in [
        (plan("", "phase: Succeeded"), ""),
        (plan("", "failures: 1, dueAt: @1, lastFailure: disk full"), "the last backup has failed: disk full"),
        (plan("", "dueAt: @86400"), "is overdue"),
        (plan("destination: nas", ""), "destination \"nas\" does not exist"),
        // This failure is a problem right away, so it gets no early report.
        (plan("schedule: ''", "phase: Failed"), ""),
        (moving("phase: Switching, doneBytes: 7"), "still waits: why"),
        (moving("phase: Starting"), "still waits: why"),
        (aged(moving("phase: Waiting"), 599), ""),
        (object(Kind::VolumeRestore, "shop", "status: {phase: Copying}"), ""),
        (claim("", false, 599), ""),
        (claim("", false, 600), "the standby copy is missing: the next copy is slow"),
        (claim("no second node", false, 1), "the standby copy is missing: no second node"),
        (claim("", true, 1), "the PVC waits for its restore"),
        (image("a b", ""), ""),
        (image("a b lost", ""), ""),
        (image("a lost", ""), "has too few copies: node lost has one, and is not ready"),
        (image("a", REDUNDANT), "has too few copies: REASON"),
        (image("", AVAILABLE), "is not available: REASON"),
    ] {
        let mut fixture = Fixture::new([object, destination("", &CareRecord::default())]);
        // After an API server start, overdue work gets its full time limit again.
        fixture.timers.steady_since_ms = fixture.timers.now_ms;
        let causes = Vec::from_iter(fixture.report().early_reports.into_iter().map(|fault| fault.cause));
        assert_eq!(causes.len(), usize::from(!want.is_empty()), "want {want:?}: {causes:?}");
        assert!(causes.iter().all(|cause| cause.contains(want)), "want {want:?}: {causes:?}");
    }
}
