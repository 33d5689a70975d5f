//! Tests of built-in admission and validation, and of the writes that the cluster itself makes.

use futures_util::future::join_all;
use minipod_proto::v1::{Pod, PreemptRequest, preempt_request::Victim};
use serde_json::json;

use super::{kubernetes::User, object};
use crate::{identity::SecureCluster, support};

pub const CORE: &str = "/api/v1/namespaces/default";
pub const WEB: &str = "/apis/apps/v1/namespaces/default/deployments/web";
const GONE: &str = r#""code":404"#;

/// The Deployment [`WEB`]. `more` holds additional spec fields, each followed by a comma.
pub fn web(more: &str) -> String {
    let template = "{metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}";
    format!(
        "{{apiVersion: apps/v1, kind: Deployment, spec: {{{more} selector: {{matchLabels: {{a: b}}}}, template: {template}}}}}"
    )
}

/// Adds a policy that denies the requests for which `expression` is false.
pub async fn add_policy(secure: &SecureCluster, operation: &str, resource: &str, expression: &str) {
    let rule =
        format!("{{operations: [{operation}], apiGroups: ['*'], apiVersions: ['*'], resources: ['{resource}']}}");
    let spec = format!(
        "spec: {{matchConstraints: {{resourceRules: [{rule}]}}, validations: [{{expression: {expression:?}}}]}}"
    );
    secure.add(object("ValidatingAdmissionPolicy", "name: guard", &spec)).await;
    let binding = "spec: {policyName: guard, validationActions: [Deny]}";
    secure.add(object("ValidatingAdmissionPolicyBinding", "name: guard", binding)).await;
}

#[tokio::test]
async fn an_apply_leaves_the_replicas_to_the_autoscaler() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let apply = format!("APPLY {WEB}?fieldManager=helm");
    admin.expect(&apply, &web("replicas: 1,"), 201).await;
    admin.expect(&format!("APPLY {WEB}/scale?fieldManager=other"), "{spec: {replicas: 2}}", 409).await;
    let spec =
        "spec: {minReplicas: 3, maxReplicas: 5, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}";
    secure.add(object("HorizontalPodAutoscaler", "name: web", spec)).await;
    admin.until_shown(WEB, r#""updatedReplicas":3"#).await;
    admin.expect(&apply, &web("replicas: 1,"), 409).await;
    assert_eq!(admin.expect(&apply, &web(""), 200).await["spec"]["replicas"], 3);

    let status = "{apiVersion: apps/v1, kind: Deployment, status: {observedGeneration: 77}}";
    let conflict = admin.expect(&format!("APPLY {WEB}/status?fieldManager=other"), status, 409).await;
    assert!(conflict.to_string().contains("kube-controller-manager"), "{conflict}");
}

#[tokio::test]
async fn an_apply_with_a_uid_creates_nothing() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    admin
        .expect(
            &format!("APPLY {CORE}/configmaps/a?fieldManager=a"),
            "{apiVersion: v1, kind: ConfigMap, metadata: {uid: a}}",
            409,
        )
        .await;
    admin.expect(&format!("GET {CORE}/configmaps/a"), "{}", 404).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_patches_of_one_object_succeed() {
    let secure = SecureCluster::start().await;
    secure.add(support::pod("a", "1m", "1Mi").into()).await;
    let client = secure.admin();
    let patch = async |number: u32| {
        let label = json!({"metadata": {"labels": {format!("n{number}"): ""}}}).to_string();
        client.patch::<Pod>("default", "a", &label).await.expect("no conflict").metadata.expect("metadata").labels.len()
    };
    assert_eq!(join_all((0..100).map(patch)).await.into_iter().max(), Some(100));
}

#[tokio::test]
async fn a_status_carries_metadata_unless_it_comes_from_update_status() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(support::pod("a", "1m", "1Mi").into()).await;
    let patch = "{metadata: {labels: {a: b}, annotations: {c: d}, finalizers: [example.com/e]}, spec: {hostname: f}}";
    admin.expect(&format!("PATCH {CORE}/pods/a/status"), patch, 200).await;
    admin.expect(&format!("PATCH {CORE}/pods/a/status"), "{metadata: {labels: {a: no value}}}", 422).await;

    let bare = Pod::try_from(object("Pod", "name: a", "status: {message: g}")).expect("a pod");
    let pod = secure.admin().update_status(bare).await.expect("written");
    assert_eq!((pod.status().message.as_str(), pod.spec().hostname.as_str()), ("g", ""));

    let meta = pod.metadata.expect("metadata");
    assert_eq!([&meta.labels["a"], &meta.annotations["c"], &meta.finalizers[0]], ["b", "d", "example.com/e"]);
}

#[tokio::test]
async fn a_dry_run_checks_and_chooses_addresses_but_takes_none() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let service = |name: &str, ip: &str| {
        format!("{{metadata: {{name: {name}}}, spec: {{clusterIP: '{ip}', ports: [{{port: 80}}]}}}}")
    };

    let dry_run = format!("POST {CORE}/services?dryRun=All");
    admin.expect(&dry_run, &service("a", "192.0.2.1"), 422).await;
    let chosen = admin.expect(&dry_run, &service("a", ""), 201).await;
    let ip = chosen["spec"]["clusterIP"].as_str().expect("an address");
    admin.expect(&format!("POST {CORE}/services"), &service("b", ip), 201).await;
    admin.expect(&dry_run, &service("a", ip), 422).await;
}

#[tokio::test]
async fn a_namespace_waits_for_policies_and_for_its_finalizers() {
    const TEAM: &str = "/api/v1/namespaces/team";
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("Namespace", "name: team", "spec: {finalizers: [kubernetes, example.com/a]}")).await;
    secure.add(object("Secret", "name: a, namespace: team, labels: {keep: me}", "")).await;
    add_policy(&secure, "DELETE", "secrets", "!has(oldObject.metadata.labels)").await;
    admin.expect(&format!("DELETE {TEAM}"), "{}", 200).await;
    admin.until_shown(TEAM, "ValidatingAdmissionPolicy 'guard'").await;
    let refusal = admin.expect(&format!("POST {TEAM}/secrets"), "{metadata: {name: b}}", 403).await;
    assert_eq!(refusal["details"]["causes"][0]["reason"], "NamespaceTerminating");

    admin.expect(&format!("PATCH {TEAM}/secrets/a"), "{metadata: {labels: null}}", 200).await;
    admin.until_shown(TEAM, "ContentRemoved").await;
    admin
        .expect(&format!("PUT {TEAM}/finalize"), "{metadata: {name: team}, spec: {finalizers: [kubernetes]}}", 200)
        .await;
    admin.until_shown(TEAM, GONE).await;
}

#[tokio::test]
async fn preemption_and_taint_eviction_run_admission_before_deleting() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    support::register(&secure.cluster.server, support::node("n1", "1", "1Gi", "9")).await;
    let pod = secure
        .add(object("Pod", "name: a, labels: {keep: me}", "spec: {nodeName: n1, containers: [{name: a, image: a}]}"))
        .await;
    add_policy(&secure, "DELETE", "pods", "!has(oldObject.metadata.labels)").await;

    let victims = vec![Victim { namespace: "default".into(), pod: "a".into(), uid: pod.meta().uid.clone() }];
    let response =
        secure.cluster.server.scheduling().await.preempt(PreemptRequest { victims, ..Default::default() }).await;
    assert!(response.expect("an answer").into_inner().failures[0].message.contains("'guard'"));

    admin.expect("PATCH /api/v1/nodes/n1", "{spec: {taints: [{key: a, effect: NoExecute}]}}", 200).await;
    admin.until_shown(&format!("{CORE}/events"), "FailedEviction").await;
    let pod = admin.expect(&format!("PATCH {CORE}/pods/a"), "{metadata: {labels: null}}", 200).await;
    assert!(pod["metadata"]["deletionTimestamp"].is_null(), "{pod}");
    admin.until_shown(&format!("{CORE}/pods/a"), "DeletionByTaintManager").await;
}

#[tokio::test]
async fn a_policy_that_denies_everything_stops_no_node_and_no_default_account() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    add_policy(&secure, "CREATE", "*", "object.kind == 'Namespace'").await;
    admin.expect("POST /api/v1/nodes", "{metadata: {name: n1}}", 422).await;
    support::register(&secure.cluster.server, support::node("n1", "1", "1Gi", "9")).await;
    secure.add(object("Namespace", "name: team", "")).await;
    admin.until_shown("/api/v1/namespaces/team/serviceaccounts/default", "creationTimestamp").await;
}

#[tokio::test]
async fn a_policy_sees_the_removal_of_the_last_finalizer() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("Secret", "name: a, finalizers: [example.com/a]", "")).await;
    admin.expect(&format!("DELETE {CORE}/secrets/a"), "{}", 200).await;
    admin.expect(&format!("PATCH {CORE}/secrets/a?dryRun=All"), "{metadata: {finalizers: null}}", 200).await;
    add_policy(&secure, "UPDATE", "secrets", "has(object.metadata.finalizers)").await;
    admin.expect(&format!("PATCH {CORE}/secrets/a"), "{metadata: {finalizers: null}}", 422).await;
}

#[tokio::test]
async fn the_example_limits_token_lifetime() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for object in
        minipod_proto::manifest::parse(include_str!("../../../deploy/extensions/token-life.yaml")).expect("the example")
    {
        secure.add(object).await;
    }

    let request = format!("POST {CORE}/serviceaccounts/default/token");
    admin.expect(&request, "{}", 201).await;
    admin.expect(&request, "{spec: {expirationSeconds: 86401}}", 403).await;
    let secret = "{metadata: {name: a, annotations: {kubernetes.io/service-account.name: default}}, type: TYPE}";
    for (kind, code) in [("kubernetes.io/service-account-token", 403), ("Opaque", 201)] {
        admin.expect(&format!("POST {CORE}/secrets"), &secret.replace("TYPE", kind), code).await;
    }

    let request = minipod_proto::v1::CreateTokenRequest {
        namespace: "default".into(),
        name: "default".into(),
        expiration_seconds: 86_401,
        ..Default::default()
    };
    super::refused(secure.admin().create_token(&request).await, "at most 24 hours");
}

#[tokio::test]
async fn a_certificate_request_names_its_sender() {
    const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let request = include_str!("../../testdata/request.base64").trim();
    let garbage = "{metadata: {name: a}, spec: {request: YQ==, signerName: example.com/a, usages: [client auth], \
        username: forged, groups: [forged]}}";
    admin.expect(&format!("POST {REQUESTS}"), garbage, 422).await;

    let forged = &garbage.replace("YQ==", request);
    let created = admin.expect(&format!("POST {REQUESTS}"), forged, 201).await;
    assert_eq!(created["spec"]["username"], "system:serviceaccount:default:cluster-admin");
    assert!(!created["spec"].to_string().contains("forged"), "{created}");
    assert_eq!(admin.expect(&format!("PUT {REQUESTS}/a"), forged, 200).await["spec"], created["spec"]);
}

#[tokio::test]
async fn quotas_and_limit_ranges_bound_updates() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(support::pod("a", "1", "1Mi").into()).await;
    let claim = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    secure.add(object("PersistentVolumeClaim", "name: a", claim)).await;
    let limits = "spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 2Gi}}]}";
    secure.add(object("LimitRange", "name: a", limits)).await;
    secure.add(object("ResourceQuota", "name: a", "spec: {hard: {pods: 0}, scopes: [Terminating]}")).await;

    admin.expect(&format!("PATCH {CORE}/pods/a"), "{spec: {activeDeadlineSeconds: 9}}", 403).await;
    let grow = format!("PATCH {CORE}/persistentvolumeclaims/a");
    admin.expect(&grow, "{spec: {resources: {requests: {storage: 3Gi}}}}", 403).await;
    admin.expect(&grow, "{spec: {resources: {requests: {storage: 2Gi}}}}", 200).await;
}

#[tokio::test]
async fn a_refused_write_costs_no_quota() {
    // No controller corrects the count.
    let secure = SecureCluster::with_config(|config| config.settings.values.has_controllers = false).await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("ResourceQuota", "name: a", "spec: {hard: {secrets: 2}}")).await;
    for (metadata, code) in [
        ("name: a", 201),
        ("name: a", 409),
        ("name: b, labels: {a: no value}", 422),
        ("name: b", 201),
        ("name: c", 403),
    ] {
        admin.expect(&format!("POST {CORE}/secrets"), &format!("{{metadata: {{{metadata}}}}}"), code).await;
    }
}

#[tokio::test]
async fn contradictory_options_delete_nothing() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("Secret", "name: a", "")).await;
    for (options, code) in [
        ("{propagationPolicy: Foreground, orphanDependents: true}", 422),
        ("{propagationPolicy: Later}", 422),
        ("{preconditions: {uid: ''}}", 409),
        ("{preconditions: {}}", 200),
    ] {
        admin.expect(&format!("DELETE {CORE}/secrets/a"), options, code).await;
    }
}

#[tokio::test]
async fn a_pod_gets_a_warning_for_a_field_without_effect() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for (options, is_warned) in [(json!({}), false), (json!({"level": "s0"}), true)] {
        let spec = json!({"securityContext": {"seLinuxOptions": options}, "containers": [{"name": "a", "image": "a"}]});
        let pod = json!({"metadata": {"generateName": "a-"}, "spec": spec});
        let response = admin.send("POST /api/v1/namespaces/default/pods", "application/json", pod.to_string()).await;
        assert_eq!(response.status(), 201);
        let warning = format!("{:?}", response.headers().get("warning"));
        assert_eq!(warning.contains("seLinuxOptions has no effect"), is_warned, "{warning}");
    }
}

#[tokio::test]
async fn a_taint_evicts_a_later_pod_when_its_toleration_expires() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    support::register(&secure.cluster.server, support::node("n1", "1", "1Gi", "9")).await;
    admin.expect("PATCH /api/v1/nodes/n1", "{spec: {taints: [{key: a, effect: NoExecute}]}}", 200).await;
    for (name, limit) in [("stays", ""), ("a", ", tolerationSeconds: 1"), ("b", ", tolerationSeconds: 0")] {
        let toleration = format!("{{key: a, operator: Exists, effect: NoExecute{limit}}}");
        let spec = format!("spec: {{nodeName: n1, tolerations: [{toleration}], containers: [{{name: a, image: a}}]}}");
        secure.add(object("Pod", &format!("name: {name}"), &spec)).await;
        if !limit.is_empty() {
            admin.until_shown(&format!("{CORE}/pods/{name}"), "DeletionByTaintManager").await;
        }
    }

    let pod = admin.expect(&format!("PATCH {CORE}/pods/stays"), "{metadata: {labels: null}}", 200).await;
    assert!(pod["metadata"]["deletionTimestamp"].is_null(), "{pod}");
}

#[tokio::test]
async fn a_policy_on_exact_image_names_admits_pinned_pods() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    add_policy(&secure, "CREATE", "pods", "object.spec.containers[0].image == 'app:1'").await;

    let pins = json!({"app:1": {"digest": format!("sha256:{:064}", 1)}});
    let metadata = format!("name: web, annotations: {{minipod.dev/revision-pins: '{pins}'}}");
    let template = "{metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: 'app:1'}]}}";
    let spec = format!("spec: {{selector: {{matchLabels: {{a: b}}}}, template: {template}}}");
    secure.add(object("ReplicaSet", &metadata, &spec)).await;

    for expected in [r#""image":"app:1""#, "minipod.dev/image-pins"] {
        admin.until_shown(&format!("{CORE}/pods"), expected).await;
    }
}
