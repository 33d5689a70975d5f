//! Tests cluster images, which `minictl image load` replicates across nodes: they outlive the nodes that hold them, and
//! need no registry.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use minictl_machine::local::{NodeOptions, Options};
use minipod_cluster_images::{ClusterImage, object_name};
use minipod_proto::Kind;
use minipod_proto::v1::cluster_image_load_start::File;
use minipod_proto::v1::{ClusterImageLoadStart, Node};
use minipod_tests::cluster::{Cluster, bin_dir, image, pod, text};
use minipod_tests::wait;

const NAME: &str = "minipod.local/shop:1";
/// Builds `shop.tar` as `docker save` does: busybox from the archive `$1`, and a layer whose file `/version` contains
/// `$2`. Prints the path, the size and the hash of each file in it.
const BUILD: &str = r#"
    tar -xf "$1" && gzip -dcf "blobs/sha256/$(ls -S blobs/sha256 | head -1)" > base.tar
    echo "$2" > version && tar -cf app.tar version
    sum() { sha256sum "$1" | cut -c-64; }
    echo "{\"rootfs\": {\"diff_ids\": [\"sha256:$(sum base.tar)\", \"sha256:$(sum app.tar)\"]}}" > config.json
    echo '[{"Config": "config.json", "RepoTags": ["minipod.local/shop:1"], "Layers": ["base.tar", "app.tar"]}]' > manifest.json
    files='manifest.json config.json base.tar app.tar'
    tar -cf shop.tar $files
    for file in $files; do echo "$file $(stat -c %s $file) $(sum $file)"; done
"#;

fn build(dir: &Path, version: &str) -> Vec<File> {
    let mut shell = Command::new("sh");
    let built = shell.args(["-ec", BUILD, "build"]).arg(image("busybox")).arg(version).current_dir(dir).output();
    let built = built.expect("sh starts");
    assert!(built.status.success(), "{}", text(&built.stderr));
    text(&built.stdout).lines().map(listed_file).collect()
}

fn listed_file(line: &str) -> File {
    let [path, bytes, hash] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
    File { path: path.to_owned(), digest: format!("sha256:{hash}"), bytes: bytes.parse().expect("a size") }
}

fn minictl(cluster: &Cluster, arguments: &[&str]) {
    let output = cluster.minictl(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
}

async fn stored(cluster: &Cluster) -> Result<ClusterImage, String> {
    let object = cluster.client().get_object(Kind::ClusterImage, "", &object_name(NAME)).await;
    Ok(ClusterImage::read(&object.map_err(|error| error.to_string())?).expect("a ClusterImage"))
}

async fn until_kept_by(cluster: &Cluster, nodes: [&str; 2]) {
    wait::until("the copies", || async {
        let versions = stored(cluster).await?.status.versions;
        let wanted = BTreeSet::from(nodes.map(String::from));
        let is_kept = versions.iter().all(|version| BTreeSet::from_iter(version.nodes.clone()) == wanted);
        if is_kept { Ok(()) } else { Err(format!("{versions:?}")) }
    })
    .await;
}

async fn until_ready_is(cluster: &Cluster, name: &str, is_ready: bool) {
    wait::until("the node's state", || async {
        let node = cluster.client().get::<Node>("", name).await.map_err(|error| error.to_string())?;
        if node.is_ready() == is_ready { Ok(()) } else { Err(format!("{:?}", node.status().conditions)) }
    })
    .await;
}

/// The file `/version` of an image, as a pod on `node-c` sees it.
async fn version_in(cluster: &Cluster, reference: &str) -> String {
    let container =
        format!("{{name: app, image: '{reference}', imagePullPolicy: Never, command: [/bin/cat, /version]}}");
    let spec = format!("{{nodeName: node-c, restartPolicy: Never, containers: [{container}]}}");
    cluster.create(pod(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: shop}}\nspec: {spec}"))).await;
    cluster.until_phase("shop", "Succeeded").await;
    let log = cluster.logs("shop", "app").await.expect("a log");
    cluster.delete_completely("shop").await;
    log
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_image_reaches_later_nodes_and_outlives_its_replica_holders() {
    let nodes = ["node-a", "node-b", "node-c"].map(|name| NodeOptions::with_memory(name, "1Gi"));
    let options =
        Options { apiserver_flags: vec!["--node-grace=5s".to_owned()], ..Options::new(bin_dir(), nodes.into()) };
    let mut cluster = Cluster::start_with(options).await;
    cluster.local.power_off("node-c").expect("off");
    let dir = tempfile::tempdir().expect("a directory");
    let archive = dir.path().join("shop.tar").display().to_string();
    build(dir.path(), "first");
    until_ready_is(&cluster, "node-c", false).await;
    minictl(&cluster, &["image", "load", &archive]);
    let first = format!("{NAME}@{}", stored(&cluster).await.expect("the image").status.versions[0].id);

    let files = build(dir.path(), "second");
    let start = ClusterImageLoadStart { files: files.clone(), ..ClusterImageLoadStart::default() };
    let wanted = cluster.client().begin_image_load(start).await.expect("a load begins").wanted;
    let layers = files.iter().filter(|file| file.path.ends_with(".tar") && wanted.contains(&file.digest));
    assert_eq!(layers.map(|file| file.path.as_str()).collect::<Vec<_>>(), ["app.tar"]);
    minictl(&cluster, &["image", "load", &archive]);
    until_kept_by(&cluster, ["node-a", "node-b"]).await;

    // `node-c` has never seen the image, and one of the replica holders is gone.
    cluster.local.power_off("node-a").expect("off");
    cluster.local.restart("node-c").expect("on");
    until_ready_is(&cluster, "node-c", true).await;
    assert_eq!(version_in(&cluster, NAME).await, "second\n");

    minictl(&cluster, &["delete", "node", "node-a"]);
    until_kept_by(&cluster, ["node-b", "node-c"]).await;
    cluster.local.power_off("node-b").expect("off");
    assert_eq!(version_in(&cluster, &first).await, "first\n", "the new copy serves alone");

    until_ready_is(&cluster, "node-b", false).await;
    let output = cluster.minictl(&["image", "ls", "--copies"]);
    let listed = text(&output.stdout);
    assert!(listed.contains("USED-BY") && listed.trim_end().ends_with("<none>"), "{listed}");
    let unused = cluster.minictl(&["image", "prune", "--unused-tags", "--dry-run"]);
    assert!(text(&unused.stdout).lines().any(|tag| tag == NAME), "{}", text(&unused.stderr));

    minictl(&cluster, &["image", "rm", NAME]);
    stored(&cluster).await.expect_err("the image is removed");
    cluster.local.stop().expect("taken down");
}
