//! Tests of cluster images (uploaded with `minictl image load` and replicated among nodes), with a real etcd. The test
//! simulates the node agents, which receive the image table and requests on a control stream (session), and serve each
//! request on a separate stream (tunnel). `keepers` are the nodes that hold an image's replicas.
//!
//! A blob is one hex digit repeated, and its digest is that digit 64 times. So a list of blobs is a string such as
//! `123`.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use minipod_cluster_images::{
    AVAILABLE, ClusterImage, DescribedImage, ImageBlob, ImageLayer, ImageTable, ImageVersion, ImageWork,
    ImageWorkResponse, REDUNDANT, object_name,
};
use minipod_component_base::lock;
use minipod_proto::{
    Kind,
    v1::{
        AgentHello, AgentMessage, BlobLossReport, ClusterImageLoadRequest, ClusterImageLoadStart,
        ClusterImageLoadSummary, Document, ImageInfo, ImageListResponse, ImageLoadResponse, ImageRemoveRequest,
        ImageSaveRequest, OpenStream, ReadBlobRequest, RemoveUnusedTagsRequest, TunnelEnd, TunnelFrame, UpdateRequest,
        agent_message, cluster_image_load_news::News, cluster_image_load_request::Message,
        cluster_image_load_start::File, image_blobs_client::ImageBlobsClient, images_client::ImagesClient,
        nodes_client::NodesClient, open_stream::Request, server_message, tunnel_frame::Frame,
    },
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming, transport::Channel};

use crate::support::*;

const NAME: &str = "docker.io/library/web:1";
const BLOB_BYTES: usize = 10;

fn digest(digit: char) -> String {
    format!("sha256:{}", digit.to_string().repeat(64))
}

fn digit_of(digest: &str) -> char {
    digest.chars().last().expect("a digest")
}

fn content(digit: char) -> Bytes {
    digit.to_string().repeat(BLOB_BYTES).into()
}

#[derive(Default)]
struct FakeNode {
    blobs: BTreeSet<char>,
    room_bytes: u64,
    /// The unpacked size that it reports for each archive.
    unpacked_bytes: u64,
    /// Whether it aborts in the middle of each blob that it sends.
    is_flaky: bool,
    has_broken_disk: bool,
    table: ImageTable,
    /// For each pod that arrived, the last digit of the id that the image name had in the table at that moment.
    seen_by_pods: Vec<Option<char>>,
    unpacked: String,
    /// The last digit of the id that the image name points to among the unpacked images.
    named: Option<char>,
}

type SharedNode = Arc<Mutex<FakeNode>>;

async fn join(server: &Server, name: &str, room_bytes: u64) -> SharedNode {
    let mut registered = node(name, "4", "4Gi", "10");
    let architecture = if name == "arm" { "arm64" } else { "amd64" };
    registered.status_mut().node_info.get_or_insert_default().architecture = architecture.into();
    register(server, registered).await;

    let state = Arc::new(Mutex::new(FakeNode { room_bytes, ..FakeNode::default() }));
    let (send, messages) = mpsc::channel(1);
    let hello = agent_message::Message::Hello(AgentHello { node: name.into(), ..AgentHello::default() });
    send.send(AgentMessage { message: Some(hello) }).await.expect("room");
    let mut client = server.nodes().await;
    let node = Arc::clone(&state);
    let mut session = client.session(ReceiverStream::new(messages)).await.expect("a session").into_inner();
    tokio::spawn(async move {
        let _keeps_the_session = send;
        while let Ok(Some(message)) = session.message().await {
            match message.message {
                Some(server_message::Message::ClusterImages(changes)) => lock(&node).table.apply(&changes),
                Some(server_message::Message::OpenStream(open)) => {
                    tokio::spawn(serve(client.clone(), open, Arc::clone(&node)));
                }
                Some(server_message::Message::PodUpsert(_)) => {
                    let mut node = lock(&node);
                    let current = node.table.find("web:1", "").map(|(_, version)| digit_of(&version.id));
                    node.seen_by_pods.push(current);
                }
                _ => {}
            }
        }
    });
    state
}

async fn serve(mut client: NodesClient<Channel>, open: OpenStream, node: SharedNode) {
    let (send, frames) = mpsc::channel(4);
    send.send(TunnelFrame { frame: Some(Frame::Open(open.stream_id)) }).await.expect("room");
    let Ok(inbound) = client.tunnel(ReceiverStream::new(frames)).await else { return };
    let mut inbound = inbound.into_inner();
    let (response, code) = match open.request {
        Some(Request::ImageWork(json)) => work(ImageWork::decode(&json).expect("an order"), &mut inbound, &node).await,
        Some(Request::ImageSave(_)) => match lock(&node).named {
            Some(digit) => (Some(Frame::Data(content(digit))), Code::Ok),
            None => (None, Code::NotFound),
        },
        Some(Request::ImageList(_)) => {
            let info = |digit| ImageInfo { names: vec![NAME.into()], digest: digest(digit), ..ImageInfo::default() };
            (
                Some(Frame::Images(ImageListResponse {
                    images: Vec::from_iter(lock(&node).named.map(info)),
                    kept: Vec::new(),
                })),
                Code::Ok,
            )
        }
        _ => (Some(Frame::Images(ImageListResponse::default())), Code::Ok),
    };
    for frame in response.into_iter().chain([Frame::End(TunnelEnd {
        code: code as i32,
        message: "fake".into(),
        ..TunnelEnd::default()
    })]) {
        let _ = send.send(TunnelFrame { frame: Some(frame) }).await;
    }

    while let Ok(Some(_)) = inbound.message().await {}
}

async fn work(order: ImageWork, inbound: &mut Streaming<TunnelFrame>, node: &SharedNode) -> (Option<Frame>, Code) {
    let mut received = Vec::new();
    while matches!(&order, ImageWork::Receive(blobs) if received.len() < blobs.len() * BLOB_BYTES) {
        let Ok(Some(TunnelFrame { frame: Some(Frame::Data(data)) })) = inbound.message().await else { break };
        received.extend(data);
    }

    let mut node = lock(node);
    let digits = |blobs: &[ImageBlob]| Vec::from_iter(blobs.iter().map(|blob| digit_of(&blob.digest)));
    match order {
        ImageWork::Missing(mut blobs) => {
            blobs.retain(|blob| !node.blobs.contains(&digit_of(&blob.digest)));
            (Some(ImageWorkResponse::Missing { blobs, room_bytes: node.room_bytes }.to_frame()), Code::Ok)
        }
        ImageWork::Receive(_) if node.has_broken_disk => (None, Code::Internal),
        ImageWork::Receive(blobs) if received == Vec::from_iter(digits(&blobs).into_iter().flat_map(content)) => {
            node.blobs.extend(digits(&blobs));
            (None, Code::Ok)
        }
        ImageWork::Receive(_) => (None, Code::InvalidArgument),
        ImageWork::Send(blobs) => match digits(&blobs)[0] {
            digit if !node.blobs.contains(&digit) => (None, Code::NotFound),
            digit if node.is_flaky => (Some(Frame::Data(content(digit).slice(..3))), Code::Unavailable),
            digit => (Some(Frame::Data(content(digit))), Code::Ok),
        },
        // Each file is a layer, and the last one gives the id. The ids a and b have an architecture.
        ImageWork::Describe { files, name, .. } => {
            let blobs = files.into_iter().map(|file| file.blob);
            let layers = blobs.map(|ImageBlob { digest, bytes }| ImageLayer { diff_id: digest.clone(), digest, bytes });
            let layers = Vec::from_iter(layers);
            let id = layers[layers.len() - 1].digest.clone();
            let architecture = match digit_of(&id) {
                'a' => "amd64",
                'b' => "arm64",
                _ => "",
            };
            let version = ImageVersion { id, layers, architecture: architecture.into(), ..Default::default() };
            (
                Some(
                    ImageWorkResponse::Described(vec![DescribedImage {
                        names: vec![name],
                        version,
                        unpacked_bytes: node.unpacked_bytes,
                    }])
                    .to_frame(),
                ),
                Code::Ok,
            )
        }
        ImageWork::Query(_) | ImageWork::Inspect(..) => (None, Code::Unimplemented),
        ImageWork::Provide { version, .. } => {
            node.unpacked.push(digit_of(&version.id));
            node.named = Some(digit_of(&version.id));
            (Some(Frame::ImageLoaded(ImageLoadResponse::default())), Code::Ok)
        }
    }
}

/// Loads an image with these layers, and sends at most `limit` of the blobs that the server requests. Returns the
/// requested ones.
async fn try_load(
    server: &Server,
    layers: &str,
    on_demand: bool,
    limit: usize,
) -> Result<(String, ClusterImageLoadSummary), Status> {
    load_with(server, layers, ClusterImageLoadStart { on_demand, ..Default::default() }, limit).await
}

async fn load_with(
    server: &Server,
    layers: &str,
    options: ClusterImageLoadStart,
    limit: usize,
) -> Result<(String, ClusterImageLoadSummary), Status> {
    let files =
        layers.chars().map(|digit| File { path: digit.into(), digest: digest(digit), bytes: BLOB_BYTES as u64 });
    let start = ClusterImageLoadStart { files: files.collect(), name: NAME.into(), ..options };
    let (send, requests) = mpsc::channel(16);
    send.send(ClusterImageLoadRequest { message: Some(Message::Start(start)) }).await.expect("room");

    let mut client = ImagesClient::new(server.channel().await);
    let mut responses = client.load_into_cluster(ReceiverStream::new(requests)).await?.into_inner();
    let Some(News::Wanted(wanted)) = responses.message().await?.and_then(|news| news.news) else { panic!("no list") };
    let wanted: String = wanted.digests.iter().map(|digest| digit_of(digest)).collect();
    for digit in wanted.chars().take(limit) {
        send.send(ClusterImageLoadRequest { message: Some(Message::Data(content(digit))) }).await.expect("open");
    }

    drop(send);
    let Some(News::Summary(summary)) = responses.message().await?.and_then(|news| news.news) else { panic!("no end") };
    Ok((wanted, summary))
}

async fn load(server: &Server, layers: &str, on_demand: bool) -> (String, ClusterImageLoadSummary) {
    try_load(server, layers, on_demand, usize::MAX).await.expect("the load succeeds")
}

async fn stored(server: &Server) -> Result<ClusterImage, Status> {
    let object = server.objects().await.get(get("ClusterImage", "", &object_name(NAME))).await?;
    Ok(ClusterImage::read(object.get_ref()).expect("a ClusterImage"))
}

/// Waits until these nodes have complete replicas of all versions, and until exactly these conditions are false.
async fn until_kept(server: &Server, nodes: &str, lacking: &[&str]) {
    eventually(&format!("the copies are on {nodes:?}"), || async {
        let image = stored(server).await.map_err(|error| error.to_string())?;
        let is_kept = |version: &ImageVersion| String::from_iter(BTreeSet::from_iter(version.nodes.clone())) == nodes;
        let lacks =
            Vec::from_iter([AVAILABLE, REDUNDANT].into_iter().filter(|kind| image.false_condition(kind).is_some()));
        if image.status.versions.iter().all(is_kept) && lacks == lacking { Ok(()) } else { Err(format!("{image:?}")) }
    })
    .await;
}

async fn read(server: &Server, digit: char) -> Result<Bytes, Status> {
    let request = ReadBlobRequest { node: "c".into(), digest: digest(digit) };
    let mut chunks = ImageBlobsClient::new(server.channel().await).read(request).await?.into_inner();
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.message().await? {
        bytes.extend(chunk.data);
    }
    Ok(bytes.into())
}

/// The last digit of the saved image's id.
async fn save(server: &Server, nodes: &[&str]) -> Result<char, Status> {
    let nodes = nodes.iter().map(|&node| node.to_owned()).collect();
    let request = ImageSaveRequest { nodes, images: vec!["web:1".into()], ..ImageSaveRequest::default() };
    let mut chunks = ImagesClient::new(server.channel().await).save(request).await?.into_inner();
    Ok(chunks.message().await?.expect("a chunk").data[0].into())
}

async fn report_loss(server: &Server, node: &str) {
    let report = BlobLossReport { node: node.into() };
    ImageBlobsClient::new(server.channel().await).report_loss(report).await.expect("the node is checked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_sends_new_blobs_and_nodes_read_them_from_either_replica() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    assert_eq!(try_load(server, "1", true, 0).await.expect_err("no node").code(), Code::Unavailable);
    let [a, b, c] = [join(server, "a", 900).await, join(server, "b", 800).await, join(server, "c", 0).await];
    assert_eq!(try_load(server, "x", true, 0).await.expect_err("no digest").code(), Code::InvalidArgument);
    assert_eq!(try_load(server, "12", true, 1).await.expect_err("half of it").code(), Code::Aborted);
    assert_eq!(stored(server).await.expect_err("nothing is recorded").code(), Code::NotFound);

    let (sent, summary) = load(server, "12", false).await;
    assert_eq!((sent.as_str(), summary.images[0].keepers.concat().as_str()), ("12", "ab"));
    assert_eq!((summary.nodes.len(), summary.warnings.len()), (3, 0));
    let (sent, summary) = load(server, "13", true).await;
    assert_eq!((sent.as_str(), summary.images[0].is_unchanged), ("3", false));
    let kept = [&a, &b, &c].map(|node| String::from_iter(lock(node).blobs.clone()));
    assert_eq!((kept, lock(&c).unpacked.clone()), (["123", "123", ""].map(String::from), "2".to_owned()));

    let mut bound = pod("p", "100m", "10Mi");
    bound.spec_mut().node_name = "c".into();
    create_pod(server, bound).await;
    let seen = eventually("the pod comes", || async { lock(&c).seen_by_pods.first().copied().ok_or(String::new()) });
    assert_eq!(seen.await, Some('3'));

    let before = stored(server).await.expect("the image");
    let (sent, summary) = load(server, "13", true).await;
    assert_eq!((sent.as_str(), summary.images[0].is_unchanged), ("", true));
    assert_eq!(stored(server).await.expect("the image"), before);

    lock(&a).is_flaky = true;
    assert_eq!(read(server, '2').await.expect("b gives the rest"), content('2'));
    lock(&b).is_flaky = true;
    let failure = read(server, '2').await.expect_err("both break off");
    assert!(failure.message().contains("node a: fake; node b: fake"), "{failure}");
    lock(&a).blobs.insert('f');
    assert_eq!(read(server, 'f').await.expect_err("a blob of no image").code(), Code::NotFound);

    let mut images = ImagesClient::new(server.channel().await);
    images
        .remove(ImageRemoveRequest { nodes: vec!["a".into()], images: vec!["web:1".into()], force: false })
        .await
        .expect("removed");
    assert_eq!(stored(server).await.expect("a removal on one node leaves the image"), before);
    let removed =
        images.remove(ImageRemoveRequest { nodes: Vec::new(), images: vec!["web:1".into()], force: false }).await;
    let rows = Vec::from_iter(removed.expect("removed").get_ref().nodes.iter().map(|node| node.images.len()));
    assert_eq!(rows, [2, 2, 0]);
    eventually("the table is empty", || async { lock(&a).table.rows.is_empty().then_some(()).ok_or(String::new()) })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_and_damaged_copies_are_made_again() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let a = join(server, "a", 900).await;
    assert!(load(server, "12", true).await.1.warnings[0].contains("only node a"));
    until_kept(server, "a", &[REDUNDANT]).await;
    let b = join(server, "b", 800).await;
    until_kept(server, "ab", &[]).await;

    // No node has a complete replica, but together they have every blob.
    lock(&a).blobs.remove(&'1');
    lock(&b).blobs.remove(&'2');
    report_loss(server, "a").await;
    report_loss(server, "b").await;
    let are_whole = || [&a, &b].iter().all(|node| lock(node).blobs.len() == 2);
    eventually("the repair", || async { are_whole().then_some(()).ok_or(String::new()) }).await;
    until_kept(server, "ab", &[]).await;

    let c = join(server, "c", 700).await;
    let with_more_room = join(server, "d", 750).await;
    lock(&with_more_room).has_broken_disk = true;
    server.objects().await.delete(delete("Node", "", "a")).await.expect("deleted");
    until_kept(server, "bc", &[]).await;

    lock(&b).blobs.remove(&'1');
    lock(&c).blobs.remove(&'1');
    report_loss(server, "b").await;
    report_loss(server, "c").await;
    until_kept(server, "", &[AVAILABLE, REDUNDANT]).await;
    eventually("the event", || async {
        let events = format!("{:?}", server.objects().await.list(list("Event")).await);
        if events.contains("no node can give docker.io/library/web:1") { Ok(()) } else { Err(events) }
    })
    .await;
    assert_eq!(load(server, "12", true).await.0, "1");
    until_kept(server, "bc", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_stays_for_its_architecture_and_for_a_pod_that_runs_it() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let nodes = [join(server, "a", 900).await, join(server, "arm", 800).await];
    load(server, "a", true).await;
    load(server, "b", false).await;
    assert_eq!(nodes.each_ref().map(|node| lock(node).unpacked.clone()), ["a", "b"]);

    load(server, "1", true).await;
    let mut user = pod("p", "100m", "10Mi");
    user.spec_mut().node_name = "a".into();
    user.spec_mut().containers[0].image = format!("web:1@{}", digest('a'));
    let mut user = create_pod(server, user).await;
    user.metadata.get_or_insert_default().resource_version.clear();
    let mut images = ImagesClient::new(server.channel().await);
    for (phase, refusal) in [("Running", "by Pod default/p, and no copy would be left"), ("Succeeded", "")] {
        user.status_mut().phase = phase.into();
        let report = UpdateRequest { object: Some(user.clone().into()), dry_run: false };
        server.objects().await.update_status(report).await.expect("written");
        let removed =
            images.remove(ImageRemoveRequest { nodes: Vec::new(), images: vec!["web:1".into()], force: false }).await;
        let error = removed.expect("an answer").into_inner().nodes.remove(0).error;
        assert!(error.ends_with(refusal), "{phase}: {error}");
        assert_eq!(stored(server).await.is_ok(), phase == "Running", "{phase}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_avoids_broken_disks() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let [a, b, _c] = [join(server, "a", 900).await, join(server, "b", 800).await, join(server, "c", 700).await];
    lock(&a).has_broken_disk = true;
    let failure = try_load(server, "12", true, usize::MAX).await.expect_err("the upload cannot be repeated");
    assert_eq!((failure.code(), failure.message()), (Code::Internal, "node a: fake"));
    assert_eq!(load(server, "12", true).await.1.images[0].keepers.concat(), "bc");

    // Node b is missing the fewest blobs, and fails before the upload, while it fetches a blob from c.
    lock(&a).has_broken_disk = false;
    lock(&b).has_broken_disk = true;
    lock(&b).blobs = BTreeSet::from(['1', '3', '4']);
    assert_eq!(load(server, "12345", true).await.1.images[0].keepers.concat(), "ac");
}

#[tokio::test(flavor = "multi_thread")]
async fn save_gives_the_clusters_image_and_rm_spares_that_of_a_stopped_workload() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let [a, b] = [join(server, "a", 900).await, join(server, "b", 800).await];
    lock(&a).named = Some('e');
    assert_eq!(save(server, &[]).await.expect("the cluster has none"), 'e');
    load(server, "1", true).await;
    for _ in 0..2 {
        assert_eq!(save(server, &[]).await.expect("b unpacks it once"), '1');
        assert_eq!([&a, &b].map(|node| lock(node).unpacked.clone()), ["", "1"]);
    }
    assert_eq!(save(server, &["a"]).await.expect("the node's own"), 'e');
    lock(&b).named = Some('f');
    let refusal = save(server, &[]).await.expect_err("each node has its own");
    assert!(refusal.message().contains("has another image of that name"), "{refusal}");

    let mut workload = Document::empty(Kind::Deployment);
    let meta = workload.metadata.get_or_insert_default();
    (meta.namespace, meta.name) = ("default".into(), "web".into());
    meta.annotations.insert("minipod.dev/sleep-after".into(), "1m".into());
    meta.annotations.insert("minipod.dev/sleep-depth".into(), "Stop".into());
    workload.set_content(serde_json::json!({
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": {
            "metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "app", "image": "web:1"}]}}},
        "status": {"conditions": [
            {"type": "Sleeping", "status": "True", "reason": "Stopped", "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
    }));
    let mut objects = server.objects().await;
    objects.create(create(workload.clone())).await.expect("created");
    objects.update_status(UpdateRequest { object: Some(workload.into()), dry_run: false }).await.expect("stopped");
    let request = ImageRemoveRequest { nodes: Vec::new(), images: vec!["web:1".into()], force: false };
    let removed = ImagesClient::new(server.channel().await).remove(request).await;
    let error = removed.expect("an answer").into_inner().nodes.remove(0).error;
    assert!(error.contains("is in use by Deployment default/web"), "{error}");
    stored(server).await.expect("the image stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_cannot_create_an_image_with_versions_or_under_another_name() {
    let cluster = Cluster::start().await;
    let mut objects = cluster.server.objects().await;
    let mut image = ClusterImage::new(NAME);
    image.status.versions.push(ImageVersion { id: digest('1'), current: true, ..ImageVersion::default() });
    objects.create(create(image.to_object())).await.expect("created");
    assert_eq!(stored(&cluster.server).await.expect("the object").status.versions, []);
    image.metadata.name = "web".into();
    let refusal = objects.create(create(image.to_object())).await.expect_err("a second object for the name");
    assert!(refusal.message().contains(&object_name(NAME)), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_load_records_nothing_and_a_full_node_unpacks_nothing() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let nodes = [join(server, "a", 900).await, join(server, "b", 800).await, join(server, "c", 50).await];
    lock(&nodes[0]).unpacked_bytes = 100;

    let own =
        ClusterImageLoadStart { repositories: vec!["web".into()], expire_after_seconds: 600, ..Default::default() };
    let (_, summary) = load_with(server, "a", own, usize::MAX).await.expect("its own repository");
    assert_eq!(nodes.each_ref().map(|node| lock(node).unpacked.clone()), ["a", "a", ""]);
    assert!(summary.images[0].expires && summary.warnings.concat().contains("prune --unused-tags"), "{summary:?}");
    let before = stored(server).await.expect("the image");

    for (layers, repository, expire_after_seconds, words) in [
        ("b", "web", 0, "the archive is for arm64, and no node is"),
        ("1", "we", 0, "this load is limited to we"),
        ("1", "web:1", 0, "without a tag"),
        ("1", "web", 599, "at least 600"),
    ] {
        let start =
            ClusterImageLoadStart { repositories: vec![repository.into()], expire_after_seconds, ..Default::default() };
        let refusal = load_with(server, layers, start, usize::MAX).await.expect_err("refused");
        assert!(refusal.message().contains(words), "{refusal}");
        assert_eq!(stored(server).await.expect("the image"), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_is_pruned_only_while_nothing_uses_it() {
    let cluster = Cluster::start().await;
    let server = &cluster.server;
    let _node = join(server, "a", 900).await;
    let mut usage = ImagesClient::new(server.channel().await);
    load(server, "1", true).await;
    for dry_run in [true, false] {
        let pruned = usage.remove_unused_tags(RemoveUnusedTagsRequest { dry_run }).await.expect("pruned").into_inner();
        assert_eq!((pruned.tags, pruned.replica_bytes), (vec![NAME.to_owned()], BLOB_BYTES as u64));
        assert_eq!(stored(server).await.is_ok(), dry_run);
    }

    let cron_job = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: report, namespace: default}, spec: {\
        schedule: '0 3 * * *', suspend: true, jobTemplate: {spec: {template: {spec: {restartPolicy: Never, \
        containers: [{name: app, image: 'web:1'}]}}}}}}";
    let cron_job = minipod_proto::manifest::parse(cron_job).expect("a manifest").remove(0);
    server.objects().await.create(create(cron_job)).await.expect("created");
    for changed_for in ["CronJob default/report", "nothing"] {
        let users = load(server, "2", true).await.1.images.remove(0).users;
        assert_eq!(users.unwrap_or_default().to_string(), changed_for);
    }

    let pruned = usage.remove_unused_tags(RemoveUnusedTagsRequest { dry_run: false }).await.expect("pruned");
    assert!(pruned.get_ref().tags.is_empty());
    for force in [false, true] {
        let request = ImageRemoveRequest { nodes: Vec::new(), images: vec!["web:1".into()], force };
        let removed = ImagesClient::new(server.channel().await).remove(request).await.expect("a response");
        let error = &removed.get_ref().nodes[0].error;
        assert_eq!(error.contains("CronJob default/report"), !force, "{error}");
        assert_eq!(stored(server).await.is_err(), force);
    }
}
