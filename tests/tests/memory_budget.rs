//! Fills API servers that have 256 MiB in ten ways, and restarts them.

use minipod_client::Query;
use minipod_proto::Kind;
use minipod_tests::overload::LimitedServer;
use minipod_tests::overload::fills::{DEFINITIONS, FULL, Fill, MAPS, large_definition, map, noise, status};
use minipod_tests::rest::JSON;
use minipod_tests::wait;
use serde_json::json;

/// `expected` are all statuses that must occur. Only "too many requests" may come besides.
async fn survives(fill: Fill, expected: &[u16]) -> LimitedServer {
    let mut server = LimitedServer::start(256).await;
    let statuses = fill.run(&server).await;
    server.assert_alive(&format!("after {statuses:?}"));
    println!("{statuses:?}, at most {} MiB", server.peak_mib());
    assert!(expected.iter().all(|status| statuses.contains_key(status)), "{statuses:?}");
    assert!(statuses.keys().all(|status| expected.contains(status) || *status == 429), "{statuses:?}");

    server.restart().await;
    assert_eq!(status(&server.client(), "GET", MAPS, JSON, "").await, 200);
    server.assert_alive("after its restart");
    println!("after the restart at most {} MiB", server.peak_mib());
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_is_compacted_early() {
    survives(Fill::History, &[200]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_objects_are_refused_until_others_are_deleted() {
    let server = survives(Fill::LargeObjects, &[201, FULL]).await;
    let client = server.client();
    let large = map("another", &noise(900_000));

    let (code, refusal) = client.send("POST", MAPS, JSON, large.clone()).await.expect("a response");
    let refusal = String::from_utf8_lossy(&refusal);
    assert!(code == FULL && refusal.contains("of 42Mi") && refusal.contains("more memory"), "{code} {refusal}");

    assert_eq!(status(&client, "DELETE", MAPS, JSON, "").await, 200);
    assert_eq!(status(&client, "POST", MAPS, JSON, &large).await, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn small_objects_are_refused() {
    survives(Fill::SmallObjects, &[201, FULL]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_refused() {
    let mut server = survives(Fill::Secrets, &[201, FULL]).await;

    let client = server.target().client().expect("a client");
    let listed = client.list_objects(Kind::Secret, &Query::namespace("default")).await;
    server.assert_alive("after a list in pages");
    assert!(listed.expect("the Secrets").items.len() > 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn all_can_be_deleted_after_the_memory_was_halved() {
    let mut server = LimitedServer::start(256).await;
    let held = r#"{"metadata": {"name": "held", "finalizers": ["example.com/hold"]}}"#;
    assert_eq!(status(&server.client(), "POST", MAPS, JSON, held).await, 201);
    Fill::LargeObjects.run(&server).await;
    server.restart_with(128).await;

    let client = server.client();
    let path = format!("{MAPS}/held");
    let patch = async |patch| status(&client, "PATCH", &path, "application/merge-patch+json", patch).await;
    assert_eq!(patch(r#"{"metadata": {"labels": {"a": "b"}}}"#).await, 200);
    assert_eq!(status(&client, "DELETE", &path, JSON, "").await, 200);
    assert_eq!(patch(r#"{"metadata": {"finalizers": null}}"#).await, 200);
    assert_eq!(status(&client, "DELETE", MAPS, JSON, "").await, 200);
    server.assert_alive("after the deletions");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_gets_no_more_pods_than_the_memory_holds() {
    let mut server = LimitedServer::start(256).await;
    let variables = Vec::from_iter((0..200).map(|number| json!({"name": format!("V{number}"), "value": "v"})));
    let spec = json!({"containers": [{"name": "app", "image": "app", "env": variables}]});
    let template = json!({"metadata": {"labels": {"app": "many"}}, "spec": spec});
    let spec = json!({"replicas": 50_000, "selector": {"matchLabels": {"app": "many"}}, "template": template});
    let deployment = json!({"metadata": {"name": "many"}, "spec": spec}).to_string();
    let path = "/apis/apps/v1/namespaces/default/deployments";
    assert_eq!(status(&server.client(), "POST", path, JSON, &deployment).await, 201);

    for when in ["with many pods", "after its restart"] {
        let client = server.client();
        wait::until("a refusal", || {
            server.assert_alive(when);
            async {
                let (_, shown) = client.send("GET", path, JSON, String::new()).await?;
                String::from_utf8_lossy(&shown).contains("no room for more").then_some(()).ok_or("none".to_owned())
            }
        })
        .await;
        server.restart().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_stop_growing_but_can_still_shrink() {
    let server = survives(Fill::GrowingObjects, &[200, FULL]).await;
    assert_eq!(status(&server.client(), "PUT", &format!("{MAPS}/m0"), JSON, &map("m0", "small")).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_are_refused_and_their_documents_are_served() {
    survives(Fill::Schemas, &[200, 201, FULL]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_with_too_many_values_is_refused() {
    let server = survives(Fill::ManyValues, &[200, 201, 413]).await;

    let patch = format!(r#"{{"spec":{{"ports":[{}{{}}]}}}}"#, "{},".repeat(400_000));
    let client = server.target().client().expect("a client");
    let refusal = client.patch_object(Kind::Service, "default", "kubernetes", &patch).await.expect_err("refused");
    assert!(refusal.to_string().contains("values, want at most"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_wait_for_their_turn() {
    survives(Fill::ConcurrentBodies, &[201]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_watches_stall_no_other_user() {
    survives(Fill::StalledWatches, &[200]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_are_limited() {
    survives(Fill::UnreadResponses, &[200, 201]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_document_is_sent_again_only_after_its_kinds_have_changed() {
    let server = LimitedServer::start(256).await;
    let client = server.client();
    let tag_of = async |path: &str| {
        let response = client.open("GET", path, JSON, String::new()).await.expect("a response");
        response.headers()["etag"].to_str().expect("text").to_owned()
    };
    let again = async |path: &str, tag: &str| {
        status(&client.clone().with_header("if-none-match", tag), "GET", path, JSON, "").await
    };

    let all = "/openapi/v2";
    let apps = "/openapi/v3/apis/apps/v1";
    let all_tag = tag_of(all).await;
    let apps_tag = tag_of(apps).await;
    assert_eq!(again(all, &all_tag).await, 304);

    assert_eq!(status(&client, "POST", DEFINITIONS, JSON, &large_definition(1)).await, 201);
    wait::until("a new document", || async { (again(all, &all_tag).await == 200).then_some(()).ok_or("unchanged") })
        .await;
    assert_eq!(again(apps, &apps_tag).await, 304);

    let (_, document) = client.send("GET", all, JSON, String::new()).await.expect("a document");
    let document: serde_json::Value = serde_json::from_slice(&document).expect("JSON");
    for name in ["example.fill.v1.Kind1", "io.k8s.api.core.v1.Pod"] {
        assert!(document["definitions"][name]["x-kubernetes-group-version-kind"].is_array(), "{name}");
    }
}
