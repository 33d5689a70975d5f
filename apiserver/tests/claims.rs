//! Tests of PVCs, with a real etcd. A PVC's data is on one node, so all its pods must be bound
//! there, whichever nodes the schedulers propose. A deleted PVC must disappear only when no pod uses it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use minipod_apiserver_storage::{
    KeyWrite, Storage,
    keys::{self, ParsedKey},
};
use minipod_proto::{
    Kind, Resource, claim_class, claims,
    v1::{
        BindBatchRequest, DiscardCopiesRequest, Event, LabelSelector, Object, PatchRequest, PersistentVolumeClaim,
        PersistentVolumeClaimVolumeSource, Pod, PodAffinityTerm, UpdateRequest, Volume,
        bind_batch_request::{Item, Mode},
        bind_result::Code,
        volumes_client::VolumesClient,
    },
    volume_data,
};
use tonic::Code as Grpc;

use crate::support::*;

const NODES: usize = 4;
const CLAIMS: usize = 12;
const PODS: usize = 120;

fn claim(name: &str) -> PersistentVolumeClaim {
    let text = format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, \
          spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}}}"
    );
    let objects = minipod_proto::manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
    objects[0].as_claim().expect("a claim").clone()
}

pub fn user_of(name: &str, claims: &[String]) -> Pod {
    let mut pod = pod(name, "1m", "1Mi");
    pod.spec_mut().volumes = claims
        .iter()
        .map(|claim| {
            let source = PersistentVolumeClaimVolumeSource { claim_name: claim.clone(), read_only: false };
            Volume { name: claim.clone(), persistent_volume_claim: Some(source), ..Volume::default() }
        })
        .collect();
    pod
}

pub fn item(pod: &Pod, node: &str) -> Item {
    let namespace = pod.namespace().to_owned();
    let name = pod.name().to_owned();
    let uid = pod.uid().to_owned();
    Item { namespace, pod: name, uid, revision: 0, node: node.to_owned() }
}

pub async fn bind(server: &Server, items: Vec<Item>, mode: Mode) -> Vec<(Code, String)> {
    let request = BindBatchRequest { items, mode: mode as i32, scheduler: "test".into() };
    let response = server.scheduling().await.bind_batch(request).await.expect("an answer").into_inner();
    response.results.into_iter().map(|result| (result.code(), result.message)).collect()
}

pub async fn read(server: &Server, name: &str) -> Result<PersistentVolumeClaim, Grpc> {
    let found = server.objects().await.get(get("PersistentVolumeClaim", "default", name)).await;
    let object = found.map_err(|status| status.code())?.into_inner();
    Ok(object.as_claim().expect("a claim").clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_stays_on_one_node_with_concurrent_binders() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    for number in 0..NODES {
        register(server, node(&format!("node-{number}"), "64", "64Gi", "200")).await;
    }
    for number in 0..CLAIMS {
        server.objects().await.create(create(claim(&format!("c{number}")))).await.expect("created");
    }
    let mut test_rng = TestRng(7);
    let mut pods = Vec::new();
    for number in 0..PODS {
        let some: BTreeSet<String> = (0..=test_rng.roll(2)).map(|_| format!("c{}", test_rng.roll(CLAIMS))).collect();
        pods.push(create_pod(server, user_of(&format!("p{number}"), &some.into_iter().collect::<Vec<_>>())).await);
    }
    // Each client tries to bind all pods to its own node, at the same time as the others and with its own batch size.
    let binders = (0..NODES).map(|number| {
        let items: Vec<Item> = pods.iter().map(|pod| item(pod, &format!("node-{number}"))).collect();
        async move {
            let mut bound = 0;
            for batch in items.chunks(7 + 11 * number) {
                let results = bind(server, batch.to_vec(), Mode::Each).await;
                for (code, message) in &results {
                    let expected = matches!(code, Code::Bound | Code::AlreadyBound | Code::NoFit | Code::Conflict);
                    assert!(expected, "{code:?}: {message}");
                }
                bound += results.iter().filter(|(code, _)| *code == Code::Bound).count();
            }
            bound
        }
    });
    let bound: usize = join_all(binders).await.into_iter().sum();
    assert!(bound >= CLAIMS, "{bound}");

    // Check at every revision that all claims of a bound pod are on the pod's node.
    let (mut homes, mut placed): (BTreeMap<String, String>, usize) = (BTreeMap::new(), 0);
    for (revision, events) in cluster.history().await {
        let mut bound = Vec::new();
        for event in &events {
            let Some(value) = &event.value else { continue };
            match keys::parse(&event.key) {
                ParsedKey::Object(Kind::PersistentVolumeClaim, _) => {
                    let claim = <PersistentVolumeClaim as prost::Message>::decode(value.as_ref()).expect("a claim");
                    if let Some(node) = claim.node() {
                        let home = homes.entry(claim.name().to_owned()).or_insert_with(|| node.to_owned());
                        assert_eq!(home, node, "{} has moved at revision {revision}", claim.name());
                    }
                }
                ParsedKey::Object(Kind::Pod, _) => {
                    bound.push(<Pod as prost::Message>::decode(value.as_ref()).expect("a pod"));
                }
                _ => {}
            }
        }

        for pod in bound {
            let Some(node) = pod.node_name() else { continue };
            placed += 1;
            for name in claims::of_pod(&pod) {
                assert_eq!(homes.get(name).map(String::as_str), Some(node), "{} at {revision}", pod.name());
            }
        }
    }
    assert_eq!(placed, bound, "each was written once");
}

fn claim_for_one_pod(name: &str) -> PersistentVolumeClaim {
    let mut claim = claim(name);
    claim.spec.get_or_insert_default().access_modes = vec![claims::ONE_POD.to_owned()];
    claim
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_pod_claim_stays_exclusive_with_concurrent_binders() {
    let cluster = Cluster::start().await;
    let servers = [&cluster.server, &Server::start(config(&cluster.etcd)).await];
    for name in ["a", "b"] {
        register(servers[0], node(name, "64", "64Gi", "200")).await;
    }

    servers[0].objects().await.create(create(claim_for_one_pod("data"))).await.expect("created");
    let mut waiting = Vec::new();
    for number in 0..12 {
        waiting.push(create_pod(servers[0], user_of(&format!("db-{number}"), &["data".into()])).await);
    }

    let mut homes = BTreeSet::new();
    for round in 0..3 {
        // Try to bind all pods concurrently, to both nodes and through both servers. Once the claim is on a node, the
        // requests for the other node must fail.
        let attempts = waiting.iter().enumerate().flat_map(|(number, pod)| {
            ["a", "b"]
                .map(|node| async move { bind(servers[number % 2], vec![item(pod, node)], Mode::Each).await.remove(0) })
        });
        let results = join_all(attempts).await;
        let bound: Vec<usize> = (0..results.len()).filter(|at| results[*at].0 == Code::Bound).collect();
        assert_eq!(bound.len(), 1, "{round}: {results:?}");

        let user = waiting.remove(bound[0] / 2);
        homes.insert(["a", "b"][bound[0] % 2]);
        let expected_reason = format!("is used by pod {:?}", user.name());
        let next = waiting[0].clone();
        let home = homes.first().copied().expect("a node");
        let (code, why) = bind(servers[1], vec![item(&next, home)], Mode::Each).await.remove(0);
        assert!(code == Code::NoFit && why.contains(&expected_reason), "{code:?}: {why}");

        // The claim must become free when its pod has terminated, and also when the pod is deleted.
        if round == 0 {
            let found = servers[0].objects().await.get(get("Pod", "default", user.name())).await.expect("there");
            let mut ended = Pod::try_from(found.into_inner()).expect("a pod");
            ended.status_mut().phase = "Succeeded".into();
            let request = UpdateRequest { object: Some(ended.into()), dry_run: false };
            servers[0].objects().await.update_status(request).await.expect("ended");
        } else {
            let mut force = delete("Pod", "default", user.name());
            force.grace_period_seconds = Some(0);
            servers[0].objects().await.delete(force).await.expect("gone");
        }
    }

    assert_eq!(homes.len(), 1, "its data stays where it is");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_with_a_node_name_is_bound_at_once_without_overcommit() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let mut cordoned = node("a", "4", "4Gi", "20");
    cordoned.spec_mut().unschedulable = true;
    register(server, cordoned).await;
    let mut other = node("b", "4", "4Gi", "20");
    other.meta_mut().labels.insert("kubernetes.io/hostname".into(), "b".into());
    register(server, other).await;
    let on = |mut pod: Pod, node: &str| {
        pod.spec_mut().node_name = node.into();
        create(pod)
    };
    // Ten concurrent requests for a node that has capacity for four of the pods. The node is unschedulable, but this
    // applies only to schedulers.
    let attempts = (0..10).map(|number| {
        let request = on(pod(&format!("p{number}"), "1", "1Mi"), "a");
        async move { server.objects().await.create(request).await }
    });
    let mut made = Vec::new();
    let mut refused = Vec::new();
    for result in join_all(attempts).await {
        match result {
            Ok(object) => made.push(Pod::try_from(object.into_inner()).expect("a pod")),
            Err(status) => refused.push(status),
        }
    }
    assert_eq!((made.len(), refused.len()), (4, 6), "{refused:?}");
    for pod in &made {
        let scheduled = pod.condition("PodScheduled").map(|condition| condition.status.as_str());
        assert_eq!((pod.node_name(), scheduled), (Some("a"), Some("True")));
    }
    for status in refused {
        let full = status.code() == Grpc::FailedPrecondition
            && status.message().starts_with("spec.nodeName: the pod cannot be on a: ");
        assert!(full && status.message().contains("cpu"), "{status}");
    }
    let again = server.objects().await.create(on(pod(made[0].name(), "0", "1Mi"), "a")).await;
    assert_eq!(again.expect_err("the name is taken").code(), Grpc::AlreadyExists);
    let lost = server.objects().await.create(on(pod("lost", "1", "1Mi"), "c")).await.expect_err("no such node");
    assert_eq!(lost.message(), "spec.nodeName: node \"c\" does not exist");

    // A pod that is created with a node name must reserve its claims like a pod that a scheduler binds.
    server.objects().await.create(create(claim_for_one_pod("data"))).await.expect("created");
    server.objects().await.create(on(user_of("first", &["data".into()]), "b")).await.expect("created");
    assert_eq!(read(server, "data").await.expect("there").node(), Some("b"));
    let second = server.objects().await.create(on(user_of("second", &["data".into()]), "b")).await;
    assert!(second.expect_err("another pod has it").message().contains("is used by pod \"first\""));

    // A pod that is created with a node name may break affinity rules, but pods that a scheduler binds later must
    // respect its rules.
    let labelled = |name: &str| {
        let mut pod = pod(name, "1m", "1Mi");
        pod.meta_mut().labels.insert("app".into(), "x".into());
        pod
    };
    let term = PodAffinityTerm {
        label_selector: Some(LabelSelector {
            match_labels: [("app".into(), "x".into())].into(),
            ..LabelSelector::default()
        }),
        topology_key: "kubernetes.io/hostname".into(),
        ..PodAffinityTerm::default()
    };
    for name in ["alone-1", "alone-2"] {
        let mut alone = labelled(name);
        let rules = alone.spec_mut().affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_default();
        rules.required_during_scheduling_ignored_during_execution.push(term.clone());
        server.objects().await.create(on(alone, "b")).await.expect("no scheduler is asked");
    }
    let late = create_pod(server, labelled("late")).await;
    let (code, why) = bind(server, vec![item(&late, "b")], Mode::Each).await.remove(0);
    assert_eq!(code, Code::RuleBroken, "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gang_acquires_a_claim_atomically_and_deletion_waits_for_its_last_pod() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    for name in ["a", "b"] {
        register(server, node(name, "4", "4Gi", "20")).await;
    }
    let mut given = claim("data");
    given.place(Some("nowhere"));
    given.meta_mut().finalizers = vec!["example.com/backup".into()];
    server.objects().await.create(create(given)).await.expect("created");
    assert_eq!(read(server, "data").await.expect("there").node(), None, "nobody but a binding says where it is");
    let one = create_pod(server, user_of("one", &["data".into()])).await;
    let two = create_pod(server, user_of("two", &["data".into()])).await;
    let lost = create_pod(server, user_of("lost", &["none".into()])).await;

    let codes = |results: Vec<(Code, String)>| results.into_iter().map(|(code, _)| code).collect::<Vec<_>>();
    let apart = bind(server, vec![item(&one, "a"), item(&two, "b")], Mode::All).await;
    assert_eq!(codes(apart), [Code::Gang, Code::NoFit]);
    assert_eq!(read(server, "data").await.expect("there").node(), None, "nothing was bound");
    let together = bind(server, vec![item(&one, "b"), item(&two, "b")], Mode::All).await;
    assert_eq!(codes(together), [Code::Bound, Code::Bound]);
    let why = bind(server, vec![item(&lost, "a")], Mode::Each).await;
    assert_eq!(why, [(Code::NoFit, "a: persistentvolumeclaim \"none\" not found".to_owned())]);

    // A user's change must not remove the claim's node.
    let patch = |merge_patch: &str| PatchRequest {
        kind: "PersistentVolumeClaim".into(),
        namespace: "default".into(),
        name: "data".into(),
        merge_patch: merge_patch.as_bytes().to_vec().into(),
        status: false,
    };
    let more = patch(r#"{"metadata":{"annotations":null},"spec":{"resources":{"requests":{"storage":"2Gi"}}}}"#);
    server.objects().await.patch(more).await.expect("it may ask for more");
    let grown = read(server, "data").await.expect("there");
    let capacity = grown.status.as_ref().and_then(|status| status.capacity.get("storage")).map(String::as_str);
    assert_eq!((grown.node(), capacity), (Some("b"), Some("2Gi")));

    // The claim is marked for deletion and waits for both pods.
    let deleted = server.objects().await.delete(delete("PersistentVolumeClaim", "default", "data")).await;
    assert!(!deleted.expect("marked").into_inner().gone);
    let late = create_pod(server, user_of("late", &["data".into()])).await;
    let why = bind(server, vec![item(&late, "b")], Mode::Each).await;
    assert_eq!(why, [(Code::NoFit, "b: persistentvolumeclaim \"data\" is being deleted".to_owned())]);
    // Even without finalizers the claim must stay, because its pods still use it.
    server.objects().await.patch(patch(r#"{"metadata":{"finalizers":null}}"#)).await.expect("changed");
    // The node is deleted, so no agent will remove the claim's data.
    server.objects().await.delete(delete("Node", "", "b")).await.expect("gone");
    // A server that answers a list request has seen all earlier changes, so it knows that the node is gone.
    server.objects().await.list(list("Node")).await.expect("listed");
    for name in ["one", "two"] {
        assert!(read(server, "data").await.is_ok(), "{name} still uses it");
        server.objects().await.delete(delete("Pod", "default", name)).await.expect("an orphan goes at once");
    }
    until_deleted(server, "PersistentVolumeClaim", "default", "data").await;

    // The protection finalizer does not block the deletion of an unused PVC.
    let mut foreign = claim("data");
    foreign.meta_mut().finalizers = vec!["kubernetes.io/pvc-protection".into()];
    server.objects().await.create(create(foreign)).await.expect("created");
    server.objects().await.delete(delete("PersistentVolumeClaim", "default", "data")).await.expect("marked");
    until_deleted(server, "PersistentVolumeClaim", "default", "data").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_claim_without_its_protection_goes_when_its_pod_has_finished() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("a", "4", "4Gi", "20")).await;
    server.objects().await.create(create(claim("data"))).await.expect("created");
    let user = create_pod(server, user_of("user", &["data".into()])).await;
    assert_eq!(bind(server, vec![item(&user, "a")], Mode::Each).await, [(Code::Bound, String::new())]);

    server.objects().await.delete(delete("PersistentVolumeClaim", "default", "data")).await.expect("marked");
    let patch = |kind: &str, name: &str, merge_patch: &str| PatchRequest {
        kind: kind.into(),
        namespace: "default".into(),
        name: name.into(),
        merge_patch: merge_patch.as_bytes().to_vec().into(),
        status: kind == "Pod",
    };
    let unprotect = patch("PersistentVolumeClaim", "data", r#"{"metadata":{"finalizers":null}}"#);
    server.objects().await.patch(unprotect).await.expect("unprotected");

    // The node is deleted, so the claim does not wait for an agent.
    server.objects().await.delete(delete("Node", "", "a")).await.expect("gone");
    server.objects().await.list(list("Node")).await.expect("listed");
    assert!(read(server, "data").await.is_ok(), "the pod has not finished");

    server.objects().await.patch(patch("Pod", "user", r#"{"status":{"phase":"Succeeded"}}"#)).await.expect("ended");
    until_deleted(server, "PersistentVolumeClaim", "default", "data").await;
    server.objects().await.get(get("Pod", "default", "user")).await.expect("the pod stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_without_finalizers_still_waits_for_its_data_cleanup() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("a", "4", "4Gi", "20")).await;
    let mut held = claim("data");
    held.meta_mut().finalizers = vec!["example.com/backup".into()];
    server.objects().await.create(create(held)).await.expect("created");

    let user = create_pod(server, user_of("user", &["data".into()])).await;
    assert_eq!(bind(server, vec![item(&user, "a")], Mode::Each).await, [(Code::Bound, String::new())]);
    let mut force = delete("Pod", "default", "user");
    force.grace_period_seconds = Some(0);
    server.objects().await.delete(force).await.expect("gone");
    server.objects().await.delete(delete("PersistentVolumeClaim", "default", "data")).await.expect("marked");

    let patch = PatchRequest {
        kind: "PersistentVolumeClaim".into(),
        namespace: "default".into(),
        name: "data".into(),
        merge_patch: br#"{"metadata":{"finalizers":null}}"#.to_vec().into(),
        status: false,
    };
    server.objects().await.patch(patch).await.expect("let go");

    // The node has no agent that could remove the data, so the claim must stay.
    assert_eq!(read(server, "data").await.expect("it is still there").node(), Some("a"));
    server.objects().await.delete(delete("Node", "", "a")).await.expect("gone");
    until_deleted(server, "PersistentVolumeClaim", "default", "data").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_whose_node_is_deleted_is_lost_and_a_new_node_of_that_name_gets_no_pod_with_it() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("a", "4", "4Gi", "20")).await;
    server.objects().await.create(create(claim("data"))).await.expect("created");
    let first = create_pod(server, user_of("first", &["data".into()])).await;
    assert_eq!(bind(server, vec![item(&first, "a")], Mode::Each).await, [(Code::Bound, String::new())]);
    assert_eq!(read(server, "data").await.expect("there").directory(), claims::Directory::NotMade);
    server.objects().await.delete(delete("Node", "", "a")).await.expect("gone");
    eventually("the event", || async {
        let events = server.objects().await.list(list("Event")).await.expect("listed").into_inner().items;
        let is_loss = |event: Event| event.reason == "ClaimLost" && event.message.contains("node a");
        let mut events = events.into_iter().filter_map(|event| Event::try_from(event).ok());
        if events.any(is_loss) { Ok(()) } else { Err("none yet".to_owned()) }
    })
    .await;

    // Neither a new machine nor reapplying the PVC's manifest makes it Bound, even if the manifest has an empty class.
    register(server, node("a", "4", "4Gi", "20")).await;
    let mut again = claim("data");
    again.meta_mut().annotations.insert(claim_class::ANNOTATION.into(), String::new());
    let update = UpdateRequest { object: Some(again.clone().into()), dry_run: false };
    server.objects().await.update(update).await.expect("a stored claim may have an empty class");
    let lost = read(server, "data").await.expect("there");
    assert_eq!((lost.is_lost(), lost.node(), lost.directory()), (true, Some("a"), claims::Directory::Made));
    let next = create_pod(server, user_of("next", &["data".into()])).await;
    let refused = bind(server, vec![item(&next, "a")], Mode::Each).await;
    assert_eq!(refused, [(Code::NoFit, format!("a: {}", claims::lost("data", "a")))]);

    again.meta_mut().name = "new".into();
    server.objects().await.create(create(again)).await.expect("a new claim with an empty class");
    let waiting = create_pod(server, user_of("waiting", &["new".into()])).await;
    let (code, why) = bind(server, vec![item(&waiting, "a")], Mode::Each).await.remove(0);
    assert!(code == Code::NoFit && why.contains("no available PersistentVolume"), "{code:?}: {why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserved_volume_is_bound_and_stays_until_its_claim_is_gone() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("a", "4", "4Gi", "20")).await;
    let text = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: nas}, spec: {accessModes: [ReadWriteOnce], \
        capacity: {storage: 2Gi}, hostPath: {path: /nas}, claimRef: {namespace: default, name: data}}}";
    let volume = minipod_proto::manifest::parse(text).expect("a volume").remove(0);
    server.objects().await.create(create(volume)).await.expect("created");
    server.objects().await.list(list("PersistentVolume")).await.expect("the cache has the volume");
    server.objects().await.create(create(claim("data"))).await.expect("created");

    // Whether or not the volume is bound yet, the pod's node must not give the PVC a directory.
    let user = create_pod(server, user_of("user", &["data".into()])).await;
    let (code, why) = bind(server, vec![item(&user, "a")], Mode::Each).await.remove(0);
    assert!(code == Code::Bound || (code == Code::NoFit && why.contains("not bound")), "{code:?}: {why}");
    assert_eq!(read(server, "data").await.expect("there").node(), None);

    let mut force = delete("Pod", "default", "user");
    force.grace_period_seconds = Some(0);
    server.objects().await.delete(force).await.expect("gone");

    eventually("the binding", || async {
        let status = read(server, "data").await.expect("there").status.unwrap_or_default();
        if status.phase == claims::BOUND && status.capacity["storage"] == "2Gi" { Ok(()) } else { Err(status.phase) }
    })
    .await;

    let deleted = server.objects().await.delete(delete("PersistentVolume", "", "nas")).await.expect("marked");
    assert!(!deleted.into_inner().gone);
    server.objects().await.delete(delete("PersistentVolumeClaim", "default", "data")).await.expect("marked");
    until_deleted(server, "PersistentVolume", "", "nas").await;
}

/// Replaces the stored PVC's data record, which no client could do.
async fn store_record(cluster: &Cluster, name: &str, json: &str) {
    let mut stored = read(&cluster.server, name).await.expect("there");
    stored.meta_mut().resource_version.clear();
    stored.meta_mut().annotations.insert(volume_data::ANNOTATION.to_owned(), json.to_owned());

    let key = keys::object(Kind::PersistentVolumeClaim, &stored.key());
    let storage = Storage::connect(&[cluster.etcd.address()], &Default::default(), 128).expect("the datastore");
    storage.put(vec![KeyWrite::Put(key, Object::from(stored).encode_inner())]).await.expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_claim_stays_while_its_record_is_unreadable() {
    const DAMAGED: &str = r#"{"epoch":2,"spares":[{"node":"#;
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    for name in ["damaged", "other"] {
        server.objects().await.create(create(claim(name))).await.expect("created");
    }
    store_record(&cluster, "damaged", DAMAGED).await;
    server.objects().await.list(list("PersistentVolumeClaim")).await.expect("the cache has the record");

    let request = DiscardCopiesRequest { namespace: "default".into(), claim: "damaged".into() };
    let refusal =
        VolumesClient::new(server.channel().await).discard(request).await.expect_err("its copies are unknown");
    assert!(refusal.code() == Grpc::FailedPrecondition && refusal.message().contains("unreadable"), "{refusal}");

    // The controller takes the PVCs in the order of their deletion.
    for name in ["damaged", "other"] {
        server.objects().await.delete(delete("PersistentVolumeClaim", "default", name)).await.expect("marked");
    }
    until_deleted(server, "PersistentVolumeClaim", "default", "other").await;
    let kept = read(server, "damaged").await.expect("nothing else knows of its copies");
    assert_eq!(kept.meta().annotations[volume_data::ANNOTATION], DAMAGED);

    store_record(&cluster, "damaged", "{}").await;
    until_deleted(server, "PersistentVolumeClaim", "default", "damaged").await;
}
