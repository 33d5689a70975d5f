//! Simulation tests of how cluster backups save the images uploaded with `minictl image load`.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::TryStreamExt;
use minipod_apiserver_volumes::backup::logic::{self, read_saved_blob};
use minipod_cluster_images::{ClusterImage, ImageBlob, ImageLayer, ImageVersion};
use minipod_proto::{
    Resource,
    data_kinds::Phase,
    v1::{Container, ContainerImage, Node, Pod},
};

use super::{
    nodes::dir_of,
    world::{HOUR, World},
};

const NIGHTLY: &str = "'0 3 * * *', keep: 1";
const LAYER_BYTES: usize = 40_000;

/// The layer with this number. It cannot be compressed.
fn content(number: u64) -> Vec<u8> {
    let mut rng = fastrand::Rng::with_seed(number);
    std::iter::repeat_with(|| rng.u8(..)).take(LAYER_BYTES).collect()
}

fn digest(number: u64) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, &content(number));
    hash.as_ref().iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// Loads an image. If `is_kept` is false, no node holds a replica of it.
fn load(world: &World, name: &str, layers: &[u64], is_kept: bool) {
    let layer = |number: &u64| ImageLayer { digest: digest(*number), ..ImageLayer::default() };
    let nodes = Vec::from_iter(is_kept.then(|| "keeper".to_owned()));
    let version =
        ImageVersion { layers: layers.iter().map(layer).collect(), current: true, nodes, ..Default::default() };
    let mut image = ClusterImage::new(name);
    image.status.versions.push(version);
    world.put(image.to_object());
    world.state().blobs.extend(layers.iter().filter(|_| is_kept).map(|number| (digest(*number), content(*number))));
}

/// The layers that can be restored intact.
async fn restorable(world: &World) -> Vec<u64> {
    let found = Arc::new(world.repository("").find_blobs(&BTreeSet::from_iter((0..4).map(digest))).unwrap());
    let mut numbers = Vec::new();
    for number in 0..4 {
        let blob = ImageBlob { digest: digest(number), bytes: 0 };
        if let Ok(read) = read_saved_blob(&found, &blob).map_ok(Vec::from).try_concat().await {
            assert!(read == content(number));
            numbers.push(number);
        }
    }

    numbers
}

/// The layers that the backups have requested from the nodes that hold the image since the last call.
fn asked(world: &World) -> Vec<u64> {
    let journal = std::mem::take(&mut world.state().journal);
    (0..4).filter(|number| journal.contains(&digest(*number))).collect()
}

async fn missing(world: &World) -> Vec<String> {
    world.listed("").await.pop().unwrap().missing
}

#[tokio::test]
async fn a_backup_reads_only_new_layers_and_keeps_an_image_that_has_lost_its_copies() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    load(&world, "web:1", &[0, 1], true);
    world.advance_days(1).await;
    assert_eq!((asked(&world), restorable(&world).await), (vec![0, 1], vec![0, 1]));
    load(&world, "web:1", &[0, 2], true);
    world.advance_days(1).await;
    assert_eq!((asked(&world), restorable(&world).await), (vec![2], vec![0, 2]));

    world.state().blobs.clear();
    load(&world, "web:1", &[0, 2], false);
    load(&world, "lost:1", &[3], false);
    world.advance_days(3).await;
    assert_eq!((missing(&world).await, restorable(&world).await), (vec!["image lost:1".to_owned()], vec![0, 2]));
    let status = world.plan("").status;
    assert_eq!(status.phase, Phase::Succeeded);
    assert_eq!(status.warnings, ["image lost:1 is not saved: no node has a copy"]);
}

#[tokio::test]
async fn a_retry_adds_an_image_that_was_unavailable_or_invalid() {
    for (given, reason) in [(None, "its keeper is unreachable"), (Some(content(3)), "has arrived damaged")] {
        let world = World::new();
        world.add_plan("", NIGHTLY).await;
        load(&world, "web:1", &[0], true);
        load(&world, "db:1", &[1], true);
        world.state().blobs.remove(&digest(1));
        world.state().blobs.extend(given.map(|wrong| (digest(1), wrong)));
        world.advance_days(1).await;
        let status = world.plan("").status;
        assert!(status.phase == Phase::Failed && status.message.ends_with(reason), "{status:?}");
        assert_eq!((missing(&world).await, restorable(&world).await), (vec!["image db:1".to_owned()], vec![0]));

        asked(&world);
        load(&world, "db:1", &[1], true);
        world.pass(HOUR).await;
        assert_eq!((asked(&world), restorable(&world).await), (vec![1], vec![0, 1]));
        let all = world.listed("").await;
        assert!(all.len() == 1 && all[0].is_complete() && all[0].left_out.is_empty(), "{all:?}");
    }
}

#[tokio::test]
async fn an_image_that_does_not_fit_costs_neither_the_store_nor_the_other_images() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    load(&world, "web:1", &[0], true);
    world.advance_days(1).await;
    load(&world, "large:1", &[1, 2, 3], true);
    let used_bytes = world.disk.state().used_bytes();
    world.disk.state().capacity_bytes = Some(used_bytes + 2 * LAYER_BYTES);
    world.advance_days(1).await;
    assert_eq!((missing(&world).await, restorable(&world).await), (vec!["image large:1".to_owned()], vec![0]));
}

#[tokio::test]
async fn the_next_backup_heals_a_layer_that_a_check_has_found_damaged() {
    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    load(&world, "web:1", &[0], true);
    world.advance_days(1).await;
    {
        let disk = &mut *world.disk.state();
        let largest = disk.packs(&dir_of("")).into_iter().max_by_key(|pack| disk.files[pack].len()).unwrap();
        disk.flip_first_bit(&largest);
    }
    assert_eq!(logic::verify(&*world, "", 100).await.unwrap().damaged_files, 1);
    assert_eq!(restorable(&world).await, [0; 0]);

    world.advance_days(1).await;
    assert_eq!(restorable(&world).await, [0]);
}

#[tokio::test]
async fn a_backup_warns_of_a_used_image_that_only_nodes_have() {
    let mut node = Node::default();
    node.meta_mut().name = "upgraded".into();
    for names in ["docker.io/library/web:1", "unused:1", "pulled@sha256:1 pulled:1", "minipod.local/busybox:latest"] {
        let names = names.split(' ').map(str::to_owned).collect();
        node.status_mut().images.push(ContainerImage { names, size_bytes: 1 });
    }

    let mut pod = Pod::default();
    pod.meta_mut().name = "user".into();
    for image in ["web:1", "pulled:1", "minipod.local/busybox"] {
        pod.spec_mut().containers.push(Container { image: image.into(), ..Container::default() });
    }

    let world = World::new();
    world.add_plan("", NIGHTLY).await;
    world.put(node);
    world.put(pod);
    world.advance_days(1).await;
    let warnings = world.plan("").status.warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("web:1 exists only on nodes"), "{warnings:?}");
    assert_eq!(world.listed("").await[0].left_out, warnings);

    load(&world, "web:1", &[0], true);
    world.advance_days(1).await;
    assert!(world.plan("").status.warnings.is_empty());
}
