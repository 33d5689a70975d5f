//! Tests which pods count as users of PVCs and images. These include *placeholders*: the pods that a workload that is
//! scaled to zero will get when it wakes.

use minipod_proto::{
    Kind, Resource, claims, manifest,
    templates::{POD_INDEX, POD_NAME},
    v1::{Object, PersistentVolumeClaim as Claim, Pod},
};

use crate::fake::{Cluster, Objects, TEMPLATE};
use minipod_decisions::consumers::{ClaimUsers, ImageUsage, placeholder_pods, pods_of, stopped_holder};

const CLAIMS: &str = "volumeClaimTemplates: [{metadata: {name: data}, spec: {}}]";
const OWN_CLAIM: &str = "spec: {template: {spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: own}}]}}}";

fn put(objects: &mut Objects, object: Object) {
    objects.0.insert((object.kind_of().expect("a kind"), object.key()), object.into());
}

fn object(kind: Kind, name: &str, fields: &str) -> Object {
    let yaml = format!("{{kind: {kind}, metadata: {{namespace: default, name: {name}, uid: u}}, {fields}}}");
    Object::from_json(kind, manifest::parse_value(&yaml).expect("YAML")).expect("an object")
}

fn patched(object: &Object, patch: &str) -> Object {
    let patch = manifest::parse_value(patch).expect("YAML").to_string();
    manifest::merge_patch(object, patch.as_bytes()).expect("a patch")
}

/// The workload `a` with two replicas and the sleep depth `Stop` (scale to zero).
fn workload(kind: Kind, state: &str) -> Object {
    let claims = if kind == Kind::StatefulSet { CLAIMS } else { "paused: false" };
    let condition =
        format!("{{type: Sleeping, status: 'True', reason: {state}, lastTransitionTime: '2026-01-01T00:00:00Z'}}");
    let fields = format!("spec: {{replicas: 2, {claims}, {TEMPLATE}}}, status: {{conditions: [{condition}]}}");
    let sleep = "metadata: {annotations: {minipod.dev/sleep-after: 1m, minipod.dev/sleep-depth: Stop}}";
    patched(&object(kind, "a", &fields), sleep)
}

fn world(objects: impl IntoIterator<Item = Object>) -> Objects {
    let mut world = Objects::default();
    for object in objects {
        put(&mut world, object);
    }
    world
}

fn claim(name: &str) -> Claim {
    let mut claim = Claim::default();
    let meta = claim.meta_mut();
    (meta.namespace, meta.name) = ("default".into(), name.into());
    claim.bind("home");
    claim
}

fn names(pods: &[Pod]) -> String {
    pods.iter().map(Resource::name).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_placeholders_of_a_stateful_set_equal_its_pods() {
    let spec = format!("replicas: 2, ordinals: {{start: 5}}, podManagementPolicy: Parallel, {CLAIMS}, {TEMPLATE}");
    let mut cluster = Cluster::with(&format!("kind: StatefulSet\nmetadata: {{name: a}}\nspec: {{{spec}}}"));
    let update = "spec: {updateStrategy: {rollingUpdate: {partition: 1}}, \
                  template: {spec: {containers: [{name: c, image: new}]}}}";
    cluster.pass(1).set_phase("", "Ready").patch("StatefulSet a", update);

    let describe = |pod: &Pod| {
        let labels = &pod.meta().labels;
        let image = &pod.spec().containers[0].image;
        format!("{} {} {} {image} {:?}", pod.name(), labels[POD_NAME], labels[POD_INDEX], claims::of_pod(pod))
    };

    let view = cluster.context().view;
    let real: Vec<String> = view.list(Kind::Pod, "").iter().filter_map(|pod| pod.as_pod()).map(describe).collect();
    assert_eq!(real, [r#"a-5 a-5 5 old {"data-a-5"}"#, r#"a-6 a-6 6 new {"data-a-6"}"#]);
    assert_eq!(pods_of(&view.list(Kind::StatefulSet, "")[0], view).iter().map(describe).collect::<Vec<_>>(), real);
}

#[test]
fn a_placeholder_counts_until_its_real_pod_is_there() {
    for (kind, state, alone, with_first_pod) in [
        (Kind::Deployment, "Stopped", "a", ""),
        (Kind::Deployment, "WakeFailed", "a", ""),
        (Kind::Deployment, "Woken", "", ""),
        (Kind::StatefulSet, "Waking", "a-0 a-1", "a-1"),
        (Kind::StatefulSet, "Woken", "a-0 a-1", "a-1"),
        (Kind::StatefulSet, "RollingOut", "", ""),
    ] {
        let mut world = world([workload(kind, state)]);
        assert_eq!(names(&placeholder_pods(&world, "default")), alone, "{kind} {state}");
        let running = Cluster::with(&format!("kind: {kind}\nmetadata: {{name: a}}\nspec: {{{TEMPLATE}}}"));
        let mut pod = Object::clone(&running.context().view.list(Kind::Pod, "")[0]);
        put(&mut world, pod.clone());
        assert_eq!(names(&placeholder_pods(&world, "default")), with_first_pod, "{kind} {state}");
        pod.meta_mut().expect("metadata").deletion_timestamp = Some(running.context().now);
        put(&mut world, pod);
        assert_eq!(names(&placeholder_pods(&world, "default")), alone, "{kind} {state}");
    }

    let huge = patched(&workload(Kind::StatefulSet, "Stopped"), "spec: {replicas: 2000000000}");
    assert_eq!(placeholder_pods(&world([huge]), "").len(), 500);
}

#[test]
fn a_stopped_workload_holds_its_claims_until_it_wants_them_no_longer() {
    for (state, patch, name, users, is_held) in [
        ("Stopped", "{}", "data-a-1", "a-1", true),
        ("WakeFailed", OWN_CLAIM, "own", "a-0 a-1", true),
        ("Woken", "{}", "data-a-1", "a-1", true),
        ("RollingOut", "{}", "data-a-1", "", true),
        ("Stopped", "{}", "data-a-2", "", false),
        ("Stopped", "{}", "data-aa-1", "", false),
        ("Stopped", "spec: {replicas: 0}", "data-a-0", "", false),
        ("Stopped", "metadata: {deletionTimestamp: '2026-01-01T00:00:00Z'}", "data-a-0", "", false),
    ] {
        let world = world([patched(&workload(Kind::StatefulSet, state), patch)]);
        assert_eq!(names(&ClaimUsers::new(&world, "default").take(name)), users, "{state} {patch} {name}");
        let mut claim = claim(name);
        assert_eq!(stopped_holder(&world, &claim).as_deref(), is_held.then_some("statefulset/a"), "{patch} {name}");
        claim.mark_lost();
        assert_eq!(stopped_holder(&world, &claim), None);
    }
}

#[test]
fn a_node_keeps_the_images_for_a_wake_and_for_the_rollback() {
    let sidecar = |newest: u8| {
        let stable = "{number: 1, released: true, image: {name: log, id: 'sha256:1', digest: 'sha256:2'}, \
                      template: {container: {name: log, image: log}}}";
        let status = format!("status: {{revision: {newest}, stableRevision: 1, revisions: [{stable}]}}");
        object(Kind::Sidecar, "log", &format!("spec: {{selector: {{matchLabels: {{app: a}}}}}}, {status}"))
    };

    let all = "docker.io/library/old:latest sha256:1 sha256:2";
    for (state, patch, newest, node, want) in [
        ("Stopped", "{}", 1, "any", all),
        ("Waking", OWN_CLAIM, 1, "home", all),
        ("Stopped", OWN_CLAIM, 1, "any", ""),
        ("Stopped", "spec: {template: {spec: {nodeSelector: {disk: ssd}}}}", 1, "any", ""),
        ("Awake", "{}", 1, "any", all),
        ("Awake", "metadata: {annotations: {minipod.dev/sleep-depth: Freeze}}", 1, "any", ""),
        ("Awake", "spec: {replicas: 0}", 2, "any", "sha256:1 sha256:2"),
    ] {
        let world = world([patched(&workload(Kind::Deployment, state), patch), sidecar(newest), claim("own").into()]);
        let needed = ImageUsage::needed_on(&world, node);
        let kept = Vec::from_iter(all.split(' ').chain(["other"]).filter(|image| needed.mentions(image)));
        assert_eq!(kept.join(" "), want, "{state} {patch} {newest} {node}");
    }
}
