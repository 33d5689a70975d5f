//! Tests a pod that is frozen both for being idle (sleep) and for a backup. The test is small, so that it also runs in
//! a virtual machine.

use std::time::Duration;

use minipod_proto::sleep::{Depth, State};
use minipod_tests::cluster::Cluster;
use minipod_tests::sleeper::{SleepingApp, get};
use minipod_tests::wait;
use tokio::net::TcpStream;

use super::claims::{VolumePod, claim, claim_manifest};
use super::repository::Destination;
use super::user::User;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_leaves_a_sleeping_pod_frozen_and_a_waking_pod_running() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let user = User::admin(&cluster);
    let web = SleepingApp {
        after: "3s",
        command: "cd /data; echo up >index.html; httpd -p 8080; while echo >>ticks; do sleep 0.2; done".into(),
        of_pod: "volumes: [{name: data, persistentVolumeClaim: {claimName: web}}],".into(),
        of_container: "volumeMounts: [{name: data, mountPath: /data}],".into(),
        ..SleepingApp::new("web", Depth::Freeze, 30_080)
    };
    cluster.create_all(&claim_manifest("web", "local-path")).await;
    cluster.create_all(&web.manifest().replace("minipod.local/nginx", "minipod.local/busybox")).await;
    let _destination = Destination::create(&user, "a");
    web.until_asleep(&cluster).await;
    let name = minipod_proto::claims::directory_name(
        "default",
        "web",
        &claim(&cluster, "web").await.copy_id().expect("a readable record"),
    );
    let dir = cluster.local.names().node_data_dir(0).join("claims").join(name);
    let ticks = || dir.join("ticks").metadata().expect("the pod has written").len();

    let asleep = ticks();
    let backup = user.ok("backup create asleep --claim web -o name");
    let is_frozen = || async { (ticks() == asleep).then_some(()).ok_or("the processes run") };
    wait::stays("the freeze", Duration::from_secs(1), is_frozen).await;

    let address = web.address(&cluster, 0);
    let _open = TcpStream::connect(address).await.expect("connected");
    web.until(&cluster, State::Woken).await;
    user.ok("backup create awake --claim web");
    let awake = ticks();
    wait::until_true("the processes to run", || ticks() > awake).await;
    assert_eq!(get(address).await.expect("an answer"), "up");

    user.ok(&format!("backup restore {} --claim web --into copy", backup.trim()));
    let copy = VolumePod::pod(&cluster, &user, "copy").await;
    assert_eq!(copy.shell(&cluster, "wc -c </data/ticks").await, asleep.to_string());
    cluster.local.stop().expect("taken down");
}
