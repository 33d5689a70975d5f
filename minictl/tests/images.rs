//! Tests of the commands for cluster images, which `minictl image load` uploads and the nodes replicate. A node that
//! holds a replica is a `keeper` in the API.

use minipod_client::fake::Fake;
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_proto::v1::{
    BackupSummary, ClusterImageLoadSummary, ImageInfo, Object, RestoredImage, cluster_image_load_summary,
    image_load_summary,
};
use minipod_proto::{Kind, manifest};

use crate::support::*;

/// The output of `docker save` with a large layer and this small one.
fn saved(top: &str) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (path, content) in [("base.tar", &*"b".repeat(1 << 20)), ("top.tar", top), ("manifest.json", "[]")] {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        tar.append_data(&mut header, path, content.as_bytes()).unwrap();
    }
    tar.into_inner().unwrap()
}

fn summary() -> ClusterImageLoadSummary {
    let name = "web:1".to_owned();
    let keepers = vec!["node-a".to_owned()];
    let images = vec![ImageInfo { names: vec![name.clone()], ..Default::default() }];
    ClusterImageLoadSummary {
        images: vec![cluster_image_load_summary::Image { name, keepers, ..Default::default() }],
        nodes: vec![image_load_summary::PerNode { node: "node-a".into(), images, error: String::new() }],
        warnings: vec!["there is one copy".into()],
    }
}

async fn fake_with_image() -> Fake {
    let mut image = ClusterImage::new("web:1");
    let nodes = vec!["node-a".to_owned()];
    image.status.versions.push(ImageVersion { id: "sha256:abc".into(), current: true, nodes, ..Default::default() });
    let fake = fake().await;
    fake.put(image.to_object());
    fake
}

#[tokio::test]
async fn a_second_load_sends_only_the_changed_layer() {
    let fake = fake().await;
    fake.keep_images(summary());
    let first = minictl_with_input(&fake, &["image", "load", "-"], &saved("one")).await;
    assert!(ok(&first).starts_with("NODE ") && first.stdout.contains("node-a   web:1"), "{}", first.stdout);
    assert!(first.stderr.contains("warning: there is one copy"), "{}", first.stderr);
    let second = minictl_with_input(&fake, &["image", "load", "-"], &saved("two")).await;
    assert!(second.stderr.contains("sent 3B; the cluster had 1.0MiB already"), "{}", second.stderr);
    let sent = Vec::from_iter(fake.cluster_loads().into_iter().map(|(_, bytes)| bytes));
    assert_eq!((sent[0].len(), &sent[1][..], fake.images().len()), ((1 << 20) + 5, &b"two"[..], 0));
}

#[tokio::test]
async fn a_named_node_gets_the_whole_archive() {
    let fake = fake().await;
    ok(&minictl_with_input(&fake, &["image", "load", "-", "--node", "node-a"], &saved("two")).await);

    let whole = Vec::from_iter(fake.images().into_iter().map(|(start, bytes)| (start.nodes.join(" "), bytes)));
    assert!(whole == [("node-a".to_owned(), saved("two"))]);
    assert_eq!(fake.cluster_loads().len(), 0);
}

#[tokio::test]
async fn the_copies_are_shown_and_a_drain_names_the_last_one() {
    let fake = fake_with_image().await;
    let listed = minictl(&fake, &["image", "ls"]).await;
    assert!(ok(&listed).is_empty() && listed.stderr.contains("COPIES"), "{}", listed.stderr);
    let copies = minictl(&fake, &["image", "ls", "--copies"]).await;
    let words = Vec::from_iter(ok(&copies).lines().skip(1).flat_map(str::split_whitespace));
    assert_eq!(words, ["web:1", "abc", "current", "-", "0B", "1", "node-a", "<unknown>"]);
    let drained = minictl(&fake, &["drain", "node-a", "--dry-run"]).await;
    assert!(drained.stderr.contains("the last copy of these images is on node-a: web:1"), "{}", drained.stderr);
}

#[tokio::test]
async fn an_image_that_no_backup_has_fails_the_restore_of_the_cluster() {
    let fake = fake_with_image().await;
    let destination = "{apiVersion: minipod.dev/v1, kind: BackupDestination, metadata: {name: nas}}";
    fake.put(Object::from_json(Kind::BackupDestination, manifest::parse_value(destination).unwrap()).unwrap());
    fake.put_backup(BackupSummary { name: "first".into(), ..Default::default() }, Vec::new());
    for (error, code, want) in [("", 0, "image web:1 restored"), ("no backup has it", 1, "minictl image rm web:1")] {
        fake.put_restored_images(vec![RestoredImage { name: "web:1".into(), error: error.into() }]);
        let ran = minictl(&fake, &["backup", "restore", "latest", "--cluster"]).await;
        assert!(ran.code == Some(code) && ran.stderr.contains(want), "{}", ran.stderr);
    }
}

#[tokio::test]
async fn options_that_would_be_ignored_are_refused() {
    let fake = fake().await;
    for (arguments, words) in [
        ("image prune --dry-run", "--unused-tags"),
        ("image prune --all --dry-run", "cannot be used with"),
        ("image prune --unused-tags --node a", "cannot be used with"),
        ("image load - --expire-after 5m", "at least 10m"),
    ] {
        let refused = minictl(&fake, &Vec::from_iter(arguments.split(' '))).await;
        assert!(refused.stderr.contains(words), "{arguments}: {}", refused.stderr);
    }
}
