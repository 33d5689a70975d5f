//! Tests of ValidatingAdmissionPolicies in a running API server.

use minipod_proto::manifest;
use serde_json::{Value as Json, json};

use super::{kubernetes::User, object};
use crate::identity::SecureCluster;

const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn deployment(name: &str, label: &str, replicas: u32) -> Json {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "a", "image": "a"}]}});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    json!({"metadata": {"name": name, "labels": {label: "yes"}}, "spec": spec})
}

/// Sends a request, checks the status code, and returns the response's message.
pub(super) async fn expect(user: &User<'_>, request: String, body: Json, code: u16) -> String {
    let (found, response) = user.ask(&request, body).await;
    assert_eq!(found, code, "{request}: {response}");
    response["message"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn the_example_limits_replicas() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for object in manifest::parse(include_str!("../../../deploy/extensions/policy.yaml")).expect("the example") {
        let plural = object.kind_of().expect("a kind").plural();
        let path = if plural == "configmaps" { MAPS.to_owned() } else { format!("{ADMISSION}/{plural}") };
        expect(&admin, format!("POST {path}"), object.to_json(), 201).await;
    }
    assert_eq!(
        expect(&admin, format!("POST {DEPLOYMENTS}"), deployment("web", "limited", 6), 422).await,
        "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'replica-limit' with binding 'replica-limit' \
         denied request: want at most 5 replicas"
    );
    expect(&admin, format!("POST {DEPLOYMENTS}"), deployment("free", "other", 6), 201).await;
    expect(&admin, format!("POST {DEPLOYMENTS}?dryRun=All"), deployment("web", "limited", 5), 201).await;
    let label = json!({"metadata": {"labels": {"limited": "yes"}}});
    expect(&admin, format!("PATCH {DEPLOYMENTS}/free"), label.clone(), 422).await;

    let warn = json!({"spec": {"validationActions": ["Warn"]}});
    expect(&admin, format!("PATCH {ADMISSION}/validatingadmissionpolicybindings/replica-limit"), warn, 200).await;
    let response = admin.send(&format!("PATCH {DEPLOYMENTS}/free"), "application/json", label.to_string()).await;
    assert_eq!(response.status(), 200);
    assert!(format!("{:?}", response.headers().get("warning")).contains("want at most 5 replicas"), "{response:?}");
}

#[tokio::test]
async fn a_policy_guards_scales_and_deletions_but_not_itself() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    expect(&admin, format!("POST {DEPLOYMENTS}"), deployment("web", "other", 0), 201).await;
    let policy = |expression: &str| {
        let rule = |operation: &str, resource: &str| json!({"operations": [operation], "apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource]});
        let rules = json!({"resourceRules": [rule("DELETE", "*"), rule("UPDATE", "deployments/scale")]});
        json!({"metadata": {"name": "a"}, "spec": {"matchConstraints": rules, "validations": [{"expression": expression}]}})
    };
    let policies = format!("{ADMISSION}/validatingadmissionpolicies");
    assert!(expect(&admin, format!("POST {policies}"), policy("1 +"), 422).await.contains("compilation failed"));
    let expression = "object != null && object.kind == 'Scale' && object.spec.replicas < 2 \
        && authorizer.requestResource.check('update').allowed()";
    expect(&admin, format!("POST {policies}"), policy(expression), 201).await;
    let binding = json!({"metadata": {"name": "a"}, "spec": {"policyName": "a", "validationActions": ["Deny"]}});
    expect(&admin, format!("POST {ADMISSION}/validatingadmissionpolicybindings"), binding, 201).await;

    expect(&admin, format!("PATCH {DEPLOYMENTS}/web/scale"), json!({"spec": {"replicas": 2}}), 422).await;
    expect(&admin, format!("PATCH {DEPLOYMENTS}/web/scale"), json!({"spec": {"replicas": 1}}), 200).await;
    expect(&admin, format!("DELETE {DEPLOYMENTS}/web"), json!({}), 422).await;
    expect(&admin, format!("DELETE {policies}/a"), json!({}), 200).await;
    expect(&admin, format!("DELETE {DEPLOYMENTS}/web"), json!({}), 200).await;
}

#[tokio::test]
async fn the_status_of_a_policy_names_its_type_mistakes() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let example = manifest::parse_all(include_str!("../../../deploy/extensions/backups.yaml"), |_| Vec::new());
    secure.add(example.expect("the example").remove(0)).await;
    for (group, resource, expression, want) in [
        ("apps", "deployments", "object.spec.replicas > 1 && object.metadata.namespace != ''", ""),
        ("apps", "deployments", "object.spec.replicas > '1'", "'_>_' applied to '(int, string)'"),
        ("*", "deployments", "object.spec.replicas > '1'", ""),
        ("example.com", "backups", "object.spec.claim in object.metadata.labels", ""),
        ("example.com", "backups", "object.spec.tries < 10", "undefined field 'tries'"),
    ] {
        let rule = json!({"operations": ["*"], "apiGroups": [group], "apiVersions": ["v1"], "resources": [resource]});
        let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
        let policy = json!({"metadata": {"generateName": "a"}, "spec": spec});
        let (_, stored) = admin.ask(&format!("POST {ADMISSION}/validatingadmissionpolicies"), policy).await;
        assert!(stored["status"]["typeChecking"].is_object(), "{stored}");
        let warning = stored["status"]["typeChecking"]["expressionWarnings"][0]["warning"].as_str().unwrap_or_default();
        assert!(warning.contains(want) && warning.is_empty() == want.is_empty(), "{expression}: {warning}");
    }
}

/// The spec of a policy that allows each new Secret, and has parameters of this kind.
fn spec_with_params(kind: &str) -> Json {
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["secrets"]});
    json!({
        "paramKind": {"apiVersion": "v1", "kind": kind},
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "true"}],
    })
}

fn binding_with_params(name: &str, policy: &str, mut reference: Json) -> Json {
    reference["parameterNotFoundAction"] = "Allow".into();
    let spec = json!({"policyName": policy, "validationActions": ["Deny"], "paramRef": reference});
    json!({"metadata": {"name": name}, "spec": spec})
}

#[tokio::test]
async fn the_author_of_a_validating_policy_must_be_able_to_read_new_parameters() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let rules = "rules: [{verbs: ['*'], apiGroups: [admissionregistration.k8s.io], resources: ['*']}, \
        {verbs: [get], apiGroups: [''], resources: [configmaps]}]";
    secure.add(object("ClusterRole", "name: author", rules)).await;

    let author = User::with_role(&secure, "author", "").await;
    let policies = format!("{ADMISSION}/validatingadmissionpolicies");
    let bindings = format!("{ADMISSION}/validatingadmissionpolicybindings");
    for (name, kind, code) in [("maps", "ConfigMap", 201), ("secrets", "Secret", 403)] {
        let policy = json!({"metadata": {"name": name}, "spec": spec_with_params(kind)});
        let binding = binding_with_params(name, name, json!({"name": "a"}));
        for (collection, body) in [(&policies, policy), (&bindings, binding)] {
            expect(&author, format!("POST {collection}"), body.clone(), code).await;
            if code == 403 {
                expect(&admin, format!("POST {collection}"), body, 201).await;
            }
            let label = json!({"metadata": {"labels": {"a": "b"}}});
            expect(&author, format!("PATCH {collection}/{name}"), label, 200).await;
        }
    }

    expect(&author, format!("PATCH {bindings}/maps"), json!({"spec": {"policyName": "secrets"}}), 403).await;
}

#[tokio::test]
async fn the_validating_policies_of_a_write_have_one_limit() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    for number in 0..40 {
        secure.add(object("ConfigMap", &format!("name: p{number}, labels: {{a: b}}"), "")).await;
    }

    let policies = format!("{ADMISSION}/validatingadmissionpolicies");
    let bindings = format!("{ADMISSION}/validatingadmissionpolicybindings");
    let policy = json!({"metadata": {"name": "a"}, "spec": spec_with_params("ConfigMap")});
    expect(&admin, format!("POST {policies}"), policy, 201).await;

    // The first 25 bindings use up the 1,000 runs.
    for number in 0..26 {
        let reference = json!({"selector": {"matchLabels": {"a": "b"}}});
        let binding = binding_with_params(&format!("b{number:02}"), "a", reference);
        expect(&admin, format!("POST {bindings}"), binding, 201).await;
    }

    for (on_failure, action, code) in [("Fail", "Deny", 422), ("Fail", "Warn", 201), ("Ignore", "Deny", 201)] {
        expect(&admin, format!("PATCH {policies}/a"), json!({"spec": {"failurePolicy": on_failure}}), 200).await;
        expect(&admin, format!("PATCH {bindings}/b25"), json!({"spec": {"validationActions": [action]}}), 200).await;
        let create = "POST /api/v1/namespaces/default/secrets?dryRun=All".to_owned();
        let message = expect(&admin, create, json!({"metadata": {"name": "a"}}), code).await;
        assert_eq!(message.contains("validating policies of this write need more than"), code == 422, "{message}");
    }
}
