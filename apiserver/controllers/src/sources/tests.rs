//! Tests changes to the *sources* (ConfigMaps and Secrets) and loaded images (from `minictl image load`) of a
//! Deployment with guarded rollouts, in virtual time. Such a rollout (`release` in the API) snapshots its sources as
//! *copies*, and rolls back automatically on failure.

use minipod_api_types::rollout_sources::{ABSENT, COPY_OF};
use minipod_cluster_images::object_name;
use minipod_kube_schema::text;
use minipod_proto::{
    Kind,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    manifest,
    v1::Object,
};
use serde_json::Value as Json;

use crate::{
    ControllerPlan, PlannedWrite,
    fake::{Cluster, image_id},
};

const GUARD: &str = "minipod.dev/release: Guarded";
const MAP: &str = "kind: ConfigMap\nmetadata: {name: m, labels: {a: b}, annotations: {c: d}}\ndata: {k: one}";
/// The value is `one`.
const SECRET: &str = "kind: Secret\nmetadata: {name: s}\ntype: example.com/password\ndata: {k: b25l}";
const USES_BOTH: &str =
    "containers: [{name: c, image: i, envFrom: [{configMapRef: {name: m}}, {secretRef: {name: s}}]}]";
const MAP_OF_POD: &str = "/spec/containers/0/envFrom/0/configMapRef/name";
const SECRET_OF_POD: &str = "/spec/containers/0/envFrom/1/secretRef/name";
const NEW_TEMPLATE: &str = "spec: {template: {metadata: {annotations: {version: next}}}}";

fn deployment(name: &str, annotations: &str, pod: &str) -> String {
    format!(
        "kind: Deployment\nmetadata: {{name: {name}, annotations: {{{annotations}}}}}\nspec: {{replicas: 1, \
         progressDeadlineSeconds: 60, selector: {{matchLabels: {{app: {name}}}}}, \
         template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{{pod}}}}}}}"
    )
}

/// A cluster whose Deployment `a` runs its first revision.
fn running(others: &[&str], annotations: &str, pod: &str) -> Cluster {
    let mut cluster = Cluster::with(&[others, &[&deployment("a", annotations, pod)]].concat().join("\n---\n"));
    succeed(&mut cluster);
    cluster
}

fn usual() -> Cluster {
    running(&[MAP, SECRET], GUARD, USES_BOTH)
}

/// Lets time pass while each new pod becomes ready.
fn succeed(cluster: &mut Cluster) -> &mut Cluster {
    for _ in 0..8 {
        cluster.pass(2).set_phase("", "Ready");
    }
    cluster
}

/// Lets time pass while no new pod becomes ready.
fn fail(cluster: &mut Cluster) -> &mut Cluster {
    for _ in 0..20 {
        cluster.pass(5);
    }
    assert_eq!(phase(cluster), RolloutPhase::RolledBack);
    cluster
}

fn phase(cluster: &Cluster) -> RolloutPhase {
    let deployment = cluster.context().view.get(Kind::Deployment, "default/a").expect("the Deployment");
    GuardVerdict::of(deployment.meta()).expect("a readable record").expect("a verdict").phase
}

fn create<'a>(cluster: &'a mut Cluster, document: &str) -> &'a mut Cluster {
    let json = manifest::parse_value(document).expect("YAML");
    let object = Object::from_json(Kind::from_name(text(&json["kind"])).expect("a kind"), json).expect("an object");
    cluster.perform(ControllerPlan { writes: vec![PlannedWrite::Create(object)], ..ControllerPlan::default() })
}

fn copies(cluster: &Cluster, kind: &str) -> Vec<Json> {
    cluster.all(kind).into_iter().filter(|object| object["metadata"]["annotations"][COPY_OF].is_string()).collect()
}

/// The content of the ConfigMap that the only pod references.
fn content_of_pod(cluster: &Cluster) -> String {
    let name = cluster.column("Pod", MAP_OF_POD);
    let map = cluster.all("ConfigMap").into_iter().find(|map| map["metadata"]["name"] == name.as_str());
    map.map_or(format!("no ConfigMap {name}"), |map| text(&map["data"]["k"]).to_owned())
}

fn delete_pod(cluster: &mut Cluster) -> &mut Cluster {
    let pod = format!("Pod {}", cluster.names("Pod"));
    cluster.delete(&pod)
}

#[test]
fn pods_refer_to_copies_of_all_sources_except_pull_secrets() {
    let pod = "imagePullSecrets: [{name: s}], \
        initContainers: [{name: i, image: i, envFrom: [{configMapRef: {name: m}}, {secretRef: {name: s}}]}], \
        containers: [{name: c, image: i, env: [{name: A, valueFrom: {configMapKeyRef: {name: m, key: k}}}, \
            {name: B, valueFrom: {secretKeyRef: {name: s, key: k}}}]}], \
        volumes: [{name: v1, configMap: {name: m}}, {name: v2, secret: {secretName: s}}, \
            {name: v3, projected: {sources: [{configMap: {name: m}}, {secret: {name: s}}]}}]";
    let cluster = running(&[MAP, SECRET], GUARD, pod);
    let pod = cluster.column("Pod", "/spec");
    let template = cluster.column("ReplicaSet", "/spec/template");

    for kind in ["ConfigMap", "Secret"] {
        let [copy] = &copies(&cluster, kind)[..] else { panic!("{}", cluster.names(kind)) };
        let name = text(&copy["metadata"]["name"]);
        assert!(pod.matches(name).count() == 4 && !template.contains(name), "{name}: {pod}");
        assert!(copy["immutable"] == true && copy["metadata"]["labels"].is_null(), "{copy}");
        assert!(copy["metadata"]["annotations"]["c"].is_null() && copy["type"] != "example.com/password", "{copy}");
    }

    assert_eq!(cluster.column("Pod", "/spec/imagePullSecrets/0/name"), "s");
    assert_eq!(cluster.column("Secret", "/data/k"), "b25l b25l");
}

#[test]
fn only_the_secrets_depend_on_a_secrets_content() {
    let readable = |secret: &str| {
        let cluster = running(&[MAP, secret], GUARD, USES_BOTH);
        let objects = ["Pod", "ReplicaSet", "Deployment"].map(|kind| cluster.all(kind));
        (objects, cluster.column("Secret", "/metadata"))
    };
    assert_eq!(readable(SECRET), readable(&SECRET.replace("b25l", "dHdv")));
}

#[test]
fn only_a_new_content_is_a_rollout() {
    let token = "kind: Secret\nmetadata: {name: s}\ntype: kubernetes.io/service-account-token";
    let ignores = format!("{GUARD}, minipod.dev/release-ignores: 'configmap/m, Secret/other'");
    for (secret, annotations, object, patch, is_release) in [
        (SECRET, GUARD, "ConfigMap m", "data: {k: two}", true),
        (SECRET, GUARD, "ConfigMap m", "binaryData: {b: dHdv}", true),
        (SECRET, GUARD, "Secret s", "data: {k: dHdv}", true),
        (SECRET, GUARD, "Secret s", "metadata: {uid: made-again}", true),
        (SECRET, GUARD, "ConfigMap m", "metadata: {labels: {a: c}}", false),
        (SECRET, GUARD, "Secret s", "metadata: {labels: {a: c}}", false),
        (SECRET, &ignores, "ConfigMap m", "data: {k: two}", false),
        (SECRET, &ignores, "Secret s", "data: {k: dHdv}", true),
        (SECRET, "", "ConfigMap m", "data: {k: two}", false),
        (token, GUARD, "Secret s", "data: {token: dHdv}", false),
    ] {
        let mut cluster = running(&[MAP, secret], annotations, USES_BOTH);
        let before = cluster.names("Pod");
        succeed(cluster.patch(object, patch));
        assert_eq!(cluster.names("Pod") != before, is_release, "{annotations}: {object} {patch}");
        assert_eq!(cluster.all("ReplicaSet").len(), 1 + usize::from(is_release), "{object} {patch}");
    }
}

#[test]
fn the_old_revision_keeps_its_content_and_comes_back_with_it() {
    let mut cluster = usual();
    fail(cluster.patch("ConfigMap m", "data: {k: two}"));
    assert_eq!(content_of_pod(succeed(delete_pod(&mut cluster))), "one");
    let pod = cluster.names("Pod");
    succeed(cluster.patch("ConfigMap m", "data: {k: one}"));
    assert_eq!((phase(&cluster), cluster.names("Pod")), (RolloutPhase::Released, pod));
}

#[test]
fn the_changes_of_one_apply_are_one_rollout_in_each_order() {
    let changes = [("ConfigMap m", "data: {k: two}"), ("Secret s", "data: {k: dHdv}"), ("Deployment a", NEW_TEMPLATE)];
    for first in 0..changes.len() {
        let mut cluster = usual();
        for (object, patch) in changes.iter().cycle().skip(first).take(changes.len()) {
            cluster.patch(object, patch).restart();
        }
        succeed(&mut cluster);
        assert_eq!((cluster.created(Kind::ReplicaSet), cluster.created(Kind::Pod)), (2, 2), "{first}");
        assert_eq!((phase(&cluster), content_of_pod(&cluster).as_str()), (RolloutPhase::Released, "two"));
    }
}

#[test]
fn a_source_that_keeps_changing_delays_a_rollout_only_for_a_while() {
    let mut cluster = usual();
    for second in 0..12 {
        cluster.patch("ConfigMap m", &format!("data: {{k: v{second}}}")).pass(1);
        assert!(second > 8 || cluster.created(Kind::ReplicaSet) == 1, "{second}");
    }
    assert!(cluster.created(Kind::ReplicaSet) > 1);
}

#[test]
fn the_first_rollout_waits_for_a_source_that_follows_it() {
    let mut cluster = Cluster::with(&format!("{MAP}\n---\n{}", deployment("a", GUARD, USES_BOTH)));
    succeed(create(cluster.pass(1), SECRET));
    assert_eq!((cluster.created(Kind::ReplicaSet), phase(&cluster)), (1, RolloutPhase::Released));
    assert_ne!(cluster.column("Pod", SECRET_OF_POD), "s");
}

#[test]
fn an_optional_source_comes_and_goes_by_rollouts() {
    let mut cluster = running(&[SECRET], GUARD, &USES_BOTH.replace("name: m}", "name: m, optional: true}"));
    let absent = format!("no ConfigMap m-{ABSENT}");
    assert_eq!(content_of_pod(create(&mut cluster, MAP)), absent);
    assert_eq!(content_of_pod(succeed(&mut cluster)), "one");
    assert_eq!(content_of_pod(succeed(cluster.delete("ConfigMap m"))), absent);
}

#[test]
fn a_deleted_config_map_leaves_its_copy_and_a_deleted_secret_does_not() {
    let mut cluster = usual();
    succeed(cluster.delete("ConfigMap m"));
    assert_eq!(content_of_pod(succeed(delete_pod(&mut cluster))), "one");
    let pod = cluster.names("Pod");
    assert_eq!(succeed(create(&mut cluster, MAP)).names("Pod"), pod);

    assert_eq!(succeed(cluster.delete("Secret s")).names("Secret"), "");
    assert_eq!((phase(&cluster), cluster.names("Pod")), (RolloutPhase::Released, pod.clone()));
    assert_ne!(succeed(create(&mut cluster, SECRET)).names("Pod"), pod);
}

#[test]
fn a_deleted_copy_comes_back_with_the_best_content_that_is_left() {
    let mut cluster = usual();
    let pod = cluster.names("Pod");
    let copy = format!("ConfigMap {}", cluster.column("Pod", MAP_OF_POD));
    assert_eq!(content_of_pod(succeed(cluster.delete(&copy))), "one");

    fail(cluster.patch("ConfigMap m", "data: {k: two}")).delete(&copy);
    assert!(content_of_pod(&cluster).starts_with("no ConfigMap"), "a ready pod keeps its files");
    assert_eq!(content_of_pod(cluster.set_phase(&pod, "Running")), "two");
    // That pod has not verified the new content.
    assert_eq!((phase(cluster.pass(5)), cluster.names("Pod")), (RolloutPhase::RolledBack, pod));
}

#[test]
fn a_refused_copy_fails_the_rollout() {
    let mut cluster = usual();
    cluster.admission = Some(|_, object| (object.kind_of() == Some(Kind::ConfigMap)).then_some("exceeded quota"));
    fail(cluster.patch("ConfigMap m", "data: {k: two}"));
    assert!(cluster.column("Deployment", "/status/conditions").contains("exceeded quota"));
    assert_eq!((cluster.created(Kind::Pod), content_of_pod(&cluster).as_str()), (1, "one"));
}

#[test]
fn a_copy_goes_with_its_last_replica_set() {
    let mut cluster = running(&[MAP, SECRET, &deployment("b", GUARD, USES_BOTH)], GUARD, USES_BOTH);
    succeed(cluster.patch("Deployment a", NEW_TEMPLATE));
    assert_eq!(copies(&cluster, "Secret").len(), 1);
    assert_eq!(copies(cluster.delete("Deployment b"), "Secret").len(), 1);
    assert_eq!(cluster.delete("Deployment a").names("Secret") + &cluster.names("ConfigMap"), "sm");
}

#[test]
fn guarded_rollouts_turn_on_and_off_without_new_pods() {
    let mut cluster = running(&[MAP, SECRET], "", USES_BOTH);
    let pod = cluster.names("Pod");
    assert_eq!(cluster.names("ConfigMap"), "m");
    succeed(cluster.patch("Deployment a", &format!("metadata: {{annotations: {{{GUARD}}}}}")));
    assert_eq!(fail(cluster.patch("ConfigMap m", "data: {k: two}")).names("Pod"), pod);
    // The change has reached that pod.
    assert_eq!(content_of_pod(succeed(cluster.set_phase(&pod, "Running"))), "one");

    let pod = cluster.names("Pod");
    assert_eq!(succeed(cluster.patch("Deployment a", "metadata: {annotations: null}")).names("Pod"), pod);
    assert_eq!(delete_pod(&mut cluster).column("Pod", MAP_OF_POD), "m");
    assert!(!cluster.column("Deployment", "/status/conditions").contains("Sources"));
}

fn load<'a>(cluster: &'a mut Cluster, build: &str) -> &'a mut Cluster {
    succeed(cluster.load_image("app:1", build, &["amd64"]))
}

fn pinned(build: &str) -> String {
    format!("app:1@{}", image_id(build, "amd64"))
}

#[test]
fn a_revision_keeps_the_version_of_its_loaded_image() {
    let pod = "containers: [{name: c, image: 'app:1'}, {name: d, image: 'app:1', imagePullPolicy: Always}]";
    let next_image = |cluster: &mut Cluster| succeed(delete_pod(cluster)).column("Pod", "/spec/containers/0/image");
    let mut cluster = running(&[], GUARD, pod);
    assert_eq!(next_image(load(&mut cluster, "v1")), "app:1", "no pod has reported that version");

    succeed(cluster.patch("Deployment a", &NEW_TEMPLATE.replace("next", "loaded")));
    assert_eq!(next_image(&mut cluster), pinned("v1"));
    assert_eq!(cluster.column("Pod", "/spec/containers/1/image"), "app:1");

    load(&mut cluster, "v2");
    assert_eq!((cluster.created(Kind::ReplicaSet), next_image(&mut cluster)), (2, pinned("v1")));
    assert!(cluster.patch("Deployment a", NEW_TEMPLATE).column("Pod", "/spec").contains(&pinned("v2")));
    assert_eq!(next_image(fail(&mut cluster)), pinned("v1"));

    // A user has removed the first version, so pods follow the tag.
    cluster.delete(&format!("ClusterImage {}", object_name("app:1")));
    assert_eq!(next_image(load(&mut cluster, "v2")), "app:1");
}

#[test]
fn a_change_of_a_source_rolls_out_no_loaded_image() {
    let pod = "containers: [{name: c, image: 'app:1', envFrom: [{configMapRef: {name: m}}]}]";
    let mut cluster = Cluster::with(MAP);
    succeed(load(&mut cluster, "v1").add(&deployment("a", GUARD, pod)));

    succeed(load(&mut cluster, "v2").patch("ConfigMap m", "data: {k: two}"));
    assert_eq!(content_of_pod(&cluster), "two");
    assert_eq!(cluster.column("Pod", "/spec/containers/0/image"), pinned("v1"));
}
