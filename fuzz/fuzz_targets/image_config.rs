//! Fuzzes image config parsing and user lookup. The image store may accept or reject the image, but a rejected one must
//! leave nothing behind.
//!
//! An input has five NUL-separated strings: the config, a user, `/etc/passwd`, `/etc/group` and an image index. The
//! target reads every architecture in the index, as a node does when it holds a replica of an image loaded into the
//! cluster. Inputs are text so that the seed files can be edited by hand.
#![no_main]

mod common;

use common::digest;
use libfuzzer_sys::fuzz_target;
use minipod_cluster_images::{ArchiveFile, ImageBlob};
use minipod_nodeagent_image::{LoadOptions, cluster::ClusterImageStore};

/// In the config, this stands for the layer's digest, which the fuzzer could not guess.
const LAYER: &str = "sha256:LAYER";

/// Packs these files into a tar archive.
fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        archive.append_data(&mut header, name, *content).expect("in memory");
    }

    archive.into_inner().expect("in memory")
}

/// Describes an archive for all its architectures, as a replica holder does.
fn describe(archive: &[u8]) {
    let node = common::Node::new();
    let cluster_images = ClusterImageStore::open(node.store.clone(), "keeper".into()).expect("a store");
    let blob = ImageBlob { digest: digest(archive), bytes: archive.len() as u64 };
    cluster_images.blobs.receive(std::slice::from_ref(&blob), archive).expect("stored");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let _ = runtime
        .block_on(cluster_images.describe(vec![ArchiveFile { path: String::new(), blob }], LoadOptions::default()));
}

fuzz_target!(|input: &[u8]| {
    let mut texts = input.splitn(5, |byte| *byte == 0);
    let mut next = || texts.next().unwrap_or_default();
    let (config, user, passwd, group) = (next(), next(), next(), next());
    let layer = tar(&[("etc/passwd", passwd), ("etc/group", group)]);
    let config = match std::str::from_utf8(config) {
        Ok(text) => text.replace(LAYER, &digest(&layer)).into_bytes(),
        Err(_) => config.to_vec(),
    };
    let manifest = serde_json::json!({
        "schemaVersion": 2,
        "config": { "mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest(&config), "size": config.len() },
        "layers": [{ "mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": digest(&layer), "size": layer.len() }],
    });
    let manifest = manifest.to_string();
    let index = serde_json::json!({
        "schemaVersion": 2,
        "manifests": [{ "mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": digest(manifest.as_bytes()),
            "size": manifest.len(), "annotations": { "org.opencontainers.image.ref.name": "fuzz.example/image:1" } }],
    });
    let index = index.to_string();
    let blob = |content: &[u8]| format!("blobs/sha256/{}", &digest(content)["sha256:".len()..]);
    let archive_with = |index: &str| {
        tar(&[
            ("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#),
            ("index.json", index.as_bytes()),
            (&blob(manifest.as_bytes()), manifest.as_bytes()),
            (&blob(&config), &config),
            (&blob(&layer), &layer),
        ])
    };
    let own_index = String::from_utf8_lossy(next()).replace("sha256:MANIFEST", &digest(manifest.as_bytes()));
    if !own_index.is_empty() {
        describe(&archive_with(&own_index.replace("SIZE", &manifest.len().to_string())));
    }
    let node = common::Node::new();
    for image in node.load(&archive_with(&index), minipod_nodeagent_image::LoadKind::Auto) {
        let _ = node.store.resolve_user(&image, &image.config.user);
        if let Ok(user) = std::str::from_utf8(user) {
            let _ = node.store.resolve_user(&image, user);
        }
        node.remove(&image);
    }
    node.assert_clean();
});
