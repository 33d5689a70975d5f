//! Tests `admin::verify`, which checks the data directory of a stopped store. It must notice that files contradict each
//! other, even if each file has a correct checksum.

use crate::server::Server;
use minipod_store::disk::{Disk, RealDisk};
use minipod_store::machine::Machine as _;
use minipod_store::snapshot::{Snapshots, parse_name};
use minipod_store::state::{CommandKind, StateMachine, request_command};
use minipod_store::wire::put_bytes;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_that_contradict_each_other_are_found() {
    let root = tempfile::tempdir().expect("a directory");
    let mut server = Server::new(root.path(), "only");
    server.args = ["--snapshot-count", "40"].map(str::to_owned).to_vec();
    server.start();
    server.write_until_two_snapshots("k").await;
    server.terminate();
    let report = minipod_store::admin::verify(&server.dir).expect("it is whole");
    assert_eq!(report.keys, 7);

    // Replaces the newest snapshot with one with an additional key. The file itself is valid, but replaying the log on
    // top of the older snapshot gives a state without that key.
    let newest = server.snapshots().pop().expect("a snapshot");
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let files = Snapshots::new(disk, &server.dir.join("snap"), report.identity.cluster_id).expect("snapshots");
    let name = newest.file_name().and_then(|name| name.to_str()).expect("a name").to_owned();
    let (index, term) = parse_name(&name).expect("index and term");
    let reader = files.open(index, term).expect("whole");
    let meta = reader.meta().clone();
    let mut machine = StateMachine::new();
    machine.restore(&mut { reader }).expect("restored");
    let mut put = Vec::new();
    put_bytes(&mut put, 1, b"forged");
    put_bytes(&mut put, 2, b"x");
    machine.apply(index + 1, &request_command(CommandKind::Put, &put));
    files.write(&meta, &mut machine.snapshot()).expect("written");
    let message = minipod_store::admin::verify(&server.dir).expect_err("it contradicts itself").to_string();
    assert!(
        message.contains("the directory contradicts itself")
            && message.contains(&format!("snapshot {index} to revision")),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_older_snapshot_does_not_keep_a_member_from_restarting() {
    let root = tempfile::tempdir().expect("a directory");
    let mut server = Server::new(root.path(), "only");
    server.args = ["--snapshot-count", "40"].map(str::to_owned).to_vec();
    server.start();
    server.write_until_two_snapshots("k").await;
    server.terminate();
    let applied = minipod_store::admin::verify(&server.dir).expect("it is whole").applied;

    std::fs::write(&server.snapshots()[0], "damaged").expect("written");
    minipod_store::admin::verify(&server.dir).expect_err("it is damaged");

    let usable = minipod_store::admin::wait_until_usable(&server.dir, applied);
    tokio::time::timeout(Duration::from_secs(60), usable).await.expect("a restart would lose nothing");
}
