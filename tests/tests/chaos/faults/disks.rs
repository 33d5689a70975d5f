//! Chaos faults in which disks are full, slow or broken, or lose unsynced writes.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use minipod_client::DeleteOptions;
use minipod_proto::Resource;
use minipod_proto::v1::{ConfigMap, Namespace, Node};
use minipod_tests::{cluster, wait};

use crate::disruptions::Disruption;
use crate::network::output;
use crate::pods::Template;
use crate::run::Run;

/// A ConfigMap of 400 kB that does not compress well.
pub fn ballast(run: &mut Run, name: &str) -> ConfigMap {
    let mut map = ConfigMap::default();
    (map.meta_mut().name, map.meta_mut().namespace) = (name.to_owned(), "default".to_owned());
    map.data.insert("text".to_owned(), std::iter::repeat_with(|| run.rng.alphanumeric()).take(400_000).collect());
    map
}

/// Moves a stopped daemon's directory to its own small file system.
fn move_to_small_disk(dir: &Path) {
    let old = dir.with_extension("old");
    std::fs::rename(dir, &old).expect("renamed");
    std::fs::create_dir(dir).expect("created");
    output(Command::new("mount").args(["-t", "tmpfs", "-o", "size=128m,mode=700", "small"]).arg(dir));
    output(Command::new("cp").arg("-a").arg(old.join(".")).arg(dir));
    std::fs::remove_dir_all(old).expect("removed");
}

/// Fills the file system of a directory, and returns the filler file.
pub fn fill(run: &Run, dir: &Path) -> PathBuf {
    let path = dir.join("filler");
    let mut file = std::fs::File::create(&path).expect("created");
    let error = std::iter::repeat_with(|| file.write_all(&[0; 1 << 16])).find_map(Result::err).expect("an end");
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull, "{error}");
    run.journal.note(format_args!("STRIKE {} is full", dir.display()));
    path
}

/// Creates ConfigMaps until the datastore rejects one. Returns their names, and the error.
pub async fn fill_store(run: &mut Run) -> (Vec<String>, String) {
    let mut names = Vec::new();
    let refusal = loop {
        let map = ballast(run, &format!("ballast-{}", names.len()));
        match run.client().create(map).await {
            Ok(map) => names.push(map.name().to_owned()),
            Err(error) => break error.to_string(),
        }
        assert!(names.len() < 100, "B: the datastore has taken 40 MB with a quota of 16Mi");
    };
    run.journal.note(format_args!("the datastore is full: {refusal}"));
    (names, refusal)
}

/// At its quota, the datastore rejects new objects with a clear error, but still serves reads and deletions. A member
/// whose disk is full exits with a clear error while the others carry on. Both recover once space is freed.
pub async fn store_is_full(run: &mut Run) {
    let (names, refusal) = fill_store(run).await;
    assert!(refusal.contains("--store-quota"), "the error must say what to do: {refusal}");
    for name in &names {
        run.client().get::<ConfigMap>("default", name).await.expect("D: a full store serves reads");
        let options = DeleteOptions::default();
        wait::until("a deletion", || run.client().delete::<ConfigMap>("default", name, &options)).await;
    }
    let node = run.any_node();
    run.until_served(&node).await;
    run.settle().await;

    let server = run.any_server();
    let dir = run.slot().data().join(format!("store-{server}"));
    run.inject(&Disruption::Kill(server.clone()));
    move_to_small_disk(&dir);
    run.settle().await;
    let filler = fill(run, &dir);
    // The datastore preallocates its log, so it notices the full disk only after many writes.
    let map = ballast(run, "ballast");
    for round in 0.. {
        if run.daemon(&server).ended().is_some() {
            break;
        }
        assert!(round < 1_000, "{server} has written 400 MB to a full disk");
        // Requests fail while the server exits, and while the datastore waits for its next compaction.
        if run.client().create(map.clone()).await.is_err() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let _ = run.client().delete::<ConfigMap>("default", "ballast", &DeleteOptions::default()).await;
    }
    let (_, log) = run.until_ended(&server).await;
    assert!(log.contains("No space left"), "the log must say why: {log}");
    run.until_served(&node).await;
    std::fs::remove_file(filler).expect("removed");
}

/// Powers a node off, and gives it a small disk that it monitors closely. Returns the directory of that disk.
pub fn give_small_disk(run: &mut Run, node: &str) -> PathBuf {
    let dir = run.slot().node_data_dir(run.machine(node));
    run.inject(&Disruption::PowerOff(node.to_owned()));
    move_to_small_disk(&dir);
    for (flag, value) in [
        ("eviction-hard", "nodefs.available<10%"),
        ("eviction-pressure-transition-period", "1s"),
        ("housekeeping-interval-ms", "500"),
        ("image-minimum-gc-age", "1s"),
    ] {
        run.daemon(node).launch().set_flag(flag, Some(value));
    }

    dir
}

/// The node reports disk pressure, removes unused images, and accepts no new pods until space is freed.
pub async fn node_is_full(run: &mut Run) {
    let node = run.any_node();
    let dir = give_small_disk(run, &node);
    run.settle().await;
    let load_image =
        async |run: &Run, name| run.minictl(&["image", "load", &cluster::image(name).to_string_lossy()]).await;
    load_image(run, "toolbox").await;

    run.baseline.disturbed.insert(node.clone());
    let filler = fill(run, &dir);
    let until_pressure = async |run: &Run, want: &str| {
        wait::until(&format!("DiskPressure to be {want}"), || async {
            let found = run.client().get::<Node>("", &node).await.map_err(|error| error.to_string())?;
            let condition = found.condition("DiskPressure").cloned().unwrap_or_default();
            if condition.status == want { Ok(()) } else { Err(format!("{condition:?}")) }
        })
        .await;
    };
    until_pressure(run, "True").await;
    wait::until("the unused image to be removed", || async {
        let images =
            format!("{:?}", run.client().list_images(vec![node.clone()]).await.map_err(|error| error.to_string())?);
        if images.contains("toolbox") { Err(images) } else { Ok(()) }
    })
    .await;
    run.create(&Template::new("refused").bound_to(&node)).await;
    let refused = run.cluster.until_phase("refused", "Failed").await;
    assert!(refused.status().message.contains("DiskPressure"), "{:?}", refused.status());

    std::fs::remove_file(filler).expect("removed");
    until_pressure(run, "False").await;
    // If the node evicted all pods, it has removed this image too.
    load_image(run, "busybox").await;
    run.until_served(&node).await;
}

/// The datastore leader's disk is slow, or with some seeds every disk. Writes are slow, but no node counts as
/// unreachable.
pub async fn slow_syncs(run: &mut Run) {
    // Failover-enabled pods run under a lease. Each renewal is a write that waits for several syncs, so such a pod may
    // be terminated and restarted on its node.
    run.allow_lost_leases();
    let servers = if run.rng.bool() { vec![run.leader().await] } else { run.servers.clone() };
    servers.iter().for_each(|server| run.inject(&Disruption::SlowSyncs(server.clone())));
    let node = run.any_node();
    super::network::assert_survives_degraded_link(run, &node).await;
    let log = std::fs::read_to_string(run.syncs_log(&servers[0])).expect("strace's log");
    assert!(log.contains("DELAYED"), "no sync was slow: {log}");
}

/// After a failed sync, the state of the disk is unknown. The server stays up to report that, but serves nothing.
pub async fn failing_syncs(run: &mut Run) {
    let server = if run.rng.bool() { run.leader().await } else { run.any_server() };
    run.inject(&Disruption::FailSyncs(server.clone()));

    let client = run.client_of(&server);
    wait::until("the server to report its disk", || async {
        match client.get::<Namespace>("", "default").await {
            Err(error) if error.to_string().contains("Input/output error") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    let node = run.any_node();
    run.until_served(&node).await;
}

/// The servers of this test keep unsynced writes in their own memory, so SIGKILL is a power cut for their disks. All of
/// them lose power at once, and again during the election that follows.
pub async fn power_cut(run: &mut Run) {
    run.allow_lost_leases();
    for cut in 0..6 {
        if cut % 2 == 0 {
            run.until_writes().await;
        }
        tokio::time::sleep(Duration::from_millis(run.rng.u64(0..1_500))).await;
        run.servers.clone().into_iter().for_each(|server| run.inject(&Disruption::Kill(server)));
        run.heal();
    }
}
