//! Tests of the audit log, in which the API server records who made each request and with which result.

use std::{fs, os::unix::fs::PermissionsExt};

use minipod_apiserver_auth::audit::{AuditArgs, AuditLog};
use minipod_client::{Client, DeleteOptions, Impersonation, Options, Query};
use minipod_identity::user::MASTERS;
use minipod_proto::{Kind, base64, v1::Document};
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use super::{kubernetes::User, object, reviews};
use crate::{
    identity::SecureCluster,
    support::{self, eventually},
};

/// A temporary directory with the files of an audit log.
struct Log(TempDir);

impl Log {
    /// Creates the directory, and returns server flags for 1 MiB log files in it. `policy` has the fields of the audit
    /// policy in YAML's flow style. If it is empty, the server gets no policy file.
    fn new(policy: &str) -> (Log, AuditArgs) {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("policy");
        fs::write(&file, format!("{{apiVersion: audit.k8s.io/v1, kind: Policy, {policy}}}")).expect("written");
        let audit_log_path = Some(dir.path().join("log"));
        let audit_policy_file = (!policy.is_empty()).then_some(file);
        (Log(dir), AuditArgs { audit_log_path, audit_log_maxsize: 1, audit_log_maxbackup: 2, audit_policy_file })
    }

    async fn start(policy: &str) -> (Log, SecureCluster) {
        let (log, args) = Log::new(policy);
        (log, SecureCluster::with_config(|config| config.audit = args).await)
    }

    fn events(&self, file: &str) -> Vec<Json> {
        let text = fs::read_to_string(self.0.path().join(file)).expect("the log");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    /// Formats each logged event as a line with the values of `fields`, which are JSON pointers separated by spaces.
    fn lines(&self, fields: &str) -> Vec<String> {
        let line = |event: &Json| {
            let values = fields.split(' ').filter_map(|field| event.pointer(field)).map(ToString::to_string);
            values.collect::<Vec<_>>().join(" ").replace('"', "")
        };
        self.events("log").iter().map(line).collect()
    }
}

#[tokio::test]
async fn every_caller_is_audited_with_the_outcome() {
    let (log, secure) = Log::start("").await;
    let map = |name: &str| object("ConfigMap", &format!("name: {name}"), "");
    secure.add(map("a")).await;
    secure.admin().create_many(vec![map("a"), map("b")], false).await;
    let impersonation = Some(Impersonation { user: "bob".into(), groups: Vec::new() });
    let as_bob = Client::new(&Options { impersonation, ..secure.options("admin", MASTERS) }).expect("a client");
    let plain =
        Client::new(&super::long_timeout_options(&secure.cluster.server.address.to_string())).expect("a client");
    for client in [secure.client("eve", ""), as_bob, secure.bearer("x"), plain, secure.admin()] {
        let _ = client.delete_object(Kind::ConfigMap, "default", "a", &DeleteOptions::default()).await;
    }
    assert_eq!(
        log.lines(
            "/user/username /impersonatedUser/username /verb /objectRef/name /responseStatus/code /requestObject"
        ),
        [
            "admin create a 200",
            "admin create a 409",
            "admin create b 200",
            "eve delete a 403",
            "admin bob delete a 403",
            "system:anonymous post 401",
            "system:admin delete a 200",
            "admin delete a 404"
        ]
    );
    assert_eq!(log.lines("/apiVersion /kind /sourceIPs/0")[0], "audit.k8s.io/v1 Event 127.0.0.1");
    assert_eq!(fs::metadata(log.0.path().join("log")).expect("the log").permissions().mode() & 0o777, 0o600);

    let watch = secure.cluster.server.objects().await.watch(support::watch("Pod", 0)).await.expect("a watch");
    let last = || log.lines("/verb /stage").pop().expect("an event");
    assert_eq!(last(), "watch ResponseStarted");
    drop(watch);
    eventually("the watch ends", || async { (last() == "watch ResponseComplete").then_some(()).ok_or_else(last) })
        .await;
}

#[tokio::test]
async fn no_level_shows_a_secret_or_a_token() {
    const PLANTED: &str = "planted-value-0451";
    let (log, secure) = Log::start("rules: [{level: RequestResponse}]").await;
    let admin = secure.admin();
    let secret =
        object("Secret", &format!("name: s, annotations: {{a: {PLANTED}}}"), &format!("stringData: {{k: {PLANTED}}}"));
    secure.add(secret.clone()).await;
    admin.create_many(vec![secret.clone(), object("ConfigMap", "name: m", "data: {k: public}")], false).await;
    admin.update_object(secret, false).await.expect("updated");
    for patch in [json!({"stringData": {"l": PLANTED}}), json!({"data": {"l": PLANTED}}), json!({"data": PLANTED})] {
        let _ = admin.patch_object(Kind::Secret, "default", "s", &patch.to_string()).await;
    }
    let misspelt =
        Document { kind: "secret".into(), content: json!({"k": PLANTED}).to_string(), ..Document::default() };
    admin.create_object(misspelt.into(), false).await.expect_err("no kind");
    admin.get_object(Kind::Secret, "default", "s").await.expect("read");
    admin.list_objects(Kind::Secret, &Query::all()).await.expect("listed");
    admin.delete_object(Kind::Secret, "default", "s", &DeleteOptions::default()).await.expect("deleted");
    secure.bearer(PLANTED).who_am_i().await.expect_err("no login");
    let token = reviews::delegator(&secure).await;
    let join = secure.join_token("node", 1).await;
    reviews::post(&secure, &token, &format!("{}?token={token}", reviews::TOKEN), json!({"token": token})).await;
    secure.join(&join, "a", "machine").await.expect("joined");
    let user = User::with_role(&secure, "edit", "default").await;
    let secret = json!({"kind": "Secret", "metadata": {"name": "t"}, "stringData": {"k": PLANTED}});
    for (request, code) in [
        ("POST secrets", 201),
        ("PATCH secrets/t", 200),
        ("PUT secrets/t", 200),
        ("GET secrets/t", 200),
        ("POST configmaps", 400),
    ] {
        let request = request.replace(' ', " /api/v1/namespaces/default/");
        assert_eq!(user.ask(&request, secret.clone()).await.0, code, "{request}");
    }
    let (_, issued) = user.ask("POST /api/v1/namespaces/default/serviceaccounts/edit/token", json!({})).await;
    let issued = issued["status"]["token"].as_str().expect("a token");

    let text = Json::from(log.events("log")).to_string();
    for hidden in [PLANTED, &base64::encode(PLANTED.as_bytes()), &token, issued, &join.bootstrap.secret] {
        assert!(!text.contains(hidden), "{hidden} in {text}");
    }
    for shown in ["public", "responseObject", "\"secrets\"", "tokenreviews", "Identities/Join", "RequestReceived"] {
        assert!(text.contains(shown), "no {shown} in {text}");
    }
}

#[tokio::test]
async fn the_first_matching_rule_decides() {
    let policy = "omitStages: [RequestReceived], rules: [
        {level: None, users: [quiet]},
        {level: Request, userGroups: [loud], verbs: [get]},
        {level: RequestResponse, resources: [{resources: [pods], resourceNames: [web]}, {group: policy}]},
        {level: Request, resources: [{resources: ['*/eviction']}]},
        {level: Metadata, namespaces: [shop]},
        {level: Metadata, nonResourceURLs: ['/minipod.v1.Identities/*']}]";
    let (log, secure) = Log::start(policy).await;

    for (user, group, kind, namespace, name) in [
        ("quiet", "loud", Kind::Pod, "shop", "web"),
        ("a", "loud", Kind::Pod, "shop", "web"),
        ("b", "", Kind::Pod, "shop", "web"),
        ("c", "", Kind::Pod, "shop", "db"),
        ("d", "", Kind::PodDisruptionBudget, "other", "db"),
        ("unmatched", "", Kind::Secret, "other", "web"),
    ] {
        let _ = secure.client(user, group).get_object(kind, namespace, name).await;
    }

    let _ = secure.client("e", "").evict("shop", "web", &Default::default()).await;
    let _ = secure.client("f", "loud").who_am_i().await;
    let expected = ["a Request", "b RequestResponse", "c Metadata", "d RequestResponse", "e Request", "f Metadata"];
    assert_eq!(log.lines("/user/username /level"), expected);
}

#[tokio::test]
async fn violations_of_the_audited_standard_are_noted() {
    let (log, secure) = Log::start("").await;
    secure.add(object("Namespace", "name: shop, labels: {pod-security.kubernetes.io/audit: baseline}", "")).await;
    let pod = |is_bad: bool| {
        let spec = format!("spec: {{hostNetwork: {is_bad}, containers: [{{name: c, image: i}}]}}");
        object("Pod", "generateName: p, namespace: shop", &spec)
    };
    secure.add(pod(true)).await;
    secure.admin().create_many(vec![pod(false), pod(true)], false).await;
    let violations = log.lines("/annotations/pod-security.kubernetes.io~1audit-violations");
    assert_eq!(Vec::from_iter(violations.iter().map(|text| text.contains("hostNetwork"))), [false, true, false, true]);
}

#[tokio::test]
async fn calls_of_kubernetes_clients_have_names_objects_and_violations() {
    let policy =
        "omitStages: [RequestReceived], rules: [{level: RequestResponse, userGroups: ['system:serviceaccounts']}]";
    let (log, secure) = Log::start(policy).await;
    let labels = "pod-security.kubernetes.io/audit: restricted, pod-security.kubernetes.io/enforce: baseline";
    secure.add(object("Namespace", &format!("name: shop, labels: {{{labels}}}"), "")).await;

    let user = User::with_role(&secure, "cluster-admin", "").await;
    let spec = |on_host: bool| json!({"hostNetwork": on_host, "containers": [{"name": "c", "image": "i"}]});
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": spec(false)});
    let workload = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    let pods = "POST /api/v1/namespaces/shop/pods";
    let deployments = "/apis/apps/v1/namespaces/shop/deployments";
    let (_, generated) = user.ask(pods, json!({"metadata": {"generateName": "p-"}, "spec": spec(false)})).await;
    let generated = generated["metadata"]["name"].as_str().expect("a name");

    for (request, body) in [
        (pods.to_owned(), json!({"metadata": {"generateName": "q-"}, "spec": spec(true)})),
        (format!("POST {deployments}"), json!({"metadata": {"name": "d"}, "spec": workload})),
        (format!("POST {deployments}"), json!({"metadata": {"name": "d"}, "spec": workload})),
        (format!("PATCH {deployments}/d"), json!({"spec": {"template": {"spec": {"hostname": "h"}}}})),
        (format!("DELETE {deployments}/d"), json!({"dryRun": ["All"]})),
        ("POST /api/v1/namespaces?dryRun=All".to_owned(), json!({"metadata": {"name": "n"}})),
    ] {
        user.ask(&request, body).await;
    }

    assert_eq!(
        log.lines("/verb /objectRef/name /responseStatus/code /responseObject/kind /annotations/minipod.dev~1dry-run"),
        [
            &format!("create {generated} 201 Pod"),
            "create 403",
            "create d 201 Deployment",
            "create d 409",
            "patch d 200 Deployment",
            "delete d 200 true",
            "create n 201 Namespace true",
        ]
    );

    let violations = log.lines("/annotations/pod-security.kubernetes.io~1audit-violations");
    let are_noted = Vec::from_iter(violations.iter().map(|text| text.contains("runAsNonRoot")));
    assert_eq!(are_noted, [true, true, true, true, true, false, false]);

    let events = log.events("log");
    assert_eq!(events[2]["requestObject"]["spec"], workload);
    assert_eq!(events[4]["requestObject"]["spec"]["template"]["spec"]["hostname"], "h");
}

#[tokio::test]
async fn full_files_are_rotated() {
    let (log, secure) = Log::start("omitStages: [RequestReceived], rules: [{level: Request}]").await;
    for name in ["a", "b", "c", "d"] {
        secure
            .add(object("ConfigMap", &format!("name: {name}"), &format!("data: {{k: {}}}", "x".repeat(600_000))))
            .await;
    }
    assert_eq!(["log", "log.1", "log.2"].map(|file| log.events(file)[0]["objectRef"]["name"].take()), ["d", "c", "b"]);
    assert!(!log.0.path().join("log.3").exists());
}

#[test]
fn a_wrong_policy_is_refused() {
    for (policy, why) in [
        ("rules: []", "rules: missing"),
        ("rules: [{level: All}]", "`All`, expected one of `None`"),
        ("rules: [{level: None, user: [a]}]", "unknown field `user`"),
        ("rules: [{users: [a]}]", "rules[0].level"),
        ("rules: [{level: None, namespaces: [a], nonResourceURLs: [/b]}]", "want either"),
    ] {
        let (_log, args) = Log::new(policy);
        let error = AuditLog::open(&args).err().expect(why).to_string();
        assert!(error.starts_with("--audit-policy-file") && error.contains(why), "{error}");
    }
}
