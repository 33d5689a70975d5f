//! Tests of `minictl upgrade notes` against a fake API server. Like 0.1.0, that server does not report its version.

use minipod_client::fake::Fake;
use minipod_proto::Kind;
use minipod_proto::v1::Document;
use serde_json::{Value as Json, json};
use tonic::Code;

use crate::support::*;

async fn notes(fake: &Fake, words: &str) -> CommandOutput {
    minictl(fake, &Vec::from_iter(["upgrade", "notes"].into_iter().chain(words.split_whitespace()))).await
}

fn put(fake: &Fake, kind: Kind, annotations: &Json) {
    let metadata = json!({"name": "web", "namespace": "shop", "annotations": annotations});
    let value = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata});
    fake.put(Document::of(&value).expect("a document"));
}

#[tokio::test]
async fn only_the_notes_that_concern_the_cluster_are_printed() {
    let fake = fake().await;
    put(&fake, Kind::Ingress, &json!({}));

    let ran = notes(&fake, "").await;
    let text = ok(&ran);
    assert!(text.starts_with("Before the upgrade:\n"), "{text}");
    assert!(text.contains("Concerns: ingress shop/web\n") && text.contains("$ minictl gateway check\n"), "{text}");
    assert!(text.contains("minictl secrets rotate-key") && !text.contains("CronJob"), "{text}");
    assert!(text.ends_with("docs/reference/behaviour-changes.md.\n"), "{text}");

    let ran = notes(&fake, "--from 0.1.2").await;
    assert!(ok(&ran).contains("Upgrade minictl") && !ran.stdout.contains("ingress shop/web"), "{}", ran.stdout);
    assert!(ok(&notes(&fake, "--from 0.1.3").await).contains("For other changes since 0.1.3,"));
    assert_eq!(ok(&notes(&fake, "--from 0.2.0").await), "No upgrade note concerns this cluster.\n");

    let ran = notes(&fake, "--from latest").await;
    assert!(ran.code == Some(2) && ran.stderr.contains("such as 0.2.0"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_feature_in_use_prevents_the_downgrade_until_it_is_removed() {
    let fake = fake().await;
    let downgrade = "--downgrade 0.1.2+20261230101010.05f262c";
    put(&fake, Kind::Service, &json!({"minipod.dev/publish-at": "127.0.0.1"}));

    let ran = notes(&fake, downgrade).await;
    assert_eq!(ran.code, Some(3), "{}", ran.stderr);
    assert!(ran.stdout.contains("on every node\n    Concerns: service shop/web\n"), "{}", ran.stdout);

    let ran = notes(&fake, &format!("{downgrade} -o json")).await;
    let report: Json = serde_json::from_str(&ran.stdout).expect("JSON");
    assert_eq!(ran.code, Some(3));
    assert_eq!(report["prevented"], true);
    assert_eq!(report["items"][0]["objects"], json!(["service shop/web"]));
    ok(&notes(&fake, "--downgrade 0.1.3").await);

    put(&fake, Kind::Service, &json!({}));
    assert!(ok(&notes(&fake, downgrade).await).ends_with("No feature in use prevents a downgrade to 0.1.2.\n"));

    let ran = notes(&fake, "--downgrade 0.1.1").await;
    assert!(ran.code == Some(3) && ran.stdout.contains("are not supported"), "{}", ran.stdout);
}

#[tokio::test]
async fn an_unknown_kind_has_no_objects_but_a_denied_one_may_have_some() {
    let fake = fake().await;
    fake.fail_next(&[Code::InvalidArgument]);
    ok(&notes(&fake, "--downgrade 0.1.2").await);

    fake.allow_only("default");
    let ran = notes(&fake, "--downgrade 0.1.2").await;
    assert_eq!(ran.code, Some(1), "{}", ran.stdout);
    assert!(ran.stdout.contains("Concerns: unknown") && ran.stderr.contains("cannot tell"), "{}", ran.stderr);

    assert!(ok(&notes(&fake, "").await).contains("CronJob"));
}
