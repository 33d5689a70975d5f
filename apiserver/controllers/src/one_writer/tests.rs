//! Replaces the pod of a one-replica Deployment in every way, and checks after each write that it has one writer.

use minipod_decisions::node_queries::NodeQueryErrorKind;
use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind, Resource,
    guarded_rollouts::{FailureKind, GuardVerdict, RolloutPhase},
    v1::Pod,
};
use minipod_volume_binding::writers::{NEXT_POD_WAITING, SOLE_WRITER_OF};

use crate::fake::{Cluster, node};

const CLAIM: &str = "persistentVolumeClaim: {claimName: data}";
const HOST_PATH: &str = "hostPath: {path: /srv/db}";
const PLAIN: &str = "";
const GUARD: &str = "minipod.dev/release: Guarded";
const OPT_OUT: &str = "minipod.dev/allow-overlap: 'true'";
const STRATEGIES: [&str; 4] = [
    "{}",
    "{type: Recreate}",
    "{rollingUpdate: {maxSurge: 3, maxUnavailable: 0}}",
    "{rollingUpdate: {maxSurge: 0, maxUnavailable: 1}}",
];
/// Long enough for a pod to stop, and for the next one to start and pass its observation.
const SETTLE_S: i64 = 40;

/// A cluster with the Deployment `a`. A finalizer keeps each deleted pod until its node has stopped it.
struct World {
    cluster: Cluster,
    manifest: String,
}

impl World {
    /// A Deployment whose first pod is ready.
    fn new(annotations: &str, strategy: &str, volume: &str) -> World {
        let manifest = format!(
            "kind: Deployment\nmetadata: {{name: a, annotations: {{{annotations}}}}}\nspec: {{replicas: 1, \
             strategy: {strategy}, selector: {{matchLabels: {{app: a}}}}, template: {{metadata: {{labels: {{app: a}}, \
             finalizers: [test/node]}}, spec: {{volumes: [{{name: v, {volume}}}], containers: [{}]}}}}}}",
            container("old", "")
        );
        let claim = |name: &str, mode: &str| {
            format!(
                "kind: PersistentVolumeClaim\nmetadata: {{name: {name}, annotations: \
                 {{volume.kubernetes.io/selected-node: one}}}}\nspec: {{accessModes: [{mode}]}}\n\
                 status: {{phase: Bound}}"
            )
        };
        let claims = [
            claim("data", "ReadWriteOnce"),
            claim("other", "ReadWriteOnce"),
            claim("shared", "ReadWriteMany"),
            claim("all", "ReadWriteMany").replace("annotations: {", "annotations: {minipod.dev/directory: none, "),
        ];
        let documents = [node("one", "amd64"), node("two", "amd64"), claims.join("\n---\n"), manifest.clone()];

        let mut world = World { cluster: Cluster::with(&documents.join("\n---\n")), manifest };
        world.run(SETTLE_S);
        world
    }

    /// As [`World::new`], and panics whenever two pods exist that have not stopped.
    fn checked(annotations: &str, strategy: &str, volume: &str) -> World {
        let mut world = World::new(annotations, strategy, volume);
        world.cluster.after_writes = Some(Box::new(|cluster| {
            let writers = cluster.pods().iter().filter(|pod| !pod.is_terminal()).count();
            assert!(writers <= 1, "two writers: {}", cluster.names("Pod"));
        }));
        world
    }

    fn patch(&mut self, patch: &str) -> &mut World {
        self.cluster.patch("Deployment a", patch);
        self
    }

    fn patch_pod(&mut self, fields: &str) -> &mut World {
        self.patch(&format!("spec: {{template: {{spec: {{{fields}}}}}}}"))
    }

    fn set_image(&mut self, image: &str) -> &mut World {
        self.patch_pod(&format!("containers: [{}]", container(image, "")))
    }

    fn delete_pods(&mut self) -> &mut World {
        for pod in self.cluster.pods() {
            self.cluster.delete(&format!("Pod {}", pod.name()));
        }
        self
    }

    /// Lets the node start new pods, except those with the image `never-ready`, and stop deleted ones.
    fn run(&mut self, seconds: i64) -> &mut World {
        // Looking for missed triggers is slow, so only the last state gets that check.
        let was_deferred = std::mem::replace(&mut self.cluster.defers_trigger_check, true);
        for _ in 0..seconds {
            for pod in self.cluster.pods() {
                self.report(&pod);
            }
            self.cluster.pass(1);
        }

        self.cluster.defers_trigger_check = was_deferred;
        self.cluster.pass(0);
        self
    }

    fn report(&mut self, pod: &Pod) {
        let object = format!("Pod {}", pod.name());
        if pod.is_terminating() {
            self.cluster.set_phase(pod.name(), "Failed").patch(&object, "metadata: {finalizers: []}");
        } else if pod.node_name().is_none() {
            let phase = if image_of(pod) == "never-ready" { "Running" } else { "Ready" };
            self.cluster.patch(&object, "spec: {nodeName: one}").set_phase(pod.name(), phase);
        }
    }

    /// The sorted images of the pods that are not deleted.
    fn images(&self) -> String {
        let pods = self.cluster.pods();
        let mut images: Vec<&str> = pods.iter().filter(|pod| !pod.is_terminating()).map(image_of).collect();
        images.sort_unstable();
        images.join(" ")
    }

    /// What the Deployment says that its next pod waits for.
    fn wait(&self) -> String {
        let deployment = &self.cluster.all("Deployment")[0];
        let mut conditions = elements(&deployment["status"]["conditions"]).iter();
        let waiting = conditions.find(|condition| condition["type"] == NEXT_POD_WAITING);
        waiting.map_or("", |condition| text(&condition["message"])).to_owned()
    }

    fn verdict(&self) -> GuardVerdict {
        let deployment = self.cluster.context().view.get(Kind::Deployment, "default/a").expect("a Deployment");
        GuardVerdict::of(deployment.meta()).expect("a readable record").expect("a verdict")
    }
}

fn container(image: &str, fields: &str) -> String {
    format!("{{name: c, image: {image}, volumeMounts: [{{name: v, mountPath: /data}}], {fields}}}")
}

fn image_of(pod: &Pod) -> &str {
    pod.spec().containers[0].image.split('@').next().unwrap_or_default()
}

#[test]
fn every_strategy_stops_the_old_pod_first_and_says_so() {
    for (annotations, volume) in [(PLAIN, CLAIM), (PLAIN, HOST_PATH), (GUARD, CLAIM)] {
        for strategy in STRATEGIES {
            let mut world = World::checked(annotations, strategy, volume);
            let old = world.cluster.names("Pod");
            let stored = world.cluster.column("Deployment", "/spec/strategy");

            assert_eq!(world.set_image("new").images(), "", "{annotations} {strategy}");
            assert!(world.wait().contains(&format!("until pod {old} has stopped")), "{}", world.wait());
            assert_eq!(world.run(SETTLE_S).images(), "new", "{annotations} {strategy}");
            assert_eq!(world.wait(), "");
            assert_eq!(world.cluster.column("Deployment", "/spec/strategy"), stored);
        }
    }
}

/// A rollout of the image `new` whose pod could not start, its repair, a part of the message, and the kind of a guarded failure.
type Obstacle = (fn(&mut World), fn(&mut World), &'static str, FailureKind);

const OBSTACLES: [Obstacle; 7] = [
    (
        |world| {
            _ = world.patch_pod(&format!("containers: [{}]", container("new", "envFrom: [{secretRef: {name: s}}]")))
        },
        |world| _ = world.cluster.add("kind: Secret\nmetadata: {name: s}"),
        "the Secret s does not exist",
        FailureKind::Misconfigured,
    ),
    (
        |world| {
            world.cluster.admission = Some(|_, object| object.as_pod().map(|_| "a policy says no"));
            world.set_image("new");
        },
        |world| world.cluster.admission = None,
        "refuses its pod: a policy says no",
        FailureKind::AdmissionRejected,
    ),
    (
        |world| {
            world.cluster.nodes.agent("one").is_full = true;
            world.set_image("new");
        },
        |world| world.cluster.nodes.agent("one").is_full = false,
        "one has no room",
        FailureKind::Unschedulable,
    ),
    (
        |world| {
            world.cluster.patch("Node one", "spec: {unschedulable: true}");
            world.set_image("new");
        },
        |world| _ = world.cluster.patch("Node one", "spec: {unschedulable: false}"),
        "one is cordoned",
        FailureKind::Unschedulable,
    ),
    (
        |world| _ = world.patch_pod(&format!("nodeSelector: {{disk: fast}}, containers: [{}]", container("new", ""))),
        |world| _ = world.cluster.patch("Node one", "metadata: {labels: {disk: fast}}"),
        "does not match the pod's node selector",
        FailureKind::Unschedulable,
    ),
    (
        |world| {
            let volumes = format!("[{{name: v, {CLAIM}}}, {{name: w, {}}}]", CLAIM.replace("data", "x"));
            world.patch_pod(&format!("volumes: {volumes}, containers: [{}]", container("new", "")));
        },
        |world| _ = world.cluster.add("kind: PersistentVolumeClaim\nmetadata: {name: x}"),
        "the claim x does not exist",
        FailureKind::Unschedulable,
    ),
    (
        |world| {
            world.cluster.nodes.registry.failure = Some(NodeQueryErrorKind::ImageNotFound);
            world.set_image("new");
        },
        |world| world.cluster.nodes.registry.failure = None,
        "node one cannot get the image new",
        FailureKind::ImageRejected,
    ),
];

fn obstructed(annotations: &str, strategy: &str, obstruct: fn(&mut World)) -> World {
    let mut world = World::checked(annotations, strategy, CLAIM);
    world.patch("spec: {progressDeadlineSeconds: 60}");
    obstruct(&mut world);
    world
}

#[test]
fn the_old_pod_serves_until_the_new_one_can_start() {
    for strategy in &STRATEGIES[..2] {
        for (obstruct, repair, cause, _) in OBSTACLES {
            let mut world = obstructed(PLAIN, strategy, obstruct);
            let old = world.cluster.names("Pod");
            let writes = world.run(70).cluster.writes();

            assert_eq!((world.run(20).images(), world.cluster.names("Pod")), ("old".to_owned(), old), "{cause}");
            assert!(world.wait().contains(cause), "{cause}: {}", world.wait());
            assert_eq!(world.cluster.warnings, [world.wait()]);
            assert_eq!(world.cluster.writes(), writes, "waiting writes nothing");

            repair(&mut world);
            assert_eq!(world.run(90).images(), "new", "{cause}");
        }
    }
}

#[test]
fn a_guarded_rollout_that_could_not_start_fails_without_stopping_the_old_pod() {
    for (obstruct, _, cause, kind) in OBSTACLES {
        let mut world = obstructed(GUARD, STRATEGIES[0], obstruct);
        let old = world.cluster.names("Pod");
        let verdict = world.run(70).verdict();

        assert_eq!((verdict.phase, verdict.cause_kind), (RolloutPhase::RolledBack, Some(kind)), "{verdict:?}");
        assert!(verdict.cause.contains(cause), "{verdict:?}");
        assert_eq!((world.images(), world.cluster.names("Pod")), ("old".to_owned(), old), "{cause}");
    }
}

#[test]
fn a_slow_pull_comes_first_and_the_new_pod_prefers_its_node() {
    let mut world = World::checked(PLAIN, STRATEGIES[0], HOST_PATH);
    world.cluster.nodes.agent("one").pull_s = 30;

    assert_eq!(world.set_image("new").run(29).images(), "old");
    assert!(world.wait().ends_with("node one pulls the image new"), "{}", world.wait());
    assert_eq!(world.run(5).images(), "new");
    assert!(world.cluster.column("Pod", "/spec/affinity").contains("values:[one]"));
}

#[test]
fn a_wrong_image_is_pulled_with_a_back_off_and_the_old_revision_keeps_its_pod() {
    let mut world = World::checked(PLAIN, STRATEGIES[0], CLAIM);
    world.set_image("absent").run(600);
    assert!((4..=8).contains(&world.cluster.nodes.registry.requests), "{}", world.cluster.nodes.registry.requests);

    assert_eq!(world.delete_pods().run(5).images(), "old");
}

#[test]
fn a_guarded_rollback_stops_the_failed_pod_first() {
    let annotations = format!("{GUARD}, minipod.dev/release-back-with-claims: 'true'");
    let mut world = World::checked(&annotations, STRATEGIES[2], CLAIM);

    assert_eq!(
        world.patch("spec: {progressDeadlineSeconds: 20}").set_image("never-ready").run(5).images(),
        "never-ready"
    );
    assert_eq!(world.run(SETTLE_S).images(), "old");
    assert_eq!(world.verdict().phase, RolloutPhase::RolledBack);
}

#[test]
fn random_replacements_never_overlap_and_never_get_stuck() {
    for seed in 0..8 {
        let mut random = fastrand::Rng::with_seed(seed);
        let annotations = if random.bool() { GUARD } else { PLAIN };
        let volume = if random.bool() { CLAIM } else { HOST_PATH };
        let mut world = World::checked(annotations, STRATEGIES[random.usize(..STRATEGIES.len())], volume);
        world.cluster.defers_trigger_check = true;

        for _ in 0..25 {
            match random.u8(..9) {
                0..3 => _ = world.set_image(["old", "new", "absent", "never-ready"][random.usize(..4)]),
                3 => _ = world.delete_pods(),
                4 => _ = world.patch(&format!("spec: {{replicas: {}}}", random.u8(..2))),
                5 => _ = world.patch(&format!("spec: {{paused: {}}}", random.bool())),
                6 => {
                    let image = format!("image: {}", ["old", "new"][random.usize(..2)]);
                    world.cluster.delete("Deployment a").add(&world.manifest.replace("image: old", &image));
                }
                7 => world.cluster.restart(),
                _ => _ = world.run(15),
            }
            world.run(random.i64(0..3));
        }

        world.patch("spec: {replicas: 1, paused: false}").set_image("last").run(SETTLE_S);
        assert_eq!((world.images().as_str(), world.wait().as_str()), ("last", ""), "seed {seed}");
    }
}

#[test]
fn a_shared_directory_has_one_writer_too() {
    let mut world = World::checked(PLAIN, STRATEGIES[0], &CLAIM.replace("data", "shared"));

    assert_eq!(world.set_image("new").run(SETTLE_S).images(), "new");
}

#[test]
fn other_rollouts_keep_their_surge() {
    let other_claim = format!("volumes: [{{name: v, {}}}]", CLAIM.replace("data", "other"));
    for (annotations, volume, pod_change) in [
        (OPT_OUT, CLAIM, ""),
        (PLAIN, "persistentVolumeClaim: {claimName: all}", ""),
        (PLAIN, "hostPath: {path: /var/run/docker.sock}", ""),
        (PLAIN, "emptyDir: {}", ""),
        (PLAIN, CLAIM, other_claim.as_str()),
    ] {
        let mut world = World::new(annotations, STRATEGIES[0], volume);
        world.patch_pod(&format!("containers: [{}], {pod_change}", container("new", "")));

        assert_eq!(world.images(), "new old", "{annotations} {volume} {pod_change}");
        assert_eq!(world.run(5).images(), "new");
    }
}

#[test]
fn several_replicas_share_the_volume() {
    let mut world = World::new(PLAIN, STRATEGIES[0], CLAIM);
    let reserving = |world: &World| {
        world.cluster.pods().iter().filter(|pod| pod.meta().annotations.contains_key(SOLE_WRITER_OF)).count()
    };
    assert_eq!(reserving(&world), 1);

    assert_eq!(world.patch("spec: {replicas: 2}").run(2).set_image("new").images(), "new old old");
    assert_eq!(reserving(&world), 0);
}

/// An upgrade from a release without the rule finds the same state.
#[test]
fn a_stuck_rollout_that_overlaps_already_keeps_its_old_pod() {
    let mut world = World::new(OPT_OUT, STRATEGIES[0], CLAIM);
    let pods = world.set_image("never-ready").run(5).cluster.names("Pod");

    world.patch("metadata: {annotations: {minipod.dev/allow-overlap: null}}").run(SETTLE_S);
    assert_eq!((world.images(), world.cluster.names("Pod")), ("never-ready old".to_owned(), pods));

    assert_eq!(world.set_image("new").images(), "");
    assert_eq!(world.run(5).images(), "new");
}
