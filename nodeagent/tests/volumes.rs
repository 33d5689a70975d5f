//! Tests volumes on the real kernel: hostPath, subPath and fsGroup.

use crate::support::{Node, container, ended, on_a_node, pod, terminated};

#[test]
fn host_paths_and_sub_paths_are_mounted() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let host = tempfile::tempdir().expect("tempdir");
        let dir = host.path().display();
        std::fs::write(host.path().join("greeting"), "of the node\n").expect("write");
        let uid = "uid-volumes";
        let yaml = format!(
            r#"
apiVersion: v1
kind: Pod
metadata: {{name: volumes}}
spec:
  restartPolicy: Never
  securityContext: {{runAsUser: 1000, runAsGroup: 1000, fsGroup: 4321}}
  volumes:
    - name: node
      hostPath: {{path: {dir}, type: Directory}}
    - name: made
      hostPath: {{path: {dir}/made, type: DirectoryOrCreate}}
    - name: scratch
      emptyDir: {{}}
  containers:
    - name: reader
      image: minipod.local/busybox
      imagePullPolicy: Never
      command: ["sh", "-c"]
      args: ["cat /node/greeting; touch /node/x 2>/dev/null || echo refused; id -G; touch /mine/file; ls -n /mine | awk 'NR > 1 {{print $4}}'"]
      env: [{{name: NAME, valueFrom: {{fieldRef: {{fieldPath: metadata.name}}}}}}]
      volumeMounts:
        - {{name: node, mountPath: /node, readOnly: true, recursiveReadOnly: Enabled}}
        - {{name: scratch, mountPath: /mine, subPathExpr: logs/$(NAME)}}
    - name: writer
      image: minipod.local/busybox
      imagePullPolicy: Never
      securityContext: {{runAsUser: 0}}
      command: ["sh", "-c", "echo from the container > /made/file; until [ -e /made/go ]; do sleep 0.05; done"]
      volumeMounts: [{{name: made, mountPath: /made}}]
"#
        );
        node.api.put(pod(&yaml, uid)).await;
        node.wait(uid, "the reader's end", ended("reader")).await;

        let log = node.wait_log(uid, "reader", "4321\n4321\n").await;
        let lines: Vec<&str> = log.lines().collect();
        assert_eq!(lines, ["of the node", "refused", "1000 4321", "4321"], "{log}");

        let scratch = node.data_dir().join("pods").join(uid).join("volumes/scratch/logs/volumes/file");
        assert!(scratch.exists(), "{} is not there", scratch.display());

        // The writer must not exit before this point, because the agent removes a finished pod's volumes.
        std::fs::write(host.path().join("made/go"), b"").expect("tell it");
        node.wait(uid, "the writer's end", ended("writer")).await;
        let written = std::fs::read_to_string(host.path().join("made/file")).expect("what the container wrote");
        assert_eq!(written, "from the container\n");

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;

        // The pod's removal must not touch the node's files.
        assert!(host.path().join("made/file").exists() && host.path().join("greeting").exists());
    });
}

#[test]
fn generated_volumes_add_no_mounts_to_the_node_and_show_only_their_own_files() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let mounts = || {
            let all = std::fs::read_to_string("/proc/thread-self/mountinfo").expect("mounts");
            all.lines().filter(|line| line.contains(&format!(" {}/", node.data_dir().display()))).count()
        };
        let before = mounts();
        let uids = ["uid-first", "uid-second", "uid-third"];

        for uid in uids {
            let yaml = format!(
                r#"
apiVersion: v1
kind: Pod
metadata: {{name: {uid}}}
spec:
  terminationGracePeriodSeconds: 0
  volumes:
    - {{name: a, downwardAPI: {{items: [{{path: {uid}, fieldRef: {{fieldPath: metadata.name}}}}]}}}}
    - {{name: b, secret: {{secretName: none, optional: true}}}}
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: Never
      command: ["sh", "-c", "ls /a; ls /b; stat -f -c %T /a; touch /b/x 2>/dev/null || echo refused; exec sleep 1000"]
      volumeMounts: [{{name: a, mountPath: /a}}, {{name: b, mountPath: /b}}]
"#
            );
            node.api.put(pod(&yaml, uid)).await;
            assert_eq!(node.wait_log(uid, "app", "refused\n").await, format!("{uid}\ntmpfs\nrefused\n"));
            assert_eq!(mounts(), before + 1, "with {uid}");
        }

        for uid in uids {
            node.api.delete(uid, 0).await;
            node.wait_finished(uid).await;
            node.wait_gone(uid).await;
        }
        assert_eq!(mounts(), before);
    });
}

#[test]
fn mount_failures_are_reported_and_retried() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let host = tempfile::tempdir().expect("tempdir");
        let host_dir = host.path().join("late");
        let uid = "uid-late";
        let yaml = format!(
            r#"
apiVersion: v1
kind: Pod
metadata: {{name: late}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  volumes: [{{name: late, hostPath: {{path: {}, type: Directory}}}}]
  containers:
    - name: app
      image: minipod.local/busybox
      imagePullPolicy: Never
      command: ["ls", "/late"]
      volumeMounts: [{{name: late, mountPath: /late}}]
"#,
            host_dir.display()
        );
        node.api.put(pod(&yaml, uid)).await;

        let refused = || node.api.events(uid).iter().any(|reason| reason == "FailedMount").then_some(());
        node.api.wait_for("the refusal", refused, || node.agent_log()).await;
        std::fs::create_dir(&host_dir).expect("make it");
        let status = node.wait(uid, "its end", ended("app")).await;
        assert_eq!(terminated(container(&status, "app")).map(|end| end.exit_code), Some(0));

        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    });
}
