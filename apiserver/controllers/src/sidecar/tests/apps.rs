//! Tests Sidecar rollouts to apps with replicas, probes and disruption budgets, on nodes that take time to apply
//! changes. A Sidecar object injects a container into pods. The API calls that container a `helper`, a rollout a
//! `release`, and an updated pod's observation period a `watch`.

use minipod_proto::{
    disruption::is_on_trial,
    v1::{ContainerStatus, PodSidecarWatch},
};

use super::*;

/// The images that break a pod, with the age in seconds at which they make it unready.
const HARMS: [(&str, i64); 3] = [("wrong-upstream", 30), ("slow-crash", 24), ("kills-app", 18)];
/// An image that makes its pod unready only after the observation period, and the age at which it does.
const LATE_CRASH_IMAGE: &str = "late-crash";
const LATE_CRASH_AFTER_S: i64 = 45;
const HAND_OVER_S: i64 = 3;
const PASSED_S: i64 = 33;

/// Reports a pod's status as a node agent does. A pod with the `old-agent` label reports no observation period.
fn slow_report(pod: &mut Pod, now: Time) {
    let mut reports = Vec::new();
    let mut is_ready = pod.spec().containers[0].image == "good";
    let mut restarts = false;
    for version in &pod.spec().helpers {
        let current = pod.spec().helper_from(&version.source, Role::Current).expect("a current version");
        let age = now.seconds - current.since.expect("a time").seconds;
        let mut report = PodSidecarStatus { run_name: version.run_name.clone(), ..PodSidecarStatus::default() };
        if version.role() == Role::Current {
            let image = version.container.as_ref().map_or("", |container| &container.image);
            let is_harmed = HARMS
                .iter()
                .chain([&(LATE_CRASH_IMAGE, LATE_CRASH_AFTER_S)])
                .any(|(name, after_s)| *name == image && age >= *after_s);
            is_ready &= !is_harmed && (age >= HAND_OVER_S || version.overlaps);
            restarts |= is_harmed && image == "kills-app";
            (report.ready, report.attempt) = (age >= HAND_OVER_S, Some(0));
            report.image = Some(PinnedImage { name: image.into(), ..PinnedImage::default() });
            report.crash.extend((is_harmed && image.ends_with("crash")).then_some("exit code 1"));

            let mut watch = PodSidecarWatch { passed: age >= PASSED_S && !is_harmed, ..PodSidecarWatch::default() };
            watch.failing.extend((image == "wrong-upstream" && age >= 10).then_some("status 502"));
            watch.harm.extend(is_harmed.then_some(image));
            if version.watch_seconds > 0 && !pod.meta().labels.contains_key("old-agent") {
                report.watch = Some(watch);
            }
        } else {
            report.gone = age >= HAND_OVER_S;
            report.ready = !report.gone && current.overlaps;
        }
        reports.push(report);
    }

    pod.status_mut().helpers = reports;
    pod.status_mut().observed_generation = pod.meta().generation;
    pod.status_mut().container_statuses.resize(1, ContainerStatus::default());
    pod.status_mut().container_statuses[0].restart_count += i32::from(restarts);
    pod.status_mut().set_condition("Ready", if is_ready { "True" } else { "False" }, "", "", now);
}

impl World {
    /// Workloads with these names and replicas. Their apps have a readiness probe with the default timings.
    fn with_apps(apps: &[(&str, usize)]) -> World {
        let mut world = World { agent: slow_report, tick_s: 3, ..World::new(0) };
        for (app, replicas) in apps {
            for number in 0..*replicas {
                let mut pod = world.new_replica(app, number);
                pod.spec_mut().containers[0].readiness_probe = Some(Default::default());
                world.pods.push(pod);
            }
        }

        world.run(9);
        world
    }

    fn set_budget(&mut self, app: &str, least: usize) {
        let spec = json!({"minAvailable": least, "selector": {"matchLabels": {"app": app}}});
        self.put(Kind::PodDisruptionBudget, json!({"metadata": {"name": app, "namespace": "n"}, "spec": spec}));
    }

    fn count(&self, app: &str, counts: impl Fn(&Pod) -> bool) -> usize {
        self.pods.iter().filter(|pod| pod.meta().labels["app"] == app && counts(pod)).count()
    }

    fn with_image(&self, image: &str) -> Vec<&str> {
        self.pods.iter().filter(|pod| image_of(pod) == image).map(|pod| pod.name()).collect()
    }
}

/// Two Sidecars roll out at once while the leader changes. One of the new revisions may be bad.
#[test]
fn no_rollout_takes_an_app_down() {
    for seed in 0..12_usize {
        let mut state = seed as u64;
        let mut roll = |sides: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % sides
        };

        let harm = HARMS.get(seed % 4);
        let replicas = 1 + roll(9);
        let mut world = World::with_apps(&[("a", 4), ("b", replicas)]);
        let mut least = replicas - (replicas / 4).max(1);
        if roll(2) == 0 {
            least = replicas - 1;
            world.set_budget("b", least);
        }
        for pod in &mut world.pods {
            pod.meta_mut().labels.extend((roll(3) == 0).then(|| ("old-agent".into(), String::new())));
        }

        world.sidecar.spec.handover = [Handover::Restart, Handover::Overlap][roll(2)];
        world.sidecar.spec.rollout.steps.drain(..roll(3));
        let mut other = (Sidecar { status: Default::default(), ..world.sidecar.clone() }, RolloutMemory::default());
        (other.0.metadata.name, other.0.spec.template.container.name) = ("other".into(), "other".into());
        other.0.spec.attach = minipod_proto::sidecars::Attach::Running;
        other.0.spec.rollout.auto_rollback = false;
        record_spec(&mut other.0, None, world.now);
        world.release(harm.map_or("better", |(image, _)| image));

        let want = if harm.is_some() { Phase::RolledBack } else { Phase::Complete };
        let end = world.now.seconds + 2000;
        while world.sidecar.status.phase != want {
            assert!(world.now.seconds < end, "seed {seed}: {}", world.sidecar.status.message);
            for _ in 0..2 {
                while world.step() {
                    let ready = ["a", "b"].map(|app| world.count(app, |pod| pod.condition_true("Ready")));
                    assert!(ready[0] >= 3 && ready[1] >= least, "seed {seed}: {ready:?} of 4 and {replicas}");
                }
                std::mem::swap(&mut world.sidecar, &mut other.0);
                std::mem::swap(&mut world.memory, &mut other.1);
            }

            if roll(40) == 0 {
                world.memory = RolloutMemory::default();
            }
            world.now = world.now.plus_seconds([3, 6, 9][roll(3)]);
        }

        assert_eq!(world.with_image(harm.map_or("better", |_| "good")).len(), 4 + replicas, "seed {seed}");
        assert!(world.pods.iter().all(|pod| pod.spec().helper("helper").is_some_and(|it| !it.on_trial)), "seed {seed}");
    }
}

#[test]
fn the_last_step_waits_for_the_probes_and_a_failure_is_stalled() {
    let mut world = World::with_apps(&[("a", 1)]);
    world.edit(|spec| spec.rollout.steps = vec!["100%".into()]);
    world.release("wrong-upstream");
    assert_eq!((world.run(27), world.sidecar.status.problems[0].reason.as_str()), (Phase::Progressing, "ProbeFailing"));
    assert_eq!(world.run(12), Phase::RolledBack);
    assert_eq!(
        world.conditions(),
        ["Ready=False RolledBack", "Stalled=True ReleaseFailed", "RevisionFailed=True ReleaseFailed"]
    );
    world.release("good");
    world.run(3);
    assert_eq!(world.conditions(), ["Ready=True Complete"]);
}

#[test]
fn a_budget_delays_only_its_own_workload_and_says_so() {
    let mut world = World::with_apps(&[("a", 2), ("b", 2)]);
    world.set_budget("a", 2);
    world.release("better");
    assert_eq!((world.run(300), world.with_image("better")), (Phase::Progressing, vec!["b0", "b1"]));

    let status = &world.sidecar.status;
    assert_eq!((status.waiting_pods, status.problems[0].reason.as_str()), (2, "DisruptionBudget"));
    assert_eq!(status.problems[0].message, "the disruption budget a needs 2 healthy pods and has 2 currently");
    assert!(!world.pods.iter().any(is_on_trial), "a release that waits must hold no eviction");
    assert_eq!(status.stable_revision, 1);

    world.now = world.now.plus_seconds(600);
    assert_eq!((world.run(15), world.sidecar.status.stable_revision), (Phase::Progressing, 2));
    world.set_budget("a", 1);
    assert_eq!((world.run(30), world.with_image("good")), (Phase::Progressing, vec!["a1"]));
    assert_eq!(world.run(90), Phase::Complete);
}

#[test]
fn a_rollback_is_immediate_only_for_pods_that_do_not_serve() {
    let mut world = World::with_apps(&[("a", 4)]);
    world.release("better");
    world.run(105);
    assert_eq!(world.with_image("better").len(), 4);

    world.pods[1].spec_mut().containers[0].image = "bad".into();
    world.release("good");
    world.run(15);
    assert_eq!(world.with_image("good"), ["a1"], "the unready pod");

    world.run(6);
    assert_eq!(world.with_image("good"), ["a1", "a3"], "the pod on trial waits only for a short time");
    world.pods[1].spec_mut().containers[0].image = "good".into();
    world.run(3);
    assert_eq!(world.with_image("better"), ["a2"]);
    assert_eq!(world.run(6), Phase::Complete);
}

#[test]
fn a_pod_under_observation_serves_while_an_earlier_one_recovers_but_not_for_long() {
    for (app, seconds, least) in [("good", 9, 3), ("bad", 18, 2)] {
        let mut world = World::with_apps(&[("a", 4)]);
        world.release(LATE_CRASH_IMAGE);
        world.run(LATE_CRASH_AFTER_S);
        assert_eq!(world.with_image(LATE_CRASH_IMAGE), ["a0", "a1"]);

        world.pods[0].spec_mut().containers[0].image = app.into();
        let ready = (0..seconds / world.tick_s).map(|_| {
            world.run(world.tick_s);
            world.count("a", |pod| pod.condition_true("Ready"))
        });
        assert_eq!(ready.min(), Some(least), "{app}");
        assert_eq!(world.with_image("good").len(), 4, "{app}");
    }
}

#[test]
fn a_hasty_second_rollout_is_evaluated_too() {
    // After 3 s no probe has failed yet, so the pod needs no time to recover.
    for (seconds, phase) in [(3, Phase::RolledBack), (15, Phase::Progressing), (33, Phase::Progressing)] {
        let mut world = World::with_apps(&[("a", 1)]);
        world.release("wrong-upstream");
        world.run(seconds);
        world.release("kills-app");
        assert_eq!((world.run(30), world.with_image("good")), (phase, vec!["a0"]), "after {seconds} s");
        assert_eq!((world.run(45), world.with_image("good")), (Phase::RolledBack, vec!["a0"]), "after {seconds} s");
    }
}

#[test]
fn a_new_app_may_exit_twice_at_its_start() {
    for (restarts, phase, stable) in [(2, Phase::Complete, 2), (3, Phase::RolledBack, 1)] {
        let mut world = World::with_apps(&[("a", 1)]);
        world.pods.clear();
        world.release("better");
        world.run(3);
        world.pods.push(world.new_replica("a", 0));
        world.pods[0].meta_mut().labels.insert("old-agent".into(), String::new());
        world.run(3);
        world.pods[0].status_mut().container_statuses[0].restart_count = restarts;
        assert_eq!((world.run(18), world.sidecar.status.stable_revision), (phase, stable));
    }
}

#[test]
fn labels_choose_the_first_pods() {
    let mut world = World::with_apps(&[("a", 2), ("b", 2)]);
    world.edit(|spec| {
        spec.rollout.first.get_or_insert_default().match_labels = [("app".into(), "b".into())].into();
        spec.rollout.steps = vec!["50%".into()];
    });
    world.release("better");
    world.run(60);
    assert_eq!(world.with_image("better"), ["b0", "b1"]);
}

#[test]
fn an_unhealthy_app_neither_fails_nor_holds_a_rollout() {
    let mut world = World::with_apps(&[("a", 2), ("b", 2)]);
    world.pods[..3].iter_mut().for_each(|pod| pod.spec_mut().containers[0].image = "bad".into());
    world.release("better");
    assert_eq!((world.run(90), world.sidecar.status.stable_revision), (Phase::Complete, 2));
}

#[test]
fn a_workload_waits_for_the_writes_of_another_sidecar() {
    let mut world = World::with_apps(&[("a", 2), ("b", 1)]);
    world.busy.insert("a".into());
    world.release("better");
    world.run(60);
    assert_eq!(world.with_image("better"), ["b0"]);
}

#[test]
fn an_evicted_pod_counts_even_if_no_plan_has_seen_it() {
    let mut world = World::with_apps(&[("a", 4)]);
    world.release("fills-volume");
    world.run(6);
    let mut pod = world.pods.remove(0);
    let status = pod.status_mut();
    (status.phase, status.reason, status.message) = ("Failed".into(), "Evicted".into(), "full".into());
    world.memory.note_pod(Object::from(pod).into());
    assert_eq!((world.run(3), &world.counts[..]), (Phase::RolledBack, &[0, 1, 0][..]));
    assert!(world.sidecar.status.message.ends_with("in pod n/a0, the node has evicted the pod: full"));

    world.run(3);
    assert!(world.memory.is_empty());
}
