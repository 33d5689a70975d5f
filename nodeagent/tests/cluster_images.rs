//! Cluster images, which are loaded into the cluster instead of pulled from a registry. Tests the node as a replica
//! holder ("keeper" in the API), and as a node that fetches them for its pods.

use minipod_cluster_images::{ArchiveFile, ImageBlob, ImageRow, ImageVersion, ImageWork, ImageWorkResponse};
use minipod_nodeagent::image::Digest;
use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{ClusterImageChanges, ImagePruneRequest, PodStatus};
use sha2::{Digest as _, Sha256};
use tonic::Code;

use crate::support::*;

const NAME: &str = "minipod.local/app:1";

/// A root file system with busybox and the file /version, and its description.
fn rootfs(version: &str) -> (Vec<u8>, ImageBlob) {
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_path_with_name("/bin/busybox", "busybox").expect("Debian's busybox-static");
    let mut header = tar::Header::new_gnu();
    header.set_size(version.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(1);
    tar.append_data(&mut header, "version", version.as_bytes()).expect("append");

    let bytes = tar.into_inner().expect("a tar");
    let blob = ImageBlob { digest: Digest::from_hash(&Sha256::digest(&bytes)).to_string(), bytes: bytes.len() as u64 };
    (bytes, blob)
}

/// Sends a request with its data. Returns the agent's response messages (frames) and the final status code.
async fn send_request(node: &Node, request: Request, data: &[u8]) -> (Vec<Frame>, Code) {
    let mut tunnel = node.api.open("", request).await;
    let mut frames = Vec::new();
    for chunk in data.chunks(100_000) {
        tunnel.send(Frame::Data(chunk.to_vec().into())).await;
    }

    loop {
        match tunnel.next().await.expect("an end") {
            Frame::End(end) => return (frames, Code::from(end.code)),
            frame => frames.push(frame),
        }
    }
}

async fn answer(node: &Node, work: ImageWork) -> ImageWorkResponse {
    let (frames, code) = send_request(node, work.to_request(), &[]).await;
    frames.into_iter().find_map(ImageWorkResponse::in_frame).unwrap_or_else(|| panic!("{code:?}\n{}", node.agent_log()))
}

/// Performs the first half of an image load: uploads the blob and has the node describe the image. Returns a current
/// image version without replica holders.
async fn upload(node: &Node, (bytes, blob): &(Vec<u8>, ImageBlob), load: u64) -> ImageVersion {
    let missing = answer(node, ImageWork::Missing(vec![blob.clone()])).await;
    assert!(
        matches!(&missing, ImageWorkResponse::Missing { blobs, room_bytes: 1.. } if blobs.len() == 1),
        "{missing:?}"
    );
    assert_eq!(send_request(node, ImageWork::Receive(vec![blob.clone()]).to_request(), bytes).await.1, Code::Ok);
    let files = vec![ArchiveFile { path: String::new(), blob: blob.clone() }];
    let work = ImageWork::Describe { files, name: NAME.into(), entrypoint: vec!["/busybox".into()] };
    let ImageWorkResponse::Described(mut images) = answer(node, work).await else { panic!("another answer") };
    ImageVersion { load, current: true, ..images.remove(0).version }
}

/// Sends the node the full table of cluster images, in which `holder` is the replica holder of these versions.
async fn put_table(node: &Node, holder: &str, versions: &[&ImageVersion]) {
    let versions = versions.iter().map(|&version| ImageVersion { nodes: vec![holder.into()], ..version.clone() });
    let row = ImageRow { image: NAME.into(), versions: versions.collect() };
    let table =
        ClusterImageChanges { rows: [("app".into(), row.encode())].into(), is_complete: true, ..Default::default() };
    node.api.put_source("images", ToAgent::ClusterImages(table)).await;
}

async fn put_pod(node: &Node, uid: &str, image: &str, policy: &str) {
    let container = format!("{{name: app, image: '{image}', imagePullPolicy: {policy}, args: [cat, /version]}}");
    let spec = format!("{{restartPolicy: Never, containers: [{container}]}}");
    node.api.put(pod(&format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {uid}}}, spec: {spec}}}"), uid)).await;
}

fn blob_file(node: &Node, blob: &ImageBlob) -> std::path::PathBuf {
    node.data_dir().join("images/blobs").join(blob.digest.trim_start_matches("sha256:"))
}

#[test]
fn a_replica_holder_keeps_its_blobs_until_the_cluster_removes_them() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let archive = rootfs("first\n");
        let (bytes, blob) = &archive;
        let send = ImageWork::Send(vec![blob.clone()]).to_request();
        assert_eq!(send_request(&node, send.clone(), &[]).await, (vec![], Code::NotFound));
        let wrong =
            send_request(&node, ImageWork::Receive(vec![blob.clone()]).to_request(), &vec![0; bytes.len()]).await;
        assert_eq!(wrong.1, Code::InvalidArgument);
        let huge = ImageBlob { bytes: 1 << 60, ..blob.clone() };
        assert_eq!(
            send_request(&node, ImageWork::Receive(vec![huge]).to_request(), &[]).await.1,
            Code::ResourceExhausted
        );

        let version = upload(&node, &archive, 1).await;
        put_table(&node, "node-a", &[&version]).await;
        let (frames, _) =
            send_request(&node, ImageWork::Provide { image: NAME.into(), version }.to_request(), &[]).await;
        assert!(matches!(&frames[..], [Frame::ImageLoaded(loaded)] if loaded.images[0].names == [NAME]), "{frames:?}");
        let prune = Request::ImagePrune(ImagePruneRequest { all: true, ..Default::default() });
        let (frames, _) = send_request(&node, prune, &[]).await;
        assert!(matches!(&frames[..], [Frame::Images(removed)] if removed.images.len() == 3), "{frames:?}");
        let (frames, code) = send_request(&node, send, &[]).await;
        let data = |frame| if let Frame::Data(chunk) = frame { chunk.to_vec() } else { Vec::new() };
        assert!(code == Code::Ok && frames.into_iter().flat_map(data).eq(bytes.iter().copied()), "{code:?}");

        // The replica holder needs no other node for its own pods.
        put_pod(&node, "uid-own", NAME, "Never").await;
        node.wait_log("uid-own", "app", "first").await;
        let removal = ClusterImageChanges { removed_rows: vec!["app".into()], ..Default::default() };
        node.api.put_source("images", ToAgent::ClusterImages(removal)).await;
        let is_gone = || (!blob_file(&node, blob).exists()).then_some(());
        node.api.wait_for("the removal of the blob", is_gone, || node.agent_log()).await;
        assert_eq!(node.api.loss_reports(), 0);
    });
}

#[test]
fn a_pod_waits_for_a_replica_holder_and_gets_the_requested_version() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let archives = [rootfs("first\n"), rootfs("second\n")];
        let first = ImageVersion { current: false, ..upload(&node, &archives[0], 1).await };
        let second = upload(&node, &archives[1], 2).await;
        for (_, blob) in &archives {
            std::fs::remove_file(blob_file(&node, blob)).expect("remove");
        }
        put_table(&node, "node-a", &[&first, &second]).await;
        node.api.wait_for("a report", || (node.api.loss_reports() > 0).then_some(()), || node.agent_log()).await;

        put_pod(&node, "uid-new", NAME, "Never").await;
        let names_keepers = |status: &PodStatus| {
            let mut waits = status.container_statuses.iter().filter_map(|app| app.state.as_ref()?.waiting.as_ref());
            waits.any(|wait| wait.reason.contains("ImagePull") && wait.message.contains("cluster: no keeper answers"))
        };
        node.wait("uid-new", "the lack of a keeper", names_keepers).await;
        for (bytes, blob) in &archives {
            node.api.put_blob(&blob.digest, bytes);
        }
        put_table(&node, "node-b", &[&first, &second]).await;
        put_pod(&node, "uid-old", &format!("{NAME}@{}", first.id), "Always").await;
        node.wait_log("uid-new", "app", "second").await;
        node.wait_log("uid-old", "app", "first").await;
        node.wait_event("uid-old", "Pulled").await;
        assert!(node.api.event_messages("uid-old", "Pulled")[0].contains("from the cluster"));
        assert!(entries(&node.data_dir().join("images/blobs")).is_empty(), "only a keeper has blobs");
    });
}

#[test]
fn a_failed_start_has_the_layer_repaired_from_the_local_blob() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let archive = rootfs("first\n");
        let version = upload(&node, &archive, 1).await;
        put_table(&node, "node-a", &[&version]).await;
        send_request(&node, ImageWork::Provide { image: NAME.into(), version }.to_request(), &[]).await;

        let layer = node.data_dir().join("layers").join(archive.1.digest.trim_start_matches("sha256:"));
        let program = layer.join("fs/busybox");
        std::fs::write(&program, "").expect("emptied");
        put_pod(&node, "uid-failing", NAME, "Never").await;
        node.wait("uid-failing", "its failure", |status| status.phase == "Failed").await;

        let is_repaired = || program.metadata().is_ok_and(|file| file.len() > 0).then_some(());
        node.api.wait_for("the repair", is_repaired, || node.agent_log()).await;
        put_pod(&node, "uid-next", NAME, "Never").await;
        node.wait_log("uid-next", "app", "first").await;
    });
}
