//! Tests of updates and deletions in the forms that Kubernetes' client libraries send.

use std::time::Duration;

use minipod_client::DeleteOptions;
use minipod_proto::{Kind, v1::Document};
use serde_json::{Value as Json, json};

use super::{kubernetes::User, object, policies::expect, refused, webhooks::Reviews, yaml};
use crate::{identity::SecureCluster, support::eventually};

const PODS: &str = "/api/v1/namespaces/default/pods";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test]
async fn a_semantically_equal_pod_update_is_not_a_change() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let containers = json!([
        {"name": "a", "image": "a"},
        {"name": "b", "image": "b", "resources": {"requests": {"memory": "1Gi"}}},
    ]);

    let volumes = json!([{"name": "kube-api-access-abcde", "emptyDir": {}}]);
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": containers, "volumes": volumes}});
    let (_, mut pod) = admin.ask(&format!("POST {PODS}"), pod).await;
    pod["metadata"]["resourceVersion"] = Json::Null;
    pod["metadata"]["labels"] = json!({"new": "yes"});
    pod["spec"]["containers"][0]["resources"] = json!({});
    pod["spec"]["containers"][1]["resources"]["requests"]["memory"] = "1073741824".into();

    let (code, stored) = admin.ask(&format!("PUT {PODS}/p"), pod.clone()).await;
    assert_eq!((code, &stored["metadata"]["generation"]), (200, &json!(1)), "{stored}");
    assert_eq!(stored["spec"]["volumes"][0]["name"], "kube-api-access-abcde");

    pod["spec"]["containers"][1]["resources"]["requests"]["memory"] = "2Gi".into();
    expect(&admin, format!("PUT {PODS}/p"), pod, 422).await;
}

#[tokio::test]
async fn a_later_deletion_changes_the_policy_but_no_update_adds_a_finalizer() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("ConfigMap", "name: m, finalizers: [example.com/a]", "")).await;
    let grpc = secure.admin();
    grpc.delete_object(Kind::ConfigMap, "default", "m", &DeleteOptions::default()).await.expect("marked");

    let both = object("ConfigMap", "name: m, namespace: default, finalizers: [example.com/a, example.com/b]", "");
    let refusal = expect(&admin, format!("PUT {MAPS}/m"), both.to_json(), 422).await;
    assert!(refusal.contains("want no new one"), "{refusal}");

    let (_, marked) = admin.ask(&format!("DELETE {MAPS}/m?orphanDependents=true"), json!({})).await;
    assert_eq!(marked["metadata"]["finalizers"], json!(["example.com/a", "orphan"]), "{marked}");
}

#[tokio::test]
async fn the_namespaces_of_the_system_stay() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for name in ["kube-system", "kube-public"] {
        secure.add(object("ConfigMap", &format!("name: m, namespace: {name}"), "")).await;
        expect(&admin, format!("DELETE /api/v1/namespaces/{name}"), json!({}), 403).await;
    }
}

#[tokio::test]
async fn an_update_creates_only_with_the_create_permission() {
    const SERVICES: &str = "/api/v1/namespaces/default/services";
    const SPEC: &str = "spec: {ports: [{port: 80}]}";
    let secure = SecureCluster::start().await;
    for (role, verbs, code) in [("updater", "update", 403), ("creator", "update, create", 201)] {
        let rules = format!("rules: [{{verbs: [{verbs}], apiGroups: [''], resources: [services]}}]");
        secure.add(object("ClusterRole", &format!("name: {role}"), &rules)).await;
        let user = User::with_role(&secure, role, "default").await;
        user.expect(&format!("PUT {SERVICES}/a"), &format!("{{metadata: {{name: a}}, {SPEC}}}"), code).await;
        let by_grpc = secure.bearer(&user.token).update_object(object("Service", "name: b", SPEC), false).await;
        if code == 201 {
            by_grpc.expect("the user may create it");
        } else {
            refused(by_grpc, "cannot create");
        }
    }
}

#[tokio::test]
async fn an_update_with_a_uid_does_not_bring_a_deleted_object_back() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "default").await;
    let line = "PUT /apis/rbac.authorization.k8s.io/v1/namespaces/default/roles/a";
    admin.expect(line, "{metadata: {name: a, uid: deleted}}", 409).await;
    let role = object("Role", "name: a, uid: deleted", "rules: []");
    let error = secure.bearer(&admin.token).update_object(role, false).await.expect_err("nothing is created");
    assert!(error.is_not_found(), "{error}");
}

/// The minimum number of JSON parses over several runs of a request. The server shares the test's thread, and its
/// background tasks may parse other JSON-encoded objects (`Document`) meanwhile.
async fn parses_of(admin: &User<'_>, request: &str, body: &Json, code: u16) -> u64 {
    let mut least = u64::MAX;
    for _ in 0..10 {
        let before = Document::parse_count();
        let (found, response) = admin.ask(request, body.clone()).await;
        assert_eq!(found, code, "{response}");
        least = least.min(Document::parse_count() - before);
    }
    least
}

/// The parse counts of a dry-run create and a dry-run patch, for objects of four kinds with the given name.
async fn parses_by_kind(secure: &SecureCluster, admin: &User<'_>, name: &str) -> Vec<(&'static str, u64, u64)> {
    let cases = [
        (
            "Deployment",
            "/apis/apps/v1/namespaces/default/deployments",
            "{selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, \
             spec: {containers: [{name: a, image: a}]}}}",
            json!({"replicas": 2}),
        ),
        (
            "Service",
            "/api/v1/namespaces/default/services",
            "{type: NodePort, ports: [{name: a, port: 80}, {name: b, port: 81}]}",
            json!({"selector": {"a": "b"}}),
        ),
        (
            "Ingress",
            "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
            "{ingressClassName: other, defaultBackend: {service: {name: a, port: {number: 80}}}}",
            json!({"defaultBackend": {"service": {"name": "b"}}}),
        ),
        (
            "PersistentVolume",
            "/api/v1/persistentvolumes",
            "{capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], nfs: {server: nfs.example.com, path: /a}}",
            json!({"capacity": {"storage": "2Gi"}}),
        ),
    ];

    let mut counts = Vec::new();
    for (kind, path, spec, change) in cases {
        let new = object(kind, &format!("name: {name}"), &format!("spec: {spec}"));
        let creation = parses_of(admin, &format!("POST {path}?dryRun=All"), &new.to_json(), 201).await;
        secure.add(new).await;
        let patch = parses_of(admin, &format!("PATCH {path}/{name}?dryRun=All"), &json!({"spec": change}), 200).await;
        counts.push((kind, creation, patch));
    }

    counts
}

#[tokio::test]
async fn the_steps_of_a_write_share_one_parse() {
    let secure = SecureCluster::with_config(|config| config.settings.values.has_controllers = false).await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    // A create parses once for the admission and validation steps, and once for the response. A patch also parses its
    // base, and the stored object for those steps. Reading a stored Service or Ingress adds one parse, for the cache's
    // indexes.
    let plain = [("Deployment", 2, 4), ("Service", 2, 5), ("Ingress", 2, 5), ("PersistentVolume", 2, 4)];
    assert_eq!(parses_by_kind(&secure, &admin, "a").await, plain);

    let reviews = Reviews::default();
    reviews.add_webhook(&secure, "a", ["*", "*", "*"], None).await;
    let rules = "[{operations: [CREATE, UPDATE], apiGroups: ['*'], apiVersions: [v1], \
        resources: [deployments, services, ingresses, persistentvolumes]}]";
    let check = "has(object.spec) && (oldObject == null || has(oldObject.spec))";
    let policy =
        format!("spec: {{matchConstraints: {{resourceRules: {rules}}}, validations: [{{expression: '{check}'}}]}}");
    secure.add(object("ValidatingAdmissionPolicy", "name: a", &policy)).await;
    let binding = "spec: {policyName: a, validationActions: [Deny]}";
    secure.add(object("ValidatingAdmissionPolicyBinding", "name: a", binding)).await;
    reviews.take();
    assert_eq!(parses_by_kind(&secure, &admin, "b").await, plain, "want no parse for a policy or a webhook");
    assert!(reviews.take().iter().any(|review| review["kind"]["kind"] == "PersistentVolume"));

    let hard = "{services.nodeports: '9', count/deployments.apps: '9', count/ingresses.networking.k8s.io: '9'}";
    let mut quota = secure.add(object("ResourceQuota", "name: a", &format!("spec: {{hard: {hard}}}"))).await.to_json();
    let used = hard.replace('9', "0");
    quota["status"] = yaml(&format!("{{hard: {hard}, used: {used}}}"));
    expect(&admin, "PUT /api/v1/namespaces/default/resourcequotas/a/status".to_owned(), quota, 200).await;
    let charged = [("Deployment", 3, 5), ("Service", 3, 6), ("Ingress", 3, 6), ("PersistentVolume", 2, 4)];
    assert_eq!(parses_by_kind(&secure, &admin, "c").await, charged, "want one parse more, of the quota itself");
}

#[tokio::test]
async fn a_field_without_effect_gets_a_warning_even_if_the_server_drops_it() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let labels = json!({"app": "db"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "a", "image": "a"}]}});
    for (count, is_warned) in [(1, false), (2, true)] {
        let strategy = json!({"rollingUpdate": {"maxUnavailable": count}});
        let spec = json!({"selector": {"matchLabels": labels}, "template": template, "updateStrategy": strategy});
        let set = json!({"metadata": {"name": format!("db-{count}")}, "spec": spec});
        let request = "POST /apis/apps/v1/namespaces/default/statefulsets";
        let response = admin.send(request, "application/json", set.to_string()).await;
        assert_eq!(response.status(), 201);
        let warning = format!("{:?}", response.headers().get("warning"));
        assert_eq!(warning.contains("maxUnavailable has no effect"), is_warned, "{warning}");
    }
}

/// The deletion arrives while the controller is adopting the PVC. Kubernetes has this race, see
/// <https://github.com/kubernetes/kubernetes/issues/131284>.
#[tokio::test(flavor = "multi_thread")]
async fn a_claim_survives_an_orphaning_deletion_during_its_adoption() {
    const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
    const CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims/data-db-0";
    const SET: &str = "{metadata: {name: db}, spec: {selector: {matchLabels: {app: db}}, \
        persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}, \
        template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: x}]}}, \
        volumeClaimTemplates: [{metadata: {name: data}, \
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]}}";
    /// Enough for the garbage collector to finish a deletion that nothing holds up.
    const COLLECTOR_TIME: Duration = Duration::from_millis(300);

    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let set = format!("{SETS}/db");
    admin.expect(&format!("POST {SETS}"), SET, 201).await;
    admin.until_shown(&format!("{PODS}/db-0"), "ownerReferences").await;
    admin.expect(&format!("DELETE {set}"), "{propagationPolicy: Orphan}", 200).await;
    admin.until_shown(&set, "NotFound").await;

    let reviews = Reviews::default();
    reviews.add_webhook(&secure, "a", ["UPDATE", "", "persistentvolumeclaims"], None).await;
    let held_responses = reviews.response_lock.lock().await;
    admin.expect(&format!("POST {SETS}"), SET, 201).await;
    eventually("the adoption reaches the webhook", || async { reviews.take().pop().ok_or("no review".to_owned()) })
        .await;

    admin.expect(&format!("DELETE {set}"), "{propagationPolicy: Orphan}", 200).await;
    tokio::time::sleep(COLLECTOR_TIME).await;
    drop(held_responses);
    admin.until_shown(&set, "NotFound").await;
    tokio::time::sleep(COLLECTOR_TIME).await;

    let metadata = admin.expect(&format!("GET {CLAIM}"), "{}", 200).await["metadata"].take();
    assert!(metadata["ownerReferences"].is_null() && metadata["deletionTimestamp"].is_null(), "{metadata}");
}
