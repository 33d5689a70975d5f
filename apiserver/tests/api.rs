//! Tests of the API server with a real etcd: requests for objects, bindings of pods to nodes, and their errors.

mod deletions;
mod startup;

use futures_util::{StreamExt, stream::FuturesUnordered};
use minipod_apiserver_storage::{KeyWrite, Storage, StoreError};
use minipod_proto::v1::{
    BindBatchRequest, ConfigMap, CreateManyRequest, Namespace, Object, PatchRequest, Pod, PodSchedulingGate,
    PriorityClass, ReportUnschedulableRequest, UpdateRequest, WatchEvent, bind_batch_request::Item, bind_result::Code,
    report_unschedulable_request, watch_event::Type,
};
use tonic::{Code as Grpc, Status, Streaming};

use crate::support;
use crate::support::*;

fn item(pod: &Pod, node: &str) -> Item {
    let meta = pod.metadata.clone().unwrap_or_default();
    Item {
        namespace: meta.namespace,
        pod: meta.name,
        uid: meta.uid,
        revision: meta.resource_version.parse().unwrap_or(0),
        node: node.into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn create_list_watch_bind() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let mut objects = server.objects().await;
    let registered = register(server, node("n1", "2", "1Gi", "10")).await;
    assert_eq!(registered.pod_cidr, "10.42.0.0/24");

    let mut events = objects.watch(watch("Pod", 0)).await.expect("watch").into_inner();
    let bookmark = events.message().await.expect("stream").expect("an event");
    assert_eq!(bookmark.r#type(), Type::Bookmark);

    let small = create_pod(server, pod("small", "1", "256Mi")).await;
    let large = create_pod(server, pod("large", "1500m", "256Mi")).await;
    for name in ["small", "large"] {
        let event = events.message().await.expect("stream").expect("an event");
        assert_eq!((event.r#type(), event.object.expect("object").meta().name.as_str()), (Type::Added, name));
    }

    let request =
        BindBatchRequest { items: vec![item(&small, "n1"), item(&large, "n1")], mode: 0, scheduler: "t".into() };
    let results = server.scheduling().await.bind_batch(request.clone()).await.expect("bind").into_inner().results;
    assert_eq!(results[0].code(), Code::Bound, "{results:?}");
    assert_eq!(results[1].code(), Code::NoFit, "{results:?}");
    assert_eq!(results[1].message, "n1: cpu short by 500m");
    let event = events.message().await.expect("stream").expect("an event");
    assert_eq!((event.r#type(), event.revision), (Type::Modified, results[0].revision));
    assert_eq!(event.object.expect("object").as_pod().and_then(Pod::node_name), Some("n1"));

    let again = server.scheduling().await.bind_batch(request).await.expect("bind").into_inner().results;
    assert_eq!((again[0].code(), again[0].node.as_str()), (Code::AlreadyBound, "n1"), "{again:?}");
}

fn patch(name: &str, json: &str) -> PatchRequest {
    PatchRequest {
        kind: "Pod".into(),
        namespace: "default".into(),
        name: name.into(),
        merge_patch: json.to_owned().into(),
        status: false,
    }
}

async fn next(events: &mut Streaming<WatchEvent>) -> WatchEvent {
    let event = tokio::time::timeout(WAIT_TIMEOUT, events.message()).await.expect("an event in time");
    event.expect("the watch goes on").expect("an event")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_object_of_a_batch_create_succeeds_or_fails_independently() {
    let cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;
    objects.create(create(pod("taken", "100m", "64Mi"))).await.expect("created");
    let with = |change: fn(&mut Pod)| {
        let mut pod = pod("p", "100m", "64Mi");
        change(&mut pod);
        Object::from(pod)
    };
    let many = |objects: Vec<Object>, dry_run| CreateManyRequest { objects, dry_run };
    let mut request = many((0..300).map(|index| pod(&format!("p-{index}"), "100m", "64Mi").into()).collect(), false);
    let odd: [(Object, Grpc, &str); 5] = [
        (pod("taken", "100m", "64Mi").into(), Grpc::AlreadyExists, "Pod default/taken exists already"),
        (pod("p-0", "100m", "64Mi").into(), Grpc::AlreadyExists, "Pod default/p-0 exists already"),
        (with(|pod| pod.spec_mut().containers.clear()), Grpc::InvalidArgument, "spec.containers"),
        (with(|pod| pod.metadata.get_or_insert_default().namespace = "nowhere".into()), Grpc::NotFound, "nowhere"),
        (Object::default(), Grpc::InvalidArgument, "object: missing"),
    ];
    request.objects.extend(odd.iter().map(|(object, ..)| object.clone()));
    request.objects.push(with(|pod| {
        let meta = pod.metadata.get_or_insert_default();
        (meta.name, meta.generate_name) = (String::new(), "made-".into());
    }));

    let dry = CreateManyRequest { dry_run: true, ..request.clone() };
    let results = objects.create_many(dry).await.expect("tried").into_inner().results;
    assert!(results.iter().take(300).all(|result| result.code == 0 && result.resource_version.is_empty()));
    assert_eq!(objects.list(list("Pod")).await.expect("listed").into_inner().items.len(), 1, "nothing was stored");

    let results = objects.create_many(request).await.expect("tried").into_inner().results;
    assert_eq!(results.len(), 306);
    let stored = objects.list(list("Pod")).await.expect("listed").into_inner().items;
    assert_eq!(stored.len(), 302);
    let stored_meta =
        |name: &str| stored.iter().find(|object| object.meta().name == name).expect("stored").meta().clone();
    for (index, result) in results.iter().take(300).enumerate() {
        let name = format!("p-{index}");
        let meta = stored_meta(&result.name);
        assert_eq!((result.code, &result.name, result.namespace.as_str()), (0, &name, "default"));
        assert_eq!((&result.uid, &result.resource_version), (&meta.uid, &meta.resource_version));
    }
    for ((_, code, words), result) in odd.iter().zip(&results[300..]) {
        assert_eq!(Grpc::from(result.code), *code, "{result:?}");
        assert!(result.message.contains(words) && result.uid.is_empty(), "{result:?}");
    }
    let made = &results[305];
    assert!(made.code == 0 && made.name.starts_with("made-") && stored_meta(&made.name).uid == made.uid, "{made:?}");

    let too_many = many(vec![Object::default(); 1_001], false);
    let status = objects.create_many(too_many).await.expect_err("too many");
    assert_eq!(status.code(), Grpc::InvalidArgument, "{status}");
    assert!(status.message().starts_with("objects: there are 1001 in one call, 1000 at the most"), "{status}");
    assert!(objects.create_many(many(Vec::new(), false)).await.expect("nothing").into_inner().results.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_by_name_and_stores_nothing() {
    let cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;
    // Creating the namespace advances the revision, which would disturb the comparison below.
    cluster.server.until_default_namespace().await;
    let before = objects.list(list("Pod")).await.expect("listed").into_inner().revision;
    let with = |change: fn(&mut Pod)| {
        let mut pod = pod("p", "100m", "64Mi");
        change(&mut pod);
        create(pod)
    };
    let requests = |pod: &mut Pod, cpu: &str| {
        let container = pod.spec_mut().containers.first_mut().expect("one");
        container.resources.get_or_insert_default().requests.insert("cpu".into(), cpu.into());
    };
    let mut negative = pod("p", "1", "1Mi");
    requests(&mut negative, "-1");
    let mut nonsense = pod("p", "1", "1Mi");
    requests(&mut nonsense, "1 apple");
    for (request, words) in [
        (with(|pod| pod.metadata.get_or_insert_default().name = "../../etc".into()), "metadata.name"),
        (with(|pod| pod.metadata.get_or_insert_default().namespace = "a/b".into()), "metadata.namespace"),
        (with(|pod| pod.metadata.get_or_insert_default().resource_version = "7".into()), "metadata.resourceVersion"),
        (with(|pod| pod.spec_mut().containers.clear()), "spec.containers"),
        (with(|pod| pod.spec_mut().priority = Some(7)), "spec.priority"),
        (create(negative), "-1"),
        (create(nonsense), "1 apple"),
        (minipod_proto::v1::CreateRequest::default(), "object"),
        (create(Object::default()), "object"),
    ] {
        let status = objects.create(request).await.expect_err(words);
        assert_eq!(status.code(), Grpc::InvalidArgument, "{status}");
        assert!(status.message().contains(words), "{words} is not in: {}", status.message());
    }
    let lost = with(|pod| pod.metadata.get_or_insert_default().namespace = "nowhere".into());
    assert_eq!(objects.create(lost).await.expect_err("no namespace").code(), Grpc::NotFound);
    let elsewhere = with(|pod| pod.spec_mut().node_name = "nowhere".into());
    assert!(objects.create(elsewhere).await.expect_err("bound").message().starts_with("spec.nodeName: "));

    let status = objects.get(get("Pod", "default", "../nodes/n")).await.expect_err("walks");
    assert_eq!(status.code(), Grpc::InvalidArgument, "{status}");
    let status = objects.get(get("pod", "default", "p")).await.expect_err("no kind");
    assert!(status.message().starts_with("kind: \"pod\" is not known; it is one of Pod"), "{status}");
    let mut request = list("Pod");
    request.label_selector = "a in (b".into();
    assert!(objects.list(request).await.expect_err("no selector").message().starts_with("labelSelector: "));
    let mut request = list("Pod");
    request.field_selector = "spec.colour=red".into();
    assert!(objects.list(request).await.expect_err("no field").message().starts_with("fieldSelector: "));
    for token in ["x", "0/default/p", "5/../../x", "99999999999999999999/a"] {
        let mut request = list("Pod");
        request.r#continue = token.into();
        assert_eq!(objects.list(request).await.expect_err(token).code(), Grpc::InvalidArgument);
    }
    let large =
        with(|pod| drop(pod.metadata.get_or_insert_default().annotations.insert("a".into(), "x".repeat(5 << 20))));
    let status = objects.create(large).await.expect_err("too large");
    assert!(matches!(status.code(), Grpc::OutOfRange | Grpc::ResourceExhausted | Grpc::InvalidArgument), "{status}");

    let batch = |items| BindBatchRequest { items, mode: 0, scheduler: String::new() };
    let walking =
        Item { namespace: "default".into(), pod: "p".into(), uid: "u".into(), revision: 0, node: "../x".into() };
    let status = cluster.server.scheduling().await.bind_batch(batch(vec![walking])).await.expect_err("walks");
    assert!(status.message().starts_with("items[0].node: "), "{status}");
    let after = objects.list(list("Pod")).await.expect("the server is alive").into_inner();
    // Ignore the writes that the server makes at startup: the records of its cryptographic keys, the default roles, the
    // records for the controllers, and the default objects of each namespace.
    let own = [
        "/ca",
        "/encryption",
        "/tokenkey",
        "/old-dependents",
        "/external-ips",
        "/addresses/10.43.0.1",
        "/kube-root-ca.crt",
        "/extension-apiserver-authentication",
        "/kube-system",
        "/kube-public",
        "/kube-node-lease",
        "/system-cluster-critical",
        "/system-node-critical",
    ];
    let is_own = |key: &str| key.starts_with("/minipod/documents/") || own.iter().any(|end| key.ends_with(end));
    let later = cluster.history().await.into_iter().filter(|(revision, _)| *revision > before);
    let keys = later.flat_map(|(_, events)| events).map(|event| String::from_utf8_lossy(&event.key).into_owned());
    let stored: Vec<String> = keys.filter(|key| !is_own(key)).collect();
    assert_eq!((after.items.len(), stored), (0, Vec::new()), "nothing was stored");
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_use_compare_and_swap() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let mut objects = server.objects().await;
    let made = create_pod(server, pod("p", "100m", "64Mi")).await;
    assert_eq!(objects.create(create(pod("p", "1", "1Mi"))).await.expect_err("taken").code(), Grpc::AlreadyExists);
    let meta = made.metadata.clone().unwrap_or_default();
    assert_eq!((meta.generation, made.spec().priority, made.status().phase.as_str()), (1, Some(0), "Pending"));

    let labelled =
        objects.patch(patch("p", r#"{"metadata":{"labels":{"a":"b"}}}"#)).await.expect("patched").into_inner();
    assert_eq!((labelled.meta().labels["a"].as_str(), labelled.meta().generation), ("b", 1));
    let stale = UpdateRequest { object: Some(made.clone().into()), dry_run: false };
    let status = objects.update(stale.clone()).await.expect_err("stale");
    assert_eq!(status.code(), Grpc::Aborted, "{status}");
    let mut newest = Pod::try_from(labelled.clone()).expect("a pod");
    newest.spec_mut().containers.first_mut().expect("one").image = "minipod.local/busybox:2".into();
    newest.status_mut().phase = "Succeeded".into();
    let updated = objects.update(UpdateRequest { object: Some(newest.clone().into()), dry_run: false }).await;
    let updated = Pod::try_from(updated.expect("updated").into_inner()).expect("a pod");
    assert_eq!(updated.metadata.clone().unwrap_or_default().generation, 2, "the spec has changed");
    assert_eq!(updated.status().phase, "Pending", "a spec write leaves the status alone");

    let mut forbidden = updated.clone();
    forbidden.spec_mut().restart_policy = "Never".into();
    let status =
        objects.update(UpdateRequest { object: Some(forbidden.into()), dry_run: false }).await.expect_err("fixed");
    assert_eq!(status.code(), Grpc::InvalidArgument, "{status}");
    let mut other = updated.clone();
    other.metadata.get_or_insert_default().uid = "another".into();
    let status =
        objects.update(UpdateRequest { object: Some(other.into()), dry_run: false }).await.expect_err("another");
    assert_eq!(status.code(), Grpc::FailedPrecondition, "{status}");

    let mut reported = updated.clone();
    reported.status_mut().phase = "Running".into();
    reported.spec_mut().restart_policy = "Never".into();
    let reported = objects.update_status(UpdateRequest { object: Some(reported.into()), dry_run: false }).await;
    let reported = Pod::try_from(reported.expect("written").into_inner()).expect("a pod");
    assert_eq!((reported.status().phase.as_str(), reported.spec().restart_policy.as_str()), ("Running", "Always"));
    assert_eq!(reported.metadata.clone().unwrap_or_default().generation, 2, "a status write is no spec write");

    // A hundred concurrent patches. The server must apply each one or report an error, and no patch may undo another.
    let many = (0..100).map(|n| {
        let mut objects = objects.clone();
        async move { objects.patch(patch("p", &format!(r#"{{"metadata":{{"labels":{{"l{n}":"x"}}}}}}"#))).await }
    });
    let failed = futures_util::future::join_all(many).await.into_iter().filter_map(Result::err).count();
    let labels = objects.get(get("Pod", "default", "p")).await.expect("there").into_inner().meta().labels.len();
    assert_eq!(labels + failed, 101, "{failed} of 100 gave up");
    let status = objects.patch(patch("p", r#"{"metadata":{"resourceVersion":"1"}}"#)).await.expect_err("stale");
    assert_eq!(status.code(), Grpc::Aborted, "{status}");

    let mut dry = create(pod("dry", "1", "1Mi"));
    dry.dry_run = true;
    objects.create(dry).await.expect("it would do");
    assert_eq!(objects.get(get("Pod", "default", "dry")).await.expect_err("not made").code(), Grpc::NotFound);
    let mut generated = pod("", "1", "1Mi");
    generated.metadata.get_or_insert_default().generate_name = "job-".into();
    let name = create_pod(server, generated).await.metadata.unwrap_or_default().name;
    assert!(name.len() == 9 && name.starts_with("job-"), "{name}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gated_pod_says_so_until_its_gates_are_open() {
    let cluster = Cluster::start().await;
    let mut gated = pod("gated", "1m", "1Mi");
    gated.spec_mut().scheduling_gates = vec![PodSchedulingGate { name: "example.com/wait".into() }];
    let gated = create_pod(&cluster.server, gated).await;
    let reason = |pod: &Pod| pod.condition("PodScheduled").map(|scheduled| scheduled.reason.clone());
    assert_eq!(reason(&gated).as_deref(), Some("SchedulingGated"));
    let open = patch("gated", r#"{"spec":{"schedulingGates":null}}"#);
    let opened = cluster.server.objects().await.patch(open).await.expect("opened").into_inner();
    assert_eq!(reason(&Pod::try_from(opened).expect("a pod")), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_hold_one_revision_over_their_pages() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let mut objects = server.objects().await;
    for n in 0..10 {
        let mut pod = pod(&format!("p{n}"), "1m", "1Mi");
        pod.metadata
            .get_or_insert_default()
            .labels
            .insert("parity".into(), if n % 2 == 0 { "even" } else { "odd" }.into());
        create_pod(server, pod).await;
    }
    let mut request = list("Pod");
    request.label_selector = "parity=even".into();
    request.limit = 2;
    let mut names = Vec::new();
    let mut revisions = Vec::new();
    loop {
        let page = objects.list(request.clone()).await.expect("listed").into_inner();
        names.extend(page.items.iter().map(|pod| pod.meta().name.clone()));
        revisions.push(page.revision);
        if page.r#continue.is_empty() {
            break;
        }

        request.r#continue = page.r#continue;
        // The later pages must not show changes that are made after the first page.
        let mut force = delete("Pod", "default", "p8");
        force.grace_period_seconds = Some(0);
        let _ = objects.delete(force).await;
    }
    assert_eq!(names, ["p0", "p2", "p4", "p6", "p8"]);
    revisions.dedup();
    assert_eq!(revisions.len(), 1, "{revisions:?}");
    let mut request = list("Pod");
    request.field_selector = "metadata.name=p3".into();
    assert_eq!(objects.list(request).await.expect("listed").into_inner().items.len(), 1);
    assert_eq!(objects.list(list("Pod")).await.expect("listed").into_inner().items.len(), 9);

    // These objects are too large for one message, so the server must split the list by itself.
    for n in 0..5 {
        let mut map = ConfigMap::default();
        let meta = map.metadata.get_or_insert_default();
        meta.name = format!("c{n}");
        meta.namespace = "default".into();
        map.data.insert("k".into(), "x".repeat(1_000_000));
        objects.create(create(map)).await.expect("made");
    }
    let page = objects.list(list("ConfigMap")).await.expect("listed").into_inner();
    assert!(page.items.len() < 5 && !page.r#continue.is_empty(), "{}", page.items.len());
    let mut rest = list("ConfigMap");
    rest.r#continue = page.r#continue;
    let rest = objects.list(rest).await.expect("listed").into_inner();
    assert_eq!(page.items.len() + rest.items.len(), 5);
}

/// A three-member etcd survives the loss of one. The API server must do the same.
#[tokio::test(flavor = "multi_thread")]
async fn unavailable_etcd_members_fail_no_request() {
    let etcd = Etcd::start();
    let away = || format!("127.0.0.1:{}", free_port());
    for addresses in
        [[etcd.address(), away(), away()], [away(), etcd.address(), away()], [away(), away(), etcd.address()]]
    {
        // Each client starts with a different address.
        for attempt in 0..6 {
            let storage = Storage::connect(&addresses, &Default::default(), 128).expect("addresses");
            for number in 0..5 {
                let key = format!("/other/{attempt}/{number}").into_bytes();
                let revision = storage.put(vec![KeyWrite::Put(key.clone(), b"x".to_vec())]).await.expect("written");
                let (item, _) = storage.get(key).await.expect("read");
                assert_eq!(item.expect("it is there").revision, revision);
                let mut feed = storage.watch_from(revision).await.expect("followed");
                assert_eq!(feed.next().await.expect("told").revision, revision);
            }
        }
    }

    let storage = Storage::connect(&[away(), away()], &Default::default(), 128).expect("addresses");
    let error = storage.put(vec![KeyWrite::Delete(b"/other/x".to_vec())]).await.expect_err("nobody is there");
    assert!(matches!(error, StoreError::Unavailable { .. }), "nothing was sent: {error}");
}

/// A watch that missed the deletion would leave the cache with a deleted object, and behind the datastore's revision.
#[tokio::test]
async fn a_store_watch_sees_a_deletion_at_the_compaction_revision() {
    let etcd = Etcd::start();
    let storage = Storage::connect(&[etcd.address()], &Default::default(), 128).expect("the datastore");
    let key = b"/other/a".to_vec();
    storage.put(vec![KeyWrite::Put(key.clone(), b"x".to_vec())]).await.expect("written");
    let deleted = storage.put(vec![KeyWrite::Delete(key.clone())]).await.expect("deleted");
    storage.compact_now(deleted).await.expect("compacted");
    let written = storage.put(vec![KeyWrite::Put(key, b"y".to_vec())]).await.expect("written");

    let first = storage.watch_from(deleted).await.expect("followed").next().await;
    assert!(matches!(first, Err(StoreError::Compacted { .. })), "{first:?}");
    let first =
        storage.watch_from(written).await.expect("followed").next().await.expect("the next revision is complete");
    assert_eq!(first.events.iter().map(|event| event.revision).collect::<Vec<_>>(), [written]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_well_known_namespace_is_created_on_first_use() {
    let cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;

    // `kube-node-lease` is created in the background only at startup, so after its deletion only the request can
    // recreate it.
    eventually("the namespace is deleted", || async {
        let deleted = cluster.server.objects().await.delete(delete("Namespace", "", "kube-node-lease")).await;
        deleted.map_err(|status| status.to_string())
    })
    .await;
    until_deleted(&cluster.server, "Namespace", "", "kube-node-lease").await;

    for name in ["default", "kube-node-lease"] {
        let mut first = pod("first", "1m", "1Mi");
        first.metadata.get_or_insert_default().namespace = name.into();
        let made = objects.create(create(first)).await.expect("made").into_inner();
        let namespace = objects.get(get("Namespace", "", name)).await.expect("made with it").into_inner();
        let revision = |object: &Object| object.meta().resource_version.parse::<i64>().expect("a revision");
        assert!(revision(&namespace) < revision(&made), "{namespace:?}");
    }

    let mut elsewhere = pod("second", "1m", "1Mi");
    elsewhere.metadata.get_or_insert_default().namespace = "absent".into();
    let error = objects.create(create(elsewhere)).await.expect_err("no other is made by itself");
    assert!(error.to_string().contains("Namespace absent does not exist"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn terminating_namespaces_delete_their_contents_and_reject_new_objects() {
    let cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;
    let mut namespace = Namespace::default();
    namespace.metadata.get_or_insert_default().name = "team".into();
    objects.create(create(namespace)).await.expect("made");
    let member = |name: &str| {
        let mut pod = pod(name, "1m", "1Mi");
        pod.metadata.get_or_insert_default().namespace = "team".into();
        create(pod)
    };
    objects.create(member("a")).await.expect("made");
    let mut map = ConfigMap::default();
    let meta = map.metadata.get_or_insert_default();
    meta.name = "m".into();
    meta.namespace = "team".into();
    map.immutable = Some(true);
    map.data.insert("k".into(), "v".into());
    objects.create(create(map.clone())).await.expect("made");
    map.data.insert("k".into(), "w".into());
    let status =
        objects.update(UpdateRequest { object: Some(map.into()), dry_run: false }).await.expect_err("immutable");
    assert_eq!(status.code(), Grpc::InvalidArgument, "{status}");

    let status = objects.delete(delete("Namespace", "", "default")).await.expect_err("stays");
    assert_eq!(status.code(), Grpc::FailedPrecondition, "{status}");
    let marked = objects.delete(delete("Namespace", "", "team")).await.expect("marked").into_inner();
    assert!(!marked.gone);
    let refused = objects.create(member("b")).await.expect_err("refused");
    assert!(matches!(refused.code(), Grpc::FailedPrecondition | Grpc::NotFound), "{refused}");
    until_deleted(&cluster.server, "Namespace", "", "team").await;
    assert_eq!(objects.get(get("Pod", "team", "a")).await.expect_err("gone").code(), Grpc::NotFound);
    assert_eq!(objects.get(get("ConfigMap", "team", "m")).await.expect_err("gone").code(), Grpc::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_force_finalized_namespace_still_waits_for_its_pods() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let mut objects = server.objects().await;
    register(server, node("n1", "1", "1Gi", "10")).await;
    let mut namespace = Namespace::default();
    let meta = namespace.metadata.get_or_insert_default();
    (meta.name, meta.finalizers) = ("team".into(), vec!["example.com/held".into()]);
    objects.create(create(namespace)).await.expect("made");

    let mut member = pod("a", "1m", "1Mi");
    member.metadata.get_or_insert_default().namespace = "team".into();
    let member = create_pod(server, member).await;
    let request = BindBatchRequest { items: vec![item(&member, "n1")], mode: 0, scheduler: "t".into() };
    let results = server.scheduling().await.bind_batch(request).await.expect("answered").into_inner().results;
    assert_eq!(results[0].code(), Code::Bound, "{results:?}");

    objects.delete(delete("Namespace", "", "team")).await.expect("marked");
    let release = PatchRequest {
        kind: "Namespace".into(),
        name: "team".into(),
        merge_patch: br#"{"metadata":{"finalizers":null}}"#.to_vec().into(),
        ..PatchRequest::default()
    };
    objects.patch(release).await.expect("let go");

    // No agent terminates the pod, so the namespace must stay.
    objects.get(get("Namespace", "", "team")).await.expect("it has a pod");
    let mut force = delete("Pod", "team", "a");
    force.grace_period_seconds = Some(0);
    objects.delete(force).await.expect("deleted");
    until_deleted(&cluster.server, "Namespace", "", "team").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gangs_bind_whole_or_not_at_all() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    register(server, node("n1", "1", "1Gi", "10")).await;
    register(server, node("n2", "1", "1Gi", "10")).await;
    let mut pods = Vec::new();
    for n in 0..4 {
        pods.push(create_pod(server, pod(&format!("p{n}"), "600m", "64Mi")).await);
    }
    let mut scheduling = server.scheduling().await;
    let gang = |items: Vec<Item>| BindBatchRequest { items, mode: 1, scheduler: "t".into() };
    let request = gang(vec![item(&pods[0], "n1"), item(&pods[1], "n2"), item(&pods[2], "n1")]);
    let results = scheduling.bind_batch(request).await.expect("answered").into_inner().results;
    let codes: Vec<Code> = results.iter().map(|result| result.code()).collect();
    assert_eq!(codes, [Code::Gang, Code::Gang, Code::NoFit], "{results:?}");
    let request = gang(vec![item(&pods[0], "n1"), item(&pods[1], "n2")]);
    let results = scheduling.bind_batch(request.clone()).await.expect("answered").into_inner().results;
    assert!(results.iter().all(|result| result.code() == Code::Bound), "{results:?}");
    assert_eq!(results[0].revision, results[1].revision, "one transaction");
    // A list waits for the cache. Until the cache has the binding, a repeat is refused as `NoFit`.
    server.objects().await.list(list("Pod")).await.expect("a list");
    let request = gang(vec![item(&pods[0], "n1"), item(&pods[3], "n2")]);
    let results = scheduling.bind_batch(request).await.expect("answered").into_inner().results;
    assert_eq!((results[0].code(), results[1].code()), (Code::AlreadyBound, Code::Gang), "{results:?}");
    let many = gang((0..200).map(|n| Item { pod: format!("q{n}"), ..item(&pods[3], "n1") }).collect());
    let status = scheduling.bind_batch(many).await.expect_err("too many");
    assert!(status.message().contains("the datastore takes 128"), "{status}");

    // The scheduler reports why the pod is pending, which gives the pod a new revision. The server must still accept a
    // binding that specifies the earlier revision.
    let report = report_unschedulable_request::Item {
        namespace: "default".into(),
        pod: "p2".into(),
        uid: pods[2].metadata.clone().unwrap_or_default().uid,
        reason: "Unschedulable".into(),
        message: "0/2 nodes are available".into(),
        outdated_nomination: String::new(),
    };
    let nobodys = report_unschedulable_request::Item { namespace: "a/b".into(), ..report.clone() };
    let mixed = ReportUnschedulableRequest { items: vec![nobodys, report.clone()], scheduler: "t".into() };
    let status = scheduling.report_unschedulable(mixed).await.expect_err("one of them has no namespace");
    assert_eq!(status.code(), Grpc::InvalidArgument, "{status}");
    let waiting_pod = server.objects().await.get(get("Pod", "default", "p2")).await.expect("there").into_inner();
    let wait_reason =
        waiting_pod.as_pod().and_then(|pod| pod.condition("PodScheduled")).map(|condition| condition.message.as_str());
    assert_eq!(wait_reason, Some("0/2 nodes are available"), "the other one is told");
    let report = ReportUnschedulableRequest { items: vec![report], scheduler: "t".into() };
    let mut revisions = Vec::new();
    for _ in 0..2 {
        scheduling.report_unschedulable(report.clone()).await.expect("reported");
        let pod = server.objects().await.get(get("Pod", "default", "p2")).await.expect("there").into_inner();
        revisions.push(pod.meta().resource_version.clone());
    }
    assert_eq!(revisions[0], revisions[1], "the second report changes nothing");
    assert_ne!(revisions[0], pods[2].metadata.clone().unwrap_or_default().resource_version);
    let mut force = delete("Pod", "default", "p0");
    force.grace_period_seconds = Some(0);
    server.objects().await.delete(force).await.expect("deleted");
    let request = BindBatchRequest { items: vec![item(&pods[2], "n1")], mode: 0, scheduler: "t".into() };
    let results = scheduling.bind_batch(request).await.expect("answered").into_inner().results;
    assert_eq!(results[0].code(), Code::Bound, "{results:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn priorities_are_resolved_and_nodes_can_be_deleted() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let mut objects = server.objects().await;
    let mut class = PriorityClass { value: 7, ..PriorityClass::default() };
    class.metadata.get_or_insert_default().name = "high".into();
    objects.create(create(class)).await.expect("made");
    register(server, node("n1", "1", "1Gi", "10")).await;

    let mut urgent = pod("urgent", "700m", "1Mi");
    urgent.spec_mut().priority_class_name = "high".into();

    // This must work even if the server's cache does not have the new priority class yet.
    let urgent = create_pod(server, urgent).await;
    assert_eq!(urgent.spec().priority, Some(7));

    let bind = |pod: &Pod| BindBatchRequest { items: vec![item(pod, "n1")], mode: 0, scheduler: "t".into() };
    let mut scheduling = server.scheduling().await;
    let results = scheduling.bind_batch(bind(&urgent)).await.expect("answered").into_inner().results;
    assert_eq!(results[0].code(), Code::Bound, "{results:?}");

    objects.delete(delete("Node", "", "n1")).await.expect("deleted");
    let later = create_pod(server, pod("later", "1m", "1Mi")).await;
    let results = scheduling.bind_batch(bind(&later)).await.expect("answered").into_inner().results;
    assert_eq!(results[0].code(), Code::NodeGone, "{results:?}");

    // The datastore's record of a node's used resources (its ledger) stays until the node's last pod is gone. So the
    // old pod must still count on a new node with the same name.
    register(server, node("n1", "1", "1Gi", "10")).await;
    let large = create_pod(server, pod("large", "400m", "1Mi")).await;
    let results = scheduling.bind_batch(bind(&large)).await.expect("answered").into_inner().results;
    assert_eq!((results[0].code(), results[0].message.as_str()), (Code::NoFit, "n1: cpu short by 100m"));

    objects.delete(delete("Node", "", "n1")).await.expect("deleted");
    // A server that responds to a list request has seen all earlier changes, so it knows that the node is gone.
    objects.list(list("Node")).await.expect("listed");
    let deleted = objects.delete(delete("Pod", "default", "urgent")).await.expect("deleted").into_inner();
    assert!(deleted.gone, "no agent is left that could report its end");
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_that_terminate_concurrently_on_one_node_release_all_resources() {
    let cluster = Cluster::start().await;
    register(&cluster.server, node("n", "64", "1Gi", "110")).await;
    let names: Vec<String> = (0..64).map(|i| format!("p{i}")).collect();
    let mut pods = Vec::new();
    for name in &names {
        pods.push(create_pod(&cluster.server, pod(name, "1", "1Mi")).await);
    }

    let mut scheduling = cluster.server.scheduling().await;
    let mut bind = async |pods: &[Pod]| {
        let items = pods.iter().map(|pod| item(pod, "n")).collect();
        let request = BindBatchRequest { items, ..BindBatchRequest::default() };
        let response = scheduling.bind_batch(request).await.expect("answered").into_inner();
        response.results.into_iter().map(|result| result.code()).collect::<Vec<Code>>()
    };
    assert_eq!(bind(&pods).await, vec![Code::Bound; 64]);

    // Each of these deletions changes the node's record of used resources, so they compete for one datastore key.
    let ends = names.iter().map(|name| {
        let server = &cluster.server;
        async move {
            let mut request = delete("Pod", "default", name);
            request.grace_period_seconds = Some(0);
            server.objects().await.delete(request).await.map(|response| response.into_inner().gone)
        }
    });
    let mut ends: FuturesUnordered<_> = ends.collect();
    while let Some(end) = ends.next().await {
        assert!(end.expect("it ends, however many do"));
    }

    let whole = create_pod(&cluster.server, pod("whole", "64", "1Gi")).await;
    assert_eq!(bind(&[whole]).await, [Code::Bound], "the node is as empty as at first");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_outlives_the_store_and_watches_go_on() {
    let mut cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;
    create_pod(&cluster.server, pod("before", "1m", "1Mi")).await;
    let mut events = objects.watch(watch("Pod", 0)).await.expect("watch").into_inner();
    assert_eq!(next(&mut events).await.object.expect("object").meta().name, "before");
    assert_eq!(next(&mut events).await.r#type(), Type::Bookmark);

    cluster.etcd.kill();
    let status: Status = objects.get(get("Pod", "default", "before")).await.expect_err("no store");
    assert_eq!(status.code(), Grpc::Unavailable, "{status}");
    assert!(status.message().contains("the datastore cannot be reached"), "{status}");

    let mut stale = list("Pod");
    stale.allow_stale = true;
    assert_eq!(objects.list(stale).await.expect("from the cache").into_inner().items.len(), 1);

    cluster.etcd.run();
    eventually("the datastore is reached again", || {
        let mut objects = objects.clone();
        async move { objects.create(create(pod("after", "1m", "1Mi"))).await.map(drop).map_err(|status| status.to_string()) }
    })
    .await;
    let event = next(&mut events).await;
    assert_eq!((event.r#type(), event.object.expect("object").meta().name.as_str()), (Type::Added, "after"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_server_replays_the_changes_since_the_last_compaction() {
    let cluster = Cluster::start().await;
    let storage = Storage::connect(&[cluster.etcd.address()], &Default::default(), 128).expect("the datastore");
    create_pod(&cluster.server, pod("a", "1m", "1Mi")).await;
    let compacted = storage.revision().await.expect("its revision");
    for name in ["b", "c"] {
        create_pod(&cluster.server, pod(name, "1m", "1Mi")).await;
    }
    storage.compact(compacted).await.expect("compacted");

    let second = Server::start(config(&cluster.etcd)).await;
    let mut objects = second.objects().await;
    let mut resumed = objects.watch(watch("Pod", compacted)).await.expect("a resumed watch").into_inner();
    for name in ["b", "c"] {
        assert_eq!(next(&mut resumed).await.object.expect("object").meta().name, name);
    }

    let refused = objects.watch(watch("Pod", compacted - 1)).await.expect_err("too old");
    assert_eq!(refused.code(), Grpc::OutOfRange, "{refused}");
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_are_resumed_by_another_server_until_the_past_is_compacted() {
    let cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;
    let mut events = objects.watch(watch("Pod", 0)).await.expect("watch").into_inner();
    let start = next(&mut events).await.revision;
    for name in ["a", "b", "c"] {
        create_pod(&cluster.server, pod(name, "1m", "1Mi")).await;
    }
    assert_eq!(next(&mut events).await.object.expect("object").meta().name, "a");

    let second = Server::start(config(&cluster.etcd)).await;
    let mut resumed = second.objects().await.watch(watch("Pod", start)).await.expect("watch").into_inner();
    let mut seen = Vec::new();
    for _ in 0..3 {
        seen.push(next(&mut resumed).await.object.expect("object").meta().name.clone());
    }
    assert_eq!(seen, ["a", "b", "c"], "the past of before its start");
    // An object that was created at one server must appear in a list from the other.
    create_pod(&second, pod("d", "1m", "1Mi")).await;
    assert_eq!(objects.list(list("Pod")).await.expect("listed").into_inner().items.len(), 4, "lists are linearizable");

    let storage = minipod_apiserver_storage::Storage::connect(&[cluster.etcd.address()], &Default::default(), 128)
        .expect("the datastore");
    let now = storage.revision().await.expect("its revision");
    storage.compact(now).await.expect("compacted");
    let third = Server::start(config(&cluster.etcd)).await;
    let refused = third.objects().await.watch(watch("Pod", start)).await.expect_err("too old");
    assert_eq!(refused.code(), Grpc::OutOfRange, "{refused}");
    // Servers write some keys at startup, so the third one may begin at a later revision.
    let mut revisions = now..=storage.revision().await.expect("its revision");
    let is_named = |oldest| refused.message().contains(&format!("oldest resumable revision is {oldest}"));
    assert!(revisions.any(is_named), "{refused}");
    let mut page = list("Pod");
    page.limit = 1;
    page.r#continue = format!("{start}/default/a");
    let refused = objects.list(page).await.expect_err("too old");
    assert_eq!(refused.code(), Grpc::OutOfRange, "{refused}");
    let refused = objects.watch(watch("Pod", now + 1_000)).await.expect_err("of another store");
    assert_eq!(refused.code(), Grpc::OutOfRange, "{refused}");
    second.stop().await;
    third.stop().await;
}

#[tokio::test]
async fn a_namespace_refuses_pods_that_its_standard_forbids() {
    let cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;
    let namespace = |name: &str, level: &str| {
        let mut namespace = minipod_proto::v1::Namespace::default();
        let meta = namespace.metadata.get_or_insert_default();
        meta.name = name.into();
        meta.labels.insert("pod-security.kubernetes.io/enforce".into(), level.into());
        create(namespace)
    };
    let wrong = objects.create(namespace("wrong", "strict")).await.expect_err("no level");
    assert!(wrong.message().contains("pod-security.kubernetes.io/enforce"), "{wrong}");

    objects.create(namespace("safe", "baseline")).await.expect("the namespace is created");
    let in_namespace = |name: &str, host_network: bool| {
        let mut pod = pod(name, "1", "1Gi");
        pod.metadata.get_or_insert_default().namespace = "safe".into();
        pod.spec_mut().host_network = host_network;
        pod
    };
    let refused = objects.create(create(in_namespace("a", true))).await.expect_err("forbidden");
    assert_eq!(refused.code(), Grpc::PermissionDenied);
    assert!(refused.message().starts_with("pods \"a\" is forbidden: violates PodSecurity \"baseline"), "{refused}");
    objects.create(create(in_namespace("b", false))).await.expect("this pod keeps to the standard");
}

/// What a server assigns to a registering node: its pod CIDR, the cluster CIDR, and the API's address.
async fn ranges_for(server: &Server, name: &str) -> String {
    let response = support::register(server, support::node(name, "1", "1Gi", "10")).await;
    format!(
        "{} {} {}",
        response.pod_cidr,
        response.cluster_cidr,
        response.api_servers.expect("servers").service_address
    )
}

#[tokio::test]
async fn all_servers_work_with_the_settings_in_the_store() {
    use minipod_apiserver::serve::Config;
    use minipod_apiserver_write::{pod_security::Level, settings::Setting};
    let name_ranges = |config: &mut Config| {
        config.settings.values.pods = "10.99.0.0/20".parse().expect("a range");
        config.settings.values.services = "10.96.0.0/16".parse().expect("a range");
    };
    let Cluster { etcd, server: first } = Cluster::with(name_ranges).await;
    assert_eq!(ranges_for(&first, "a").await, "10.99.0.0/24 10.99.0.0/20 10.96.0.1");
    let without_flags = || Config { settings: Default::default(), ..config(&etcd) };
    let joined = Server::start(without_flags()).await;
    assert_eq!(ranges_for(&joined, "b").await, "10.99.1.0/24 10.99.0.0/20 10.96.0.1");

    // A range that does not cover the nodes' subnets is ignored. Another flag takes effect on the running servers too.
    let mut strict = config(&etcd);
    strict.settings.values.pod_security = Level::Restricted;
    strict.settings.named.remove(&Setting::ServiceCidr);
    let third = Server::start(strict).await;
    assert_eq!(ranges_for(&third, "c").await, "10.99.2.0/24 10.99.0.0/20 10.96.0.1");
    eventually("the first server refuses a pod that runs as root", || async {
        let request = minipod_proto::v1::CreateRequest { dry_run: true, ..create(pod("root", "1m", "1Mi")) };
        match first.objects().await.create(request).await {
            Err(refusal) if refusal.message().contains("restricted:latest") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    eventually("an event names both ranges", || async {
        let events = format!("{:?}", first.objects().await.list(list("Event")).await.expect("a list"));
        let wanted = "ignores its --cluster-cidr=10.42.0.0/16 and works with the cluster's --cluster-cidr=10.99.0.0/20";
        if events.contains(wanted) { Ok(()) } else { Err(events) }
    })
    .await;
    for server in [first, joined, third] {
        server.stop().await;
    }

    // Without the settings record, the ranges are inferred from the nodes and Services.
    let storage = Storage::connect(&[etcd.address()], &Default::default(), 128).expect("the datastore");
    storage.put(vec![KeyWrite::Delete(minipod_apiserver_storage::keys::SETTINGS.into())]).await.expect("deleted");
    let restarted = Server::start(without_flags()).await;
    assert_eq!(ranges_for(&restarted, "d").await, "10.99.3.0/24 10.99.0.0/16 10.96.0.1");
    let mut with_flags = config(&etcd);
    name_ranges(&mut with_flags);
    let _with_flags = Server::start(with_flags).await;
    eventually("the flag replaces the assumed size", || async {
        let ranges = ranges_for(&restarted, "d").await;
        if ranges == "10.99.3.0/24 10.99.0.0/20 10.96.0.1" { Ok(()) } else { Err(ranges) }
    })
    .await;

    // A client can create a Node with a subnet of a different range.
    let mut stray = node("stray", "1", "1Gi", "10");
    stray.spec_mut().pod_cidr = "10.42.4.0/24".into();
    restarted.objects().await.create(create(stray)).await.expect("a node");
    for (name, expected) in [("stray", Some("10.99.0.0/20")), ("d", None)] {
        let response = register(&restarted, node(name, "1", "1Gi", "10")).await;
        let annotations = response.node.and_then(|node| node.metadata).expect("a node").annotations;
        assert_eq!(annotations.get(minipod_proto::conditions::OUTSIDE_OF_RANGE).map(String::as_str), expected);
    }
}

#[tokio::test]
async fn two_servers_give_each_address_to_one_service() {
    use minipod_apiserver_write::settings::ServiceRange;
    // 13 addresses remain besides the API's.
    let small = |config: &mut minipod_apiserver::serve::Config| {
        config.settings.values.services = ServiceRange { bits: 28, ..Default::default() }
    };
    let cluster = Cluster::with(small).await;
    let mut second = config(&cluster.etcd);
    small(&mut second);
    let second = Server::start(second).await;
    let clients = [cluster.server.objects().await, second.objects().await];
    let address_for = async |number: usize| {
        let meta = serde_json::json!({"namespace": "default", "name": format!("s{number}")});
        let json = serde_json::json!({"kind": "Service", "metadata": meta, "spec": {"ports": [{"port": 80}]}});
        let service = minipod_proto::v1::Document::from_json(json).expect("an object");
        let created = clients[number % 2].clone().create(create(service)).await?;
        Ok::<_, Status>(created.into_inner().to_json()["spec"]["clusterIP"].to_string())
    };
    let results = futures_util::future::join_all((0..16).map(address_for)).await;
    let given: std::collections::BTreeSet<&String> = results.iter().flatten().collect();
    assert_eq!((given.len(), results.iter().flatten().count()), (13, 13), "{results:?}");
    assert!(
        results
            .iter()
            .filter_map(|it| it.as_ref().err())
            .all(|it| it.message().contains("--service-cidr has nothing free")),
        "{results:?}"
    );

    let (holder, address) =
        results.iter().enumerate().find_map(|(number, it)| Some((number, it.as_ref().ok()?))).expect("one");
    clients[0].clone().delete(delete("Service", "default", &format!("s{holder}"))).await.expect("deleted");
    assert_eq!(&address_for(99).await.expect("the address is free again"), address);
}
