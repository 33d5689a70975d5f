//! Tests of Sidecar objects, which inject a container into the pods that they select (`spec.helpers`). These tests need
//! no node: they cover validation, authorization and pod admission.

use minipod_proto::{
    Kind, Resource, injected_sidecars,
    sidecars::{Phase, Sidecar, Status},
    v1::{Container, Pod},
};

use super::{admission::CORE, kubernetes::User, object, refused, webhooks::Reviews};
use crate::{
    identity::SecureCluster,
    support::{self, eventually},
};

const SIDECARS: &str = "/apis/minipod.dev/v1/namespaces/default/sidecars";
const CLUSTER_SIDECARS: &str = "/apis/minipod.dev/v1/clustersidecars";
const APP: &str = "spec: {containers: [{name: app, image: a, resources: {requests: {cpu: 1}}}]}";

/// The spec of a Sidecar for all pods, with more fields for the container and for the spec.
fn spec(container: &str, more: &str) -> String {
    format!("spec: {{selector: {{}}, container: {{name: helper, image: one, {container}}}, {more}}}")
}

fn named(spec: &str) -> String {
    format!("{{metadata: {{name: a}}, {spec}}}")
}

async fn add_pod(secure: &SecureCluster, metadata: &str) -> Pod {
    Pod::try_from(secure.add(object("Pod", metadata, APP)).await).expect("a pod")
}

fn sources(pod: &Pod) -> Vec<&str> {
    pod.spec().helpers.iter().map(|helper| helper.source.as_str()).collect()
}

#[tokio::test]
async fn a_refusal_names_the_wrong_field() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for (path, spec, field) in [
        (SIDECARS, "spec: {container: {name: a, image: a}}".to_owned(), "spec.selector"),
        (SIDECARS, "spec: {selector: {}}".to_owned(), "spec.container"),
        (SIDECARS, spec("ports: [{containerPort: 70000}]", ""), "spec.container.ports[0].containerPort"),
        (SIDECARS, spec("", "handover: Swap"), "spec.handover"),
        (SIDECARS, spec("", "namespaceSelector: {}"), "spec.namespaceSelector"),
        (SIDECARS, spec("", "files: {relative: a}"), "spec.files"),
        (SIDECARS, spec("", "files: {/a/../b: a}"), "spec.files"),
        (SIDECARS, spec("", &format!("files: {{/a: {}}}", "a".repeat(129 << 10))), "at most 131072"),
        (SIDECARS, spec("", "volumes: [{name: a, persistentVolumeClaim: {claimName: a}}]"), "spec.volumes[0]"),
        (SIDECARS, spec("", "rollout: {steps: [0]}"), "spec.rollout.steps[0]"),
        (SIDECARS, spec("", "rollout: {steps: [1, 101%]}"), "spec.rollout.steps[1]"),
        (SIDECARS, spec("", "rollout: {pauseSeconds: -1}"), "spec.rollout.pauseSeconds"),
        (SIDECARS, spec("", "rollout: {deadlineSeconds: 0}"), "spec.rollout.deadlineSeconds"),
        (SIDECARS, spec("", "rollout: {maxUnavailable: 0}"), "spec.rollout.maxUnavailable"),
        (SIDECARS, spec("", "rollout: {maxUnavailable: 101%}"), "spec.rollout.maxUnavailable"),
        (SIDECARS, spec("", "rollout: {first: {matchExpressions: [{key: a, operator: In}]}}"), "spec.rollout.first"),
        (SIDECARS, spec("", "imagePullSecrets: [{name: a, namespace: b}]"), "spec.imagePullSecrets[0].namespace"),
        (CLUSTER_SIDECARS, spec("", "imagePullSecrets: [{name: a}]"), "spec.imagePullSecrets[0].namespace"),
    ] {
        let refusal = admin.expect(&format!("POST {path}"), &named(&spec), 422).await.to_string();
        assert!(refusal.contains(field), "want {field}: {refusal}");
    }
}

#[tokio::test]
async fn editors_write_sidecars_and_only_cluster_admins_write_cluster_sidecars() {
    let secure = SecureCluster::start().await;
    secure.add(object("Sidecar", "name: b", &spec("", ""))).await;
    for (role, of_namespace, of_cluster, status) in
        [("view", 403, 403, 403), ("edit", 201, 403, 403), ("admin", 201, 403, 403), ("cluster-admin", 201, 201, 200)]
    {
        let user = User::with_role(&secure, role, "").await;
        user.expect(&format!("GET {SIDECARS}"), "{}", 200).await;
        user.expect(&format!("POST {SIDECARS}?dryRun=All"), &named(&spec("", "")), of_namespace).await;
        user.expect(&format!("POST {CLUSTER_SIDECARS}?dryRun=All"), &named(&spec("", "")), of_cluster).await;
        user.expect(&format!("PATCH {SIDECARS}/b/status"), "{status: {message: a}}", status).await;
    }
}

#[tokio::test]
async fn a_cluster_sidecar_comes_first_and_takes_kube_system_only_by_name() {
    let secure = SecureCluster::start().await;
    secure.add(object("Sidecar", "name: a", &spec("", ""))).await;
    secure.add(object("ClusterSidecar", "name: all", &spec("", "namespaceSelector: {}"))).await;
    assert_eq!(sources(&add_pod(&secure, "name: a").await), ["ClusterSidecar/all"]);
    assert_eq!(add_pod(&secure, "name: a, namespace: kube-system").await.spec().init_containers, []);

    let by_name = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}";
    secure.add(object("ClusterSidecar", "name: system", &spec("", by_name))).await;
    assert_eq!(sources(&add_pod(&secure, "name: b, namespace: kube-system").await), ["ClusterSidecar/system"]);
}

#[tokio::test]
async fn a_grpc_client_cannot_write_the_injected_sidecars() {
    // Disable the controllers, which would repair the list of injected sidecars.
    let secure = SecureCluster::with_config(|config| config.settings.values.has_controllers = false).await;
    secure.add(object("Sidecar", "name: a", &spec("", ""))).await;
    let stored = add_pod(&secure, "name: a").await;
    let mut without_sidecars = stored.clone();
    let mut changed = stored.clone();
    without_sidecars.spec_mut().helpers.clear();
    injected_sidecars::edit(&mut changed, |helpers| helpers[0].image_pull_secrets.push("other/login".into()));
    for mut written in [without_sidecars, changed.clone()] {
        written.meta_mut().resource_version.clear();
        assert_eq!(secure.admin().update(written).await.expect("written").spec(), stored.spec());
    }

    let mut copy = Pod { spec: changed.spec, ..support::pod("copy", "1", "1Mi") };
    copy.meta_mut().namespace = "kube-system".into();
    assert_eq!(secure.admin().create(copy).await.expect("created").spec().helpers, []);
}

#[tokio::test]
async fn quota_and_pod_security_see_the_injected_sidecar() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("ResourceQuota", "name: a", "spec: {hard: {requests.cpu: 1}}")).await;
    let container = "resources: {requests: {cpu: 1m}}, securityContext: {capabilities: {add: [SYS_TIME]}}";
    secure.add(object("Sidecar", "name: a", &spec(container, ""))).await;

    let create = async || secure.admin().create_object(object("Pod", "name: a", APP), false).await;
    refused(create().await, "exceeded quota");
    let baseline = "{metadata: {labels: {pod-security.kubernetes.io/enforce: baseline}}}";
    admin.expect(&format!("PATCH {CORE}"), baseline, 200).await;
    refused(create().await, "violates PodSecurity");
    admin.expect(&format!("DELETE {SIDECARS}/a"), "{}", 200).await;
    create().await.expect("the pod alone is allowed");
}

#[tokio::test]
async fn in_a_rollout_a_webhook_changes_only_the_sidecar() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("Sidecar", "name: a", &spec("", ""))).await;
    let before = add_pod(&secure, "name: a").await;
    let patch = "[{op: add, path: /spec/initContainers/0/workingDir, value: /hooked}, \
        {op: add, path: /spec/containers/0/image, value: hooked}, {op: add, path: /metadata/labels, value: {a: b}}]";
    let reviews = Reviews::default();
    reviews.add_webhook(&secure, "a", ["CREATE", "", "pods"], Some(patch)).await;

    admin.expect(&format!("PATCH {SIDECARS}/a"), "{spec: {container: {image: two}}}", 200).await;
    let after = eventually("the pod has the new helper", || async {
        let pod: Pod = secure.admin().get("default", "a").await.expect("the pod");
        if helper(&pod).image == "two" { Ok(pod) } else { Err(format!("{pod:?}")) }
    })
    .await;
    assert_eq!(helper(&after).working_dir, "/hooked");
    assert_eq!((&after.spec().containers, &after.meta().labels), (&before.spec().containers, &before.meta().labels));
    assert_eq!(reviews.take()[0]["dryRun"], true);

    let new = add_pod(&secure, "name: b").await;
    assert_eq!([&helper(&new).working_dir, &new.spec().containers[0].image], ["/hooked", "hooked"]);
}

#[tokio::test]
async fn admission_tries_a_revision_on_workloads_without_pods() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let baseline = "{metadata: {labels: {pod-security.kubernetes.io/enforce: baseline}}}";
    admin.expect(&format!("PATCH {CORE}"), baseline, 200).await;

    // The quota admits the app only with the LimitRange's default.
    secure.add(object("LimitRange", "name: a", "spec: {limits: [{type: Container, defaultRequest: {cpu: 1}}]}")).await;
    secure.add(object("ResourceQuota", "name: a", "spec: {hard: {requests.cpu: 2}}")).await;

    // Admission rejects the second workload with or without a sidecar.
    for (name, more) in [("name: a", ""), ("name: b", "hostPID: true")] {
        let pod = format!("{{spec: {{restartPolicy: Never, containers: [{{name: app, image: a}}], {more}}}}}");
        let fields = format!("spec: {{schedule: '0 0 29 2 *', jobTemplate: {{spec: {{template: {pod}}}}}}}");
        secure.add(object("CronJob", name, &fields)).await;
    }

    for (name, container, phase, why) in [
        ("a", "securityContext: {privileged: true}", Phase::RolledBack, "violates PodSecurity"),
        ("b", "resources: {requests: {cpu: 2}}", Phase::RolledBack, "exceeded quota"),
        ("c", "", Phase::Complete, "no pod matches"),
    ] {
        secure.add(object("ClusterSidecar", &format!("name: {name}"), &spec(container, ""))).await;
        let status: Status = eventually("the end of the release", || async {
            let object = secure.admin().get_object(Kind::ClusterSidecar, "", name).await.expect("the object");
            let status = object.as_document().and_then(Sidecar::read).expect("a Sidecar").status;
            if matches!(status.phase, Phase::Complete | Phase::RolledBack) { Ok(status) } else { Err(status.message) }
        })
        .await;
        assert!(status.phase == phase && status.message.contains(why), "{name}: {}", status.message);
    }
}

/// The injected sidecar that the node runs. Users must see the same one.
fn helper(pod: &Pod) -> &Container {
    let shown = &pod.spec().init_containers[0];
    assert_eq!(pod.spec().helper("helper").and_then(|helper| helper.container.as_ref()), Some(shown));
    shown
}
