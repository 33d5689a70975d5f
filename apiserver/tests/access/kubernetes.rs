//! Tests of Kubernetes' HTTP API that need no real client: authorization, watches and invalid input.
//! `tests/tests/kubectl` has the real clients.

use http_body_util::BodyExt;
use minipod_identity::credentials::Credentials;
use minipod_proto::Kind;
use serde_json::{Value as Json, json};
use tonic::{body::Body, codegen::http};
use tower::ServiceExt;

use super::{binding, object, yaml};
use crate::{identity::SecureCluster, support::eventually};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const JSON: &str = "application/json";

/// A user of the API.
pub struct User<'a> {
    secure: &'a SecureCluster,
    pub token: String,
}

impl User<'_> {
    /// A service account with a role in a namespace, or everywhere if `namespace` is empty.
    pub async fn with_role<'a>(secure: &'a SecureCluster, role: &str, namespace: &str) -> User<'a> {
        let account = role.replace(':', "-");
        secure.add(binding(namespace, &format!("system:serviceaccount:default:{account}"), role)).await;
        User { secure, token: secure.account(&account).await }
    }

    /// `request` is a method and a path. The body of a PATCH is a merge patch unless `media_type` specifies another
    /// type.
    pub async fn send(&self, request: &str, media_type: &str, body: String) -> http::Response<Body> {
        self.send_body(request, media_type, Body::new(body)).await
    }

    async fn send_body(&self, request: &str, media_type: &str, body: Body) -> http::Response<Body> {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let media_type =
            if method == "PATCH" && media_type == JSON { "application/merge-patch+json" } else { media_type };
        let request = http::Request::builder().method(method).uri(path).header("content-type", media_type);
        let request = request.header("authorization", format!("Bearer {}", self.token)).body(body);
        let channel = self.secure.channel(&Credentials::none(self.secure.trust()));
        channel.oneshot(request.expect("a request")).await.expect("an answer")
    }

    /// The HTTP code, and each line of the response.
    pub async fn lines(&self, request: &str, media_type: &str, body: String) -> (u16, Vec<Json>) {
        let response = self.send(request, media_type, body).await;
        let code = response.status().as_u16();
        let body = response.into_body().collect().await.expect("a body").to_bytes();
        (code, serde_json::Deserializer::from_slice(&body).into_iter().map(|line| line.expect("JSON")).collect())
    }

    /// Sends a YAML body, checks the status code, and returns the response. The method `APPLY` is a server-side apply.
    pub async fn expect(&self, request: &str, body: &str, code: u16) -> Json {
        let body = yaml(body).to_string();
        let (found, mut lines) = match request.strip_prefix("APPLY") {
            Some(path) => self.lines(&format!("PATCH{path}"), "application/apply-patch+yaml", body).await,
            None => self.lines(request, JSON, body).await,
        };
        assert_eq!(found, code, "{request}: {lines:?}");
        lines.pop().unwrap_or_default()
    }

    /// Waits until the response to a GET contains a string.
    pub async fn until_shown(&self, path: &str, text: &str) {
        eventually(&format!("{path} shows {text}"), || async {
            let response = self.ask(&format!("GET {path}"), json!({})).await.1.to_string();
            if response.contains(text) { Ok(()) } else { Err(response) }
        })
        .await;
    }

    pub async fn ask(&self, request: &str, body: Json) -> (u16, Json) {
        let (code, mut lines) = self.lines(request, JSON, body.to_string()).await;
        (code, lines.pop().unwrap_or_default())
    }
}

#[tokio::test]
async fn every_call_needs_its_permission() {
    let secure = SecureCluster::start().await;
    let nobody = User { secure: &secure, token: secure.account("nobody").await };
    let mut refused = 0;
    let groups = "apps/v1 apiextensions.k8s.io/v1 events.k8s.io/v1 metrics.k8s.io/v1beta1 policy/v1 rbac.authorization.k8s.io/v1";
    for path in groups.split(' ').map(|group| format!("/apis/{group}")).chain(["/api/v1".to_owned()]) {
        let (_, list) = nobody.ask(&format!("GET {path}"), json!({})).await;
        for resource in list["resources"].as_array().expect("resources") {
            let name = resource["name"].as_str().expect("a name");
            let scope = if resource["namespaced"] == true { "/namespaces/default" } else { "" };
            let names = if name.contains('/') {
                vec![name.replace('/', "/x/")]
            } else {
                vec![name.into(), format!("{name}/x")]
            };

            for (name, method) in
                names.iter().flat_map(|name| ["GET", "POST", "PUT", "PATCH", "DELETE"].map(|one| (name, one)))
            {
                let request = format!("{method} {path}{scope}/{name}");
                assert_eq!(nobody.ask(&request, json!({})).await.0, 403, "{request}");
                refused += 1;
            }
        }
    }
    assert!(refused > 200, "{refused}");

    let viewer = User::with_role(&secure, "view", "default").await;
    let editor = User::with_role(&secure, "edit", "default").await;
    let role = json!({"metadata": {"name": "r"}, "rules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]});
    let admin = User::with_role(&secure, "admin", "default").await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
    for (user, request, body, code) in [
        (&viewer, format!("GET {MAPS}"), json!({}), 200),
        (&viewer, "GET /api/v1/configmaps".into(), json!({}), 403),
        (&viewer, "GET /api/v1/namespaces/default/secrets?watch=1".into(), json!({}), 403),
        (&viewer, "GET /api/v1/namespaces/default/nodes".into(), json!({}), 403),
        (&viewer, "GET /api/v1/namespaces/default/pods/x/exec?command=id".into(), json!({}), 403),
        (&viewer, "GET /api/v1/namespaces/default/pods/x/log".into(), json!({}), 404),
        (&viewer, "GET /metrics".into(), json!({}), 403),
        (&editor, format!("POST {MAPS}"), json!({"metadata": {"name": "a"}}), 201),
        (&editor, format!("POST {MAPS}"), json!({"metadata": {"name": "b", "namespace": "other"}}), 400),
        (&editor, format!("POST {MAPS}?fieldValidation=Strict"), role.clone(), 400),
        (&editor, format!("PUT {MAPS}/a"), json!({"metadata": {"name": "b"}}), 400),
        (&editor, format!("PATCH {MAPS}/a"), json!({"metadata": {"namespace": "other"}}), 400),
        (&editor, format!("PATCH {MAPS}/a"), json!({"kind": "Secret"}), 400),
        (&admin, format!("POST {roles}"), role.clone(), 403),
        (&admin, format!("POST {roles}"), json!({"metadata": {"name": "r"}}), 201),
        (&admin, format!("PATCH {roles}/r"), role.clone(), 403),
        (&admin, format!("PUT {roles}/r"), role.clone(), 403),
    ] {
        let (found, response) = user.ask(&request, body).await;
        assert_eq!(found, code, "{request}: {response}");
    }

    let watch = viewer.send(&format!("GET {MAPS}?watch=1"), JSON, String::new()).await;
    let name = "system:serviceaccount:default:view";
    secure.admin().delete_object(Kind::RoleBinding, "default", name, &Default::default()).await.expect("deleted");
    let events = watch.into_body().collect().await.expect("the watch ends").to_bytes();
    assert!(
        String::from_utf8_lossy(&events).lines().last().is_some_and(|last| last.contains(r#""code":403"#)),
        "{events:?}"
    );
}

#[tokio::test]
async fn a_final_slash_changes_nothing() {
    let secure = SecureCluster::start().await;
    let user = User { secure: &secure, token: secure.account("nobody").await };
    for request in [
        "GET /version",
        "GET /api",
        "GET /api/v1",
        "GET /apis",
        "GET /apis/apps",
        "GET /apis/apps/v1",
        "GET /.well-known/openid-configuration",
        "GET /openid/v1/jwks",
        "POST /apis/authentication.k8s.io/v1/selfsubjectreviews",
    ] {
        let response = user.ask(request, json!({})).await;
        assert!(response.0 < 300, "{request}: {response:?}");
        assert_eq!(user.ask(&format!("{request}/"), json!({})).await, response, "{request}/");
    }
}

#[tokio::test]
async fn a_pod_cannot_preempt_against_its_class() {
    let secure = SecureCluster::start().await;
    let user = User::with_role(&secure, "edit", "default").await;
    secure.add(object("PriorityClass", "name: meek", "value: 9, preemptionPolicy: Never")).await;
    let containers = json!([{"name": "c", "image": "i"}]);
    let spec =
        json!({"priorityClassName": "meek", "preemptionPolicy": "PreemptLowerPriority", "containers": containers});
    let pods = "POST /api/v1/namespaces/default/pods";
    let (code, response) = user.ask(pods, json!({"metadata": {"name": "a"}, "spec": spec})).await;
    assert_eq!(code, 403, "{response}");

    let owner = json!({"apiVersion": "example.com/v1", "kind": "Set", "name": "s", "uid": "1", "controller": true});
    let (code, pod) =
        user.ask(pods, json!({"metadata": {"name": "b", "ownerReferences": [owner]}, "spec": spec})).await;
    assert_eq!((code, &pod["spec"]["preemptionPolicy"]), (201, &json!("Never")), "{pod}");
}

#[tokio::test]
async fn an_apply_needs_the_permissions_for_its_operation() {
    let secure = SecureCluster::start().await;
    let rules = "rules: [{verbs: [patch], apiGroups: ['', rbac.authorization.k8s.io], resources: [configmaps, roles]}]";
    secure.add(object("ClusterRole", "name: patcher", rules)).await;
    secure.add(object("ConfigMap", "name: old", "")).await;
    secure.add(object("Role", "name: old", "")).await;

    let user = User::with_role(&secure, "patcher", "default").await;
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, rules: [{verbs: ['*'], apiGroups: ['*'], resources: ['*']}]}";
    for (path, body, code) in [
        (format!("{MAPS}/old"), "{apiVersion: v1, kind: ConfigMap, data: {a: b}}", 200),
        (format!("{MAPS}/new"), "{apiVersion: v1, kind: ConfigMap}", 403),
        ("/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles/old".into(), role, 403),
    ] {
        let request = format!("PATCH {path}?fieldManager=a&force=true");
        let (found, response) = user.lines(&request, "application/apply-patch+yaml", body.into()).await;
        assert_eq!(found, code, "{path}: {response:?}");
    }
}

#[tokio::test]
async fn endless_and_slow_clients_do_not_hold_up_others() {
    let secure = SecureCluster::start().await;
    let user = User::with_role(&secure, "cluster-admin", "").await;
    let unread = user.send(&format!("GET {MAPS}?watch=1"), JSON, String::new()).await;
    for number in 0..20 {
        let map = json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "x".repeat(500_000)}});
        assert_eq!(user.ask(&format!("POST {MAPS}"), map).await.0, 201);
    }

    let chunk = || Ok::<_, tonic::Status>(http_body::Frame::data(bytes::Bytes::from_static(&[b' '; 4096])));
    let endless = http_body_util::StreamBody::new(tokio_stream::iter(std::iter::repeat_with(chunk)));
    assert_eq!(user.send_body(&format!("POST {MAPS}"), JSON, Body::new(endless)).await.status(), 413);
    assert_eq!(unread.status(), 200);
}

#[tokio::test]
async fn a_watch_that_resumes_within_a_transaction_misses_nothing() {
    let secure = SecureCluster::start().await;
    let user = User::with_role(&secure, "view", "").await;
    let watch = async |query: &str| {
        user.lines(&format!("GET {MAPS}?watch=1&timeoutSeconds=1&{query}"), JSON, String::new()).await.1
    };
    let revision =
        |event: &Json| event["object"]["metadata"]["resourceVersion"].as_str().expect("a revision").to_owned();
    let first = secure.add(object("ConfigMap", "name: first", "")).await.meta().resource_version.clone();
    let maps = (0..20).map(|number| object("ConfigMap", &format!("name: m{number}"), ""));
    assert!(secure.admin().create_many(maps.collect(), false).await.iter().all(Result::is_ok));

    let all = watch(&format!("resourceVersion={first}")).await;
    assert_eq!(all.len(), 20, "{all:?}");
    let at = all.windows(2).position(|pair| revision(&pair[0]) == revision(&pair[1])).expect("a common transaction");
    assert_eq!(watch(&format!("resourceVersion={}", revision(&all[at]))).await, all[at + 1..]);

    let streaming = "resourceVersionMatch=NotOlderThan&sendInitialEvents";
    let initial = watch(&format!("{streaming}=true&allowWatchBookmarks=true&fieldSelector=metadata.name=first")).await;
    assert_eq!((&initial[0]["type"], &initial[1]["type"]), (&json!("ADDED"), &json!("BOOKMARK")));
    assert_eq!(initial[1]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    assert!(watch(&format!("{streaming}=false")).await.is_empty());
    assert_eq!(
        user.expect(&format!("GET {MAPS}?watch=1&resourceVersion=999999"), "", 200).await["object"]["code"],
        410
    );
}

#[tokio::test]
async fn a_pod_is_bound_only_where_it_fits() {
    let secure = SecureCluster::start().await;
    let user = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("Node", "name: n", "status: {allocatable: {cpu: 1, memory: 1Gi, pods: 9}}")).await;
    for (name, code) in [("a", 201), ("b", 409)] {
        let spec = "spec: {containers: [{name: c, image: i, resources: {requests: {cpu: 600m}}}]}";
        secure.add(object("Pod", &format!("name: {name}"), spec)).await;
        let request = format!("POST /api/v1/namespaces/default/pods/{name}/binding");
        let (found, response) = user.ask(&request, json!({"target": {"name": "n"}})).await;
        assert_eq!(found, code, "{response}");
    }
}

#[tokio::test]
async fn wrong_input_gets_a_clear_error() {
    let secure = SecureCluster::start().await;
    let user = User::with_role(&secure, "cluster-admin", "").await;
    secure.add(object("ConfigMap", "name: a", "data: {a: b}")).await;
    let post = format!("POST {MAPS}");
    let patch = format!("PATCH {MAPS}/a");
    let operations = "application/json-patch+json";
    let doubling: Json =
        (0..60).map(|number| json!({"op": "copy", "from": "/data", "path": format!("/data/{number}")})).collect();

    for (request, media_type, body, code, words) in [
        (post.as_str(), JSON, "x".repeat((3 << 20) + 1), 413, "at most 3 MiB"),
        (&post, JSON, "[".repeat(100_000), 400, "recursion"),
        (&post, JSON, "[]".into(), 400, "no object"),
        (&post, "application/yaml", "metadata: {name: 'a b'}".into(), 422, "metadata.name"),
        (&post, "application/vnd.kubernetes.protobuf", "k8s\0\n\x7f".into(), 400, "longer than"),
        (&post, "text/plain", "a".into(), 415, "want application/json"),
        (&patch, operations, doubling.to_string(), 422, "too large"),
        (&patch, operations, "{}".into(), 400, "want a patch"),
        (&patch, JSON, "7".into(), 422, "no object"),
        (&format!("{patch}?dryRun=Some"), JSON, "{}".into(), 400, "dryRun: found"),
        (&format!("GET {MAPS}?limit=-1"), JSON, String::new(), 400, "limit: found"),
        (&format!("GET {MAPS}?labelSelector=a+b"), JSON, String::new(), 400, "abelSelector"),
        (&format!("GET {MAPS}?continue=x"), JSON, String::new(), 400, "continue"),
        (&format!("PUT {MAPS}"), JSON, "{}".into(), 405, "verbs"),
        ("DELETE /api/v1/configmaps", JSON, String::new(), 405, "belong to a namespace"),
        ("DELETE /api/v1/namespaces", JSON, String::new(), 405, "verbs"),
        ("GET /apis/example.com/v1/widgets", JSON, String::new(), 404, "nothing at"),
        ("GET /api/v1/namespaces/default/pods/a/exec", JSON, String::new(), 400, "websocket"),
    ] {
        let (found, lines) = user.lines(request, media_type, body).await;
        assert!(found == code && lines[0]["message"].to_string().contains(words), "{request}: {found} {}", lines[0]);
    }

    assert_eq!(user.ask(&format!("GET {MAPS}/a"), json!({})).await.1["data"], json!({"a": "b"}));
}
