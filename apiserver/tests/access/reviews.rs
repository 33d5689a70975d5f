//! Tests of Kubernetes' review requests, sent as JSON over HTTPS. A TokenReview asks whose token this is. A
//! SubjectAccessReview asks whether a user may do something.

use http_body_util::BodyExt;
use minipod_identity::credentials::Credentials;
use serde_json::{Value as Json, json};
use tonic::{body::Body, codegen::http};
use tower::ServiceExt;

use super::binding;
use crate::identity::SecureCluster;

pub const TOKEN: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const ACCESS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
const OWN_ACCESS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

/// Posts a review. Returns the HTTP status code and the response's field `status`. If `token` is empty, the request is
/// anonymous.
pub async fn post(secure: &SecureCluster, token: &str, path: &str, spec: Json) -> (u16, Json) {
    let request = http::Request::post(path).header("content-type", "application/json");
    let request = if token.is_empty() { request } else { request.header("authorization", format!("Bearer {token}")) };
    let request = request.body(Body::new(json!({"spec": spec}).to_string())).expect("a request");
    let response = secure.channel(&Credentials::none(secure.trust())).oneshot(request).await.expect("an answer");
    let code = response.status().as_u16();
    let body = response.into_body().collect().await.expect("a body").to_bytes();
    (code, serde_json::from_slice::<Json>(&body).expect("JSON")["status"].take())
}

/// Creates a service account that may review the tokens and permissions of other users, and returns its token.
pub async fn delegator(secure: &SecureCluster) -> String {
    secure.add(binding("", "system:serviceaccount:default:service", "system:auth-delegator")).await;
    secure.account("service").await
}

#[tokio::test]
async fn services_can_request_token_and_access_reviews() {
    let secure = SecureCluster::start().await;
    let service = delegator(&secure).await;
    let eve = secure.account("eve").await;
    let name = "system:serviceaccount:default:eve";
    secure.add(binding("default", name, "view")).await;

    let pods = |verb| json!({"verb": verb, "resource": "pods", "namespace": "default"});
    let path =
        |path| json!({"groups": ["system:authenticated"], "nonResourceAttributes": {"verb": "get", "path": path}});
    for (token, at, spec, field, value) in [
        (&service, TOKEN, json!({"token": eve}), "/user/username", json!(name)),
        (&service, TOKEN, json!({"token": eve, "audiences": ["vault"]}), "/authenticated", json!(false)),
        (&service, TOKEN, json!({"token": "x"}), "/authenticated", json!(false)),
        (&service, ACCESS, json!({"user": name, "resourceAttributes": pods("get")}), "/allowed", json!(true)),
        (&service, ACCESS, json!({"user": name, "resourceAttributes": pods("delete")}), "/allowed", json!(false)),
        (&service, ACCESS, path("/version"), "/allowed", json!(true)),
        (&service, ACCESS, path("/metrics"), "/allowed", json!(false)),
        (&eve, OWN_ACCESS, json!({"resourceAttributes": pods("get")}), "/allowed", json!(true)),
        (&service, OWN_ACCESS, json!({"user": name, "resourceAttributes": pods("get")}), "/allowed", json!(false)),
    ] {
        let (code, status) = post(&secure, token, at, spec.clone()).await;
        assert_eq!((code, status.pointer(field)), (201, Some(&value)), "{spec}: {status}");
    }

    for (at, codes) in [(TOKEN, [401, 403, 400]), (ACCESS, [401, 403, 400]), (OWN_ACCESS, [401, 400, 400])] {
        for (token, code) in ["", &eve, &service].into_iter().zip(codes) {
            assert_eq!(post(&secure, token, at, json!({})).await.0, code, "{at}");
        }
    }

    let (_, status) = post(&secure, &service, TOKEN, json!({"token": eve})).await;
    let id = &status["user"]["extra"]["authentication.kubernetes.io/credential-id"][0];
    assert!(id.as_str().is_some_and(|id| id.starts_with("JTI=")), "{status}");

    for (token, code) in [("", 200), (&eve, 200), ("x", 401)] {
        assert_eq!(post(&secure, token, "/version", json!({})).await.0, code, "{token}");
    }
    for at in ["/healthz", "/metrics", "/openid/v1/jwks", "/minipod.v1.Identities/Join", "/minipod.v1.Relays/Relay"] {
        assert_eq!(post(&secure, "", at, json!({})).await.0, 401, "{at}");
    }
}
