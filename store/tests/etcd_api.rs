//! Tests of the datastore's etcd API: lease expiry, watch progress, limits, etcd's NOSPACE alarm, slow watchers and
//! snapshots. `differential.rs` tests the rest by comparing the datastore with etcd 3.4. For the cases here, such a
//! comparison is impossible or too slow.

use crate::common;
use crate::common::{EtcdApiServer, RawClient, TEST_TIMEOUT, WatchCreate, watch_progress};
use etcd_client::proto::*;
use minipod_store::etcdapi::EtcdApiConfig;
use minipod_store::machine::Machine;
use minipod_store::state::StateMachine;
use minipod_store::watch::WatchConfig;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::Sender;
use tonic::{Code, Status, Streaming};

fn put(key: &str, value: impl Into<Vec<u8>>) -> PbPutRequest {
    PbPutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

struct Watch {
    requests: Sender<PbWatchRequest>,
    responses: Streaming<PbWatchResponse>,
}

impl Watch {
    async fn open(ours: &EtcdApiServer, create: &WatchCreate) -> Self {
        let (requests, receiver) = tokio::sync::mpsc::channel(64);
        requests.send(create.request()).await.unwrap();
        Self { requests, responses: ours.client.watch_with(receiver).await.unwrap() }
    }

    async fn next(&mut self) -> PbWatchResponse {
        let next = tokio::time::timeout(TEST_TIMEOUT, self.responses.message()).await;
        next.expect("a frame comes in time").unwrap().expect("the stream goes on")
    }
}

fn all() -> WatchCreate {
    WatchCreate { key: vec![0], range_end: vec![0], ..WatchCreate::default() }
}

fn refused<T: std::fmt::Debug>(response: Result<T, Status>) -> (Code, String) {
    let status = response.unwrap_err();
    (status.code(), status.message().to_owned())
}

#[tokio::test]
async fn an_expired_lease_deletes_its_keys_in_one_revision() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    let granted = ours.client.grant(&PbLeaseGrantRequest { ttl: 1, id: 0 }).await.unwrap();
    assert_eq!(granted.ttl, 2, "the shortest there is");

    let renewed = ours.client.grant(&PbLeaseGrantRequest { ttl: 2, id: 7 }).await.unwrap();
    for (key, lease) in [("b", granted.id), ("a", granted.id), ("c", renewed.id)] {
        ours.client.put(&PbPutRequest { lease, ..put(key, "x") }).await.unwrap();
    }

    let mut watch = Watch::open(&ours, &all()).await;
    assert!(watch.next().await.created);
    let (keep, receiver) = tokio::sync::mpsc::channel(4);
    let client = ours.client.clone();
    let mut kept_alive: Streaming<PbLeaseKeepAliveResponse> = {
        keep.send(PbLeaseKeepAliveRequest { id: 7 }).await.unwrap();
        client.streaming("/etcdserverpb.Lease/LeaseKeepAlive", receiver).await.unwrap()
    };

    let start = Instant::now();
    let events = loop {
        assert_eq!(kept_alive.message().await.unwrap().unwrap().ttl, 2);
        match tokio::time::timeout(Duration::from_millis(300), watch.responses.message()).await {
            Ok(response) => break response.unwrap().unwrap().events,
            Err(_) => keep.send(PbLeaseKeepAliveRequest { id: 7 }).await.unwrap(),
        }
        assert!(start.elapsed() < TEST_TIMEOUT, "the lease does not run out");
    };

    assert!(start.elapsed() > Duration::from_millis(1_500), "it ran out early, after {:?}", start.elapsed());
    let removed: Vec<_> = events.iter().map(|event| (event.r#type, event.kv.as_ref().unwrap())).collect();
    assert_eq!(removed.iter().map(|(kind, kv)| (*kind, &kv.key[..])).collect::<Vec<_>>(), [(1, &b"a"[..]), (1, b"b")]);
    assert_eq!(removed[0].1.mod_revision, removed[1].1.mod_revision);

    let ttl = ours.client.ttl(&PbLeaseTimeToLiveRequest { id: granted.id, keys: true }).await.unwrap();
    assert_eq!(ttl.ttl, -1);
    let ttl = ours.client.ttl(&PbLeaseTimeToLiveRequest { id: 7, keys: true }).await.unwrap();
    assert_eq!((ttl.granted_ttl, ttl.keys), (2, vec![b"c".to_vec()]));

    keep.send(PbLeaseKeepAliveRequest { id: 99 }).await.unwrap();
    while kept_alive.message().await.unwrap().unwrap().id != 99 {}
}

#[tokio::test]
async fn progress_comes_after_the_events_that_it_covers() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    for i in 0..3_000 {
        ours.client.put(&put(&format!("k{i:04}"), vec![b'x'; 2_000])).await.unwrap();
    }

    let mut watch = Watch::open(&ours, &WatchCreate { start_revision: 1, ..all() }).await;
    watch.requests.send(watch_progress()).await.unwrap();
    assert!(watch.next().await.created);

    let mut seen = 0;
    loop {
        let response = watch.next().await;
        if response.watch_id == -1 {
            assert_eq!((response.header.unwrap().revision, seen), (3_001, 3_000));
            break;
        }
        seen += response.events.len();
    }

    // A progress response (watch id -1) says that all watches of the stream are complete up to a revision. A watch that
    // starts in the future delays this response until the store reaches the revision before that start.
    let future = WatchCreate { start_revision: 3_003, ..all() };
    watch.requests.send(future.request()).await.unwrap();
    assert!(watch.next().await.created);

    watch.requests.send(watch_progress()).await.unwrap();
    ours.client.put(&put("one", "x")).await.unwrap();
    let response = watch.next().await;
    assert_eq!((response.watch_id, response.events.len()), (0, 1));

    let response = watch.next().await;
    assert_eq!((response.watch_id, response.header.unwrap().revision), (-1, 3_002));
}

#[tokio::test]
async fn a_stopping_server_notifies_its_watchers() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    let mut watch = Watch::open(&ours, &all()).await;
    assert!(watch.next().await.created);
    ours.client.put(&put("a", "x")).await.unwrap();
    assert_eq!(watch.next().await.events.len(), 1);
    ours.api.close_streams();
    let end = tokio::time::timeout(TEST_TIMEOUT, watch.responses.message()).await.unwrap().unwrap_err();
    assert_eq!((end.code(), end.message()), (Code::Unavailable, "etcdserver: server stopped"));
    assert_eq!(ours.api.watches().watchers(), (0, 0));
}

#[tokio::test]
async fn idle_watches_get_progress_notifications() {
    let watch = WatchConfig { progress_interval: Duration::from_millis(100), ..WatchConfig::default() };
    let ours = EtcdApiServer::start(EtcdApiConfig { watch, ..EtcdApiConfig::default() }).await;
    ours.client.put(&put("a", "x")).await.unwrap();
    let mut watch = Watch::open(&ours, &WatchCreate { progress_notify: true, ..all() }).await;
    assert!(watch.next().await.created);
    let response = watch.next().await;
    assert_eq!((response.watch_id, response.header.unwrap().revision, response.events.len()), (0, 2, 0));
}

#[tokio::test]
async fn a_watch_from_the_compacted_revision_misses_nothing() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    ours.client.put(&put("a", "x")).await.unwrap();
    ours.client.put(&put("b", "x")).await.unwrap();
    let delete = PbDeleteRequest { key: b"a".to_vec(), ..Default::default() };
    ours.client.delete(&delete).await.unwrap();
    ours.client.compact(&PbCompactionRequest { revision: 4, physical: true }).await.unwrap();

    let mut watch = Watch::open(&ours, &WatchCreate { start_revision: 4, ..all() }).await;
    assert!(watch.next().await.created);
    let events = watch.next().await.events;
    assert_eq!((events.len(), events[0].r#type), (1, 1), "the delete of the compacted revision itself");

    let mut watch = Watch::open(&ours, &WatchCreate { start_revision: 3, ..all() }).await;
    assert!(watch.next().await.created);
    let response = watch.next().await;
    assert!(response.canceled);
    assert_eq!(response.compact_revision, 4);
}

#[tokio::test]
async fn a_stalled_client_misses_no_events_and_blocks_no_other_client() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    let mut slow = Watch::open(&ours, &all()).await;
    assert!(slow.next().await.created);

    let mut quick = Watch::open(&ours, &all()).await;
    assert!(quick.next().await.created);

    // Many more events than the server's queue for the stream and the connection can hold.
    let puts = 300;
    let client = ours.client.clone();
    let value = vec![b'v'; 100_000];
    let writer = tokio::spawn(async move {
        for i in 0..puts {
            client.put(&put(&format!("k{i}"), value.clone())).await.unwrap();
        }
    });

    let mut seen = 0;
    while seen < puts {
        seen += quick.next().await.events.len();
    }

    writer.await.unwrap();
    let mut revisions = Vec::new();
    while revisions.len() < puts {
        revisions.extend(slow.next().await.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
    }
    assert_eq!(revisions, (2..2 + puts as i64).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_client_that_disconnects_without_reading_leaks_no_watches() {
    let mut ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    // The client connects through a proxy, so that the test can cut the connection. Dropping the client would not close
    // it while the client is still waiting to send.
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_address = proxy.local_addr().unwrap();
    let server = ours.address;
    let proxy = tokio::spawn(async move {
        let (mut client, _) = proxy.accept().await.unwrap();
        let mut server = tokio::net::TcpStream::connect(server).await.unwrap();
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    });

    ours.client = RawClient::with_window(proxy_address, 65_535);
    let watch = Watch::open(&ours, &all()).await;

    // Sends until the server stops reading requests. The server may also close the connection, because too many
    // requests are queued.
    let send_request = || tokio::time::timeout(Duration::from_secs(5), watch.requests.send(all().request()));
    let mut asked = 0;
    while matches!(send_request().await, Ok(Ok(()))) {
        asked += 1;
    }

    assert!(asked > 1_000, "only {asked} requests were taken");
    proxy.abort();
    let start = Instant::now();
    while ours.api.watches().watchers().0 > 0 {
        assert!(start.elapsed() < TEST_TIMEOUT, "its watches stay: {:?}", ours.api.watches().watchers());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn large_revisions_are_fragmented_only_on_request() {
    let watch = WatchConfig { max_fragment_bytes: 100_000, ..WatchConfig::default() };
    let ours = EtcdApiServer::start(EtcdApiConfig { watch, ..EtcdApiConfig::default() }).await;
    let mut whole = Watch::open(&ours, &all()).await;
    let mut chunks = Watch::open(&ours, &WatchCreate { fragment: true, ..all() }).await;
    assert!(whole.next().await.created && chunks.next().await.created);

    let op = |i: i32| PbTxnRequestOp {
        request: Some(PbTxnOpRequest::RequestPut(put(&format!("k{i:03}"), vec![7; 10_000]))),
    };
    ours.client.txn(&PbTxnRequest { success: (0..50).map(op).collect(), ..Default::default() }).await.unwrap();
    let response = whole.next().await;
    assert_eq!((response.events.len(), response.fragment), (50, false));

    let mut seen = 0;
    let mut frames = 0;
    loop {
        let response = chunks.next().await;
        seen += response.events.len();
        frames += 1;
        assert_eq!(response.fragment, seen < 50);
        if !response.fragment {
            break;
        }
    }

    assert!(seen == 50 && frames >= 5, "{seen} events in {frames} frames");
}

#[tokio::test]
async fn oversized_requests_get_etcd_errors() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    let too_large = refused(ours.client.put(&put("a", vec![0; 1_600_000])).await);
    assert_eq!(too_large, (Code::InvalidArgument, "etcdserver: request is too large".to_owned()));

    // The code must not be OUT_OF_RANGE, because etcd's clients read that code as "the revision was compacted".
    let (code, text) = refused(ours.client.put(&put("a", vec![0; 3 << 20])).await);
    assert!(code == Code::ResourceExhausted && text.contains("received message larger than max"), "{code:?}: {text}");

    let unknown_sort = PbRangeRequest { key: b"a".to_vec(), sort_order: 3, ..Default::default() };
    let unknown_sort = refused(ours.client.range(&unknown_sort).await);
    assert_eq!(unknown_sort, (Code::InvalidArgument, "etcdserver: invalid sort option".to_owned()));

    let op = PbTxnRequestOp {
        request: Some(PbTxnOpRequest::RequestRange(PbRangeRequest { key: b"a".to_vec(), ..Default::default() })),
    };
    let too_many = refused(ours.client.txn(&PbTxnRequest { success: vec![op; 129], ..Default::default() }).await);
    assert_eq!(too_many, (Code::InvalidArgument, "etcdserver: too many operations in txn request".to_owned()));
    assert_eq!(ours.client.put(&put("a", vec![0; 1_500_000])).await.unwrap().header.unwrap().revision, 2);
}

#[tokio::test]
async fn the_quota_raises_an_alarm_that_an_operator_clears() {
    let ours = EtcdApiServer::start(EtcdApiConfig { quota_bytes: 200_000, ..EtcdApiConfig::default() }).await;
    let no_space = (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded".to_owned());
    let full = loop {
        let response = ours.client.put(&put("same", vec![0; 10_000])).await;
        if response.is_err() {
            break refused(response);
        }
    };
    assert_eq!(full, no_space);
    assert_eq!(refused(ours.client.put(&put("small", "x")).await), no_space, "the alarm holds, also for the small");

    let alarms = ours.client.alarm(&PbAlarmRequest::default()).await.unwrap().alarms;
    assert_eq!(alarms, [PbAlarmMember { member_id: 11, alarm: 1 }]);
    assert!(ours.client.status(&PbStatusRequest::default()).await.unwrap().errors[0].contains("NOSPACE"));

    let delete = PbDeleteRequest { key: b"same".to_vec(), ..Default::default() };
    let revision = ours.client.delete(&delete).await.unwrap().header.unwrap().revision;
    ours.client.compact(&PbCompactionRequest { revision, physical: true }).await.unwrap();
    let clear = PbAlarmRequest { action: 2, member_id: 11, alarm: 1 };
    assert_eq!(ours.client.alarm(&clear).await.unwrap().alarms.len(), 1);
    ours.client.put(&put("small", "x")).await.unwrap();
}

#[tokio::test]
async fn a_long_range_sees_one_revision_despite_concurrent_writes() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    for batch in 0..100 {
        let op = |i: i32| PbTxnRequestOp {
            request: Some(PbTxnOpRequest::RequestPut(put(&format!("k{:05}", batch * 100 + i), "0"))),
        };
        ours.client.txn(&PbTxnRequest { success: (0..100).map(op).collect(), ..Default::default() }).await.unwrap();
    }

    // Each transaction writes both the first and the last key. So a consistent read finds the same revision in both.
    let both = |i: u32| {
        let op = |key: &str| PbTxnRequestOp { request: Some(PbTxnOpRequest::RequestPut(put(key, i.to_string()))) };
        PbTxnRequest { success: vec![op("k00000"), op("k09999")], ..Default::default() }
    };
    ours.client.txn(&both(0)).await.unwrap();

    let client = ours.client.clone();
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let stopped = std::sync::Arc::clone(&stop);
    let order = std::sync::atomic::Ordering::Relaxed;
    let writer = tokio::spawn(async move {
        let mut writes = 0;
        while !stopped.load(order) {
            writes += 1;
            client.txn(&both(writes)).await.unwrap();
        }
        writes
    });

    for _ in 0..10 {
        let everything = PbRangeRequest { key: vec![0], range_end: vec![0], ..Default::default() };
        let response = ours.client.range(&everything).await.unwrap();
        assert_eq!(response.kvs.len(), 10_000);
        assert_eq!(response.kvs[0].mod_revision, response.kvs[9_999].mod_revision);
        assert!(response.kvs.iter().all(|kv| kv.mod_revision <= response.header.as_ref().unwrap().revision));
    }

    stop.store(true, order);
    assert!(writer.await.unwrap() > 10);
}

#[tokio::test]
async fn a_streamed_snapshot_matches_the_state() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    for i in 0..500 {
        ours.client.put(&put(&format!("k{}", i % 50), vec![1; 5_000])).await.unwrap();
    }

    let (requests, receiver) = tokio::sync::mpsc::channel(1);
    requests.send(PbSnapshotRequest::default()).await.unwrap();
    drop(requests);
    let mut responses: Streaming<PbSnapshotResponse> =
        ours.client.streaming("/etcdserverpb.Maintenance/Snapshot", receiver).await.unwrap();
    let mut bytes = Vec::new();
    while let Some(response) = responses.message().await.unwrap() {
        bytes.extend(response.blob);
    }

    let store = minipod_store::mvcc::bolt::import(&bytes).unwrap();
    let hash = ours.client.hash_kv(&PbHashKvRequest::default()).await.unwrap();
    assert_eq!(store.hash(0).unwrap(), (hash.hash, hash.header.unwrap().revision));
}

#[tokio::test]
async fn unsupported_methods_return_unimplemented() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    for path in [
        "/etcdserverpb.Auth/AuthEnable",
        "/v3lockpb.Lock/Lock",
        "/v3electionpb.Election/Campaign",
        "/etcdserverpb.KV/New",
    ] {
        let response: Result<PbAuthEnableResponse, _> = ours.client.unary(path, PbAuthEnableRequest::default()).await;
        assert_eq!(response.unwrap_err().code(), Code::Unimplemented, "{path}");
    }
}

#[tokio::test]
async fn the_health_service_reports_process_health_for_known_services() {
    // The test has no types for the health service's messages, so it uses etcd's messages with the same encoding.
    // `PbPutRequest::key` carries the service's name, and `PbAlarmMember::member_id` the status (1 is SERVING).
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    ours.replica.lose_leader();
    let check = async |service: &str| {
        let response: Result<PbAlarmMember, _> =
            ours.client.unary("/grpc.health.v1.Health/Check", put(service, "")).await;
        response.map(|response| response.member_id).map_err(|status| status.code())
    };
    for (service, expected) in [("", Ok(1)), ("etcdserverpb.KV", Ok(1)), ("nobody", Err(Code::NotFound))] {
        assert_eq!(check(service).await, expected, "{service:?}");
    }
}

#[tokio::test]
async fn a_client_that_requires_a_leader_gets_no_stale_data() {
    use etcd_client::{Client, ConnectOptions, GetOptions};
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    ours.client.put(&put("a", "old")).await.unwrap();
    ours.replica.lose_leader();
    let own_state = || Some(GetOptions::new().with_serializable());

    for (requires_leader, expected) in [(false, Ok(1)), (true, Err("etcdserver: no leader"))] {
        let options = ConnectOptions::new().with_require_leader(requires_leader);
        let mut client = Client::connect([ours.address.to_string()], Some(options)).await.unwrap();
        let found = client.get("a", own_state()).await.map(|response| response.kvs().len());
        match (found, expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected),
            (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            other => panic!("demands a leader: {requires_leader}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn authenticate_reports_that_auth_is_disabled() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    let login = PbAuthenticateRequest { name: "root".to_owned(), password: "secret".to_owned() };
    let response: Result<PbAuthenticateResponse, _> = ours.client.unary("/etcdserverpb.Auth/Authenticate", login).await;
    let not_enabled = "etcdserver: authentication is not enabled".to_owned();
    assert_eq!(refused(response), (Code::FailedPrecondition, not_enabled));

    // The test decodes the response as another message type, whose field 2 is the string `token`. The real field 2 is
    // the flag `enabled`, which is sent only if it is true. So decoding succeeds only if authentication is off.
    let status: PbAuthenticateResponse =
        ours.client.unary("/etcdserverpb.Auth/AuthStatus", PbAuthEnableRequest::default()).await.unwrap();
    assert_eq!(status.token, "", "it is off");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_port_answers_probes_over_plain_http() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let whole = common::FullStore::start().await;
    whole.client.put(&put("a", vec![0; 100_000])).await.unwrap();
    let send_request = async |request: &str| {
        let mut stream = tokio::net::TcpStream::connect(whole.address).await.unwrap();
        let request = format!("{request} HTTP/1.1\r\nHost: store\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    };

    for (request, status, body) in [
        ("GET /health", "200 OK", "{\"health\":\"true\",\"reason\":\"\"}"),
        ("GET /livez", "200 OK", "ok\n"),
        ("GET /readyz", "200 OK", "ok\n"),
        ("GET /version", "200 OK", "{\"etcdserver\":\"3.5.13+minipod\",\"etcdcluster\":\"3.5.0\"}"),
        ("POST /health", "405 Method Not Allowed", "Method Not Allowed\n"),
    ] {
        let response = send_request(request).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}\r\n")) && response.ends_with(body),
            "{request}: {response}"
        );
    }

    // The quota applies to the stored keys and values, so both fields must report their size and not that of the files.
    let status = whole.client.status(&PbStatusRequest::default()).await.unwrap();
    assert_eq!(status.db_size, status.db_size_in_use, "the quota is held against the state");
}

#[test]
fn undecodable_commands_change_nothing() {
    let mut machine = StateMachine::new();
    let mut rng = common::Rng(3);
    for index in 1..20_000 {
        let command: Vec<u8> =
            (0..rng.below(40)).map(|at| if at == 0 { rng.below(13) as u8 } else { rng.next() as u8 }).collect();
        machine.apply(index, &command);
        assert_eq!(machine.applied(), index);
        let _ = minipod_store::wire::WatchRequest::decode(&command);
        let _ = minipod_store::wire::lease(&command);
    }
}
