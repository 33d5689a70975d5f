//! Tests Sidecar rollouts in an in-memory cluster. The image name of an injected sidecar determines its behaviour. The
//! API calls an injected sidecar a `helper` and a rollout a `release`. The *ledger* is the record of the resources that
//! a node's pods request.

mod apps;
mod image_updates;
mod without_pods;

use minipod_decisions::sidecar::*;
use minipod_kube_schema::defaults;
use minipod_proto::{
    Resource, manifest, node_loss, resize,
    sidecars::{Handover, Spec},
    v1::{Document, Node, PinnedImage, PodSidecar, PodSidecarStatus, Time},
};
use serde_json::json;

use super::{versions::BlockerReason, *};
use crate::fake::Objects;

struct World {
    sidecar: Sidecar,
    pods: Vec<Pod>,
    node: Node,
    now: Time,
    memory: RolloutMemory,
    busy: HashSet<String>,
    /// Workloads and PodDisruptionBudgets.
    others: Vec<Object>,
    agent: fn(&mut Pod, Time),
    tick_s: i64,
    /// The pods for which the node has no capacity.
    lacking_capacity: Vec<&'static str>,
    /// The number of pods with the newest revision, recorded whenever it changes.
    counts: Vec<usize>,
}

impl World {
    /// Running pods that were created with revision 1.
    fn new(pods: usize) -> World {
        let text = "{kind: Sidecar, metadata: {name: s, namespace: n, uid: s}, \
            spec: {selector: {}, container: {name: helper, image: good, resources: {requests: {cpu: 100m}}}}}";
        let mut document = Document::from_json(manifest::parse_value(text).expect("YAML")).expect("an object");
        defaults::apply(&mut document);
        let mut sidecar = Sidecar::read(&document).expect("a Sidecar");
        let now = Time::from_unix(1_800_000_000, 0);
        record_spec(&mut sidecar, None, now);

        let mut node = Node::default();
        node.meta_mut().name = "node".into();
        node.status_mut().set_condition("Ready", "True", "", "", now);
        let mut world = World {
            sidecar,
            pods: Vec::new(),
            node,
            now,
            memory: RolloutMemory::default(),
            busy: HashSet::new(),
            others: Vec::new(),
            agent: report,
            tick_s: 1,
            lacking_capacity: vec![],
            counts: vec![],
        };
        world.pods = (0..pods).map(|number| world.new_pod(&format!("p{number}"))).collect();
        world.run(1);
        world
    }

    fn new_pod(&self, name: &str) -> Pod {
        let pod = json!({
            "metadata": {"name": name, "namespace": "n", "uid": name},
            "spec": {"nodeName": "node", "containers": [{"name": "app", "image": "good"}]},
            "status": {"phase": "Running"},
        });
        let mut pod = serde_json::from_value(pod).expect("a pod");
        Injector::of(&self.sidecar).inject(&mut pod, &Objects::default(), self.now).expect("the sidecar fits");
        pod
    }

    fn new_replica(&self, app: &str, number: usize) -> Pod {
        let mut pod = self.new_pod(&format!("{app}{number}"));
        let owner = json!([{"kind": "StatefulSet", "name": app, "uid": app, "controller": true}]);
        pod.meta_mut().owner_references = serde_json::from_value(owner).expect("owners");
        pod.meta_mut().labels.insert("app".into(), app.into());
        pod
    }

    /// Adds an object, which shadows any earlier one with the same name.
    fn put(&mut self, kind: Kind, mut json: serde_json::Value) {
        json["kind"] = kind.name().into();
        self.others.push(Object::from_json(kind, json).expect("an object"));
    }

    fn conditions(&self) -> Vec<String> {
        self.sidecar.status.conditions.iter().map(|it| format!("{}={} {}", it.r#type, it.status, it.reason)).collect()
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Spec)) {
        let old = self.sidecar.spec.clone();
        edit(&mut self.sidecar.spec);
        self.sidecar.metadata.generation += 1;
        record_spec(&mut self.sidecar, Some(&old), self.now);
        self.counts = vec![0];
    }

    fn release(&mut self, image: &str) {
        self.edit(|spec| spec.template.container.image = image.into());
    }

    fn run(&mut self, seconds: i64) -> Phase {
        for _ in 0..seconds / self.tick_s {
            while self.step() {}
            self.now = self.now.plus_seconds(self.tick_s);
        }
        self.sidecar.status.phase
    }

    fn kind(&self) -> Kind {
        if self.sidecar.metadata.namespace.is_empty() { Kind::ClusterSidecar } else { Kind::Sidecar }
    }

    fn key(&self) -> String {
        let name = &self.sidecar.metadata.name;
        if self.kind() == Kind::Sidecar { format!("n/{name}") } else { name.clone() }
    }

    fn view(&self) -> Objects {
        let Sidecar { kind, metadata, spec, status } = &self.sidecar;
        let document = Document::from_json(json!({"kind": kind, "metadata": metadata, "spec": spec, "status": status}));
        let others = [Object::from(document.expect("an object")), self.node.clone().into()];
        let others = others.into_iter().chain(self.others.clone());
        let entry = |it: Object| ((it.kind_of().expect("a kind"), it.key()), SharedObject::from(it));
        Objects(self.pods.iter().cloned().map(Object::from).chain(others).map(entry).collect())
    }

    /// Lets the node report, and runs one reconcile pass. Returns whether the pass had anything to do.
    fn step(&mut self) -> bool {
        self.pods
            .iter_mut()
            .filter(|pod| !node_loss::has_stale_status(pod))
            .for_each(|pod| (self.agent)(pod, self.now));
        let key = self.key();
        let view = self.view();
        let context = PlanContext::new(&view, self.now);
        let SidecarPlan { plan, changes, templates, .. } =
            plan((self.kind(), &key), &mut self.memory, &self.busy, &context);
        let is_idle = plan.writes.is_empty() && changes.is_empty() && templates.is_empty();
        for trial in templates {
            let refusal = (image_of(&trial.with) == "refused").then(|| "no".to_owned());
            self.memory.templates.note(trial, refusal);
        }

        if let [PlannedWrite::Status(written)] = &plan.writes[..] {
            self.sidecar = written.as_document().and_then(Sidecar::read).expect("a Sidecar");
            self.counts.push(self.sidecar.status.updated_pods);
            self.counts.dedup();
        }

        for (target, change) in &changes {
            let pod = self.pods.iter_mut().find(|pod| pod.key() == target.key).expect("a pod");
            if self.lacking_capacity.contains(&pod.name()) {
                let blocker = BlockerReason::NoRoom.because("full");
                let failed_update = FailedSidecarChange {
                    revision: change.revision(pod),
                    blocker,
                    blames_revision: false,
                    at: self.now,
                };
                self.memory.failed_updates.insert(target.uid.clone(), failed_update);
            } else {
                *pod = change.apply(pod, self.now).expect("the sidecar fits");
            }
        }

        !is_idle
    }

    fn has_only(&self, image: &str) -> bool {
        self.pods.iter().all(|pod| pod.spec().helpers.len() == 1 && image_of(pod) == image)
    }
}

fn image_of(pod: &Pod) -> &str {
    pod.spec().container("helper").map_or("", |injected| &injected.image)
}

fn report(pod: &mut Pod, now: Time) {
    let status = |injected: &PodSidecar| {
        let image = injected.container.as_ref().map_or("", |container| &container.image);
        let gone = injected.role() != Role::Current;
        let ready = !gone && !matches!(image, "missing" | "unready") && pod.status().reason != "Rebooting";
        let unready_since = pod.status().of_helper(injected).and_then(|it| it.unready_since).unwrap_or(now);
        PodSidecarStatus {
            run_name: injected.run_name.clone(),
            gone,
            ready,
            unready_since: (!ready).then_some(unready_since),
            reason: if image == "missing" { "ImagePullBackOff" } else { "NotReady" }.into(),
            crash: if image == "crashes" { "exit code 1 (Error) hunter2" } else { "" }.into(),
            crash_exit_code: (image == "crashes").then_some(1),
            image: (image != "missing").then(|| PinnedImage { name: image.into(), ..PinnedImage::default() }),
            ..PodSidecarStatus::default()
        }
    };
    pod.status_mut().helpers = pod.spec().helpers.iter().map(status).collect();
    pod.status_mut().observed_generation = pod.meta().generation;
    if image_of(pod) == "kills" {
        pod.status_mut().phase = "Failed".into();
    }

    let is_ready = pod.spec().containers[0].image == "good" && image_of(pod) != "harms";
    pod.status_mut().set_condition("Ready", if is_ready { "True" } else { "False" }, "", "", now);
}

#[test]
fn a_rollout_goes_in_steps_and_new_pods_get_the_stable_revision() {
    let mut world = World::new(30);
    world.release("better");
    assert_eq!((world.run(10), &world.counts[..]), (Phase::Progressing, &[0, 1][..]));
    assert_eq!(image_of(&world.new_pod("new")), "good");
    assert_eq!((world.run(20), &world.counts[..]), (Phase::Progressing, &[0, 1, 3, 30][..]));
    assert_eq!(world.run(1), Phase::Complete, "the last step is watched like the others");
    assert!(world.has_only("better"));
    assert_eq!(image_of(&world.new_pod("new")), "better");

    let unpinned = world.pods.iter().filter(|pod| pod.spec().helpers[0].pinned_image.is_none());
    assert_eq!(unpinned.count(), 1, "only the first pod has looked the tag up");
}

#[test]
fn a_broken_rollout_stops_at_its_first_step_and_rolls_back_in_time() {
    for (image, seconds, why) in [
        ("crashes", 1, "has crashed: exit code 1"),
        ("missing", 1, "cannot get its image"),
        ("unready", 121, "is not ready after 120 s"),
        ("harms", 121, "is no longer ready"),
    ] {
        let mut world = World::new(5);
        world.release(image);
        assert_eq!((world.run(seconds - 1), world.run(1)), (Phase::Progressing, Phase::RolledBack), "{image}");
        assert_eq!(world.counts, [0, 1, 0], "{image}");
        assert!(world.sidecar.status.message.contains(why), "{}", world.sidecar.status.message);
        assert!(world.has_only("good") && image_of(&world.new_pod("new")) == "good", "{image}");

        let before = world.pods.clone();
        world.release("good");
        assert_eq!((world.run(1), world.sidecar.status.revision), (Phase::Complete, 1));
        assert_eq!(world.pods, before, "the spec has only followed the pods");
    }
}

#[test]
fn the_summary_of_a_failure_is_stored_without_container_output() {
    let mut world = World::new(5);
    world.release("crashes");
    assert_eq!(world.run(5), Phase::RolledBack);

    let status = &world.sidecar.status;
    let summary = &status.conditions.last().expect("a condition").message;
    assert!(status.message.contains("hunter2"), "{}", status.message);
    assert!(summary.ends_with("the sidecar has crashed with exit code 1"), "{summary}");
}

#[test]
fn a_transient_failure_late_in_a_rollout_does_not_fail_it() {
    let mut world = World::new(3);
    world.edit(|spec| spec.rollout.pause_seconds = 300);
    world.release("better");
    world.run(200);
    world.pods[0].status_mut().reason = "Rebooting".into();
    world.run(5);
    world.pods[0].status_mut().reason.clear();
    assert_eq!((world.run(600), world.run(1)), (Phase::Progressing, Phase::Complete), "after two whole pauses");
}

#[test]
fn a_revision_that_makes_pods_fail_does_not_reach_them_all() {
    let mut world = World::new(9);
    world.release("kills");
    assert_eq!(world.run(1), Phase::RolledBack);
    assert_eq!(world.pods.iter().filter(|pod| pod.is_terminal()).count(), 2);
}

#[test]
fn the_pause_begins_again_when_its_pod_is_deleted() {
    let mut world = World::new(4);
    world.release("better");
    world.run(6);
    world.pods.remove(0);
    assert_eq!((world.run(9), world.sidecar.status.updated_pods), (Phase::Progressing, 1));
    assert_eq!(world.run(12), Phase::Complete);
}

#[test]
fn deadlines_hold_after_the_clock_is_set_back() {
    for (image, phase) in [("unready", Phase::RolledBack), ("harms", Phase::RolledBack), ("better", Phase::Complete)] {
        let mut world = World::new(2);
        world.release(image);
        world.run(5);
        world.now = world.now.plus_seconds(-86_400);
        assert_eq!(world.run(122), phase, "{image}");
    }
}

#[test]
fn a_settled_sidecar_causes_no_write_and_a_pace_change_creates_no_revision() {
    let mut world = World::new(2);
    world.run(3);
    assert!(!world.step() && world.memory.is_empty());
    let before = world.pods.clone();
    world.edit(|spec| (spec.rollout.max_unavailable, spec.rollout.first) = (Some(2.into()), Some(Default::default())));
    assert_eq!((world.run(1), world.sidecar.status.revision, &world.pods), (Phase::Complete, 1, &before));
}

#[test]
fn a_corrected_selector_brings_the_sidecars_back() {
    let mut world = World::new(2);
    world.edit(|spec| spec.selector.get_or_insert_default().match_labels = [("a".into(), "typo".into())].into());
    world.run(1);
    assert!(world.pods.iter().all(|pod| pod.spec().helpers.is_empty() && pod.meta().annotations.is_empty()));
    world.edit(|spec| spec.selector = Some(Default::default()));
    assert!(world.run(1) == Phase::Complete && world.has_only("good"));
}

#[test]
fn new_pods_get_no_revision_that_fits_nowhere() {
    let mut world = World::new(1);
    world.lacking_capacity.push("p0");
    world.edit(|spec| spec.rollout.steps = vec!["100%".into()]);
    world.release("huge");
    world.run(3);
    let mut pod = world.new_pod("new");
    (pod.spec_mut().node_name, pod.status_mut().phase) = (String::new(), "Pending".into());
    world.pods.push(pod);
    assert!(world.run(5) == Phase::Progressing && world.has_only("good"));
}

#[test]
fn changing_the_handover_mode_retries_a_failed_template() {
    for (image, revision) in [("crashes", 3), ("better", 2)] {
        let mut world = World::new(1);
        world.release(image);
        world.run(15);
        world.edit(|spec| spec.handover = Handover::Overlap);
        assert_eq!(world.sidecar.status.revision, revision);
    }
}

#[test]
fn unready_pods_come_first_and_do_not_count() {
    let mut world = World::new(6);
    world.pods[4..].iter_mut().for_each(|pod| pod.spec_mut().containers[0].image = "bad".into());
    world.release("better");
    world.run(1);
    assert_eq!(world.pods.iter().map(image_of).collect::<Vec<_>>().join(" "), "better good good good better better");
    assert_eq!(world.run(20), Phase::Complete);
}

#[test]
fn a_pause_or_a_failure_without_rollback_leaves_the_pods_alone() {
    for (image, phase) in [("better", Phase::Paused), ("crashes", Phase::Failed)] {
        let mut world = World::new(3);
        world.edit(|spec| spec.rollout.auto_rollback = false);
        world.release(image);
        world.run(1);
        world.edit(|spec| spec.paused = true);
        assert_eq!((world.run(200), world.sidecar.status.updated_pods), (phase, 1));
        world.edit(|spec| spec.paused = false);
        world.release("better");
        assert!(world.run(21) == Phase::Complete && world.has_only("better"), "{image}");
    }
}

#[test]
fn a_rollout_waits_for_capacity_and_for_nodes() {
    type Hinder = fn(&mut World);
    let cases: [(Hinder, &str, usize); 2] = [
        (|world| world.lacking_capacity.push("p0"), "NoRoom", 2),
        (|world| world.node.status_mut().conditions.clear(), "NodeNotReady", 0),
    ];

    for (hinder, reason, updated) in cases {
        let mut world = World::new(3);
        let healthy = world.node.clone();
        hinder(&mut world);
        world.release("better");
        assert_eq!((world.run(200), world.sidecar.status.updated_pods), (Phase::Progressing, updated), "{reason}");
        assert_eq!(world.sidecar.status.problems[0].reason, reason);
        (world.node, world.lacking_capacity) = (healthy, Vec::new());
        assert!(world.run(24) == Phase::Complete && world.has_only("better"), "{reason}");
    }
}

#[test]
fn a_step_does_not_grow_when_a_node_becomes_unreachable_and_comes_back() {
    // The step has 3 of the 30 pods. If the unreachable node has all 3, one other pod is observed in their place.
    for (updated_there, updated) in [(0, 3), (2, 3), (3, 4)] {
        let mut world = World::new(30);
        world.edit(|spec| spec.rollout.pause_seconds = 3600);
        world.release("better");
        world.run(1);
        world.sidecar.status.step = 2;
        world.run(1);

        let (new, old): (Vec<usize>, Vec<usize>) = (0..30).partition(|&at| image_of(&world.pods[at]) == "better");
        let there = [&new[..updated_there], &old[..6]].concat();
        for node in ["silent", "node"] {
            for &at in &there {
                world.pods[at].spec_mut().node_name = node.into();
                world.pods[at].status_mut().set_condition("Ready", "False", node_loss::NODE_NOT_READY, "", world.now);
            }
            assert_eq!((world.run(5), world.sidecar.status.updated_pods), (Phase::Progressing, updated), "{node}");
        }

        world.pods.iter_mut().for_each(|pod| report(pod, world.now));
        world.edit(|spec| spec.rollout.pause_seconds = 0);
        assert!(world.run(5) == Phase::Complete && world.has_only("better"));
    }
}

#[test]
fn a_revision_that_fits_no_pod_fails() {
    let mut world = World::new(2);
    world.edit(|spec| spec.template.container.name = "app".into());
    assert_eq!(world.run(1), Phase::RolledBack);
    assert!(world.sidecar.status.message.ends_with("the pod has a container \"app\" of its own"));
}

#[test]
fn the_ledger_counts_both_versions_only_during_an_overlapping_update() {
    for (handover, cpu, wanted) in
        [(Handover::Overlap, "30m", 130), (Handover::Restart, "30m", 100), (Handover::Restart, "300m", 300)]
    {
        let mut world = World::new(1);
        world.edit(|spec| {
            spec.handover = handover;
            spec.template.container.resources.get_or_insert_default().requests.insert("cpu".into(), cpu.into());
        });

        let requests = |world: &World| resize::bound_requests(&world.pods[0]).expect("a sum");
        world.step();
        assert_eq!(requests(&world).cpu_milli, wanted);

        world.run(1);
        assert_eq!(requests(&world).to_map()["cpu"], cpu);
    }
}

#[test]
fn the_history_is_bounded_and_keeps_the_stable_revision() {
    let mut world = World::new(1);
    (0..20).for_each(|number| world.release(&format!("v{number}")));
    let numbers = |world: &World| world.sidecar.status.revisions.iter().map(|it| it.number).collect::<Vec<_>>();
    assert_eq!(numbers(&world), [1, 13, 14, 15, 16, 17, 18, 19, 20, 21]);
    for letter in ["a", "b", "c", "d", "e"] {
        world.edit(|spec| spec.template.files = [("/large".into(), letter.repeat(120 << 10))].into());
    }
    assert_eq!(numbers(&world), [1, 23, 24, 25, 26]);
}
