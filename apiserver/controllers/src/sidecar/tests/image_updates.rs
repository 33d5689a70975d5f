//! Tests automatic image updates of a Sidecar.

use minipod_api_types::image_updates::{AUTHOR, SCHEDULE, SIDECAR_UNDO, UpdateOutcome, UpdateRecord};
use minipod_decisions::node_queries::NodeResponses;
use minipod_proto::data_kinds::BackupPlan;

use super::*;
use crate::{
    ClusterView,
    fake::{Nodes, digest_of},
};

impl World {
    fn updating() -> World {
        World::with_updates(World::new(2))
    }

    /// A ClusterSidecar that writes to a PVC in each of the namespaces `m` and `n`.
    fn updating_cluster() -> World {
        let mut world = World::new(0);
        let mounts = json!([{"name": "data", "mountPath": "/a"}]);
        world.sidecar.kind = Kind::ClusterSidecar.name().into();
        world.sidecar.metadata.namespace.clear();
        world.sidecar.spec.template.container.volume_mounts = serde_json::from_value(mounts).expect("mounts");
        world.sidecar.status.revisions[0].template = world.sidecar.spec.template.clone();
        world.put(Kind::BackupDestination, json!({"metadata": {"name": "nas"}, "spec": {}}));

        for namespace in ["m", "n"] {
            world.put(Kind::Namespace, json!({"metadata": {"name": namespace}}));
            world.put(Kind::PersistentVolumeClaim, json!({"metadata": {"name": "data", "namespace": namespace}}));

            let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
            let mut pod = world.new_pod(namespace);
            pod.meta_mut().namespace = namespace.into();
            pod.spec_mut().volumes = serde_json::from_value(volumes).expect("volumes");
            Injector::of(&world.sidecar).inject(&mut pod, &world.view(), world.now).expect("the sidecar fits");
            world.pods.push(pod);
        }

        world.run(1);
        World::with_updates(world)
    }

    fn with_updates(mut world: World) -> World {
        world.run(3);
        world.node.status_mut().levels = Some(Default::default());
        world.node.status_mut().node_info.get_or_insert_default().architecture = "amd64".into();
        world.sidecar.status.revisions[0].image.as_mut().expect("a pin").digest = digest_of("v1");
        world.sidecar.metadata.annotations = [(SCHEDULE.into(), "@daily".into()), (AUTHOR.into(), "ann".into())].into();
        world.reconcile_updates("v1");
        world
    }

    fn update_record(&self) -> UpdateRecord {
        UpdateRecord::of(&self.sidecar.metadata).expect("a readable record").expect("a record")
    }

    /// Reconciles until nothing changes, while the tag points to this build.
    fn reconcile_updates(&mut self, build: &str) {
        let mut nodes = Nodes::default();
        nodes.registry.push("good", build);
        let mut responses = NodeResponses::new();
        loop {
            let view = self.view();
            let context = PlanContext { node_responses: &responses, ..PlanContext::new(&view, self.now) };
            let mut plan = crate::plan(&ControllerTask::UpdateImages(self.kind(), self.key()), &context);
            plan.node_queries.retain(|query| !responses.contains_key(query));

            match plan.writes.pop() {
                Some(PlannedWrite::Create(object)) => self.others.push(object),
                Some(PlannedWrite::Delete(target, _)) => self.others.retain(|object| object.key() != target.key),
                Some(PlannedWrite::Status(object)) => {
                    self.sidecar = object.as_document().and_then(Sidecar::read).expect("a Sidecar");
                }
                _ if plan.node_queries.is_empty() => return,
                _ => {
                    responses.extend(plan.node_queries.iter().map(|query| (query.clone(), nodes.respond(query, &view))))
                }
            }
        }
    }

    fn run_update(&mut self, build: &str) {
        self.now = self.update_record().due_at.expect("a next run");
        self.reconcile_updates(build);
        self.run(40);
        self.reconcile_updates(build);
    }

    fn finish_backup(&mut self, namespace: &str) {
        let mut plan = self.view().list(Kind::BackupPlan, namespace)[0].to_json();
        plan["status"] = json!({"phase": "Succeeded", "lastBackup": "saved", "finishedAt": self.now});
        self.put(Kind::BackupPlan, plan);
        self.reconcile_updates("v2");
    }

    fn runs_build(&self, build: &str) -> bool {
        self.pods.iter().all(|pod| has_build(pod, build))
    }
}

fn has_build(pod: &Pod, build: &str) -> bool {
    let mut pins = pod.spec().current_helpers().filter_map(|injected| injected.pinned_image.as_ref());
    pins.any(|pin| pin.digest == digest_of(build))
}

#[test]
fn a_sidecar_update_outlasts_edits_and_can_be_undone() {
    let mut world = World::updating();
    let spec = world.sidecar.spec.clone();
    world.run_update("v2");
    assert!(world.runs_build("v2"));
    assert_eq!(world.sidecar.spec, spec);
    assert_eq!(world.update_record().last_result.expect("a result").outcome, UpdateOutcome::Succeeded);

    world.edit(|edited| edited.template.container.args = vec!["--debug".into()]);
    assert_eq!(world.run(40), Phase::Complete);
    assert!(world.runs_build("v2"));

    world.sidecar.metadata.annotations.insert(SIDECAR_UNDO.into(), "1".into());
    world.edit(|edited| *edited = spec);
    world.run(40);
    world.run_update("v2");
    assert!(world.runs_build("v1"));
}

#[test]
fn a_sidecar_update_that_crashes_rolls_back_and_is_not_repeated() {
    let mut world = World::updating();
    world.agent = |pod, now| {
        report(pod, now);
        if has_build(pod, "bad") {
            pod.status_mut().helpers.last_mut().expect("a sidecar").crash = "exit code 1 (Error) hunter2".into();
        }
    };

    for _ in 0..2 {
        world.run_update("bad");
        assert_eq!((world.sidecar.status.phase, world.sidecar.status.revision), (Phase::RolledBack, 2));
    }
    let result = world.update_record().last_result.expect("a result");
    assert!(result.is_unresolved && !result.cause.contains("hunter2"), "{result:?}");

    world.run_update("v3");
    assert!(world.runs_build("v3"));
}

#[test]
fn a_sidecar_update_waits_for_the_volumes_that_it_writes_even_in_workloads_without_pods() {
    let mut world = World::updating();
    let mounts = json!([{"name": "data", "mountPath": "/a"}, {"name": "logs", "mountPath": "/b", "readOnly": true}]);
    world.sidecar.spec.template.container.volume_mounts = serde_json::from_value(mounts).expect("mounts");

    let mut volumes = Vec::new();
    for name in ["data", "logs", "unmounted"] {
        world.put(Kind::PersistentVolumeClaim, json!({"metadata": {"name": name, "namespace": "n"}}));
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    }
    let template = json!({"spec": {"containers": [{"name": "app", "image": "good"}], "volumes": volumes}});
    world.put(Kind::Deployment, json!({"metadata": {"name": "a", "namespace": "n"}, "spec": {"template": template}}));
    world.put(Kind::BackupDestination, json!({"metadata": {"name": "nas"}, "spec": {}}));

    world.run_update("v2");
    assert_eq!(world.sidecar.status.revision, 1);
    let plan = BackupPlan::read(&world.view().list(Kind::BackupPlan, "n")[0]).expect("a plan");
    assert_eq!(plan.spec.claims, ["data"]);
}

#[test]
fn a_cluster_sidecar_update_waits_for_a_backup_in_each_namespace() {
    let mut world = World::updating_cluster();
    world.run_update("v2");
    world.finish_backup("m");
    assert_eq!(world.sidecar.status.revision, 1);

    world.finish_backup("n");
    assert_eq!(world.run(40), Phase::Complete);
    assert!(world.runs_build("v2"));

    world.reconcile_updates("v2");
    let result = world.update_record().last_result.expect("a result");
    assert_eq!(result.outcome, UpdateOutcome::Succeeded);
    assert_eq!(result.update.backups.len(), 2);
}

#[test]
fn a_pause_withdraws_a_sidecar_update_only_before_its_first_pod() {
    let mut world = World::updating_cluster();
    for (seconds_before_pause, updated_pods) in [(0, 0), (1, 2)] {
        world.run_update("v2");
        assert_eq!(world.sidecar.status.revision, 1, "each attempt needs its own backups");
        world.finish_backup("m");
        world.finish_backup("n");
        world.run(seconds_before_pause);

        world.edit(|spec| spec.paused = true);
        assert_eq!(world.run(1), Phase::Paused);
        world.reconcile_updates("v2");

        world.edit(|spec| spec.paused = false);
        assert_eq!(world.run(40), Phase::Complete);
        assert_eq!(world.pods.iter().filter(|pod| has_build(pod, "v2")).count(), updated_pods);
    }
}
