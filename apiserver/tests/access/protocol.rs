//! Tests that the Kubernetes HTTP API returns the status codes, causes and messages that Kubernetes clients look for.

use std::time::Duration;

use http_body_util::BodyExt;
use minipod_identity::user::MASTERS;
use serde_json::json;
use tonic::{body::Body, codegen::http};
use tower::ServiceExt;

use super::{kubernetes::User, object};
use crate::{identity::SecureCluster, support::eventually};

const CORE: &str = "/api/v1/namespaces/default";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const JSON: &str = "application/json";

#[tokio::test]
async fn responses_have_the_status_codes_and_messages_of_kubernetes() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("ConfigMap", "name: a", "")).await;
    let lease = "PUT /apis/coordination.k8s.io/v1/namespaces/default/leases/a";
    let strict = "fieldValidation=Strict&fieldManager=a";
    let twice = r#"{"metadata": {"name": "a"}, "date": {}, "data": {"a": "", "a": ""}}"#;
    let found = r#"strict decoding error: unknown field \"date\", duplicate field \"data.a\", did you mean data?"#;
    for (request, body, code, words) in [
        (format!("POST {MAPS}?{strict}"), twice, 400, found),
        (format!("PATCH {MAPS}/a?{strict}"), twice, 422, found),
        (format!("APPLY {MAPS}/a?{strict}"), "a: b\na: c", 400, r#"line 2: key \"a\" already set in map"#),
        (format!("APPLY {MAPS}/a?{strict}"), "a: b", 500, ".a: field not declared in schema"),
        (format!("POST {MAPS}"), r#"{"data": {"a": 1}}"#, 400, "data.a: cannot unmarshal number"),
        (format!("POST {MAPS}"), "{}", 422, "FieldValueRequired"),
        (format!("PATCH {MAPS}/a?force=true"), "{}", 422, "force: Forbidden"),
        (format!("PATCH {MAPS}/a"), r#"{"metadata": {"resourceVersion": "1"}}"#, 409, "the object has been modified"),
        (format!("PUT {MAPS}/a"), r#"{"metadata": {"name": "a", "resourceVersion": "0"}}"#, 200, ""),
        (format!("PATCH {MAPS}/a"), r#"{"metadata": {"uid": "1"}}"#, 422, "field is immutable"),
        (format!("PUT {MAPS}/b"), r#"{"metadata": {"name": "b"}}"#, 404, ""),
        (lease.into(), r#"{"metadata": {"name": "a", "uid": "1"}}"#, 409, "Precondition failed"),
        (lease.into(), r#"{"metadata": {"name": "a"}}"#, 201, ""),
        (lease.into(), r#"{"metadata": {"name": "a"}}"#, 422, "must be specified for an update"),
        (format!("DELETE {MAPS}/No_Name"), "", 404, "not found"),
        (format!("GET {MAPS}?fieldSelector=metadata.name=a,"), "", 200, r#""name":"a""#),
        (format!("GET {MAPS}?resourceVersion=999999"), "", 504, "ResourceVersionTooLarge"),
        (format!("GET {MAPS}?resourceVersionMatch=Exact"), "", 422, "resourceVersionMatch: Forbidden"),
        (format!("GET {MAPS}?watch=1&sendInitialEvents=true"), "", 422, "NotOlderThan"),
        ("GET /api/v1/namespaces/No_Name/configmaps".into(), "", 200, r#""items":[]"#),
        ("GET /api/v1".into(), "", 200, r#""storageVersionHash":"qFsyl6wFWjQ=""#),
    ] {
        let media_type = if request.starts_with("APPLY") { "application/apply-patch+yaml" } else { JSON };
        let (found, lines) = admin.lines(&request.replace("APPLY", "PATCH"), media_type, body.into()).await;
        assert!(found == code && lines[0].to_string().contains(words), "{request} {body}: {found} {}", lines[0]);
    }

    secure.add(object("Pod", "name: a", "spec: {containers: [{name: a, image: a}]}")).await;
    let patch = json!([{"op": "test", "path": "/spec/containers/0/resources", "value": {}}]).to_string();
    assert_eq!(admin.lines(&format!("PATCH {CORE}/pods/a"), "application/json-patch+json", patch).await.0, 200);

    let rules = "rules: [{verbs: [update], apiGroups: [''], resources: [endpoints]}]";
    secure.add(object("ClusterRole", "name: updater", rules)).await;
    let updater = User::with_role(&secure, "updater", "default").await;
    for request in ["PUT", "GET"].map(|method| format!("{method} {CORE}/endpoints/a")) {
        let refusal = updater.expect(&request, "metadata: {name: a}", 403).await;
        assert!(refusal["message"].as_str().is_some_and(|text| text.starts_with("endpoints \"a\" is forbidden: ")));
    }
}

#[tokio::test]
async fn the_accept_header_selects_the_format() {
    let secure = SecureCluster::start().await;
    secure.add(object("ConfigMap", "name: a", "")).await;
    let table = "application/json;as=Table;v=v1beta1;g=meta.k8s.io";
    let streaming =
        "watch=1&timeoutSeconds=3&allowWatchBookmarks=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    let review = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

    for (method, path, accepted, code, words) in [
        ("GET", &*format!("{MAPS}/a"), "application/yaml", 200, "\nkind: ConfigMap\n"),
        ("GET", &format!("{MAPS}/a?includeObject=None"), table, 200, r#""cells":["a",0,"#),
        ("GET", MAPS, "application/json;as=Other;v=v1", 406, "NotAcceptable"),
        ("POST", review, table, 406, "NotAcceptable"),
        ("GET", MAPS, "application/vnd.kubernetes.protobuf,*/*", 200, r#""items":[{"metadata":{"#),
        ("GET", MAPS, JSON, 200, r#""kind":"ConfigMap","#),
        ("GET", &format!("{MAPS}?{streaming}"), table, 200, r#""k8s.io/initial-events-end":"true"}}}}]"#),
        ("GET", "/api/v1/componentstatuses", table, 200, r#"["etcd-0","Healthy","ok"]"#),
        ("GET", "/api/v1/componentstatuses/other", JSON, 404, "not found"),
        ("HEAD", MAPS, JSON, 404, ""),
    ] {
        let request = http::Request::builder().method(method).uri(path).header("accept", accepted).body(Body::empty());
        let response = secure.user("admin", MASTERS).oneshot(request.expect("a request")).await.expect("an answer");
        assert_eq!(response.status(), code, "{path}");
        let body = response.into_body().collect().await.expect("a body").to_bytes();
        assert!(String::from_utf8_lossy(&body).contains(words) && body.is_empty() == words.is_empty(), "{body:?}");
    }
}

#[tokio::test]
async fn a_list_counts_remaining_items_and_continues_after_its_token_expires() {
    let secure = SecureCluster::with_config(|config| config.keep_history = Some(Duration::from_secs(2))).await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for name in ["a", "b", "c"] {
        secure.add(object("Secret", &format!("name: {name}"), "")).await;
    }

    let page = async |list: &serde_json::Value| {
        let token = list["metadata"]["continue"].as_str().unwrap_or_default();
        admin.ask(&format!("GET {CORE}/secrets?limit=1&continue={token}"), json!({})).await
    };
    let (_, first) = page(&json!({})).await;
    assert_eq!(first["metadata"]["remainingItemCount"], 2);

    let expired = eventually("the token expires", || async {
        let (code, response) = page(&first).await;
        if code == 410 { Ok(response) } else { Err(response.to_string()) }
    })
    .await;
    let (_, second) = page(&expired).await;
    assert_eq!(
        (&second["items"][0]["metadata"]["name"], &second["metadata"]["remainingItemCount"]),
        (&json!("b"), &json!(1))
    );
    assert_ne!(second["metadata"]["resourceVersion"], first["metadata"]["resourceVersion"]);
}

#[tokio::test]
async fn both_versions_of_an_autoscaler_are_one_object() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let [old, new] =
        ["v1", "v2"].map(|it| format!("/apis/autoscaling/{it}/namespaces/default/horizontalpodautoscalers"));
    let target = "scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}";
    let autoscaler = format!("{{metadata: {{name: a}}, spec: {{maxReplicas: 3, {target}}}}}");
    assert_eq!(
        admin.expect(&format!("POST {old}"), &autoscaler, 201).await["spec"]["targetCPUUtilizationPercentage"],
        80
    );

    admin.expect(&format!("PATCH {new}/a"), "spec: {behavior: {scaleUp: {selectPolicy: Min}}}", 200).await;
    admin.expect(&format!("PATCH {old}/a"), "spec: {targetCPUUtilizationPercentage: 50}", 200).await;
    let stored = admin.expect(&format!("GET {new}/a"), "", 200).await;
    assert_eq!(stored["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 50);
    assert_eq!(stored["spec"]["behavior"]["scaleUp"]["selectPolicy"], "Min");
    assert!(stored["metadata"]["annotations"].is_null(), "{stored}");
}
