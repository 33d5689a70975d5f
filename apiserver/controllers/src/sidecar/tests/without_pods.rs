//! Tests Sidecar rollouts to workloads that have no pods, or only pods that predate the Sidecar. A Sidecar object
//! injects a container (`helper` in the API) into pods, and `release` starts a rollout. A *stopped* app is scaled to
//! zero while idle.

use minipod_proto::{sidecars::Attach, sleep};

use super::*;

impl World {
    /// No pod is running, but one has run revision 1 successfully.
    fn after_verification() -> World {
        let mut world = World::new(1);
        world.run(3);
        world.pods.clear();
        world
    }

    fn set_workload(&mut self, state: &str) {
        let sleeping = json!({"type": "Sleeping", "reason": state, "lastTransitionTime": self.now});
        let workload = json!({
            "metadata": {"name": "a", "namespace": "n", "uid": "a", "resourceVersion": state},
            "spec": {"replicas": 1, "template": {"spec": {"containers": [{"name": "app", "image": "good"}]}}},
            "status": {"conditions": [sleeping]},
        });
        self.put(Kind::StatefulSet, workload);
    }

    fn begin_anew(&mut self, image: &str) {
        self.sidecar.status = Default::default();
        self.sidecar.spec.template.container.image = image.into();
        record_spec(&mut self.sidecar, None, self.now);
    }
}

#[test]
fn a_rollout_without_pods_is_evaluated_by_the_first_one() {
    for (mut world, image, phase, stable) in [
        (World::after_verification(), "better", Phase::Complete, 2),
        (World::after_verification(), "crashes", Phase::RolledBack, 1),
        (World::after_verification(), "harms", Phase::RolledBack, 1),
        (World::new(0), "crashes", Phase::RolledBack, 0),
    ] {
        world.release(image);
        assert_eq!((world.run(500), world.sidecar.status.stable_revision), (Phase::Complete, 1));
        world.pods.push(world.new_pod("first"));
        assert_eq!(image_of(&world.pods[0]), image);
        assert_eq!((world.run(122), world.sidecar.status.stable_revision), (phase, stable), "{image}");
    }
}

#[test]
fn admission_and_fit_are_tried_on_templates() {
    type Edit = fn(&mut minipod_proto::v1::Container);
    let cases: [(Edit, &str); 3] = [
        (|it| it.image = "refused".into(), "admission refuses the pods of StatefulSet n/a with it: no"),
        (|it| it.name = "app".into(), "no pod can get it; the pods of StatefulSet n/a would be skipped"),
        (|it| _ = it.resources.get_or_insert_default().requests.insert("cpu".into(), "3".into()), "than any node has"),
    ];

    for (edit, why) in cases {
        let mut world = World::after_verification();
        world.node.status_mut().allocatable = [("cpu".into(), "2".into()), ("pods".into(), "9".into())].into();
        world.set_workload("Stopped");
        let before = world.new_pod("new");
        world.edit(|spec| edit(&mut spec.template.container));
        while world.step() {
            assert_eq!(world.new_pod("new"), before, "{why}");
        }

        assert_eq!(world.sidecar.status.phase, Phase::RolledBack, "{why}");
        assert!(world.sidecar.status.message.contains(why), "{}", world.sidecar.status.message);
    }
}

#[test]
fn a_stopped_app_gets_no_revision_whose_config_map_is_missing() {
    for (name, phase) in [("wanted", Phase::Complete), ("another", Phase::RolledBack)] {
        let mut world = World::after_verification();
        world.set_workload("Stopped");
        let sources = serde_json::from_value(json!([{"configMapRef": {"name": "wanted"}}])).expect("sources");
        world.edit(|spec| spec.template.container.env_from = sources);
        assert_eq!((world.run(118), world.new_pod("new").spec().helpers[0].revision), (Phase::Progressing, 1));
        assert!(world.sidecar.status.message.ends_with("the ConfigMap wanted does not exist"));
        world.put(Kind::ConfigMap, json!({"metadata": {"name": name, "namespace": "n"}}));
        assert_eq!(world.run(3), phase);
    }
}

#[test]
fn an_app_that_wakes_while_a_config_map_is_missing_keeps_the_stable_revision() {
    for (name, phase, revision) in [("wanted", Phase::Complete, 2), ("another", Phase::RolledBack, 1)] {
        let mut world = World::after_verification();
        world.set_workload("Stopped");
        let sources = serde_json::from_value(json!([{"configMapRef": {"name": "wanted"}}])).expect("sources");
        world.edit(|spec| spec.template.container.env_from = sources);
        world.run(5);
        world.set_workload("Waking");
        world.pods.push(world.new_replica("a", 0));
        assert_eq!((world.run(110), &world.counts[..]), (Phase::Progressing, &[0][..]));

        world.put(Kind::ConfigMap, json!({"metadata": {"name": name, "namespace": "n"}}));
        assert_eq!((world.run(25), world.pods[0].spec().helpers[0].revision), (phase, revision));
    }
}

#[test]
fn a_job_that_has_failed_before_fails_no_rollout() {
    for (before, phase) in [("Failed", Phase::Complete), ("Succeeded", Phase::RolledBack)] {
        let mut world = World::after_verification();
        for (number, end) in ["Failed", before, "Failed", "Failed"].into_iter().enumerate() {
            if number == 2 {
                world.release("better");
            }
            world.run(1);
            let mut pod = world.new_replica("job", number);
            pod.meta_mut().owner_references[0].kind = "Job".into();
            pod.status_mut().phase = end.into();
            world.pods.push(pod);
        }
        assert_eq!(world.run(1), phase, "{before}");
    }
}

#[test]
fn a_first_revision_goes_only_if_it_keeps_an_app_from_starting() {
    for (image, state, has_pod, want) in [
        ("refused", "Stopped", false, ""),
        ("crashes", "Waking", true, ""),
        ("harms", "WakeFailed", true, ""),
        ("crashes", "RollingOut", true, "crashes"),
    ] {
        let mut world = World::new(0);
        world.begin_anew(image);
        world.set_workload(state);
        let mut pod = world.new_replica("a", 0);
        pod.meta_mut().annotations.insert(sleep::OF_POD.into(), String::new());
        world.pods.extend(has_pod.then_some(pod));
        world.run(if want.is_empty() { 31 } else { 122 });
        assert!(world.pods.iter().chain([&world.new_pod("new")]).all(|pod| image_of(pod) == want), "{image} {state}");
    }
}

#[test]
fn pods_that_are_left_out_show_and_allow_a_trial() {
    for image in ["good", "refused"] {
        let mut world = World::new(0);
        world.pods.push(world.new_pod("old"));
        minipod_proto::injected_sidecars::edit(&mut world.pods[0], Vec::clear);
        world.sidecar.metadata.creation_timestamp = Some(world.now);
        world.begin_anew(image);
        if image == "refused" {
            assert_eq!((world.run(1), world.sidecar.status.left_out_pods), (Phase::RolledBack, 0));
            continue;
        }

        assert_eq!((world.run(1), world.sidecar.status.left_out_pods), (Phase::Complete, 1));
        assert_eq!(world.conditions(), ["Ready=False PodsLeftOut"]);
        world.edit(|spec| spec.attach = Attach::Running);
        world.run(1);
        assert_eq!(world.conditions(), ["Ready=True Complete"]);
    }
}

#[test]
fn a_later_job_whose_pod_is_refused_rolls_an_untried_revision_back() {
    let finished = json!([{"type": "Complete", "status": "True"}]);
    for (conditions, phase, image) in [(json!([]), Phase::RolledBack, "good"), (finished, Phase::Complete, "refused")] {
        let mut world = World::after_verification();
        world.release("refused");
        assert_eq!(world.run(5), Phase::Complete);

        let job = json!({
            "metadata": {"name": "next", "namespace": "n", "uid": "next"},
            "spec": {"template": {"spec": {"containers": [{"name": "app", "image": "good"}]}}},
            "status": {"conditions": conditions},
        });
        world.put(Kind::Job, job);
        assert_eq!(world.run(1), phase);
        assert_eq!(image_of(&world.new_pod("new")), image);
    }
}

#[test]
fn a_refused_pod_without_a_workload_rolls_back_only_an_untried_revision() {
    let mut world = World::after_verification();
    let pod = world.new_pod("verified");
    assert!(first_pod::trial(&world.sidecar, &pod.spec().helpers[0], &pod).is_none());

    world.release("refused");
    world.run(5);
    let pod = world.new_pod("bare");
    let injected = &pod.spec().helpers[0];
    let trial = first_pod::trial(&world.sidecar, injected, &pod).expect("a dry run");
    assert_eq!(image_of(&trial.without), "good");

    let failed = first_pod::failed_status(&world.sidecar, injected, &trial.failure("no"), world.now);
    world.sidecar.status = failed.expect("a failure");
    assert_eq!(image_of(&world.new_pod("next")), "good");
    assert_eq!(world.run(1), Phase::RolledBack);
}
