//! Tests of cluster images (those uploaded with `minictl image load`): loads archives into a replica holder (the node
//! that stores the blobs), and fetches the images to other nodes. The tests act as the API server, which sends each
//! node a *table* of these images over its *session* (control stream).

use std::fs;
use std::io::Read as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use minipod_cluster_images::{ArchiveFile, DescribedImage, ImageBlob, ImageRow, ImageVersion};
use minipod_component_base::clock::boot_ms;
use minipod_component_base::lock;
use minipod_proto::v1::ClusterImageChanges;
use minipod_scrub::{Outcome, Pass};
use serde_json::json;

use super::retention::{PIN_MS, SHORT_PIN_MS, UNREFERENCED_MS};
use super::{BlobSource, ClusterImageStore, NamedVersion};
use crate::access::PodCredentials;
use crate::pull::{Credentials, Progress};
use crate::record::architecture;
use crate::tests::{FILE, SYMLINK, gzip, names, no_change, oci, sha, store, tarball};
use crate::{Digest, ImageError, ImageRecord, LayerHealth, LoadOptions, Reference, platform_tests};

const NAME: &str = "minipod.local/x:1";

/// A node. Tables that make it a replica holder list it under the name `keeper`.
struct TestNode {
    dir: tempfile::TempDir,
    cluster: Arc<ClusterImageStore>,
    /// The blobs that other nodes have requested.
    reads: Mutex<Vec<Digest>>,
    /// How many of the next reads return a corrupted byte.
    bad_reads: Mutex<usize>,
}

impl BlobSource for TestNode {
    fn read(&self, digest: &Digest) -> BoxStream<'_, Result<Bytes, String>> {
        lock(&self.reads).push(digest.clone());
        let mut content = fs::read(self.blob_file(digest.as_str())).map_err(|_| "no keeper answers".to_owned());
        if let (Ok(bytes), left @ 1..) = (&mut content, &mut *lock(&self.bad_reads)) {
            (bytes[0], *left) = (!bytes[0], *left - 1);
        }
        stream::iter([content.map(Bytes::from)]).boxed()
    }
}

impl TestNode {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        let cluster = ClusterImageStore::open(store(dir.path()), "keeper".into()).expect("open");
        Self { dir, cluster, reads: Mutex::default(), bad_reads: Mutex::default() }
    }

    fn blob_file(&self, digest: &str) -> PathBuf {
        self.cluster.blobs.path(digest).expect("a digest")
    }

    /// Sends the files that the node lacks, as `minictl image load` does.
    async fn describe(&self, files: &[(String, Vec<u8>)], name: &str) -> Result<Vec<DescribedImage>, ImageError> {
        let mut listing = Vec::new();
        for (path, content) in files {
            let blob = blob_of(content);
            self.cluster.blobs.receive(&self.cluster.blobs.missing(std::slice::from_ref(&blob)), content.as_slice())?;
            listing.push(ArchiveFile { path: path.clone(), blob });
        }
        let options = LoadOptions { name: Some(name.into()), entrypoint: vec!["/run".into()], ..Default::default() };
        self.cluster.describe(listing, options).await
    }

    /// Stores the layers on this node, and returns their image version, with `load` as the upload's sequence number.
    async fn keep_layers(&self, layers: &[Vec<u8>], load: u64) -> ImageVersion {
        let version = self.describe(&files_of(&oci(layers, no_change)), "").await.expect("describe").remove(0).version;
        ImageVersion { load, current: true, nodes: vec!["keeper".into()], ..version }
    }

    fn receive_table(&self, versions: &[&ImageVersion], is_complete: bool) {
        let row = ImageRow { image: NAME.into(), versions: versions.iter().map(|&version| version.clone()).collect() };
        let rows = (!versions.is_empty()).then(|| ("x".to_owned(), row.encode())).into_iter().collect();
        self.cluster.apply_changes(&ClusterImageChanges {
            rows,
            removed_rows: vec!["x".into()],
            is_complete,
            has_more: false,
        });
        self.cluster.reconcile(boot_ms());
    }

    async fn fetch(&self, reference: &str, holder: &TestNode) -> Result<Arc<ImageRecord>, ImageError> {
        let wanted = self.cluster.find(reference).expect("an image of the cluster");
        self.cluster.fetch(&wanted, holder, &Progress::default()).await
    }

    fn load_locally(&self, archive: &[u8], options: LoadOptions) -> Result<ImageRecord, ImageError> {
        let file = self.dir.path().join("archive.tar");
        fs::write(&file, archive).expect("write");
        let options = LoadOptions { cluster_images: self.cluster.table(), ..options };
        Ok(self.cluster.store.load(&file, &options)?.remove(0))
    }

    fn id_of(&self, reference: &str) -> Option<String> {
        self.cluster.id_of(reference).map(|id| id.to_string())
    }

    fn take_reads(&self) -> Vec<Digest> {
        std::mem::take(&mut lock(&self.reads))
    }
}

fn blob_of(content: &[u8]) -> ImageBlob {
    ImageBlob { digest: sha(content).to_string(), bytes: content.len() as u64 }
}

fn layer(content: &str) -> Vec<u8> {
    gzip(&tarball(&[(FILE, content, content)]))
}

fn files_of(archive: &[u8]) -> Vec<(String, Vec<u8>)> {
    let mut files = Vec::new();
    for entry in tar::Archive::new(archive).entries().expect("a tar") {
        let mut entry = entry.expect("an entry");
        let mut content = Vec::new();
        entry.read_to_end(&mut content).expect("read");
        files.push((entry.path().expect("a path").to_string_lossy().trim_start_matches("./").to_owned(), content));
    }
    files
}

fn whole(archive: &[u8]) -> Vec<(String, Vec<u8>)> {
    vec![(String::new(), archive.to_vec())]
}

fn older(version: &ImageVersion) -> ImageVersion {
    ImageVersion { current: false, ..version.clone() }
}

#[tokio::test]
async fn each_archive_format_gives_the_same_image_as_a_single_node_load() {
    let plain = tarball(&[(FILE, "a", "a")]);
    let config = json!({"config": {"Cmd": ["c"]}, "rootfs": {"diff_ids": [sha(&plain)]}}).to_string();
    let manifest = r#"[{"Config":"c.json","Layers":["l/layer.tar"]}]"#;
    let plain_text = std::str::from_utf8(&plain).expect("ASCII");
    let docker =
        tarball(&[(FILE, "c.json", &config), (FILE, "l/layer.tar", plain_text), (FILE, "manifest.json", manifest)]);
    let layout = oci(&[layer("a"), layer("b"), layer("a")], no_change);

    for (archive, files) in [
        (&layout, files_of(&layout)),
        (&layout, whole(&gzip(&layout))),
        (&docker, files_of(&docker)),
        (&docker, whole(&docker)),
        (&plain, whole(&plain)),
        (&plain, whole(&gzip(&plain))),
    ] {
        let holder = TestNode::new();
        let node = TestNode::new();
        let single = TestNode::new();
        let described = holder.describe(&files, NAME).await.expect("describe");
        let [DescribedImage { names: given, version, .. }] = described.as_slice() else { panic!("{described:?}") };
        assert_eq!((given.as_slice(), holder.cluster.store.list().len()), (&[NAME.to_owned()][..], 0));
        let version = ImageVersion { current: true, nodes: vec!["keeper".into()], ..version.clone() };
        holder.receive_table(&[&version], true);
        holder.cluster.reconcile(boot_ms() + 2 * PIN_MS);
        assert_eq!(names(&holder.dir.path().join("images/blobs")).len(), version.blobs().len());

        node.receive_table(&[&version], true);
        let fetched = node.fetch(NAME, &holder).await.expect("fetch");
        let options = LoadOptions { name: Some(NAME.into()), entrypoint: vec!["/run".into()], ..Default::default() };
        let loaded = single.load_locally(archive, options).expect("load");
        let compared_fields =
            |image: &ImageRecord| (image.id.clone(), image.names.clone(), image.config.clone(), image.layers.clone());
        assert_eq!(compared_fields(&fetched), compared_fields(&loaded));
        assert!(!node.dir.path().join("images/blobs").exists());
        assert!(names(&node.dir.path().join("layers")).iter().all(|name| !name.starts_with('.')), "the blobs are gone");
    }
}

#[tokio::test]
async fn a_bad_archive_fails_as_on_one_node() {
    let good = layer("a");
    let other_content = |name: &str, bytes: &mut Vec<u8>| {
        if name.ends_with(sha(&good).hex()) {
            *bytes = layer("b");
        }
    };

    let rootfs = tarball(&[(FILE, "a", "a")]);
    for (archive, name) in [
        (oci(std::slice::from_ref(&good), other_content), ""),
        (oci(&[tarball(&[(FILE, "../out", "x")])], no_change), ""),
        (oci(std::slice::from_ref(&good), no_change), "Bad Name"),
        (rootfs.clone(), ""),
        (rootfs[..1024].to_vec(), NAME),
    ] {
        let error = TestNode::new().describe(&whole(&archive), name).await.expect_err("refused");
        let options = LoadOptions { name: Some(name.into()), ..Default::default() };
        let expected = TestNode::new().load_locally(&archive, options).expect_err("refused");
        assert_eq!(error.to_string(), expected.to_string());
    }

    let mut files = files_of(&oci(std::slice::from_ref(&good), no_change));
    files.retain(|(_, content)| *content != good);
    assert!(matches!(TestNode::new().describe(&files, "").await, Err(ImageError::FileAbsent(_))));
}

#[tokio::test]
async fn a_blob_must_unpack_to_its_layer_even_if_the_holder_has_that_layer() {
    let holder = TestNode::new();
    let real = tarball(&[(FILE, "a", "a")]);
    holder.load_locally(&oci(std::slice::from_ref(&real), no_change), LoadOptions::default()).expect("load");
    let files = [
        ("c.json", json!({"rootfs": {"diff_ids": [sha(&real)]}}).to_string().into_bytes()),
        ("l.tar", tarball(&[(SYMLINK, "a", "b")])),
        ("manifest.json", br#"[{"Config":"c.json","Layers":["l.tar"]}]"#.to_vec()),
    ];
    let refused = holder.describe(&files.map(|(path, content)| (path.to_owned(), content)), NAME).await;
    assert!(matches!(refused, Err(ImageError::DigestMismatch { .. })), "{refused:?}");
}

#[tokio::test]
async fn all_architectures_with_blobs_are_described_and_a_non_native_one_replaces_nothing() {
    let holder = TestNode::new();
    let own = architecture();
    let mut files = files_of(&platform_tests::archive(&[(own, "v9"), (own, "v1"), ("riscv64", "v1"), ("s390x", "v1")]));
    files.retain(|(_, content)| !content.starts_with(br#"{"architecture":"s390x""#));
    let described = holder.describe(&files, "").await.expect("describe");
    let versions: Vec<ImageVersion> =
        described.into_iter().map(|image| ImageVersion { current: true, ..image.version }).collect();
    assert_eq!(versions.iter().map(|version| &version.architecture).collect::<Vec<_>>(), [own, "riscv64"]);
    let node = TestNode::new();
    node.receive_table(&[&versions[0], &versions[1]], true);
    assert_eq!(node.fetch(NAME, &holder).await.expect("fetch").config.cmd, ["v1"]);

    let node = TestNode::new();
    let native = node.load_locally(&oci(&[layer("a")], no_change), LoadOptions::default()).expect("load");
    node.receive_table(&[&versions[1]], true);
    let foreign = NamedVersion { image: NAME.into(), version: versions[1].clone() };
    assert!(matches!(node.cluster.provide(&foreign, &holder).await, Err(ImageError::WouldNotRun { .. })));
    assert_eq!(node.cluster.id_of(NAME), Some(native.id));
}

#[tokio::test]
async fn many_pods_and_a_second_version_fetch_each_blob_once() {
    let holder = TestNode::new();
    let node = TestNode::new();
    let first = holder.keep_layers(&[layer("base"), layer("one")], 1).await;
    let second = holder.keep_layers(&[layer("base"), layer("two")], 2).await;
    node.receive_table(&[&older(&first), &second], true);
    let pinned = format!("minipod.local/x@{}", first.id);
    let pods = [NAME, &pinned, NAME, &pinned, NAME].map(|reference| node.fetch(reference, &holder));
    let images = futures_util::future::try_join_all(pods).await.expect("fetch");
    assert_eq!((images[0].id.as_str(), images[1].id.as_str()), (second.id.as_str(), first.id.as_str()));
    assert_eq!(holder.take_reads().len(), 5, "two configs and three layers");
    let stored = |reference: &str| node.cluster.store.get(reference).expect("unpacked").id.to_string();
    assert_eq!((stored(NAME), stored(&pinned)), (second.id.clone(), first.id.clone()));
    assert!(node.cluster.find_for(NAME, "Always").is_none() && node.cluster.find_for(&pinned, "Always").is_some());

    // Garbage collection may remove an image that can be fetched again.
    assert!(node.cluster.can_refetch(&images[0]));
    node.receive_table(&[&ImageVersion { nodes: Vec::new(), ..second.clone() }], false);
    assert!(!node.cluster.can_refetch(&images[0]) && !node.cluster.can_refetch(&images[1]));
    node.receive_table(&[&second], false);
    let other_name = LoadOptions { name: Some("other".into()), ..Default::default() };
    let renamed = node.load_locally(&oci(&[layer("base"), layer("two")], no_change), other_name).expect("load");
    assert!(!node.cluster.can_refetch(&renamed));
}

#[tokio::test]
async fn a_wrong_blob_is_read_again_and_never_unpacked() {
    let holder = TestNode::new();
    let node = TestNode::new();
    let version = holder.keep_layers(&[layer("a")], 1).await;
    node.receive_table(&[&version], true);
    *lock(&holder.bad_reads) = 3;

    let (one, other) = tokio::join!(node.fetch(NAME, &holder), node.fetch(NAME, &holder));
    for error in [one, other].map(|fetched| fetched.expect_err("wrong")) {
        assert!(error.to_string().contains("but the content is"), "{error}");
    }

    assert_eq!((holder.take_reads().len(), names(&node.dir.path().join("layers")).len()), (3, 0));
    let absent = TestNode::new();
    assert_eq!(node.fetch(NAME, &absent).await.expect_err("absent").to_string(), "no keeper answers");
    assert_eq!(absent.take_reads().len(), 1);

    *lock(&holder.bad_reads) = 2;
    node.fetch(NAME, &holder).await.expect("the third read");
}

#[tokio::test]
async fn a_cluster_image_must_supply_its_private_layers_itself() {
    let holder = TestNode::new();
    let node = TestNode::new();
    let credentials = Credentials { user: "u".into(), password: "p".into() };
    let archive = oci(&[layer("secret")], no_change);
    let pull = LoadOptions {
        pulled: Some(Reference::parse("r.example/private:1").expect("valid")),
        pod_credentials: Some(PodCredentials { registry: "r.example".into(), credentials }),
        ..Default::default()
    };
    let private = node.load_locally(&archive, pull).expect("pull");
    let version = holder.keep_layers(&[layer("secret")], 1).await;
    assert_eq!(version.id, private.id.as_str());

    node.receive_table(&[&version], true);
    assert_eq!(node.cluster.get_for_use(&node.cluster.find(NAME).expect("listed")), None);
    fs::remove_file(holder.blob_file(&version.layers[0].digest)).expect("remove");
    node.fetch(NAME, &holder).await.expect_err("the layer is missing");
    assert!(!node.cluster.store.get(&version.id).expect("pulled").is_for_all_pods());

    holder.keep_layers(&[layer("secret")], 1).await;
    assert!(node.fetch(NAME, &holder).await.expect("fetch").is_for_all_pods());
}

#[tokio::test]
async fn a_load_into_one_node_wins_until_the_clusters_image_changes() {
    let holder = TestNode::new();
    let node = TestNode::new();
    let first = holder.keep_layers(&[layer("1")], 1).await;
    let second = holder.keep_layers(&[layer("2")], 2).await;
    let load = |content| {
        node.load_locally(&oci(&[layer(content)], no_change), Default::default()).expect("load").id.to_string()
    };
    let early = load("early");
    node.receive_table(&[], true);
    assert_eq!(node.id_of(NAME), Some(early));
    assert!(!node.dir.path().join("images/cluster-table").exists(), "an empty table costs no write");

    node.receive_table(&[&first], false);
    assert_eq!(node.id_of(NAME), Some(first.id.clone()));
    let late = load("late");
    node.receive_table(&[&ImageVersion { nodes: Vec::new(), ..first.clone() }], true);
    assert_eq!(node.id_of(NAME), Some(late));

    node.receive_table(&[&second], false);
    assert_eq!(node.id_of(NAME), Some(second.id.clone()));
    load("later");
    let unchanged = NamedVersion { image: NAME.into(), version: second.clone() };
    node.cluster.provide(&unchanged, &holder).await.expect("provide");
    assert_eq!(node.id_of(NAME), Some(second.id.clone()));

    // The name came from a node-local load, so it survives a datastore restored from before the cluster image existed.
    node.receive_table(&[], true);
    assert_eq!(node.id_of(NAME), Some(second.id));
}

#[tokio::test]
async fn the_table_survives_a_restart_and_names_follow_it() {
    let holder = TestNode::new();
    let node = TestNode::new();
    let first = holder.keep_layers(&[layer("1")], 1).await;
    let second = holder.keep_layers(&[layer("2")], 2).await;
    node.receive_table(&[&first], true);
    node.fetch(NAME, &holder).await.expect("fetch");

    let named = || node.cluster.store.get(NAME).map(|image| image.id.to_string());
    node.receive_table(&[&older(&first), &second], false);
    assert_eq!(named(), None);

    let restarted = ClusterImageStore::open(node.cluster.store.clone(), "node".into()).expect("open");
    assert_eq!(restarted.find(NAME).map(|found| found.version), Some(second));
    node.receive_table(&[&first], false);
    assert_eq!(named(), Some(first.id.clone()));

    // A partly received table has no effect, even in the next session.
    node.cluster.apply_changes(&ClusterImageChanges { is_complete: true, has_more: true, ..Default::default() });
    assert!(node.cluster.find(NAME).is_some());

    node.cluster.end_session();
    assert!(!node.cluster.apply_changes(&ClusterImageChanges::default()));
    node.receive_table(&[], true);
    assert_eq!((named(), node.id_of(NAME)), (None, None));
}

#[tokio::test]
async fn a_holder_detects_corruption_and_keeps_blobs_until_they_are_unassigned() {
    let holder = TestNode::new();
    let version = holder.keep_layers(&[layer("a")], 1).await;
    let blobs = version.blobs();
    let cluster = &holder.cluster;
    let corrupt = || fs::write(holder.blob_file(&blobs[0].digest), vec![0; blobs[0].bytes as usize]).expect("write");
    holder.receive_table(&[&version], true);
    corrupt();
    assert!(!cluster.reconcile(boot_ms()).has_missing_blobs);
    assert_eq!(cluster.find_lost_blobs(&Pass::unlimited()).expect("read"), blobs[..1]);
    assert!(cluster.reconcile(boot_ms()).has_missing_blobs);
    assert!(matches!(cluster.blobs.send(&blobs, &mut Vec::new()), Err(ImageError::BlobAbsent(_))));
    holder.keep_layers(&[layer("a")], 1).await;
    corrupt();
    assert!(matches!(cluster.blobs.send(&blobs, &mut Vec::new()), Err(ImageError::BlobDamaged { .. })));
    assert_eq!(cluster.blobs.missing(&blobs), blobs[..1]);

    holder.keep_layers(&[layer("a")], 1).await;
    holder.receive_table(&[], true);
    assert!(
        !cluster.reconcile(boot_ms() + UNREFERENCED_MS - PIN_MS).is_idle
            && blobs.iter().all(|blob| cluster.blobs.has(blob))
    );
    holder.receive_table(&[&version], true);
    holder.receive_table(&[], false);
    assert!(cluster.reconcile(boot_ms()).is_idle);
}

#[tokio::test]
async fn a_lost_blob_comes_from_the_other_holder_or_is_reported_with_its_image() {
    let [holder, other, empty] = [(); 3].map(|()| TestNode::new());
    let version = holder.keep_layers(&[layer("a")], 1).await;
    other.keep_layers(&[layer("a")], 1).await;
    holder.receive_table(&[&version], true);

    let blob = version.layers[0].blob();
    fs::remove_file(holder.blob_file(&blob.digest)).expect("removed");
    let pass = Pass::unlimited();
    assert_eq!(holder.cluster.find_lost_blobs(&pass).expect("read"), std::slice::from_ref(&blob));

    holder.cluster.repair_blob(&blob, &empty, &pass).await;
    let [finding] = &pass.findings()[..] else { panic!("{:?}", pass.findings()) };
    assert!(finding.damage.contains(NAME) && matches!(finding.outcome, Outcome::Unrepaired { .. }), "{finding:?}");

    holder.cluster.repair_blob(&blob, &other, &pass).await;
    assert_eq!(holder.cluster.find_lost_blobs(&pass).expect("read"), []);
}

#[tokio::test]
async fn a_layer_is_repaired_from_the_local_blob_or_a_replica_but_not_from_a_wrong_blob() {
    let [holder, node] = [(); 2].map(|()| TestNode::new());
    let version = holder.keep_layers(&[layer("a")], 1).await;
    let wrong = holder.keep_layers(&[layer("b")], 2).await.layers[0].blob();

    for (node, reads) in [(&holder, 0), (&node, 1)] {
        node.receive_table(&[&version], true);
        let image = node.fetch(NAME, &holder).await.expect("fetched");
        let store = &node.cluster.store;
        let layer = &image.layers[0];
        let health = || store.check_layer(layer, &Pass::unlimited()).expect("checked");

        fs::write(store.lower_dirs(&image)[0].join("surplus"), "").expect("written");
        assert_eq!(health(), LayerHealth::Damaged);
        let refused = node.cluster.repair_layer(layer, &wrong, &holder, u64::MAX).await;
        assert!(matches!(refused, Err(ImageError::DigestMismatch { .. })) && store.is_damaged(layer), "{refused:?}");

        holder.take_reads();
        let blobs = node.cluster.blobs_of_layer(layer);
        node.cluster.repair_layer(layer, &blobs[0], &holder, u64::MAX).await.expect("repaired");
        assert_eq!((health(), holder.take_reads().len()), (LayerHealth::Intact, reads));
    }
}

#[test]
fn a_broken_upload_leaves_only_its_complete_blobs() {
    let node = TestNode::new();
    let store = &node.cluster.blobs;
    let blobs = [blob_of(b"one"), blob_of(b"two")];
    for content in ["onet", "oneTWO"] {
        assert!(matches!(store.receive(&blobs, content.as_bytes()), Err(ImageError::DigestMismatch { .. })));
        assert_eq!(names(&node.dir.path().join("images/blobs")), [sha(b"one").hex()]);
    }

    let outside = ImageBlob { digest: "../.lock".into(), bytes: 0 };
    let shorter = ImageBlob { bytes: 2, ..blob_of(b"one") };
    assert_eq!(store.missing(&[outside.clone(), shorter.clone()]), [outside.clone(), shorter]);

    store.receive(&[outside], &b""[..]).expect_err("no digest");
    fs::write(node.dir.path().join("images/blobs/.part-7"), "of a crash").expect("write");
    ClusterImageStore::open(node.cluster.store.clone(), "node".into()).expect("open");
    assert_eq!(names(&node.dir.path().join("images/blobs")).len(), 1);
}

#[tokio::test]
async fn a_load_counts_the_unpacked_size() {
    let archive = gzip(&tarball(&[(FILE, "big", &"x".repeat(100_000))]));
    let blob = blob_of(&archive);
    let node = TestNode::new();
    node.cluster.blobs.receive(std::slice::from_ref(&blob), archive.as_slice()).expect("receive");
    let files = vec![ArchiveFile { path: String::new(), blob }];
    let with_room = |bytes| LoadOptions { name: Some(NAME.into()), room_bytes: Some(bytes), ..Default::default() };

    let refusal = node.cluster.describe(files.clone(), with_room(50_000)).await.expect_err("no room");
    assert!(refusal.is_disk_full(), "{refusal:?}");

    let described = node.cluster.describe(files, with_room(200_000)).await.expect("room");
    assert_eq!(described[0].unpacked_bytes, 100_000);
}

#[tokio::test]
async fn the_leftovers_of_a_failed_load_are_released() {
    let node = TestNode::new();
    node.receive_table(&[], true);
    let unrecorded = node.keep_layers(&[layer("a")], 1).await;
    let diff_id = Digest::parse(&unrecorded.layers[0].diff_id).expect("a digest");
    assert!(node.cluster.store.layers().bytes(&diff_id).is_some());

    node.cluster.release_load_leftovers();
    assert_eq!(node.cluster.store.layers().bytes(&diff_id), None);

    node.cluster.reconcile(boot_ms() + SHORT_PIN_MS);
    assert!(names(&node.dir.path().join("images/blobs")).is_empty());
}

#[tokio::test]
async fn an_unsupported_compression_is_named() {
    for (magic, advice) in [(&b"\xfd7zXZ\0"[..], "xz -dc FILE"), (&b"BZh91AY&SY"[..], "bzip2 -dc FILE")] {
        for length in [100, 2000] {
            let mut archive = magic.to_vec();
            archive.resize(length, 1);

            let node = TestNode::new();
            let of_cluster = node.describe(&whole(&archive), NAME).await.expect_err("refused");
            let of_node = node.load_locally(&archive, LoadOptions::default()).expect_err("refused");
            for error in [of_cluster, of_node] {
                assert!(error.to_string().contains(advice), "{error}");
            }
        }
    }
}
