//! Tests of the output about the rollout of a Sidecar, an object that injects a container into pods. Each
//! case makes one change to a Sidecar in mid-rollout.

use minipod_proto::sidecars::{Attach, PodProblem};
use serde_json::json;

use super::*;

type Change = fn(&mut Sidecar);

/// A Sidecar in mid-rollout, after this change.
pub(crate) fn sidecar(change: Change) -> Sidecar {
    let template = |image: &str| json!({"container": {"name": "collector", "image": image}});
    let json = json!({
        "kind": "Sidecar",
        "metadata": {"name": "logs", "namespace": "shop", "generation": 5},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "container": {"name": "collector", "image": "tail:5"},
            "files": {"/etc/\u{1b}[2J": "four"},
            "rollout": {"steps": [1, "100%"], "pauseSeconds": 10, "deadlineSeconds": 120, "autoRollback": true},
        },
        "status": {
            "observedGeneration": 5, "phase": "Progressing", "revision": 5, "stableRevision": 4, "message": "the state",
            "selectedPods": 9, "pods": 9, "updatedPods": 3, "readyPods": 8,
            "revisions": [
                {"number": 1, "template": template("tail:1"), "released": true, "changeCause": "first"},
                {"number": 2, "template": template("tail:2"), "failure": "no image"},
                {"number": 3, "template": template("tail:3")},
                {"number": 4, "template": template("tail:4"), "released": true},
                {"number": 5, "template": template("tail:5")},
            ],
        },
    });
    let mut sidecar: Sidecar = serde_json::from_value(json).expect("a Sidecar");
    sidecar.status.revisions.iter_mut().for_each(|revision| revision.created_at = Some(Time::from_unix(10, 0)));
    change(&mut sidecar);
    sidecar
}

fn problem(reason: &str) -> PodProblem {
    PodProblem { pod: "shop/p".into(), reason: reason.into(), message: format!("because of {reason}") }
}

#[test]
fn the_wait_lasts_until_the_newest_rollout_finishes() {
    let going = |text: &str| UpdateProgress::InProgress(text.to_owned());
    let stuck = || UpdateProgress::Stuck("is not rolled out: the state".to_owned());
    let unseen = "the controller has not seen the last change yet";
    let cases: [(Change, UpdateProgress); 9] = [
        (
            |s| s.status.problems = vec![problem("LeftOut"), problem("DisruptionBudget")],
            going("the state; 8 ready; pod shop/p waits: because of DisruptionBudget"),
        ),
        (|_| {}, going("the state; 8 ready")),
        (|s| s.status.phase = Phase::Paused, going("the state; 8 ready")),
        (|s| s.status.phase = Phase::Complete, UpdateProgress::Done),
        (|s| (s.status.phase, s.metadata.generation) = (Phase::Complete, 6), going(unseen)),
        (|s| (s.status.phase, s.metadata.generation) = (Phase::RolledBack, 6), going(unseen)),
        (|s| s.status.phase = Phase::RollingBack, going("the state")),
        (|s| s.status.phase = Phase::RolledBack, stuck()),
        (|s| s.status.phase = Phase::Failed, stuck()),
    ];
    for (change, expected) in cases {
        assert_eq!(progress(&sidecar(change)), expected);
    }
}

#[test]
fn a_rollout_that_leaves_pods_out_has_a_note() {
    let mut complete = sidecar(|s| (s.status.updated_pods, s.status.ready_pods) = (9, 9));
    assert!(shortfall(&complete).is_some_and(|note| note.starts_with("no pod has proved this revision yet")));
    complete.status.stable_revision = 5;
    assert_eq!(shortfall(&complete), None);
    let unready = shortfall(&sidecar(|s| (s.status.updated_pods, s.status.ready_pods) = (9, 1)));
    assert!(unready.is_some_and(|note| note.starts_with("1 of 9 sidecars are ready")));
    let note = "3 of 9 selected pods have this revision; see: minictl why sidecar/logs -n shop";
    assert_eq!(shortfall(&sidecar(|_| {})).as_deref(), Some(note));
}

#[test]
fn a_complete_rollout_that_is_not_stable_is_untried() {
    let status = sidecar(|s| s.status.phase = Phase::Complete).status;
    assert_eq!(outcome(&status, &status.revisions[4]), "Untried");
    let first = sidecar(|s| {
        s.status = Status {
            phase: Phase::Complete,
            revision: 5,
            stable_revision: 5,
            revisions: s.status.revisions.split_off(4),
            ..Status::default()
        }
    });
    assert_eq!(outcome(&first.status, &first.status.revisions[0]), "Untried");
    assert!(shortfall(&first).is_some_and(|note| note.starts_with("no pod is selected, so the rollout is untried")));
}

#[test]
fn undo_goes_to_a_revision_that_has_worked() {
    let revisions = (1..=5).map(|number| Revision { number, released: number % 2 == 0, ..Revision::default() });
    for (revision, stable_revision, expected) in
        [(5, 4, Some(4)), (4, 4, Some(2)), (2, 2, None), (2, 1, None), (2, 0, None)]
    {
        let status = Status { revision, stable_revision, revisions: revisions.clone().collect(), ..Status::default() };
        assert_eq!(undo_target(&status).map(|found| found.number), expected, "{revision} {stable_revision}");
    }
}

#[test]
fn why_names_the_cause_and_the_next_step() {
    let cases: [(Change, &str); 10] = [
        (|s| s.status.selected_pods = 0, "no pod with the labels app=web runs in the namespace shop"),
        (
            |s| (s.status.selected_pods, s.spec.selector, s.metadata.namespace) = (0, None, String::new()),
            "no pod runs outside of kube-system",
        ),
        (|s| s.status.problems = vec![problem("LeftOut")], "next: replace these pods, or set attach: Running"),
        (|s| s.status.problems = vec![problem("DisruptionBudget")], "waiting (DisruptionBudget):"),
        (|s| s.status.watch_until = Some(Time::from_unix(70, 0)), "observed at least until 1970-01-01T00:01:10Z"),
        (|s| s.status.problems = vec![problem("LeftOut")], "left out (LeftOut):\n    pod shop/p"),
        (|s| s.status.phase = Phase::Paused, "next: minictl rollout resume sidecar/logs -n shop"),
        (|s| s.metadata.generation = 6, "has not seen the last change"),
        (|s| s.status.phase = Phase::Failed, "write revision 4 into the spec: minictl rollout undo"),
        (
            |s| (s.status.phase, s.status.revision, s.status.stable_revision) = (Phase::RolledBack, 1, 0),
            "minictl delete sidecar/logs -n shop",
        ),
    ];
    for (change, part) in cases {
        let text = why::lines(&sidecar(change)).join("\n");
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn why_groups_the_pods_by_their_reasons() {
    let mut sidecar = sidecar(|s| (s.spec.attach, s.status.selected_pods) = (Attach::Running, 20));
    (sidecar.status.waiting_pods, sidecar.status.skipped_pods) = (6, 1);
    for (index, reason) in ["NoRoom", "NameConflict", "NoRoom", "ErrImagePull", "NoRoom", "NoRoom"].iter().enumerate() {
        let problem = PodProblem { pod: format!("shop/p{index}"), reason: (*reason).into(), message: "why".into() };
        sidecar.status.problems.push(problem);
    }

    let expected = "\
sidecar/logs: Progressing, 8 of 9 sidecars are ready
  the state
  not ready (ErrImagePull):
    pod shop/p3: why
    next: minictl why p3 -n shop
  skipped (NameConflict):
    pod shop/p1: why
    next: give the sidecar's container or volume another name
  waiting (NoRoom):
    pod shop/p0: why
    pod shop/p2: why
    pod shop/p4: why
    and 1 more
    next: make room on the node or in the quota, or lower the sidecar's requests
  and 2 more waiting or skipped
next: minictl rollout status sidecar/logs -n shop";
    assert_eq!(why::lines(&sidecar).join("\n"), expected);
}
