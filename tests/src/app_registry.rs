//! A cluster with Debian's registry, and images that tell their version, for tests that move tags.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use minictl_machine::local::{NodeOptions, Options};
use minipod_component_base::version::architecture;
use serde_json::{Value as Json, json};

use crate::cluster::{Cluster, bin_dir, image, text};
use crate::port::free_port;
use crate::registry::Registry;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";

/// Starts a cluster of the nodes `a` and `b`, and a registry that they reach.
pub async fn start_with_registry(start_registry: fn(SocketAddr) -> Registry) -> (Cluster, Registry) {
    let port = free_port();
    let nodes = ["a", "b"].map(|name| NodeOptions::with_memory(name, "1Gi")).into();
    let cluster = Cluster::start_with(Options { registry_port: Some(port), ..Options::new(bin_dir(), nodes) }).await;
    let registry = start_registry((cluster.local.names().gateway(), port).into());
    (cluster, registry)
}

/// Pushes busybox with the environment variable `VERSION`, as an index of two architectures. The first is one that no
/// node has, and its version is `foreign`. Returns the index's digest.
///
/// # Panics
/// When tar, sha256sum or skopeo fails.
pub fn push_version(registry: &Registry, name: &str, version: &str) -> String {
    push_with_config(registry, name, version, &json!({}))
}

/// As [`push_version`]. `settings` has further fields for the image's config, such as `Volumes`.
///
/// # Panics
/// When tar, sha256sum or skopeo fails.
pub fn push_with_config(registry: &Registry, name: &str, version: &str, settings: &Json) -> String {
    push_image(registry, "busybox", name, version, settings)
}

/// As [`push_with_config`], for any of the archives of [`image`].
///
/// # Panics
/// When tar, sha256sum or skopeo fails.
pub fn push_image(registry: &Registry, archive: &str, name: &str, version: &str, settings: &Json) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let layout = dir.path();
    run(Command::new("tar").arg("-xf").arg(image(archive)).arg("-C").arg(layout));

    let original = read_json(&layout.join("index.json"));
    let mut manifest = read_blob(layout, &original["manifests"][0]);
    let mut config = read_blob(layout, &manifest["config"]);
    for (field, value) in settings.as_object().expect("a map") {
        config["config"][field] = value.clone();
    }

    let mut manifests = Vec::new();
    for (architecture, version) in [("s390x", "foreign"), (architecture(), version)] {
        config["architecture"] = json!(architecture);
        config["config"]["Env"] =
            json!(["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", format!("VERSION={version}")]);
        manifest["config"] = write_blob(layout, CONFIG, &config);

        let mut descriptor = write_blob(layout, MANIFEST, &manifest);
        descriptor["platform"] = json!({"os": "linux", "architecture": architecture});
        manifests.push(descriptor);
    }

    let index = write_blob(layout, INDEX, &json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}));
    let root = json!({"schemaVersion": 2, "manifests": [index]});
    std::fs::write(layout.join("index.json"), root.to_string()).expect("written");
    run(Command::new("tar").current_dir(layout).args(["-cf", "app.tar", "oci-layout", "index.json", "blobs"]));

    registry.push_as(&layout.join("app.tar"), name, &["--all", "--preserve-digests", "--dest-creds=user:word"]);
    index["digest"].as_str().expect("a digest").to_owned()
}

fn read_json(file: &Path) -> Json {
    serde_json::from_slice(&std::fs::read(file).expect("a file of the image")).expect("JSON")
}

fn read_blob(layout: &Path, descriptor: &Json) -> Json {
    let digest = descriptor["digest"].as_str().expect("a digest");
    read_json(&layout.join("blobs").join(digest.replace(':', "/")))
}

/// Returns the blob's descriptor.
fn write_blob(layout: &Path, media_type: &str, content: &Json) -> Json {
    let content = content.to_string();
    let file = layout.join("new-blob");
    std::fs::write(&file, &content).expect("written");

    let hash = &run(Command::new("sha256sum").arg(&file))[..64];
    std::fs::rename(&file, layout.join("blobs/sha256").join(hash)).expect("renamed");
    json!({"mediaType": media_type, "digest": format!("sha256:{hash}"), "size": content.len()})
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {}", text(&output.stderr));
    text(&output.stdout)
}
