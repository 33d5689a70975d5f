//! Tests that pods on two nodes share a directory exported by the kernel's NFS server.

use std::process::{Child, Command};

use minipod_tests::cluster::{Cluster, example, text};
use minipod_tests::storage::{pod_with_volume, shell};
use minipod_tests::wait;

const SHARE: &str = "/tmp/share";

fn run(script: &str) {
    let done = Command::new("sh").args(["-ec", script]).output().expect("a shell");
    assert!(done.status.success(), "{script}: {}", text(&done.stderr));
}

/// Exports [`SHARE`] as `/`. Returns the process that tells the kernel who may mount it.
fn export() -> Child {
    run(&format!(
        "modprobe nfsd; modprobe nfsv4; mount -t nfsd none /proc/fs/nfsd
         mkdir -p {SHARE} /var/lib/nfs/v4recovery; touch /var/lib/nfs/etab /var/lib/nfs/rmtab
         exportfs -i -o rw,fsid=0,no_root_squash,no_subtree_check,insecure '*:{SHARE}'"
    ));
    Command::new("rpc.mountd").args(["--foreground", "-N", "2", "-N", "3"]).spawn().expect("rpc.mountd")
}

fn start_server() {
    run("rpc.nfsd -N 3 --grace-time 10 --lease-time 10 2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a kernel with NFS, so it runs in a virtual machine: cargo xtask vm-test --nfs"]
async fn only_pods_that_use_an_nfs_share_wait_for_its_server() {
    assert!(std::env::var_os("MINIPOD_IN_VM").is_some(), "this test would change the machine's NFS server");
    let mut mountd = export();
    start_server();
    let mut cluster = Cluster::start(&[("a", "1Gi"), ("b", "1Gi")]).await;
    let server = cluster.local.names().gateway();
    let source = format!("nfs: {{server: {server}, path: /}}");
    cluster.create_all(&example("nfs.yaml").replace("nfs: {server: nas.example.org, path: /export}", &source)).await;
    let mut nodes = Vec::new();
    for name in ["guests-0", "guests-1"] {
        shell(&cluster, name, "grep vers=4.1 /proc/mounts && grep guests-1 /data/guests").await;
        nodes.push(cluster.pod(name).await.expect("the pod").spec().node_name.clone());
    }
    assert_ne!(nodes[0], nodes[1]);
    let node = &nodes[0];

    run("rpc.nfsd 0");
    shell(&cluster, "guests-0", "(echo late >> /data/guests) > /dev/null 2>&1 &").await;
    for name in ["waits", "gives-up"] {
        cluster.create(pod_with_volume(name, node, &source)).await;
    }
    cluster.until_output_has(&["why", "waits"], "FailedMount").await;
    cluster.delete("gives-up").await;
    cluster.local.restart(node).expect("restarted");
    cluster.create(pod_with_volume("other", node, "emptyDir: {}")).await;
    shell(&cluster, "other", "touch /data/file").await;
    cluster.delete("other").await;
    cluster.until_output_has(&["top", "pods"], "CPU").await;

    start_server();
    shell(&cluster, "waits", "grep late /data/guests").await;
    cluster.delete("waits").await;
    cluster.until_output_has(&["delete", "statefulset", "guests"], "deleted").await;
    let read = |path: &str| std::fs::read_to_string(path).expect(path);
    wait::until_true("the last unmount", || !read("/proc/mounts").contains("kubernetes.io~nfs")).await;
    // A restarted container would have appended its name again.
    assert_eq!(read(&format!("{SHARE}/guests")), "guests-0\nguests-1\nlate\n");
    cluster.local.stop().expect("taken down");
    mountd.kill().and_then(|()| mountd.wait()).expect("ended");
}
