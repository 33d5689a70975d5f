//! Tests of MutatingAdmissionPolicies in a running API server.

use minipod_proto::manifest;
use serde_json::{Value as Json, json};

use super::{
    admission::{CORE, WEB, web},
    kubernetes::User,
    object,
    webhooks::Reviews,
    yaml,
};
use crate::identity::SecureCluster;

const POLICIES: &str = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies";
const BINDINGS: &str = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings";
const GROUP: &str = "apiVersion: admissionregistration.k8s.io/v1";

/// A policy for all operations on a resource. An expression that begins with `[` is a JSON patch. `more` has additional
/// spec fields.
fn policy(resource: &str, expressions: &[&str], more: &str) -> String {
    let mutation = |expression: &&str| match expression.starts_with('[') {
        true => json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}),
        false => json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}),
    };

    let mut spec = yaml(&format!("{{{more}}}"));
    let rule = json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]});
    spec["matchConstraints"] = json!({"resourceRules": [rule]});
    spec["mutations"] = expressions.iter().map(mutation).collect();
    if spec["reinvocationPolicy"].is_null() {
        spec["reinvocationPolicy"] = "Never".into();
    }

    format!("{{{GROUP}, kind: MutatingAdmissionPolicy, spec: {spec}}}")
}

fn binding(policy: &str, more: &str) -> String {
    format!("{{{GROUP}, kind: MutatingAdmissionPolicyBinding, spec: {{policyName: {policy}, {more}}}}}")
}

/// Creates or replaces an object, and returns the code and the response.
async fn apply(user: &User<'_>, collection: &str, name: &str, body: &str) -> (u16, Json) {
    let request = format!("PATCH {collection}/{name}?fieldManager=a");
    let (code, mut lines) = user.lines(&request, "application/apply-patch+yaml", yaml(body).to_string()).await;
    (code, lines.pop().unwrap_or_default())
}

/// Creates or replaces a policy and its binding. `reference` has additional fields for the binding.
async fn set(admin: &User<'_>, name: &str, policy: &str, reference: &str) {
    for (collection, body) in [(POLICIES, policy), (BINDINGS, binding(name, reference).as_str())] {
        let (code, response) = apply(admin, collection, name, body).await;
        assert!(code < 300, "{body}: {response}");
    }
}

#[tokio::test]
async fn the_example_changes_the_pods_of_both_transports_and_of_controllers() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for object in manifest::parse(include_str!("../../../deploy/extensions/mutating-policy.yaml")).expect("valid") {
        secure.add(object).await;
    }
    let proxy = json!({"name": "HTTPS_PROXY", "value": "http://proxy.example.com:3128"});
    let spec = "spec: {containers: [{name: a, image: a, env: [{name: OWN}]}, {name: b, image: a}]}";
    let by_grpc = secure.add(object("Pod", "name: a, labels: {proxied: a}", spec)).await.to_json();
    let body = format!("{{metadata: {{name: b, labels: {{proxied: a}}}}, {spec}}}");
    let by_http = admin.expect(&format!("POST {CORE}/pods?dryRun=All"), &body, 201).await;
    for pod in [by_grpc, by_http] {
        let containers = &pod["spec"]["containers"];
        assert_eq!([&containers[0]["env"], &containers[1]["env"]], [&json!([{"name": "OWN"}, proxy]), &json!([proxy])]);
    }
    let other = secure.add(object("Pod", "name: c", spec)).await.to_json();
    assert_eq!(other["spec"]["containers"][1]["env"], Json::Null);

    admin.expect(&format!("APPLY {WEB}?fieldManager=a"), &web("").replace("a: b", "proxied: b"), 201).await;
    admin.until_shown(&format!("{CORE}/pods?labelSelector=proxied%3Db"), "HTTPS_PROXY").await;

    admin.expect(&format!("DELETE {CORE}/configmaps/proxy"), "{}", 200).await;
    admin.until_shown(&format!("{CORE}/configmaps?resourceVersion=0&fieldSelector=metadata.name%3Dproxy"), "[]").await;
    let refusal = admin.expect(&format!("POST {CORE}/pods"), &body, 403).await;
    let want = "policy 'proxy' with binding 'proxy' denied request: failed to configure binding: no params found";
    assert!(refusal["message"].to_string().contains(want), "{refusal}");
}

#[tokio::test]
async fn a_mutation_changes_the_object_or_fails_as_a_whole() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let create = format!("APPLY {WEB}?fieldManager=a&dryRun=All");
    let seven = "JSONPatch{op: 'replace', path: '/spec/replicas', value: 7}";
    let double = "Object{spec: Object.spec{replicas: variables.count * 2}}";
    let variables = "variables: [{name: count, expression: object.spec.replicas}]";
    for (first, want) in [
        (format!("[{seven}]"), Ok(14)),
        (double.to_owned(), Ok(12)),
        // The second mutation sees the default.
        ("[JSONPatch{op: 'remove', path: '/spec/replicas'}]".to_owned(), Ok(2)),
        (format!("[{seven}, JSONPatch{{op: 'test', path: '/spec/paused', value: true}}]"), Ok(6)),
        (format!("[{seven}, JSONPatch{{op: 'remove', path: '/spec/none'}}]"), Err("JSON Patch: operation 2")),
        ("[JSONPatch{op: 'add', path: '/spec/none', value: 1}]".to_owned(), Err("spec.none: unknown field")),
        ("Object{spec: Object.spec{replica: 1}}".to_owned(), Err("did you mean replicas?")),
        ("Object{spec: Object.spec{replicas: 'a'}}".to_owned(), Err("error applying patch: spec.replicas")),
        ("Object{spec: Object.spec{selector: {}}}".to_owned(), Err("atomic arrays, maps or structs: .spec.selector")),
        ("Object{metadata: Object.metadata{namespace: 'b'}}".to_owned(), Err("it makes another object")),
        ("Object{spec: Object.spec{replicas: object.none}}".to_owned(), Err("no such key: none")),
    ] {
        set(&admin, "a", &policy("deployments", &[&first, double], variables), "").await;
        let mut response = admin.expect(&create, &web("replicas: 3,"), if want.is_ok() { 201 } else { 403 }).await;
        if let Err(why) = want {
            assert!(response["message"].to_string().contains(why), "{first}: {response}");
            let ignoring = policy("deployments", &[&first, double], &format!("{variables}, failurePolicy: Ignore"));
            set(&admin, "a", &ignoring, "").await;
            response = admin.expect(&create, &web("replicas: 3,"), 201).await;
        }
        assert_eq!(response["spec"]["replicas"], want.unwrap_or(6), "{first}");
    }
    for (condition, code, replicas) in
        [("false", 201, json!(3)), ("true", 201, json!(6)), ("object.a", 403, Json::Null)]
    {
        let more = format!("{variables}, matchConditions: [{{name: a, expression: '{condition}'}}]");
        set(&admin, "a", &policy("deployments", &[double], &more), "").await;
        assert_eq!(admin.expect(&create, &web("replicas: 3,"), code).await["spec"]["replicas"], replicas);
    }

    // Only a rule for the `scale` subresource matches a scale update.
    admin.expect(&format!("DELETE {POLICIES}/a"), "{}", 200).await;
    admin.expect(&format!("APPLY {WEB}?fieldManager=a"), &web("replicas: 0,"), 201).await;
    for (resource, want) in [("deployments", 1), ("deployments/scale", 2)] {
        set(&admin, "a", &policy(resource, &[double], variables), "").await;
        let scale = admin.expect(&format!("PATCH {WEB}/scale?dryRun=All"), "{spec: {replicas: 1}}", 200).await;
        assert_eq!(scale["spec"]["replicas"], want, "{resource}");
    }

    let example = manifest::parse_all(include_str!("../../../deploy/extensions/backups.yaml"), |_| Vec::new());
    secure.add(example.expect("the example").remove(0)).await;
    let more_copies = "Object{spec: Object.spec{copies: object.spec.copies + 1}}";
    set(&admin, "a", &policy("backups", &[more_copies, "[JSONPatch{op: 'add', path: '/a', value: 1}]"], ""), "").await;
    let backup = "{apiVersion: example.com/v1, kind: Backup, metadata: {name: a}, spec: {claim: a}}";
    let stored = admin.expect("POST /apis/example.com/v1/namespaces/default/backups", backup, 201).await;
    assert_eq!([&stored["spec"]["copies"], &stored["a"]], [&json!(4), &Json::Null]);

    // A policy that rejects all writes must not block deletions, or its own repair.
    set(&admin, "a", &policy("*", &["Object{a: object.none}"], ""), "").await;
    admin.expect(&format!("POST {CORE}/secrets"), "{metadata: {name: a}}", 403).await;
    admin.expect(&format!("DELETE {WEB}"), "{}", 200).await;
    set(&admin, "a", &policy("*", &["Object{}"], ""), "").await;
    admin.expect(&format!("POST {CORE}/secrets"), "{metadata: {name: a}}", 201).await;
}

#[tokio::test]
async fn policies_run_by_name_before_the_webhooks_and_again_if_needed() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let append = |text: &str| {
        let so_far = "object.metadata.?labels.runs.orValue('')";
        format!("Object{{metadata: Object.metadata{{labels: {{'runs': {so_far} + {text}}}}}}}")
    };
    let runs = async || {
        let stored = admin.expect(&format!("POST {CORE}/secrets?dryRun=All"), "{metadata: {name: a}}", 201).await;
        stored["metadata"]["labels"]["runs"].clone()
    };
    set(&admin, "b", &policy("secrets", &[&append("'b'")], "reinvocationPolicy: IfNeeded"), "").await;
    assert_eq!(runs().await, "b");
    for name in ["y", "x"] {
        secure.add(object("ConfigMap", &format!("name: '{name}', labels: {{a: b}}"), "")).await;
    }
    let with_params =
        policy("secrets", &[&append("params.metadata.name")], "paramKind: {apiVersion: v1, kind: ConfigMap}");
    let reference = "paramRef: {selector: {matchLabels: {a: b}}, parameterNotFoundAction: Allow}";
    set(&admin, "a", &with_params, reference).await;
    assert_eq!(runs().await, "xyb");
    let reviews = Reviews::default();
    let patch = "[{op: add, path: /metadata/labels/by, value: hook}]";
    reviews.add_webhook(&secure, "a", ["CREATE", "", "secrets"], Some(patch)).await;
    assert_eq!(runs().await, "xybb");
    let seen: Json =
        reviews.take().iter().map(|review| review["object"]["metadata"]["labels"]["runs"].clone()).collect();
    assert_eq!(seen, json!(["xyb", "xybb"]));

    // A mutation can copy its parameter, so its author must be able to read it.
    let rules = "rules: [{verbs: ['*'], apiGroups: [admissionregistration.k8s.io], resources: ['*']}, \
        {verbs: [get], apiGroups: [''], resources: [configmaps]}]";
    secure.add(object("ClusterRole", "name: author", rules)).await;
    let author = User::with_role(&secure, "author", "").await;
    let named = "paramRef: {name: x, parameterNotFoundAction: Allow}";
    for (collection, name, body, want) in [
        (POLICIES, "c", with_params.replace("ConfigMap", "Secret"), 403),
        (POLICIES, "c", with_params.clone(), 201),
        (BINDINGS, "c", binding("c", reference), 403),
        (BINDINGS, "c", binding("missing", named), 403),
        (BINDINGS, "c", binding("c", named), 201),
        (BINDINGS, "a", binding("a", &format!("{reference}, matchResources: {{}}")), 200),
    ] {
        let (code, response) = apply(&author, collection, name, &body).await;
        assert_eq!(code, want, "{body}: {response}");
    }
}

#[tokio::test]
async fn the_runs_for_all_parameters_have_one_limit() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for number in 0..26 {
        secure.add(object("ConfigMap", &format!("name: p{number}, labels: {{a: b}}"), "")).await;
    }

    let reference = "paramRef: {selector: {matchLabels: {a: b}}, parameterNotFoundAction: Allow}";
    for (mutations, on_failure, code) in [(2, "Fail", 201), (39, "Fail", 403), (39, "Ignore", 201)] {
        let more = format!("paramKind: {{apiVersion: v1, kind: ConfigMap}}, failurePolicy: {on_failure}");
        set(&admin, "a", &policy("secrets", &vec!["Object{}"; mutations], &more), reference).await;
        let response = admin.expect(&format!("POST {CORE}/secrets?dryRun=All"), "{metadata: {name: a}}", code).await;
        assert_eq!(response["message"].to_string().contains("of this write need more than"), code == 403, "{response}");
    }
}
