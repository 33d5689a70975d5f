//! Tests at which port a Service reaches the pods of each revision.

use std::collections::BTreeSet;

use minipod_decisions::target_ports::TARGET_PORTS;
use minipod_kube_schema::elements;
use minipod_proto::{
    Resource,
    guarded_rollouts::RolloutPhase::{Released, RolledBack},
    sleep::PodSleep,
};

use super::world::{GUARD, World};

const SERVICE: &str = "kind: Service\nmetadata: {name: web}\n\
    spec: {selector: {app: a}, ports: [{port: 80, protocol: TCP, targetPort: 8080}]}";

fn declaring(port: u16) -> String {
    format!("ports: [{{containerPort: {port}, protocol: TCP}}]")
}

fn probing(port: u16) -> String {
    format!("readinessProbe: {{tcpSocket: {{port: {port}}}, periodSeconds: 1}}")
}

/// A released Deployment behind [`SERVICE`]. `container` has fields in YAML.
fn serving(container: &str) -> World {
    let mut world = World::beside(SERVICE, GUARD, "replicas: 2", &format!("image: good, {container}"));
    world.run_until(Released);
    world
}

impl World {
    fn target(&mut self, port: &str) -> &mut World {
        self.cluster
            .patch("Service web", &format!("spec: {{ports: [{{port: 80, protocol: TCP, targetPort: {port}}}]}}"));
        self
    }

    fn release_with(&mut self, image: &str, container: &str) -> &mut World {
        self.patch(&format!("spec: {{template: {{spec: {{containers: [{{name: c, image: {image}, {container}}}]}}}}}}"))
    }

    /// The image and the port of the Service's endpoints, such as `good:8080`.
    fn routes(&self) -> String {
        let pods = self.pods();
        let mut routes = BTreeSet::new();
        for slice in self.cluster.all("EndpointSlice") {
            for endpoint in elements(&slice["endpoints"]) {
                let pod = pods.iter().find(|pod| endpoint["targetRef"]["name"] == pod.name()).expect("its pod");
                let image = pod.spec().containers[0].image.split('@').next().unwrap_or_default();
                routes.insert(format!("{image}:{}", slice["ports"][0]["port"]));
            }
        }
        Vec::from_iter(routes).join(" ")
    }
}

#[test]
fn old_pods_keep_their_port_during_a_rollout_and_after_its_rollback() {
    for mention in [declaring, probing] {
        let mut world = serving(&mention(8080));
        assert_eq!(world.target("9090").run(1).routes(), "good:8080", "the Service comes first");
        assert_eq!(world.release_with("exits", &mention(9090)).run(1).routes(), "exits:9090 good:8080");

        world.run_until(RolledBack);
        assert_eq!(world.run(10).routes(), "good:8080");
        assert!(world.cluster.reasons.contains(&"TargetPortKept"));

        world.release_with("good-2", &mention(9090)).run_until(Released);
        assert_eq!(world.run(2).routes(), "good-2:9090");
    }
}

#[test]
fn an_undo_restores_the_port_also_for_the_revisions_after_it() {
    let mut world = serving(&declaring(8080));
    let first = world.verdict().set;
    world.release_with("good-2", &declaring(9090)).target("9090").run_until(Released);

    world.undo_to(&first).run_until(Released);
    assert_eq!(world.run(10).routes(), "good:8080");

    world.patch("spec: {revisionHistoryLimit: 0}").release_with("good-3", &declaring(8080)).run_until(Released);
    assert_eq!(world.run(10).routes(), "good-3:8080");
    assert_eq!(world.target("7070").run(3).routes(), "good-3:7070", "a correction");
}

#[test]
fn a_pod_that_may_sleep_is_told_the_port_of_its_own_revision() {
    let annotations = format!("{GUARD}, minipod.dev/sleep-after: 1h, minipod.dev/sleep-depth: Stop");
    let mut world = World::beside(SERVICE, &annotations, "replicas: 1", &format!("image: good, {}", declaring(8080)));
    world.run_until(Released);
    let first = world.verdict().set;
    world.release_with("good-2", &declaring(9090)).target("9090").run_until(Released);

    world.undo_to(&first).run(1);
    let pods = world.pods();
    let restored = pods.iter().find(|pod| pod.name().starts_with(&first)).expect("a pod of the first revision");
    assert_eq!(PodSleep::of(restored).unwrap().expect("its sleep settings").ports, [8080]);
}

#[test]
fn a_renamed_port_is_kept_too() {
    let named = |name: &str| format!("ports: [{{name: {name}, containerPort: 8080, protocol: TCP}}]");
    let mut world = serving(&named("http"));
    world.target("http").run(3).target("web").release_with("exits", &named("web")).run_until(RolledBack);
    assert_eq!(world.run(10).routes(), "good:8080");
}

#[test]
fn a_corrected_target_port_takes_effect() {
    let both = format!("{}, {}", declaring(8080), probing(3000));
    // The container's fields, and after how many seconds.
    for (container, delay_s) in [("args: [a]".to_owned(), 0), (declaring(3000), 0), (both, 0), (declaring(8080), 2)] {
        let mut world = serving(&container);
        assert_eq!(world.routes(), "good:8080");
        assert_eq!(world.target("3000").run(delay_s).routes(), "good:3000", "{container}");

        // The old pods do not go back to the wrong port when the template follows.
        assert_eq!(world.release_with("good-2", &declaring(3000)).run(1).routes(), "good-2:3000 good:3000");
    }
}

#[test]
fn without_the_guard_all_pods_follow_the_service() {
    let mut world = serving(&declaring(8080));
    world.patch("metadata: {annotations: {minipod.dev/release: null}}");
    assert!(world.cluster.all("ReplicaSet")[0]["metadata"]["annotations"][TARGET_PORTS].is_null());
    assert_eq!(world.target("9090").routes(), "good:9090");
}

#[test]
fn an_unreadable_record_stays_and_stops_only_the_port_that_depends_on_it() {
    let mut world = serving(&declaring(8080));
    let set = format!("ReplicaSet {}", world.verdict().set);
    world.cluster.patch(&set, &format!("metadata: {{annotations: {{{TARGET_PORTS}: damaged}}}}"));
    assert_eq!(world.routes(), "good:8080");

    assert_eq!(world.target("9090").run(3).routes(), "good:null");
    assert_eq!(world.cluster.all("ReplicaSet")[0]["metadata"]["annotations"][TARGET_PORTS], "damaged");
}
