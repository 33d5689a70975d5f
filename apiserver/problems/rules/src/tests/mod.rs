//! Runs the problem detection scenarios in `testdata`. `../scenario.rs` has their syntax. A *problem* is a bad state
//! that has lasted for some time.

pub(crate) mod alerts;

use std::{
    cell::Cell,
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::{Kind, selector::LabelSelector};

use crate::scenario::Scenario;
use crate::{Problem, ProblemId, ProblemKind, ProblemObject, problem::minictl};

const SCENARIOS: [&str; 5] = [
    include_str!("../../testdata/nodes.txt"),
    include_str!("../../testdata/pods.txt"),
    include_str!("../../testdata/workloads.txt"),
    include_str!("../../testdata/outcomes.txt"),
    include_str!("../../testdata/routes.txt"),
];

/// Runs each paragraph in a new cluster, followed by `last_line`. Returns the kinds that were listed.
fn play(scenarios: &str, last_line: &str) -> BTreeSet<ProblemKind> {
    let mut kinds = BTreeSet::new();
    let mut failed = Vec::new();
    for text in scenarios.split("\n\n") {
        let mut scenario = Scenario::new();
        let mut lines = text.lines().filter(|line| !line.starts_with('#')).chain([last_line]).enumerate();
        let wrong = lines.find(|(_, line)| catch_unwind(AssertUnwindSafe(|| scenario.play(line))).is_err());
        failed.extend(
            wrong.map(|(index, line)| format!("{}, step {}: {line}", text.lines().next().unwrap_or(""), index + 1)),
        );
        kinds.extend(scenario.seen_kinds);
    }

    assert!(failed.is_empty(), "{failed:#?}");
    kinds
}

#[test]
fn each_problem_kind_opens_in_time_with_its_cause_and_resolves() {
    let listed = play(&SCENARIOS.join("\n"), "+0s");
    let own = ProblemKind::ALL.iter().take_while(|kind| **kind <= ProblemKind::JobFailed);
    assert_eq!(own.filter(|kind| !listed.contains(kind)).collect::<Vec<_>>(), [&ProblemKind::NodeLost; 0]);
}

#[test]
fn a_silence_of_one_kind_hides_no_outage() {
    play(include_str!("../../testdata/silences.txt"), "+0s");
}

#[test]
fn a_healthy_cluster_has_no_problem() {
    play(include_str!("../../testdata/healthy.txt"), "+2h; news 0");
}

#[test]
fn a_sleeping_workload_and_a_sidecar_are_named_at_once_and_not_beside_their_problems() {
    let sleeper = |kind: &str, state: &str| {
        format!(
            "app {kind} x 1; put {kind} x {{metadata: {{annotations: {{minipod.dev/sleep-after: 1m}}}}}}; \
             cond {kind} x Sleeping={state}; cond {kind} x CannotWake=True NoNode why"
        )
    };

    let sidecar = |phase: &str, reason: &str| {
        format!("put sidecar x {{status: {{phase: {phase}, problems: [{{reason: {reason}, message: no leeway}}]}}}}")
    };
    for (steps, want) in [
        (sleeper("deployment", "False Awake"), ""),
        (sleeper("deployment", "True Stopped"), "it cannot wake: why"),
        (sleeper("statefulset", "True WakeFailed"), "it cannot wake: why"),
        (sidecar("Progressing", "DisruptionBudget"), "no leeway"),
        (sidecar("Progressing", "NameConflict"), ""),
        (sidecar("Complete", "DisruptionBudget"), ""),
        ("app deployment web 1; pod web-1 deployment/web a".to_owned(), ""),
    ] {
        let mut scenario = Scenario::new();
        scenario.play(&steps);
        let causes = String::from_iter(scenario.report.early_reports.iter().map(|fault| fault.cause.as_str()));
        assert!(causes.contains(want) && causes.is_empty() == want.is_empty(), "{steps}: {causes}");
        scenario.play("=");
        scenario.play("+1h");
        assert_eq!(scenario.report.early_reports, [], "{steps}");
    }

    let mut scenario = Scenario::new();
    scenario.play(&format!("{}; +1h; news 0", sidecar("Progressing", "NodeNotReady")));
    assert_eq!(scenario.report.early_reports.len(), 1);
}

/// Counts the pods that the rules read.
struct CountingView<'a>(&'a dyn ClusterView, Cell<usize>);

impl CountingView<'_> {
    fn count(&self, objects: Vec<SharedObject>) -> Vec<SharedObject> {
        self.1.set(self.1.get() + objects.iter().filter(|object| object.as_pod().is_some()).count());
        objects
    }
}

impl ClusterView for CountingView<'_> {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.count(Vec::from_iter(self.0.get(kind, key))).pop()
    }

    fn select(&self, kind: Kind, namespace: &str, labels: &LabelSelector) -> Vec<SharedObject> {
        self.count(self.0.select(kind, namespace, labels))
    }

    fn dependents(&self, uid: &str) -> Vec<SharedObject> {
        self.count(self.0.dependents(uid))
    }
}

#[test]
fn a_thousand_crashing_pods_are_one_problem_and_an_evaluation_reads_one_of_them() {
    let mut scenario = Scenario::new();
    scenario.play("app deployment web 1000; +1h");
    let end = "{exitCode: 3, reason: Error, startedAt: NOW, finishedAt: NOW}";
    let state = "{waiting: {reason: CrashLoopBackOff, message: back-off 300s restarting}}";
    let status = format!("{{name: app, restartCount: 9, state: {state}, lastState: {{terminated: {end}}}}}");

    for number in 0..1_000 {
        scenario.step(&format!("pod web-{number} deployment/web -"));
        scenario.step(&format!(
            "put pod web-{number} {{spec: {{nodeName: a}}, status: {{containerStatuses: [{status}]}}}}"
        ));
    }

    scenario.play("leader");
    scenario.play("= PodCrashing deployment shop/web critical x1000: container app has exited with code 3");
    let view = CountingView(&scenario.objects, Cell::new(0));
    scenario.tracker.evaluate(&view, &scenario.facts, scenario.timers);
    assert_eq!(view.1.get(), 1);
}

#[test]
fn an_idle_cluster_asks_for_no_evaluation() {
    let mut scenario = Scenario::new();
    scenario.play(
        "app deployment web 1; pod web-1 deployment/web a; crashes web-1 6 1s Error; +160s; ready web-1; +1h; news 2",
    );
    assert_eq!(scenario.report, crate::ProblemReport { is_settled: true, ..Default::default() });
}

#[test]
fn a_problem_keeps_its_start_and_a_new_leader_finds_nearly_the_same() {
    let mut scenario = Scenario::new();
    let start_ms = scenario.timers.now_ms;
    scenario.play("app deployment web 1; pod web-1 deployment/web a; crashes web-1 6 1s Error");
    assert_eq!(scenario.report.problems[0].since.unix_ms(), start_ms + 1_000);
    scenario.play("leader");
    assert!(scenario.report.problems[0].since.unix_ms().abs_diff(start_ms) < 10_000);
    let since = scenario.report.problems[0].since;
    scenario.play("rm pod web-1; pod web-2 deployment/web b; +1m; crashes web-2 2 1s Error");
    assert_eq!(scenario.report.problems[0].since, since);
}

#[test]
fn a_new_tracker_reports_states_of_unknown_age() {
    let mut scenario = Scenario::new();
    scenario
        .play("app statefulset old 1; app statefulset rolling 1; pod web - a; crashes web 12 2h Error; ready web; +9d");
    scenario.play("crashes web 2 1s Error; pod rolling-0 statefulset/rolling a; app statefulset young 1");
    scenario.play("leader; +1s; app deployment new 1");
    let unproven: Vec<String> = scenario.report.unproven.iter().map(ProblemId::to_string).collect();
    assert_eq!(unproven, ["PodCrashing/Pod/shop/web", "NoReadyPod/StatefulSet/shop/old"]);
}

#[test]
fn a_first_evaluation_finds_and_dates_the_faults_of_the_last_week() {
    let loops_fast = "put pod web {status: {containerStatuses: [{name: app, restartCount: 4000, state: {waiting: \
        {reason: CrashLoopBackOff, message: back-off 10s restarting}}, lastState: {terminated: \
        {exitCode: 3, reason: Error, startedAt: NOW, finishedAt: NOW}}}]}}";
    let is_stuck = "put sidecar logs {status: {phase: Progressing, revision: 3, revisions: [{number: 3, \
        createdAt: NOW}], problems: [{pod: shop/web, reason: NoRoom}]}}";

    for (steps, kind, hours) in [
        ("app deployment web 1; cond deployment web Available=False TooFew; +7d".to_owned(), "NoReadyPod", 168),
        (format!("{is_stuck}; +2d"), "ReleaseStuck", 48),
        ("pod web - a; +9d; crashes web 32 1s Error".to_owned(), "PodCrashing", 2),
        ("pod web - a; crashes web 20 15m Error; ready web".to_owned(), "PodCrashing", 3),
        (format!("pod web - a; +12h; {loops_fast}"), "PodCrashing", 11),
    ] {
        let mut scenario = Scenario::new();
        scenario.play(&format!("{steps}; leader"));
        let age_in_hours = |problem: &Problem| (scenario.timers.now_ms - problem.since.unix_ms()) / 3_600_000;
        let found = scenario.report.problems.iter().map(|problem| (problem.id.kind.name(), age_in_hours(problem)));
        assert_eq!((found.collect(), &scenario.report.unproven), (vec![(kind, hours)], &Vec::new()), "{steps}");
    }
}

#[test]
fn after_a_start_only_an_old_bad_state_is_held_back() {
    let mut scenario = Scenario::new();
    scenario.play("off 1h; app deployment web 1; pod web-1 deployment/web a; leader");
    assert!(!scenario.report.is_settled && !scenario.report.holds_back && scenario.report.unproven.is_empty());
    scenario.play("ready web-1; node b silent; off 1h");
    assert!(scenario.report.holds_back && scenario.report.problems.is_empty());
    scenario.play("node b ready");
    assert!(!scenario.report.holds_back);
}

#[test]
fn a_lost_node_counts_its_pods_by_namespace() {
    let mut scenario = Scenario::new();
    scenario.play(
        "pod one - a; pod two - a; pod bank/three - a; ready one; ready two; ready bank/three; node a silent; +3m",
    );
    let message = scenario.report.problems[0].to_message();
    assert_eq!(message.affected_pods, [("bank".to_owned(), 1), ("shop".to_owned(), 2)].into());
    assert_eq!((message.id.as_str(), message.count), ("NodeLost/Node//a", 3));
    assert_eq!(ProblemId::parse(&message.id).as_ref(), Some(&scenario.report.problems[0].id));
}

#[test]
fn user_text_is_sanitized_to_one_short_line_or_one_word() {
    let cause = |text: &str| {
        Problem::new(ProblemKind::NodeLost, ProblemObject::of_cluster("Node", "a"), text, String::new()).cause
    };
    assert_eq!(cause(" one\n\ttwo\u{1b}[31m: ."), "one two [31m");
    assert_eq!(cause(&"ö".repeat(5_000)), "ö".repeat(399) + "…");
    assert_eq!(minictl(&["why", "job/$(reboot)'"], "shop"), r"minictl why 'job/$(reboot)'\''' -n shop");
}

#[test]
fn the_reference_has_a_row_for_each_kind() {
    let page = include_str!("../../../../../docs/reference/problems.md");
    let first_cells: String = page.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next()).collect();
    let missing: Vec<_> =
        ProblemKind::ALL.iter().filter(|kind| !first_cells.contains(&format!("`{}`", kind.name()))).collect();
    assert!(missing.is_empty(), "{missing:?}");
}
