//! Tests guarded rollouts (`release` in the API), which observe each new pod and roll back on failure: every kind of
//! bad revision must be rolled back, and neither kubectl nor Helm may report success.

use minipod_proto::{
    Kind,
    guarded_rollouts::{RECORD, RolloutPhase},
    image_pins::without_digest,
    v1::Object,
};

use super::world::{DEADLINE_S, GUARD, READINESS, World, helm_succeeds, kubectl_succeeds};
use crate::{fake::Cluster, pods};

const LIVENESS: &str = "livenessProbe: {exec: {command: [a]}, periodSeconds: 4}";

/// The fields of the new pods, a substring of the expected cause, and the maximum seconds until the rollback completes.
fn kinds() -> Vec<(String, &'static str, i64)> {
    let probed = |image: &str| format!("containers: [{{name: c, image: {image}, {READINESS}}}]");
    vec![
        ("containers: [{name: c, image: exits}]".to_owned(), "container c has exited with code 1", 3),
        (probed("never-ready"), "is not ready after 40 s: container c has not passed its probes", DEADLINE_S),
        (probed("gives-up"), "container c has begun to fail its readiness probe", 6),
        (probed("leaks"), "container c was killed for lack of memory", 4),
        (probed("absent"), "node one cannot get the image absent", 0),
        (probed("misconfigured"), "container c cannot start: CreateContainerConfigError", 30),
        (
            "containers: [{name: c, image: unmounted, volumeMounts: [{name: v, mountPath: /v}]}], \
             volumes: [{name: v, configMap: {name: absent}}]"
                .to_owned(),
            "the ConfigMap absent does not exist",
            33,
        ),
        (probed("forbidden"), "refuses its pods: denied by a policy", 50),
        (probed("good-but-over-quota"), "refuses its pods: exceeded quota", 60),
        (probed("unwanted-set"), "refuses its pods: no such ReplicaSet", 60),
        (probed("huge"), "fits no node: Insufficient memory", 31),
        (probed("evicted"), "Evicted: its emptyDir is full", 6),
        (
            format!("initContainers: [{{name: init, image: i}}], {}", probed("bad-init")),
            "container init has exited",
            12,
        ),
        (format!("containers: [{{name: c, image: hangs, {LIVENESS}}}]"), "after a failed liveness", 16),
        (probed("good-but-the-third"), "container c has exited with code 1", 22),
    ]
}

fn admission(cluster: &Cluster, object: &Object) -> Option<&'static str> {
    let Some(pod) = object.as_pod() else {
        return object.to_json().to_string().contains("unwanted-set").then_some("no such ReplicaSet is allowed");
    };
    match without_digest(&pod.spec().containers[0].image) {
        "forbidden" => Some("denied by a policy"),
        "good-but-over-quota" if cluster.column("Pod", "/spec/containers/0/image").contains("quota") => {
            Some("exceeded quota")
        }
        _ => None,
    }
}

/// Kills the API server after each step of the rollout, and loses some of its writes.
fn restart_at_each_step(cluster: &mut Cluster, last: &mut String) {
    let record = cluster.column("Deployment", &format!("/metadata/annotations/{}", RECORD.replace('/', "~1")));
    let step = record + &cluster.column("ReplicaSet", "/spec/replicas");
    if std::mem::replace(last, step.clone()) != step {
        cluster.restart();
    }
    cluster.loses_every = 4;
}

fn goes_back(is_killed: bool) {
    for (fields, cause, most_s) in kinds() {
        let mut world = World::released("replicas: 3");
        let stable = world.verdict().set;
        let mut last_step = String::new();
        world.cluster.admission = Some(admission);
        world.cluster.after_writes = Some(Box::new(move |cluster| {
            assert_ne!(kubectl_succeeds(cluster), Some(true), "{cause}");
            assert!(!helm_succeeds(cluster, 3), "{cause}");
            let owned = cluster.context().view.list(Kind::Pod, "");

            // The surge limits the sizes of the ReplicaSets, so a lost deletion leaves an extra pod for a moment.
            let active = pods::pods(&owned).filter(|(_, pod)| pods::is_active(pod)).count();
            assert!(is_killed || active <= 4, "{cause}");

            let sizes = cluster.column("ReplicaSet", "/spec/replicas");
            assert!(sizes.split(' ').filter_map(|size| size.parse::<u32>().ok()).sum::<u32>() <= 4, "{cause}: {sizes}");
            if is_killed {
                restart_at_each_step(cluster, &mut last_step);
            }
        }));

        let seconds =
            world.patch(&format!("spec: {{template: {{spec: {{{fields}}}}}}}")).run_until(RolloutPhase::RolledBack);
        let verdict = world.verdict();
        assert!(verdict.cause.contains(cause) && !verdict.cause.contains("secret"), "{cause}: {verdict:?}");
        assert!(is_killed || seconds <= most_s, "{cause}: {seconds} s");
        assert_eq!(verdict.failed_pod.is_some(), !cause.contains("refuses") && !cause.contains("node"), "{cause}");
        assert_eq!((verdict.stable, world.run(1).fewest_good), (stable, 3), "{cause}");
        assert_eq!(world.images().replace("evicted ", ""), "good good good", "{cause}");
        assert_eq!(kubectl_succeeds(&world.cluster), Some(false), "{cause}");

        // The failed spec is kept, but not retried.
        assert!(world.cluster.column("Deployment", "/spec/template/spec/containers/0/image") != "good");
        let writes = world.cluster.writes();
        world.cluster.pass(3600).restart();
        assert_eq!(world.cluster.pass(3600).writes(), writes, "{cause}");
    }
}

#[test]
fn bad_rollouts_roll_back_with_their_cause() {
    goes_back(false);
}

#[test]
fn bad_rollouts_roll_back_although_the_server_dies_at_each_step() {
    goes_back(true);
}

#[test]
fn a_wrong_config_map_rolls_back() {
    let container = format!("image: app, envFrom: [{{configMapRef: {{name: settings}}}}], {READINESS}");
    for is_killed in [false, true] {
        let mut world = World::new(GUARD, "replicas: 3", &container);
        world.run_until(RolloutPhase::Released);
        let mut last_step = String::new();
        world.fewest_good = usize::MAX;
        if is_killed {
            world.cluster.after_writes = Some(Box::new(move |cluster| restart_at_each_step(cluster, &mut last_step)));
        }

        world.cluster.patch("ConfigMap settings", "data: {acts: exits}");
        world.run_until(RolloutPhase::RolledBack);
        assert!(world.verdict().cause.contains("exited with code 1"), "{:?}", world.verdict());

        world.cluster.patch("ConfigMap settings", "data: {acts: good-again}");
        world.run_until(RolloutPhase::Released);
        assert!(helm_succeeds(&world.cluster, 3));
        assert_eq!(world.cluster.all("ReplicaSet").len(), 2, "the previous good revision stays");
        assert_eq!(world.fewest_good, 3);
    }
}

#[test]
fn each_strategy_hides_an_unverified_rollout_and_keeps_its_bounds() {
    // The strategy, the ready pods that Helm 3 waits for, and the minimum number of pods that must remain.
    for (spec, for_helm, least) in [
        ("replicas: 1", 1, 1),
        ("replicas: 3, revisionHistoryLimit: 0", 3, 3),
        ("replicas: 3, strategy: {type: Recreate}", 3, 0),
        ("replicas: 3, strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}", 2, 2),
        ("replicas: 3, strategy: {rollingUpdate: {maxSurge: 3, maxUnavailable: 0}}", 3, 3),
    ] {
        let mut world = World::released(spec);
        let before = world.images();
        world.cluster.after_writes = Some(Box::new(move |cluster| {
            assert!(kubectl_succeeds(cluster) != Some(true) && !helm_succeeds(cluster, for_helm), "{spec}");
        }));

        let is_stepwise = spec.contains("maxSurge: 0") || spec.contains("Limit");
        world.release(if is_stepwise { "good-but-the-third" } else { "exits" }).run_until(RolloutPhase::RolledBack);
        assert_eq!((world.images(), world.fewest_good), (before, least), "{spec}");

        world.cluster.after_writes = None;
        world.release("good-2").run_until(RolloutPhase::Released);
        assert!(kubectl_succeeds(&world.cluster) == Some(true) && helm_succeeds(&world.cluster, for_helm), "{spec}");
        assert_eq!(world.cluster.all("ReplicaSet").len(), if spec.contains("Limit") { 1 } else { 3 }, "{spec}");
    }
}

#[test]
fn a_good_rollout_takes_only_the_time_of_its_observation_periods() {
    let mut first = World::new(GUARD, "replicas: 3", &format!("image: good, {READINESS}"));
    assert_eq!(first.run_until(RolloutPhase::Released), 5);
    for (annotations, container, seconds) in [
        ("", "image: good-2".to_owned(), 3 * 5),
        ("", format!("image: good-2, {READINESS}"), 3 * 7),
        ("", format!("image: good-but-reported-late, {READINESS}"), 3 * (2 + 7)),
        ("", format!("image: good-2, {LIVENESS}"), 3 * (13 + 3)),
        ("minipod.dev/release-watch: 1s", "image: good-2".to_owned(), 3),
        // The observation period is longer than the deadline.
        ("minipod.dev/release-watch: 45s", "image: good-2".to_owned(), 3 * 45),
    ] {
        let mut world = World::released("replicas: 3");
        world.patch(&format!("metadata: {{annotations: {{{annotations}}}}}"));
        world.cluster.after_writes = Some(Box::new(|cluster| assert_ne!(kubectl_succeeds(cluster), Some(false))));
        world.patch(&format!("spec: {{template: {{spec: {{containers: [{{name: c, {container}}}]}}}}}}"));
        assert_eq!((world.run_until(RolloutPhase::Released), world.fewest_good), (seconds, 3), "{container}");
        assert_eq!(world.condition("Progressing")["reason"], "NewReplicaSetAvailable");
        let writes = world.cluster.writes();
        assert_eq!(world.cluster.pass(86_400).writes(), writes);
    }
}
