//! The API server combines the create requests of many callers into one transaction. Each request must still succeed or
//! fail independently.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use minipod_proto::v1::{Namespace, Object, Pod, watch_event::Type};
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::support::*;

/// Creates a pod for each name, all concurrently, distributed over the servers. Returns the results in the order of the
/// names.
async fn create_all(servers: &[&Server], names: &[(String, String)]) -> Vec<Result<Object, Status>> {
    let mut channels = Vec::new();
    for server in servers {
        channels.push(server.objects().await);
    }

    let mut calls = JoinSet::new();
    for (index, (namespace, name)) in names.iter().enumerate() {
        let mut api = channels[index % channels.len()].clone();
        let mut pod = pod(name, "1m", "1Mi");
        pod.metadata.get_or_insert_default().namespace.clone_from(namespace);
        calls.spawn(async move { (index, api.create(create(pod)).await.map(tonic::Response::into_inner)) });
    }

    let mut outcomes: Vec<Option<Result<Object, Status>>> = names.iter().map(|_| None).collect();
    while let Some(call) = calls.join_next().await {
        let (index, outcome) = call.expect("the call ends");
        assert!(outcomes[index].replace(outcome).is_none(), "call {index} ended twice");
    }
    outcomes.into_iter().map(|outcome| outcome.expect("every call has an end")).collect()
}

fn in_default(names: impl IntoIterator<Item = String>) -> Vec<(String, String)> {
    names.into_iter().map(|name| ("default".to_owned(), name)).collect()
}

/// The creation revision and uid of every pod in the datastore, by name. Panics if a pod was written twice.
async fn stored_pods(cluster: &Cluster) -> BTreeMap<String, (i64, String)> {
    let mut stored_pods = BTreeMap::new();
    for (revision, events) in cluster.history().await {
        for event in events {
            let key = String::from_utf8(event.key).expect("text");
            let (Some(name), Some(value)) = (key.strip_prefix("/minipod/pods/"), event.value) else { continue };
            let pod = <Pod as prost::Message>::decode(value.as_ref()).expect("a pod");
            let uid = pod.metadata.expect("metadata").uid;
            assert!(stored_pods.insert(name.to_owned(), (revision, uid)).is_none(), "{name} was written twice");
        }
    }

    stored_pods
}

/// Compares the servers' responses with the datastore. Every pod that a server has acknowledged must be there, with the
/// same uid and revision.
fn assert_stored(
    stored_pods: &BTreeMap<String, (i64, String)>,
    names: &[(String, String)],
    outcomes: &[Result<Object, Status>],
) {
    for ((namespace, name), outcome) in names.iter().zip(outcomes) {
        let Ok(object) = outcome else { continue };
        let (revision, uid) = &stored_pods[&format!("{namespace}/{name}")];
        assert_eq!(&object.meta().uid, uid, "{name}: the response is of another one");
        assert_eq!(object.meta().name, *name);
        assert_eq!(object.meta().resource_version, revision.to_string(), "{name}");
    }
}

fn codes(outcomes: &[Result<Object, Status>]) -> HashMap<Code, usize> {
    let mut codes = HashMap::new();
    for outcome in outcomes {
        *codes.entry(outcome.as_ref().map_or_else(Status::code, |_| Code::Ok)).or_insert(0) += 1;
    }
    codes
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_conflict_does_not_fail_the_rest_of_a_batch() {
    let cluster = Cluster::start().await;
    for index in 0..20 {
        create_pod(&cluster.server, pod(&format!("taken-{index}"), "1m", "1Mi")).await;
    }
    let mut watch = cluster.server.objects().await.watch(watch("Pod", 0)).await.expect("a watch").into_inner();
    // Some names already exist, and some occur several times.
    let names = in_default((0..400).map(|index| match index % 10 {
        0 => format!("taken-{}", index / 20),
        1 => format!("twice-{}", index / 40),
        _ => format!("new-{index}"),
    }));
    let outcomes = create_all(&[&cluster.server], &names).await;
    let stored_pods = stored_pods(&cluster).await;
    assert_stored(&stored_pods, &names, &outcomes);
    for ((_, name), outcome) in names.iter().zip(&outcomes) {
        match outcome {
            Ok(_) => assert!(!name.starts_with("taken"), "{name} was made twice"),
            Err(status) => {
                assert_eq!(status.code(), Code::AlreadyExists, "{name}: {status}");
                assert!(!name.starts_with("new"), "{name}: {status}");
                assert!(status.message().contains(name.as_str()), "{name}: {status}");
            }
        }
    }
    // The 320 new names succeed, and the 40 calls with existing names fail. The other 40 calls share 10 names, each of
    // which succeeds once.
    assert_eq!(codes(&outcomes), [(Code::Ok, 320 + 10), (Code::AlreadyExists, 40 + 30)].into());
    let revisions: BTreeSet<i64> = stored_pods.values().map(|(revision, _)| *revision).collect();
    assert!(
        revisions.len() < stored_pods.len() / 2,
        "{} pods at {} revisions: nothing was gathered",
        stored_pods.len(),
        revisions.len()
    );

    // A watcher must see each pod once and in the order of revisions. It may resume at a revision only after it has
    // received all changes of that revision.
    let mut seen = BTreeMap::new();
    let mut last = 0;
    while seen.len() < stored_pods.len() {
        let next = tokio::time::timeout(WAIT_TIMEOUT, watch.message()).await;
        let event = next.expect("the next event comes").expect("the watch lives").expect("it goes on");
        if event.r#type() != Type::Added {
            continue;
        }

        let object = event.object.expect("an object");
        let revision: i64 = object.meta().resource_version.parse().expect("a number");
        assert!(event.revision == 0 || revision >= last, "{} of {revision} comes after {last}", object.meta().name);

        last = if event.revision == 0 { 0 } else { revision };
        assert!(event.revision == 0 || event.revision == revision || event.revision == revision - 1);
        assert!(seen.insert(object.key(), (revision, object.meta().uid.clone())).is_none(), "{} twice", object.key());
    }
    assert_eq!(seen, stored_pods);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_name_is_created_once_when_two_servers_race() {
    let cluster = Cluster::start().await;
    let other = Server::start(config(&cluster.etcd)).await;

    // Otherwise each request would first try to create the namespace.
    for server in [&cluster.server, &other] {
        server.until_default_namespace().await;
    }

    // Each server gets each name once and in the same order, so that their transactions conflict.
    let names = in_default((0..300).map(|index| format!("pod-{}", index / 2)));
    let outcomes = create_all(&[&cluster.server, &other], &names).await;
    assert_stored(&stored_pods(&cluster).await, &names, &outcomes);
    assert_eq!(codes(&outcomes), [(Code::Ok, 150), (Code::AlreadyExists, 150)].into());

    for pair in outcomes.chunks(2) {
        assert_eq!(pair.iter().filter(|outcome| outcome.is_ok()).count(), 1);
    }
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_namespace_does_not_fail_other_creates_in_the_batch() {
    let cluster = Cluster::start().await;
    let mut api = cluster.server.objects().await;
    let mut namespace = Namespace::default();
    namespace.metadata.get_or_insert_default().name = "going".into();
    api.create(create(namespace)).await.expect("the namespace");

    let names: Vec<(String, String)> = (0..400)
        .map(|index| (if index % 2 == 0 { "default" } else { "going" }.to_owned(), format!("pod-{index}")))
        .collect();
    let deleting = async {
        let mut api = cluster.server.objects().await;
        api.delete(delete("Namespace", "", "going")).await.expect("it is deleted")
    };

    let servers = [&cluster.server];
    let (early, late) = names.split_at(200);
    let (mut outcomes, _) = tokio::join!(create_all(&servers, early), deleting);

    // These requests come after the namespace was marked for deletion, so the server must refuse them.
    outcomes.extend(create_all(&servers, late).await);
    for ((namespace, name), outcome) in names.iter().zip(&outcomes) {
        match outcome {
            Ok(_) => {}
            Err(status) => {
                assert_eq!(namespace, "going", "{name}: {status}");
                assert!(matches!(status.code(), Code::FailedPrecondition | Code::NotFound), "{name}: {status}");
            }
        }
    }

    assert!(outcomes.iter().any(Result::is_err), "the namespace went after all creates: nothing was tried");
    // Pods that were created just before the namespace was marked for deletion must be deleted with it.
    eventually("the namespace is gone", || async {
        let mut api = cluster.server.objects().await;
        match api.get(get("Namespace", "", "going")).await {
            Err(status) if status.code() == Code::NotFound => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    let left = api.list(list("Pod")).await.expect("a list").into_inner().items;
    assert_eq!(left.len(), 200);
    assert!(left.iter().all(|object| object.meta().namespace == "default"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_completes_exactly_once_during_a_store_outage() {
    let mut cluster = Cluster::start().await;
    create_pod(&cluster.server, pod("first", "1m", "1Mi")).await;
    // These are far more requests than fit into the current transactions, on several connections, so some must wait.
    let names = in_default((0..2_000).map(|index| format!("pod-{index}")));
    let mut channels = Vec::new();
    for _ in 0..4 {
        channels.push(cluster.server.objects().await);
    }
    let mut calls = JoinSet::new();
    let call = |index: usize| {
        let mut api = channels[index % channels.len()].clone();
        let pod = pod(&names[index].1, "1m", "1Mi");
        async move { (index, api.create(create(pod)).await.map(tonic::Response::into_inner)) }
    };
    // The last call begins after the datastore has stopped, so it fails even if the server has finished all others by
    // then.
    let last = names.len() - 1;
    for index in 0..last {
        calls.spawn(call(index));
    }
    let mut outcomes: Vec<Option<Result<Object, Status>>> = names.iter().map(|_| None).collect();
    let begun = Instant::now();
    while let Some(ended) = calls.join_next().await {
        let (index, outcome) = ended.expect("the call ends");
        if outcome.is_ok() && cluster.etcd.is_running() {
            cluster.etcd.kill();
            calls.spawn(call(last));
        }
        assert!(outcomes[index].replace(outcome).is_none(), "call {index} ended twice");
    }
    // In the worst case, a request waits for two transactions, one after the other, until each one times out.
    assert!(begun.elapsed() < Duration::from_secs(40), "the last response came after {:?}", begun.elapsed());
    let outcomes: Vec<Result<Object, Status>> = outcomes.into_iter().map(|outcome| outcome.expect("an end")).collect();
    let codes = codes(&outcomes);
    assert!(codes.keys().all(|code| matches!(code, Code::Ok | Code::Unavailable)), "{codes:?}");
    assert!(codes.contains_key(&Code::Unavailable), "{codes:?}: the datastore was not away in time");

    cluster.etcd.run();
    let stored_pods = stored_pods(&cluster).await;
    assert_stored(&stored_pods, &names, &outcomes);
    // The server keeps working. A client whose request had an unknown outcome learns the result by retrying.
    let mut api = cluster.server.objects().await;
    for ((namespace, name), _) in names.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_err()).take(20) {
        let there = stored_pods.contains_key(&format!("{namespace}/{name}"));
        let mut unsure = false;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            match api.create(create(pod(name, "1m", "1Mi"))).await.map_err(|status| status.code()) {
                Ok(_) if !there => break,
                Err(Code::AlreadyExists) if there || unsure => break,
                Err(Code::Unavailable) if Instant::now() < deadline => unsure = true,
                other => panic!("{name}, which was there: {there}: {other:?}"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}
