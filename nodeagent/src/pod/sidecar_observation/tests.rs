//! Tests the observation period, in which the node agent checks that a pod stays healthy after an injected sidecar
//! (`PodSidecar`) is updated. The result is a `PodSidecarWatch`. The tests use simulated timelines with the real probe
//! schedule.

use minipod_proto::v1::{Container, PodSidecarStatus, Probe};

use super::*;
use crate::manifest::sidecars::use_versioned_names;
use crate::pod::plan::backoff::{record_exit, record_start};
use crate::pod::plan::model::Ended;
use crate::pod::probe::{self, Gate, Outcome, ProbeEffect};
use crate::pod::spec_view::pod_spec_view;

/// Each row has the period and threshold of the app's readiness probe, the events, and the expected reports, with times
/// in seconds. The pod gets version 2 at 100, which starts at 103, and version 1 exits at 105. `harm` is a regression,
/// and `sick` means already unhealthy. `over` is the end of the observation, after which an idle pod may be put to
/// sleep. `live` adds an identical liveness probe, which passes while the app is only `unready`.
const CASES: &str = "
    -      |                              | 105 passed, 135 passed over
    10 3   |                              | 130 passed, 160 passed over
    3600 3 |                              | 125 passed, 155 passed over
    10 99  |                              | 170 passed, 200 passed over
    10 3   | 104 fails                    | 110 failing, 130 harm over
    3600 3 | 104 fails                    | 105 failing, 125 harm over
    10 3   | 125 fails                    | 130 failing, 150 harm over
    10 3   | 145 fails                    | 130 passed, 150 failing, 170 harm over
    10 3   | 165 fails                    | 130 passed, 160 passed over
    10 3   | 115 fails, 125 works         | 120 failing, 150 passed, 180 passed over
    1 1    | 104 fails, 105 works         | 105 passed, 135 passed over
    1 1    | 104 fails, 110 works         | 105 failing, 110 passed, 140 passed over
    1 1    | 104 fails                    | 105 failing, 115 harm over
    10 3   | 104 flaps                    | 110 failing, 295 harm over
    10 3   | 104 unknown                  | 295 passed over
    10 3   | 50 fails                     | 100 sick, 105 sick passed, 135 sick passed over
    10 3   | 95 fails                     | 110 failing, 130 sick passed, 160 sick passed over
    10 3   | 95 fails, 104 flaps          | 110 failing, 295 sick passed, 325 sick passed over
    10 3   | 95 fails, 104 works          | 130 passed, 160 passed over
    10 3   | 60 crash, 104 fails          | 110 failing, 130 harm over
    10 3 live | 60 crash, 104 unready     | 110 failing, 130 harm over
    10 3 live | 60 crash, 104 fails, 131 crash | 110 failing, 295 harm over
    10 3 live | 60 crash, 104 fails, 131 crash, 131 works | 110 failing, 161 passed, 191 passed over
    10 3 live | 60 crash, 115 fails       | 120 failing, 140 sick passed, 170 sick passed over
    -      | 104 crash, 110 crash         | 104 harm over 1, 110 harm over 2
    -      | 130 crash                    | 105 passed, 130 harm over 1
    -      | 140 crash                    | 105 passed, 135 passed over, 140 passed over 1
    -      | 60 crash, 120 crash          | 105 passed, 120 sick passed, 135 sick passed over
    -      | 102 crash, 120 crash         | 105 passed, 120 sick passed, 135 sick passed over
    -      | 5 crash, 120 crash           | 105 passed, 120 harm over 1
    -      | 104 crash, 110 again, 120 crash | 104 harm over 1, 110 passed, 120 harm over 1
    10 3   | 125 killed, 125 fails, 170 works | 205 passed, 235 passed over
    10 3   | 0 late, 0 fails, 200 works   | 100 new, 236 new passed, 266 new passed over
    10 3   | 0 late, 0 fails              | 100 new, 325 new harm over
    10 3   | 0 late, 107 crash            | 100 new, 107 new 1, 137 new passed 1, 167 new passed over 1
    10 3   | 0 late, 107 crash, 108 crash, 109 crash | 100 new, 107 new 1, 108 new 2, 109 new harm over 3
    10 3   | 200 reboot, 200 fails        | 130 passed, 160 passed over";

#[derive(Default)]
struct Timeline {
    pod: Pod,
    spec: Option<PodSpecView>,
    observed: ObservedPod,
    probes: BTreeMap<String, Probes>,
    observations: Observations,
    now_ms: u64,
}

impl Timeline {
    fn new(probe: &str) -> Self {
        let readiness_probe = probe.trim_end_matches(" live").split_once(' ').map(|(period, threshold)| {
            let [period_seconds, failure_threshold] = [period, threshold].map(|it| it.parse().expect("a number"));
            Box::new(Probe { period_seconds, failure_threshold, ..Probe::default() })
        });

        let mut pod = Pod::default();
        let liveness_probe = readiness_probe.clone().filter(|_| probe.ends_with("live"));
        let app = Container { name: "app".into(), readiness_probe, liveness_probe, ..Container::default() };
        pod.spec_mut().containers.push(app);
        for (run_name, role) in [("v1", "Predecessor"), ("v2", "Current")] {
            let container =
                Container { name: "helper".into(), restart_policy: "Always".into(), ..Container::default() };
            let run_name = run_name.into();
            let role = role.into();
            let container = Some(container);
            pod.spec_mut().helpers.push(PodSidecar {
                run_name,
                role,
                container,
                watch_seconds: 30,
                ..PodSidecar::default()
            });
        }

        use_versioned_names(&mut pod);
        let observed = ObservedPod { shim: Shim::Up, ..ObservedPod::default() };
        Self { spec: Some(pod_spec_view(&pod)), pod, observed, ..Self::default() }
    }

    fn start(&mut self, name: &str) {
        let state = self.observed.containers.entry(name.into()).or_default();
        let attempt = state.run.as_ref().map_or(0, |run| run.attempt + 1);
        record_start(state, attempt, 0, self.now_ms);
        let probes = Probes::of(self.pod.spec().container(name).expect(name), attempt, self.now_ms, true);
        self.probes.extend(probes.map(|probes| (name.to_owned(), probes)));
    }

    fn end(&mut self, name: &str, crash: Option<&str>) {
        let state = self.observed.containers.get_mut(name).expect(name);
        let Run { attempt, started_wall_ms, .. } = state.run.clone().expect("a run");
        let ended =
            Ended { reason: "Error".into(), started_wall_ms, finished_wall_ms: self.now_ms, ..Ended::default() };
        record_exit(state, (attempt, 0), ended, (self.now_ms, 300_000));
        let crash = crash.map(|message| Crash { message: message.to_owned(), exit_code: Some(1) });
        self.observations.record_termination(name, attempt, crash.as_ref());
    }

    fn probe(&mut self, behaviour: &str) {
        let Some(probes) = self.probes.get_mut("app") else { return };
        probes.watch(self.observations.awaits("app"));
        for kind in probes.due(Gate { post_started: true, ending: false }, self.now_ms) {
            if behaviour == "unknown" {
                return probes.skip(kind);
            }

            // Each failure has a different message, which must not trigger a new report.
            let text = self.now_ms.to_string();
            let fails = behaviour == "fails"
                || (behaviour == "unready" && kind == probe::Kind::Readiness)
                || (behaviour == "flaps" && self.now_ms % 20_000 >= 10_000);
            self.observations
                .record_probe("app", ProbeSample { kind, began_ms: self.now_ms, failure: fails.then_some(&*text) });

            let outcome = if fails { Outcome::Failure(probe::Failure::other(text)) } else { Outcome::Success(text) };
            if let (Some(ProbeEffect::Ready(ready)), _) = probes.record_outcome(kind, &outcome) {
                self.observed.containers.get_mut("app").expect("the app").health.ready = ready;
            }
        }
    }

    fn update(&mut self) {
        let Self { pod, spec: Some(spec), observed, probes, observations, now_ms: now_ms @ 100_000.. } = self else {
            return;
        };
        observations.update(PodSnapshot { pod, spec, observed, probes, now_ms: *now_ms, now_wall_ms: *now_ms });
    }

    fn reboot(&mut self) {
        let watch = std::mem::take(&mut self.observations).report("v2");
        self.pod.status_mut().helpers = vec![PodSidecarStatus { run_name: "v2".into(), watch, ..Default::default() }];
    }
}

fn describe(second: u64, (report, is_over): &(PodSidecarWatch, bool)) -> String {
    let restarts = report.app_restarts.to_string();
    let words = [
        ("new", report.was_new),
        ("sick", report.was_sick),
        ("passed", report.passed),
        ("failing", !report.failing.is_empty()),
        ("harm", !report.harm.is_empty()),
        ("over", *is_over),
        (&restarts, report.app_restarts > 0),
    ];
    words.iter().filter(|(_, holds)| *holds).fold(second.to_string(), |text, (word, _)| text + " " + word)
}

fn reports_of(probe: &str, events: &str) -> String {
    let mut timeline = Timeline::new(probe);
    let mut behaviour = "works";
    let mut last = Default::default();
    let mut reports = Vec::new();
    let events = format!("0 v1, {} app, 103 v2, 105 alone, {events}", if events.contains("late") { 106 } else { 0 });

    for second in 0..330 {
        timeline.now_ms = second * 1000;
        let prefix = format!("{second} ");
        for event in events.split(", ").filter_map(|event| event.strip_prefix(&prefix)) {
            match event {
                "v1" | "v2" | "app" => timeline.start(event),
                "alone" => timeline.end("v1", None),
                "crash" | "killed" => {
                    timeline.end("app", (event == "crash").then_some("exit code 1"));
                    timeline.start("app");
                }
                "again" => timeline.observations.versions.clear(),
                "reboot" => timeline.reboot(),
                _ => behaviour = event,
            }
        }

        timeline.update();
        timeline.probe(behaviour);
        timeline.update();
        if second % 7 == 0 {
            // The agent restarts.
            let saved = serde_json::to_vec(&timeline.observations).expect("JSON");
            timeline.observations = serde_json::from_slice(&saved).expect("the watches");
        }

        let report = timeline.observations.report("v2").unwrap_or_default();
        assert_eq!(report.harm_summary.is_empty(), report.harm.is_empty(), "{report:?}");
        let is_over = timeline.observations.end_ms().is_none() && (second >= 105 || !report.harm.is_empty());
        let now = (report, is_over);
        if now != last {
            reports.push(describe(second, &now));
            last = now;
        }
    }

    reports.join(", ")
}

#[test]
fn an_observation_reports_only_new_regressions_and_always_finishes() {
    let wrong = CASES.trim().lines().filter_map(|case| {
        let [probe, events, wanted] = case.split('|').map(str::trim).collect::<Vec<_>>()[..] else { panic!("{case}") };
        let found = reports_of(probe, events);
        (found != wanted).then(|| format!("{case}\n    found {found}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}
