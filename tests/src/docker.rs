//! Runs the machine's Docker with Docker Compose v2, for tests that compare minipod with it or move data between them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Debian 12 has only Compose v1, so this comes from conda-forge.
const COMPOSE_PACKAGE: &str = "docker-compose=2";
const NAME_ANNOTATION: &str = "io.containerd.image.name";

#[derive(Deserialize)]
struct Descriptor {
    digest: String,
    #[serde(default)]
    annotations: std::collections::BTreeMap<String, String>,
}

impl Descriptor {
    fn path(&self) -> String {
        format!("blobs/{}", self.digest.replace(':', "/"))
    }
}

#[derive(Deserialize)]
struct OciIndex {
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
struct OciManifest {
    config: Descriptor,
    layers: Vec<Descriptor>,
}

/// An entry of the `manifest.json` that `docker save` writes.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: String,
    repo_tags: Vec<String>,
    layers: Vec<String>,
}

/// The path of Docker Compose v2. The first call installs it into `target`.
///
/// # Panics
/// When micromamba is missing or fails.
pub fn compose_program() -> PathBuf {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target");
    let lock = File::create(target.join("docker-compose.lock")).expect("a lock file");
    lock.lock().expect("locked");

    let prefix = target.join("docker-compose");
    let program = prefix.join("bin/docker-compose");
    if !program.exists() {
        run(Command::new("micromamba").args(["create", "-y", "-c", "conda-forge", COMPOSE_PACKAGE, "-p"]).arg(prefix));
    }

    program
}

/// Loads an OCI archive into Docker. Docker before version 25 reads only its own format, which needs one more file.
///
/// # Panics
/// When the archive is invalid, or Docker does not run.
pub fn load(archive: &Path) {
    let work = tempfile::tempdir().expect("a directory");
    let layout = work.path().join("layout");
    fs::create_dir(&layout).expect("a directory");
    run(Command::new("tar").arg("xf").arg(archive).arg("-C").arg(&layout));

    let index: OciIndex = read_json(&layout.join("index.json"));
    let mut images = Vec::new();
    for descriptor in index.manifests {
        let manifest: OciManifest = read_json(&layout.join(descriptor.path()));
        images.push(SavedImage {
            config: manifest.config.path(),
            repo_tags: descriptor.annotations.get(NAME_ANNOTATION).cloned().into_iter().collect(),
            layers: manifest.layers.iter().map(Descriptor::path).collect(),
        });
    }
    fs::write(layout.join("manifest.json"), serde_json::to_vec(&images).expect("JSON")).expect("written");

    let converted = work.path().join("docker.tar");
    run(Command::new("tar").arg("cf").arg(&converted).arg(".").current_dir(&layout));
    run(Command::new("docker").args(["load", "--input"]).arg(&converted));
}

fn read_json<T: DeserializeOwned>(file: &Path) -> T {
    serde_json::from_slice(&fs::read(file).expect("a file of the archive")).expect("an OCI document")
}

fn run(command: &mut Command) {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
