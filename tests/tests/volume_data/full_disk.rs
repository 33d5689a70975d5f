//! Lets a volume fill the disk of a node, and another file that of an API server.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minipod_proto::Resource;
use minipod_proto::claims::Directory;
use minipod_tests::cluster::Cluster;
use minipod_tests::small_disk::SmallDisk;

use super::claims::{VolumePod, options, until_claim};
use super::user::User;
use crate::support::{Server, temporary, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_full_node_names_the_volume_and_can_be_cleaned_up() {
    let mut options = options(&["a"]);
    options.apiserver_flags.push("--problem-haste=100".to_owned());
    options.nodes[0].flags.push("--eviction-hard=nodefs.available<10%".to_owned());
    options.nodes[0].flags.push("--eviction-pressure-transition-period=1s".to_owned());
    let mut cluster = Cluster::start_with(options).await;

    cluster.local.power_off("a").expect("turned off");
    let data = cluster.local.names().node_data_dir(0);
    let old = data.with_extension("old");
    fs::rename(&data, &old).expect("renamed");
    let _disk = SmallDisk::mount_at(&data, 256);
    assert!(std::process::Command::new("cp").arg("-a").arg(old.join(".")).arg(&data).status().expect("cp").success());
    cluster.local.restart("a").expect("turned on");

    let user = User::admin(&cluster);
    let app = VolumePod::deployment(&cluster, &user, "hog").await;
    app.write(&cluster, "kept").await;
    let directory = until_claim(&cluster, "hog", "the directory", |claim| match claim.directory() {
        Directory::At(path) => Some(PathBuf::from(path)),
        _ => None,
    });
    SmallDisk::fill(&directory.await.join("large"));

    user.until_says("problems -A", &["NodeDiskLow", "CRITICAL", "the PVC default/hog"]).await;
    let pod = app.running(&cluster).await;
    user.ok(&format!("delete deployment/hog pod/{} pvc/hog", pod.name()));
    VolumePod::deployment(&cluster, &user, "next").await;
    cluster.local.stop().expect("taken down");
}

/// A server that has saved no snapshot for this long has finished the writes of its start.
const QUIET: Duration = Duration::from_secs(2);

fn snapshot_files(server: &Server) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(server.dir.join("snapshots")).into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter(|file| file.extension() == Some("db".as_ref()))
}

fn has_snapshot_with(server: &Server, word: &str) -> bool {
    let has_word =
        |file: PathBuf| fs::read(file).unwrap_or_default().windows(word.len()).any(|part| part == word.as_bytes());

    snapshot_files(server).any(has_word)
}

fn until_reserved(file: &Path) {
    use std::os::unix::fs::MetadataExt;

    until("a reserve", || match file.metadata() {
        Ok(found) if found.blocks() > 0 => Ok(()),
        other => Err(format!("{}: {other:?}", file.display())),
    });
}

#[test]
fn the_datastore_and_its_snapshots_go_on_when_the_disk_is_full() {
    let root = temporary();
    let mut server = Server::new(&root, "server");
    let _disk = SmallDisk::mount_at(&server.dir, 1024);
    server.start_embedded(&["--snapshot-min-interval=5ms"]);

    // A snapshot of the server's first writes would use up the reserve while the disk fills.
    let settled = "created-after-the-start";
    server.stdout_of(&["create", "configmap", settled]);
    let mut last = (BTreeSet::new(), Instant::now());
    until("the last snapshot of the start", || {
        let files = snapshot_files(&server).collect();
        if files != last.0 {
            last = (files, Instant::now());
        }

        let is_quiet = last.1.elapsed() > QUIET && has_snapshot_with(&server, settled);
        if is_quiet { Ok(()) } else { Err(server.log()) }
    });

    until_reserved(&server.dir.join("wal/.reserve"));
    until_reserved(&server.dir.join("snapshots/.reserve/draft"));
    let large = server.dir.join("large");

    SmallDisk::fill(&large);
    let name = "created-on-a-full-disk";
    server.stdout_of(&["create", "configmap", name]);
    until(name, || if has_snapshot_with(&server, name) { Ok(()) } else { Err(server.log()) });

    // The log's present segment and its spare have only 34 MiB.
    let content = root.path().join("content");
    fs::write(&content, "x".repeat(1_000_000)).expect("written");
    for number in 0..40 {
        SmallDisk::fill(&large);
        server.stdout_of(&[
            "create",
            "configmap",
            &format!("map-{number}"),
            &format!("--from-file={}", content.display()),
        ]);
    }
    server.stop();
}
