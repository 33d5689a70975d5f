//! Tests that the agent does not guess when the record in an annotation is unreadable.

use std::fs;

use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{
    ClaimRemoveRequest, ObjectMeta, PersistentVolumeClaim, PodStatus, RemoveVolumeDirectoryRequest,
    SurveyVolumesRequest,
};
use minipod_proto::{image_pins, sleep, volume_data};

use crate::support::*;

const DAMAGED: &str = r#"{"epoch":1"#;

const READER: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: reader, namespace: shop}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: data, persistentVolumeClaim: {claimName: db}}]
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: Never
      command: ["sh", "-c", "cat /data/file; exec sleep 1000"]
      volumeMounts: [{name: data, mountPath: /data}]
"#;

async fn put_claim(node: &Node, record: &str) {
    let meta = ObjectMeta {
        namespace: "shop".into(),
        name: "db".into(),
        uid: "u1".into(),
        annotations: [(volume_data::ANNOTATION.to_owned(), record.to_owned())].into(),
        ..ObjectMeta::default()
    };
    let mut claim = PersistentVolumeClaim { metadata: Some(meta), ..PersistentVolumeClaim::default() };
    claim.bind("node-a");
    node.api.put_source("shop/db", ToAgent::Claim(claim)).await;
}

#[test]
fn a_pvc_with_an_unreadable_record_gets_no_pod_and_keeps_all_its_directories() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let claims = node.data_dir().join("claims");
        let names = ["shop_db_u1", "shop_db_1.u1", "shop_other_u2"];
        for name in names {
            fs::create_dir_all(claims.join(name)).expect("created");
            fs::write(claims.join(name).join("file"), format!("in {name}\n")).expect("written");
        }

        let uid = "uid-unreadable-pvc";
        put_claim(&node, DAMAGED).await;
        node.api.put(pod(READER, uid)).await;
        node.wait_event(uid, "FailedMount").await;
        let messages = node.api.event_messages(uid, "FailedMount");
        assert!(messages[0].contains(r#"minipod.dev/data of "shop/db" is unreadable"#), "{messages:?}");
        assert!(!node.data_dir().join("pods").join(uid).join("volumes/data").is_symlink());

        let listed = node.api.open("", Request::SurveyVolumes(SurveyVolumesRequest::default())).await.next().await;
        let Some(Frame::VolumeDirectories(listed)) = listed else { panic!("{listed:?}") };
        assert_eq!(Vec::from_iter(listed.directories.iter().map(|directory| directory.uid.as_str())), ["u2"]);

        let path = claims.join("shop_db_1.u1").display().to_string();
        let of_orphan = RemoveVolumeDirectoryRequest { path, ..Default::default() };
        let of_claim =
            ClaimRemoveRequest { namespace: "shop".into(), name: "db".into(), uid: "u1".into(), ..Default::default() };
        for request in [Request::RemoveVolumeDirectory(of_orphan), Request::ClaimRemove(of_claim)] {
            let end = node.api.open("", request).await.next().await;
            assert!(format!("{end:?}").contains("record is unreadable"), "{end:?}");
        }
        assert!(names.iter().all(|name| claims.join(name).join("file").exists()));

        put_claim(&node, r#"{"uid":"u1","epoch":1}"#).await;
        node.wait_log(uid, "app", "in shop_db_1.u1").await;
    });
}

#[test]
fn unreadable_image_pins_stop_their_pod_and_unreadable_sleep_settings_do_not() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        for (uid, key) in [("uid-pins", image_pins::POD_ANNOTATION), ("uid-sleep", sleep::OF_POD)] {
            let mut pod = scripts(uid, "Always", 0, &[("a:app", "exec sleep 1000")]);
            pod.metadata.get_or_insert_default().annotations.insert(key.to_owned(), DAMAGED.to_owned());
            node.api.put(pod).await;
        }

        let names_the_record = |status: &PodStatus| {
            let waiting = status.container_statuses.first().and_then(|app| app.state.clone()?.waiting);
            waiting.is_some_and(|waiting| waiting.message.contains(image_pins::POD_ANNOTATION))
        };
        node.wait("uid-pins", "the unreadable pins", names_the_record).await;
        node.wait_running("uid-sleep").await;
    });
}
