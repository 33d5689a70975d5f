//! Tests of custom kinds that need more than one definition or object.

use super::{kubernetes::User, object};
use crate::identity::SecureCluster;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn versions(color: &str) -> String {
    format!(
        "versions: [{{name: v1, served: true, storage: true, selectableFields: [{{jsonPath: .color}}], \
         schema: {{openAPIV3Schema: {{type: object, properties: {{color: {color}}}}}}}}}]"
    )
}

async fn define(admin: &User<'_>, plural: &str, more: &str) {
    let spec = format!("group: example.com, scope: Cluster, names: {{plural: {plural}, kind: Ball}}, {more}");
    let definition = format!("{{metadata: {{name: {plural}.example.com}}, spec: {{{spec}}}}}");
    admin.expect(&format!("POST {DEFINITIONS}"), &definition, 201).await;
}

#[tokio::test]
async fn a_definition_waits_for_a_kind_that_another_one_has() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    define(&admin, "balls", &versions("{type: string}")).await;
    define(&admin, "spheres", &versions("{type: string, readOnly: true}")).await;
    admin.expect("GET /apis/example.com/v1/spheres", "{}", 404).await;
    admin.expect(&format!("DELETE {DEFINITIONS}/balls.example.com"), "{}", 200).await;
    admin.until_shown("/apis/example.com/v1/spheres", "BallList").await;

    let own = "{status: {conditions: [{message: own}]}}";
    let written = admin.expect(&format!("PATCH {DEFINITIONS}/spheres.example.com/status"), own, 200).await;
    assert_eq!(written["status"]["conditions"][0]["message"], "own");
}

/// The kind has one version, so its webhook is never called. A new default makes the client's objects differ from the
/// stored ones.
#[tokio::test]
async fn a_field_selector_sees_the_objects_as_the_client_gets_them() {
    const BALLS: &str = "/apis/example.com/v1/balls";
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let webhook = "{conversionReviewVersions: [v1], clientConfig: {service: {namespace: default, name: none}}}";
    let conversion = format!("conversion: {{strategy: Webhook, webhook: {webhook}}}");
    define(&admin, "balls", &format!("{}, {conversion}", versions("{type: string}"))).await;
    admin.expect(&format!("POST {BALLS}"), "{metadata: {name: a}}", 201).await;
    admin.expect(&format!("POST {BALLS}"), "{metadata: {name: b}, color: blue}", 201).await;
    let patch = format!("{{spec: {{{}}}}}", versions("{type: string, default: red}"));
    admin.expect(&format!("PATCH {DEFINITIONS}/balls.example.com"), &patch, 200).await;

    let red = format!("GET {BALLS}?fieldSelector=color%3Dred");
    let list = admin.expect(&red, "{}", 200).await;
    assert!(list["items"][0]["metadata"]["name"] == "a" && list["items"][1].is_null(), "{list}");
    admin.expect(&format!("PATCH {BALLS}/a"), "{color: green}", 200).await;
    admin.expect(&format!("PATCH {BALLS}/b"), "{color: green}", 200).await;
    let since = list["metadata"]["resourceVersion"].as_str().expect("a version");
    let last = admin.expect(&format!("{red}&watch=1&timeoutSeconds=1&resourceVersion={since}"), "{}", 200).await;
    assert!(last["type"] == "DELETED" && last["object"]["color"] == "red", "{last}");
}

#[tokio::test]
async fn the_apply_of_a_status_owns_no_metadata() {
    const BALL: &str = "/apis/example.com/v1/balls/a";
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let versions = "versions: [{name: v1, served: true, storage: true, subresources: {status: {}}, \
                    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]";
    define(&admin, "balls", versions).await;

    let ball = |color: &str| {
        let metadata = format!("{{name: a, labels: {{color: {color}}}}}");
        format!("{{apiVersion: example.com/v1, kind: Ball, metadata: {metadata}, status: {{phase: Flying}}}}")
    };
    admin.expect(&format!("APPLY {BALL}?fieldManager=user"), &ball("red"), 201).await;

    let shown = admin.expect(&format!("APPLY {BALL}/status?fieldManager=operator"), &ball("blue"), 200).await;
    assert!(shown["metadata"]["labels"]["color"] == "red" && shown["status"]["phase"] == "Flying", "{shown}");
    admin.expect(&format!("APPLY {BALL}?fieldManager=user"), &ball("green"), 200).await;
}

#[tokio::test]
async fn a_list_of_one_name_shows_only_an_object_that_the_user_may_read_anyway() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    define(&admin, "balls", &versions("{type: string}")).await;
    for (role, rule, code) in [
        ("only-list", "verbs: [list], resourceNames: [a]", 403),
        ("with-get", "verbs: [get, list], resourceNames: [a]", 200),
        ("with-watch", "verbs: [list, watch], resourceNames: [a]", 200),
        ("without-list", "verbs: [get, watch], resourceNames: [a]", 403),
        ("other-name", "verbs: [get, list], resourceNames: [b]", 403),
        ("all-names", "verbs: [list]", 200),
    ] {
        let rules = format!("rules: [{{apiGroups: [example.com], resources: [balls], {rule}}}]");
        secure.add(object("ClusterRole", &format!("name: {role}"), &rules)).await;
        let user = User::with_role(&secure, role, "").await;
        user.expect("GET /apis/example.com/v1/balls?fieldSelector=metadata.name%3Da", "{}", code).await;
    }
}
