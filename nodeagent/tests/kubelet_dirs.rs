//! Tests that pods that mount `/var/log` or `/var/lib/kubelet`, such as log collectors and plugins, get their node's
//! directories.

use std::fs;
use std::path::Path;

use minipod_proto::v1::{HostPathVolumeSource, Pod, Volume, VolumeMount};
use nix::sys::signal::Signal;

use crate::support::{Node, entries, on_a_node, scripts};

fn mounting(uid: &str, path: &str, script: &str) -> Pod {
    let mut pod = scripts(uid, "Never", 0, &[("a:app", script)]);
    let host_path = Some(HostPathVolumeSource { path: path.into(), r#type: "Directory".into() });
    pod.spec_mut().volumes.push(Volume { name: "host".into(), host_path, ..Volume::default() });
    let mount = VolumeMount { name: "host".into(), mount_path: path.into(), ..VolumeMount::default() };
    pod.spec_mut().containers[0].volume_mounts.push(mount);
    pod
}

#[test]
fn a_collector_finds_the_logs_of_a_pod_from_before_the_move_across_a_rotation() {
    on_a_node(|| async {
        let mut node = Node::new().await;
        node.flags.push("--container-log-max-size=128Ki".into());
        node.start(&[]);
        let uid = "uid-collected";
        let script = "echo 0; until [ -e /v/go ]; do sleep 0.05; done; seq 4000; exec sleep 1000";
        node.api.put(scripts(uid, "Always", 0, &[("a:app", script)])).await;
        node.wait_log(uid, "app", "0").await;
        node.wait_running(uid).await;
        let processes = node.processes(uid);

        // Recreate the layout of earlier releases, which kept the files in `logs`. The restarted agent moves them.
        node.end(Signal::SIGTERM);
        let data = node.data_dir();
        fs::remove_file(data.join("logs")).expect("a link");
        fs::rename(data.join("var/log/pods"), data.join("logs")).expect("moved");
        fs::remove_dir_all(data.join("var")).expect("removed");
        node.start(&[]);

        let script = "link=$(ls /var/log/containers/uid-collected_default_app-*.log); echo found
            until grep -qs 'F 4000' $link; do sleep 0.05; done
            seq 0 4000 >/v/all
            cat $(ls -r $(readlink $link).*) $link | cut -d' ' -f4 | cmp - /v/all; echo result $?";
        node.api.put(mounting("uid-reader", "/var/log", script)).await;
        node.wait_log("uid-reader", "app", "found").await;
        fs::write(data.join("pods").join(uid).join("volumes/v/go"), "").expect("a file");
        assert_eq!(node.wait_log("uid-reader", "app", "result").await, "found\nresult 0\n");
        assert_eq!(node.processes(uid), processes);

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
        assert_eq!(entries(&data.join("var/log/containers")).len(), 1);
        assert!(!data.join("var/lib").exists() && !data.join("devices.json").exists(), "no pod needs them");
    });
}

#[test]
fn the_node_sees_the_mounts_of_a_plugin() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let script = "cd /var/lib/kubelet/pods; mkdir shown && mount -t tmpfs a shown && echo a >shown/file; echo end";
        let mut pod = mounting("uid-mounter", "/var/lib/kubelet/pods", script);
        let app = &mut pod.spec_mut().containers[0];
        app.security_context.get_or_insert_default().privileged = Some(true);
        app.volume_mounts[1].mount_propagation = "Bidirectional".into();
        node.api.put(pod).await;
        assert_eq!(node.wait_log("uid-mounter", "app", "end").await, "end\n");
        assert!(node.data_dir().join("var/lib/kubelet/pods/shown/file").exists());
        assert!(!Path::new("/var/lib/kubelet/pods/shown").exists());
    });
}
