//! Tests of `minictl silence` against a fake API server.

use minipod_client::fake::Fake;
use minipod_proto::v1::{Namespace, OwnerReference, Problem, ProblemList, ProblemSubject, Time};
use minipod_proto::{Kind, Resource};
use serde_json::{Value as Json, json};

use crate::support::*;

/// Sets the server's clock to some hours after 2027-01-15T08:00:00Z.
fn set_clock(fake: &Fake, hours: i64) {
    let now = Some(Time::from_unix(1_800_000_000 + hours * 3_600, 0));
    fake.put_problems(ProblemList { now, ..ProblemList::default() });
}

async fn silence(fake: &Fake, words: &str) -> CommandOutput {
    minictl(fake, &["silence"].into_iter().chain(words.split(' ')).collect::<Vec<_>>()).await
}

#[tokio::test]
async fn silences_are_added_listed_and_removed_by_the_clock_of_the_server() {
    let fake = fake().await;
    let mut system = Namespace::default();
    system.meta_mut().name = "kube-system".into();
    fake.put(system);
    fake.put(pod("web"));
    set_clock(&fake, 0);

    let added = silence(&fake, "add pod/web --for 2h --comment disk").await;
    assert_eq!(ok(&added), "pod/web silenced: all problems, until 2027-01-15T10:00:00Z\n");
    ok(&silence(&fake, "add pod web --kind PodNotReady").await);
    ok(&silence(&fake, "add --cluster --until 2027-01-16T00:00:00Z").await);

    set_clock(&fake, 3);
    let listed: Json = serde_json::from_str(ok(&silence(&fake, "list -o json").await)).expect("JSON");
    let items = listed["items"].as_array().expect("items");
    let brief = items.iter().map(|item| json!([item["scope"], item["kind"], item["state"], item["comment"]]));
    let wanted = json!([
        ["Cluster", "all", "Active", null],
        ["Object", "PodNotReady", "Active", null],
        ["Object", "all", "Expired", "disk"],
    ]);
    assert_eq!(Json::from_iter(brief), wanted);

    ok(&silence(&fake, "remove pod/web").await);
    let stored = fake.stored(Kind::Pod, "default/web").expect("the pod");
    assert_eq!(json!(stored.meta().annotations), json!({"silence.minipod.dev/PodNotReady": "{}"}));
    assert!(silence(&fake, "remove pod/web").await.stderr.contains("one of: PodNotReady"));

    ok(&silence(&fake, "add --cluster --kind NodeLost").await);
    ok(&silence(&fake, "add namespace/kube-system --kind JobFailed").await);
    assert!(silence(&fake, "add namespace/kube-system --kind NodeLost").await.stderr.contains("cannot have"));
}

#[tokio::test]
async fn a_silence_that_would_have_no_effect_or_no_end_is_refused() {
    let fake = fake().await;
    let mut owned = pod("web-1");
    let owner = OwnerReference { kind: "ReplicaSet".into(), controller: Some(true), ..OwnerReference::default() };
    owned.meta_mut().owner_references.push(owner);
    fake.put(owned);
    fake.put(pod("solo"));

    set_clock(&fake, 0);
    for (words, wanted) in [
        ("add node/node-a", "needs an end time"),
        ("add node/node-a --until 2020-01-01T00:00:00Z", "after the start"),
        ("add node/node-a --for 2", "with a unit"),
        ("add nodes --for 1h", "exactly one object"),
        ("add --cluster -n shop --for 1h", "namespace/NAME"),
        ("add pod/web-1 --for 1h", "no problems of its own"),
        ("add pod/solo --kind NodeLost", "add node/NAME --kind NodeLost"),
        ("add pod/solo --kind StoreDown", "add --cluster --kind StoreDown"),
        ("add pod/solo --kind JobFailed", "pod/solo cannot have JobFailed"),
    ] {
        let refused = silence(&fake, words).await;
        assert!(refused.code != Some(0) && refused.stderr.contains(wanted), "{words}: {}", refused.stderr);
    }
    assert_eq!(fake.calls("patch"), 0);
}

#[tokio::test]
async fn a_silence_on_an_object_that_is_only_affected_names_the_right_one() {
    let fake = fake().await;
    fake.put(pod("web"));
    let problem = Problem {
        kind: "RouteFailing".into(),
        object_kind: "Ingress".into(),
        namespace: "default".into(),
        name: "shop".into(),
        related: vec![ProblemSubject { kind: "Pod".into(), namespace: "default".into(), name: "web".into() }],
        ..Problem::default()
    };
    fake.put_problems(ProblemList { problems: vec![problem], ..ProblemList::default() });

    let refused = silence(&fake, "add pod/web --kind RouteFailing").await;
    assert!(refused.stderr.contains("a problem of ingress/shop, not of pod/web"), "{}", refused.stderr);
    assert_eq!(fake.calls("patch"), 0);
    ok(&silence(&fake, "add pod/web --for 1h").await);
}
