//! Tests of tokens whose ServiceAccount, pod, Secret or node is deleted while a finalizer keeps the object.

use minipod_client::DeleteOptions;
use minipod_proto::{Kind, v1::CreateTokenRequest};
use serde_json::json;

use super::{kubernetes::User, object, refused, reviews};
use crate::{
    identity::SecureCluster,
    support::{self, eventually},
};

const KEPT: &str = "name: kept, finalizers: [example.com/keep]";

/// A request for a token of the account `robot` that is bound to the object `kept`.
fn bound_to(kind: Kind) -> CreateTokenRequest {
    let request = CreateTokenRequest { namespace: "default".into(), name: "robot".into(), ..Default::default() };
    match kind {
        Kind::ServiceAccount => CreateTokenRequest { name: "kept".into(), ..request },
        _ => CreateTokenRequest { bound_kind: kind.name().into(), bound_name: "kept".into(), ..request },
    }
}

async fn until_ended(secure: &SecureCluster, token: &str, kind: Kind) {
    let client = secure.bearer(token);
    eventually("the token ends", || async { client.who_am_i().await.err().ok_or_else(|| format!("{kind}: valid")) })
        .await;
    refused(client.who_am_i().await, &format!("its {kind} kept was deleted"));
    refused(secure.admin().create_token(&bound_to(kind)).await, "was deleted, and gets no new tokens");
}

#[tokio::test]
async fn a_finalizer_keeps_no_token_valid() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    let service = reviews::delegator(&secure).await;
    secure.account("robot").await;
    for (kind, fields) in [
        (Kind::ServiceAccount, ""),
        (Kind::Secret, ""),
        (Kind::Node, ""),
        (Kind::Pod, "spec: {containers: [{name: c, image: i}]}"),
    ] {
        secure.add(object(kind.name(), KEPT, fields)).await;
        let token = admin.create_token(&bound_to(kind)).await.expect("a token").token;
        secure.bearer(&token).who_am_i().await.expect("a login");
        let namespace = if kind.namespaced() { "default" } else { "" };
        admin.delete_object(kind, namespace, "kept", &DeleteOptions::default()).await.expect("marked");
        until_ended(&secure, &token, kind).await;
        let (_, status) = reviews::post(&secure, &service, reviews::TOKEN, json!({"token": token})).await;
        assert_eq!(status["authenticated"], false, "{kind}");
        admin.get_object(kind, namespace, "kept").await.expect("the finalizer keeps the object");
    }
}

#[tokio::test]
async fn a_pod_keeps_its_token_for_its_grace_period() {
    let secure = SecureCluster::start().await;
    let admin = secure.admin();
    secure.account("robot").await;
    support::register(&secure.cluster.server, support::node("n", "1", "1Gi", "9")).await;
    secure.add(object("Pod", KEPT, "spec: {nodeName: n, containers: [{name: c, image: i}]}")).await;

    let delete = async |seconds| {
        let options = DeleteOptions { grace_seconds: Some(seconds), ..DeleteOptions::default() };
        admin.delete_object(Kind::Pod, "default", "kept", &options).await.expect("marked");
    };
    delete(3_600).await;

    // Once the cache has this later write, it has the deletion timestamp too.
    secure.bearer(&secure.account("later").await).who_am_i().await.expect("a login");
    let token = admin.create_token(&bound_to(Kind::Pod)).await.expect("a token for a pod that stops").token;
    secure.bearer(&token).who_am_i().await.expect("the pod has time to stop");
    delete(1).await;
    until_ended(&secure, &token, Kind::Pod).await;
}

#[tokio::test]
async fn the_deletion_of_a_binding_with_a_finalizer_warns() {
    let secure = SecureCluster::start().await;
    let user = User::with_role(&secure, "cluster-admin", "").await;
    secure
        .add(object(
            "RoleBinding",
            KEPT,
            "roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}",
        ))
        .await;

    let request = "DELETE /apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings/kept";
    let response = user.send(request, "application/json", String::new()).await;
    let warning = response.headers()["warning"].to_str().expect("text");
    assert!(warning.contains("default/kept grants its permissions until its finalizers are removed"), "{warning}");
}
