//! Tests populating ("filling") volumes with initial content, from the image and from an upload.

use minipod_proto::fill::{ANNOTATION, AWAITS_UPLOAD};
use minipod_proto::v1::copy_entry::Kind;
use minipod_proto::v1::copy_frame::Frame as Part;
use minipod_proto::v1::open_stream::Request;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{CopyEntry, CopyFrame, CopyStart, PodStatus};

use crate::support::{Node, on_a_node, pod, waiting_reason};

const UID: &str = "uid-fill";

fn entry(path: &str, kind: Kind) -> Part {
    let path = path.as_bytes().to_vec().into();
    Part::Entry(CopyEntry { path, kind: kind.into(), mode: 0o4640, uid: 12, gid: 34, ..CopyEntry::default() })
}

/// Uploads `parts` (file entries and their data) to the volume. Returns whether it accepted them, or the error.
async fn upload(node: &Node, volume: &str, parts: Vec<Part>) -> Result<bool, String> {
    let start = CopyStart { volume: volume.into(), upload: true, ..CopyStart::default() };
    let mut tunnel = node.api.open(UID, Request::Copy(start)).await;
    for part in parts {
        tunnel.send(Frame::Copy(CopyFrame { frame: Some(part) })).await;
    }

    loop {
        match tunnel.next().await {
            Some(Frame::Taken(_)) => {}
            Some(Frame::Copy(CopyFrame { frame: Some(Part::Done(is_taken)) })) => return Ok(is_taken),
            Some(Frame::End(end)) => return Err(end.message),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn containers_start_when_their_volumes_have_content() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let yaml = format!(
            r#"
apiVersion: v1
kind: Pod
metadata:
  name: fill
  annotations: {{{ANNOTATION}: '{{"bin": "Image", "new": "Image", "site": "Upload", "void": "Upload"}}'}}
spec:
  volumes:
    - {{name: bin, emptyDir: {{}}}}
    - {{name: new, emptyDir: {{}}}}
    - {{name: site, emptyDir: {{medium: Memory}}}}
    - {{name: void, emptyDir: {{}}}}
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: Never
      command: ["/bin/sh", "-c", "stat -c '%n %u:%g %a' /new /site/page; ls -A /site; ls -A /void; echo end; sleep 600"]
      volumeMounts:
        - {{name: bin, mountPath: /bin, readOnly: true}}
        - {{name: new, mountPath: /new}}
        - {{name: site, mountPath: /site}}
        - {{name: void, mountPath: /void}}
"#
        );
        node.api.put(pod(&yaml, UID)).await;

        let waits =
            |status: &PodStatus| status.container_statuses.first().and_then(waiting_reason) == Some(AWAITS_UPLOAD);
        node.wait(UID, "the wait for an upload", waits).await;
        let top = entry("", Kind::Directory);
        let end = Part::Complete(true);
        assert!(upload(&node, "bin", vec![]).await.expect_err("refused").contains("has no Upload"));

        let broken = vec![top.clone(), entry("half", Kind::File), entry("../out", Kind::File)];
        assert!(upload(&node, "site", broken).await.expect_err("refused").contains("leads out"));
        assert_eq!(upload(&node, "void", vec![top.clone(), end.clone()]).await, Ok(true));
        assert_eq!(upload(&node, "void", vec![]).await, Ok(false));
        assert_eq!(upload(&node, "site", vec![top, entry("page", Kind::File), end]).await, Ok(true));

        // The shell itself comes from the volume at /bin.
        assert_eq!(node.wait_log(UID, "app", "end\n").await, "/new 0:0 777\n/site/page 12:34 640\npage\nend\n");
        node.api.delete(UID, 0).await;
        node.wait_finished(UID).await;
        node.wait_gone(UID).await;
    });
}
