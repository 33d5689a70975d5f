//! Damages the files of an image store, and checks that this is found and repaired. Needs root.

use std::collections::HashSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minipod_scrub::{Pass, Scrubber};

use super::integrity::Checksums;
use super::mounted_tests::MountedImage;
use super::tests::{DIR, FILE, LINK, SYMLINK, gzip, load, no_change, oci, tarball};
use super::*;

struct Node {
    dir: tempfile::TempDir,
    scrubber: Arc<Scrubber>,
    store: Option<Arc<ImageStore>>,
    image: ImageRecord,
}

impl Node {
    /// The image's second layer has every kind of entry. A third one is generated for the implied directory `tmp`.
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        let scrubber = Scrubber::load(None);
        let store = open(dir.path(), &scrubber);
        let image = load(&store, dir.path(), &archive(), "").expect("loaded").remove(0);
        assert_eq!(image.layers.len(), 3);
        Self { dir, scrubber, store: Some(store), image }
    }

    fn store(&self) -> &Arc<ImageStore> {
        self.store.as_ref().expect("it is open")
    }

    fn restart(&mut self) {
        self.store = None;
        self.store = Some(open(self.dir.path(), &self.scrubber));
    }

    fn load_again(&self) {
        load(self.store(), self.dir.path(), &archive(), "").expect("loaded");
    }

    fn layer_dir(&self) -> PathBuf {
        self.store().layers().layer_dir(&self.image.layers[1])
    }

    fn health(&self) -> LayerHealth {
        self.store().check_layer(&self.image.layers[1], &Pass::unlimited()).expect("checked")
    }

    fn repaired_count(&self) -> i32 {
        self.scrubber.watch_report().borrow().as_ref().map_or(0, |report| report.repaired_count)
    }
}

fn open(dir: &Path, scrubber: &Arc<Scrubber>) -> Arc<ImageStore> {
    let options = StoreOptions { durable: false, ..StoreOptions::default() };
    ImageStore::open_on_node(dir, options, "a", scrubber.clone()).expect("a store")
}

fn archive() -> Vec<u8> {
    let base = tarball(&[(DIR, "tmp", ""), (FILE, "hidden", "x"), (FILE, "opaque/hidden", "x")]);
    let top = tarball(&[
        (DIR, "bin", ""),
        (FILE, "bin/app", "replaced"),
        (FILE, "bin/app", "program"),
        (LINK, "bin/alias", "bin/app"),
        (SYMLINK, "link", "bin/app"),
        (tar::EntryType::Fifo, "pipe", ""),
        (FILE, ".wh.hidden", ""),
        (FILE, "opaque/.wh..wh..opq", ""),
        (FILE, "tmp/file", "text"),
    ]);
    oci(&[base, gzip(&top)], no_change)
}

#[test]
fn each_change_blocks_the_image_until_a_load_has_repaired_it() {
    type Damage = fn(&Path) -> std::io::Result<()>;
    let damages: [(&str, Damage); 14] = [
        ("bin/app", |path| fs::write(path, "prograM")),
        ("bin/app", |path| fs::write(path, "")),
        ("bin/app", |path| fs::write(path, "program and more")),
        ("bin/app", |path| fs::remove_file(path)),
        ("bin/app", |path| fs::set_permissions(path, Permissions::from_mode(0o750))),
        ("bin/app", |path| xattr::set(path, "user.surplus", b"1")),
        ("bin/surplus", |path| fs::write(path, "")),
        ("bin", |path| fs::remove_dir_all(path).and_then(|()| symlink("/", path))),
        ("link", |path| lchown(path, Some(9), None)),
        ("link", |path| fs::remove_file(path).and_then(|()| symlink("bin/apq", path))),
        ("pipe", |path| fs::remove_file(path).and_then(|()| fs::create_dir(path))),
        ("hidden", |path| fs::remove_file(path)),
        ("opaque", |path| xattr::remove(path, "trusted.overlay.opaque")),
        ("", |path| fs::remove_dir_all(path)),
    ];

    for (index, (path, damage)) in damages.into_iter().enumerate() {
        let mut node = Node::new();
        assert_eq!(node.health(), LayerHealth::Intact);
        damage(&node.layer_dir().join("fs").join(path)).expect("damaged");
        assert_eq!(node.health(), LayerHealth::Damaged, "case {index}");

        node.restart();
        let refused = node.store().save(&["minipod.local/x:1"], &mut Vec::new()).expect_err("damaged").to_string();
        assert!(refused.contains("x:1") && refused.contains("`minictl image load ARCHIVE --node a`"), "{refused}");

        node.load_again();
        node.restart();
        node.store().refuse_if_damaged(&node.image).expect("repaired");
        assert_eq!((node.health(), node.repaired_count()), (LayerHealth::Intact, 1), "case {index}");
    }
}

#[test]
fn a_load_repairs_unnoticed_damage_and_running_containers_see_the_good_file() {
    let node = Node::new();
    let root = MountedImage::new(node.store(), &node.image, &node.dir.path().join("root"));
    fs::write(node.layer_dir().join("fs/bin/app"), "").expect("emptied");
    let opened = fs::File::open(root.0.join("bin/app")).expect("opened");

    node.load_again();
    assert_eq!(std::io::read_to_string(opened).expect("read"), "program");
    assert_eq!(fs::read_to_string(root.0.join("bin/alias")).expect("read"), "program");
    assert_eq!(fs::read_to_string(root.0.join("tmp/file")).expect("read"), "text");
}

#[test]
fn a_layer_without_checksums_stays_valid_and_is_compared_with_the_next_blob() {
    let node = Node::new();
    let file = node.layer_dir().join("fs/tmp/file");
    fs::remove_file(node.layer_dir().join("checksums")).expect("removed");
    fs::write(&file, "test").expect("written");
    assert_eq!(
        (node.health(), node.health(), node.repaired_count()),
        (LayerHealth::Unproven, LayerHealth::Unproven, 0)
    );

    fs::write(&file, "tent").expect("written");
    assert_eq!(node.health(), LayerHealth::Damaged);
    fs::remove_file(node.layer_dir().join("checksums")).expect("removed");
    assert_eq!(node.health(), LayerHealth::Damaged, "known damage is never recorded as right");

    node.load_again();
    assert_eq!((node.health(), fs::read_to_string(file).expect("read")), (LayerHealth::Intact, "text".to_owned()));
}

#[test]
fn the_small_files_of_layers_and_images_need_no_source() {
    let mut node = Node::new();
    let record = node.dir.path().join(format!("images/{}.json", node.image.id.hex()));

    for path in [node.layer_dir().join("bytes"), node.layer_dir().join("implied"), record] {
        let intact = fs::read(&path).expect("read");
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;

        for content in [Some(&flipped[..]), Some(&intact[..1]), Some(&[]), None] {
            content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content)).expect("damaged");
            node.restart();
            assert_eq!(node.health(), LayerHealth::Intact);
            assert_eq!(fs::read(&path).expect("read"), intact, "{}", path.display());
            assert_eq!(node.store().list(), std::slice::from_ref(&node.image));
        }
    }
}

#[test]
fn the_removal_of_a_damaged_image_ends_its_damage() {
    let node = Node::new();
    fs::write(node.layer_dir().join("fs/bin/app"), "").expect("emptied");
    assert_eq!(node.health(), LayerHealth::Damaged);

    node.store().remove("minipod.local/x:1", &HashSet::new()).expect("removed");
    assert!(!node.store().is_damaged(&node.image.layers[1]));
}

#[tokio::test]
async fn a_generated_layer_is_generated_again() {
    let node = Node::new();
    let layer = &node.image.layers[2];
    let health = || node.store().check_layer(layer, &Pass::unlimited()).expect("checked");
    fs::remove_dir(node.store().lower_dirs(&node.image)[0].join("tmp")).expect("removed");
    assert_eq!(health(), LayerHealth::Damaged);

    node.store().regenerate_layer(&node.image, layer).await.expect("generated");
    assert_eq!(health(), LayerHealth::Intact);
}

#[test]
fn damaged_checksums_are_never_believed() {
    let node = Node::new();
    let file = node.layer_dir().join("checksums");
    let intact = fs::read(&file).expect("read");

    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..100 {
        let mut damaged = intact.clone();
        let position = random.usize(..intact.len());
        if random.bool() {
            damaged.truncate(position);
        } else {
            damaged[position] ^= 1 << random.u8(..8);
        }

        fs::write(&file, damaged).expect("written");
        assert!(Checksums::read(&node.layer_dir(), &Pass::unlimited()).is_err(), "byte {position}");
    }

    assert_eq!((node.health(), node.repaired_count()), (LayerHealth::Unproven, 1));
}
