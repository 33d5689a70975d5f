//! Clients that stop reading a watch, over gRPC and over HTTP. The server must hold little for them, and they must miss
//! nothing.

use http_body_util::BodyExt;
use minipod_apiserver_cache::Limits;
use minipod_proto::{
    Resource,
    v1::{ConfigMap, CreateManyRequest, objects_client::ObjectsClient},
};
use serde_json::Value as Json;
use tonic::{Code, body::Body, codegen::http, transport::Channel};
use tower::ServiceExt;

use crate::support::{Cluster, WAIT_TIMEOUT, create, list, watch};

/// The flow control window of the stalled streams.
const WINDOW_BYTES: u32 = 16 << 10;
const OBJECT_BYTES: usize = 4 << 10;
const OBJECTS: usize = 60;
const QUEUED_TRANSACTIONS: usize = 2;

/// The names that a client has received, and whether it was then told to relist.
#[derive(Debug, Default)]
struct Received {
    names: Vec<String>,
    must_relist: bool,
}

fn name(number: usize) -> String {
    format!("map-{number}")
}

fn config_map(number: usize) -> ConfigMap {
    let mut map = ConfigMap::default();
    map.meta_mut().namespace = "default".into();
    map.meta_mut().name = name(number);
    map.meta_mut().labels.insert("test".into(), String::new());
    map.data.insert("text".into(), "x".repeat(OBJECT_BYTES));
    map
}

/// Opens a watch with each protocol, creates all objects, and only then reads the watches.
async fn read_after_a_stall(history: usize) -> [Received; 2] {
    let limits = Limits { history, queue: QUEUED_TRANSACTIONS, ..Limits::default() };
    let cluster = Cluster::with(|config| config.limits = limits).await;
    cluster.server.until_default_namespace().await;
    let mut objects = cluster.server.objects().await;
    let revision = objects.list(list("ConfigMap")).await.expect("a list").into_inner().revision;

    let endpoint = Channel::from_shared(format!("http://{}", cluster.server.address)).expect("an address");
    let narrow = endpoint.initial_stream_window_size(WINDOW_BYTES).connect().await.expect("a connection");
    let request = minipod_proto::v1::WatchRequest { label_selector: "test".into(), ..watch("ConfigMap", revision) };
    let mut events = ObjectsClient::new(narrow.clone()).watch(request).await.expect("a watch").into_inner();
    let path = format!("/api/v1/configmaps?watch=1&labelSelector=test&resourceVersion={revision}");
    let request = http::Request::get(path).body(Body::empty()).expect("a request");
    let body = narrow.oneshot(request).await.expect("a watch").into_body();

    for number in 0..OBJECTS {
        objects.create(create(config_map(number))).await.expect("created");
    }
    // A list waits until the cache has all writes.
    objects.list(list("ConfigMap")).await.expect("a list");

    let over_grpc = async {
        let mut received = Received::default();
        while received.names.len() < OBJECTS && !received.must_relist {
            match events.message().await {
                Ok(event) => received.names.extend(event.expect("no end").object.map(|map| map.meta().name.clone())),
                Err(status) if status.code() == Code::OutOfRange => received.must_relist = true,
                Err(status) => panic!("{status}"),
            }
        }
        received
    };
    let both = async { [over_grpc.await, read_lines(body).await] };
    tokio::time::timeout(WAIT_TIMEOUT, both).await.expect("the events arrive")
}

async fn read_lines(mut body: Body) -> Received {
    let mut received = Received::default();
    let mut unread = Vec::new();
    while received.names.len() < OBJECTS && !received.must_relist {
        let Some(end) = unread.iter().position(|byte| *byte == b'\n') else {
            let frame = body.frame().await.expect("no end").expect("no error");
            unread.extend(frame.into_data().expect("data"));
            continue;
        };

        let event: Json = serde_json::from_slice(unread.drain(..=end).as_slice()).expect("JSON");
        received.names.extend(event["object"]["metadata"]["name"].as_str().map(str::to_owned));
        received.must_relist = event["object"]["code"] == 410;
    }
    received
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_watch_continues_without_a_gap() {
    for received in read_after_a_stall(1_000).await {
        assert_eq!(received.names, Vec::from_iter((0..OBJECTS).map(name)));
    }
}

/// Without a history, the client gets only what was buffered for it.
#[tokio::test(flavor = "multi_thread")]
async fn the_server_holds_two_chunks_and_its_queue_for_a_stalled_watch() {
    let in_window = WINDOW_BYTES as usize / OBJECT_BYTES;
    let in_chunks = 2 * (16 << 10) / OBJECT_BYTES;

    for Received { names, must_relist } in read_after_a_stall(4).await {
        assert!(must_relist && names.len() <= in_window + in_chunks + QUEUED_TRANSACTIONS, "{names:?}");
        assert_eq!(names, Vec::from_iter((0..names.len()).map(name)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_broke_within_a_dropped_transaction_must_relist() {
    let cluster = Cluster::with(|config| config.limits.history = OBJECTS).await;
    cluster.server.until_default_namespace().await;
    let mut objects = cluster.server.objects().await;

    let maps = (0..OBJECTS).map(|number| config_map(number).into()).collect();
    let created = objects.create_many(CreateManyRequest { objects: maps, dry_run: false }).await.expect("created");
    let results = created.into_inner().results;
    let mut revisions: Vec<i64> = results.iter().map(|map| map.resource_version.parse().expect("a number")).collect();
    revisions.sort_unstable();
    let shared = revisions.windows(2).find(|pair| pair[0] == pair[1]).expect("a common transaction")[0];

    // These changes push that transaction out of the history, and no later one.
    for number in 0..revisions.partition_point(|revision| *revision <= shared) {
        objects.create(create(config_map(OBJECTS + number))).await.expect("created");
    }
    objects.list(list("ConfigMap")).await.expect("a list");

    let path = format!("/api/v1/configmaps?watch=1&resourceVersion={shared}");
    let request = http::Request::get(path).body(Body::empty()).expect("a request");
    let body = cluster.server.channel().await.oneshot(request).await.expect("a watch").into_body();
    let received = read_lines(body).await;
    assert!(received.must_relist && received.names.is_empty(), "{received:?}");
}
