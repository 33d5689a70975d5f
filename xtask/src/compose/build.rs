//! Builds the docker images for `cargo xtask compose` from `deploy/Dockerfile`, and copies files into the cluster's
//! volumes.

use crate::images::{copy, make_dir, shared_libraries};
use crate::run;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The images. Each has its own context, because docker copies a whole context for every build.
pub const IMAGES: &[&str] = &["etcd", "registry", "apiserver", "scheduler", "node"];

/// Writes the files that the images need and lets docker build the images.
pub fn build_images() -> Result<(), String> {
    run::step("build the cluster's images");
    let context = run::target().join("compose/context");
    if context.exists() {
        fs::remove_dir_all(&context).map_err(|e| format!("remove {}: {e}", context.display()))?;
    }

    let etcd = run::find("etcd").ok_or("etcd is not installed: run `cargo xtask setup`")?;
    with_libraries(&etcd, Path::new("usr/bin/etcd"), &context.join("etcd"))?;
    let registry = run::find("docker-registry").ok_or("docker-registry is not installed: run `cargo xtask setup`")?;
    with_libraries(&registry, Path::new("usr/bin/docker-registry"), &context.join("registry"))?;
    let config = context.join("registry/config.yml");
    fs::write(&config, super::registry::CONFIG).map_err(|e| format!("write {}: {e}", config.display()))?;
    strip(&binary("minipod-apiserver"), &context.join("apiserver/minipod-apiserver"))?;
    strip(&binary("minipod-scheduler"), &context.join("scheduler/minipod-scheduler"))?;

    let node = context.join("node");
    for name in ["minipod-nodeagent", "minipod-podshim", "minipod-pause"] {
        strip(&binary(name), &node.join("usr/bin").join(name))?;
    }

    let nft = run::find("nft").ok_or("nft is not installed: run `cargo xtask setup`")?;
    with_libraries(&nft, Path::new("usr/sbin/nft"), &node)?;
    let dockerfile = run::root().join("deploy/Dockerfile");
    for image in IMAGES {
        let mut build = Command::new("docker");
        build.args(["build", "--quiet", "--tag", &image_name(image)]);
        run::output(build.arg("--file").arg(&dockerfile).arg(context.join(image)))?;
    }

    Ok(())
}

/// The full name of one of the [`IMAGES`].
pub fn image_name(image: &str) -> String {
    format!("minipod.local/compose/{image}")
}

/// Copies the content of a directory into a volume of the cluster. A bind mount would work only if docker's daemon
/// sees the same files as xtask.
pub fn fill_volume(volume: &str, from: &Path) -> Result<(), String> {
    let mount = format!("--volume={}_{volume}:/volume", super::PROJECT);
    // `docker cp` needs a container that has the volume. This container is never started.
    let create = ["create", "--network=none", &mount, &image_name("registry"), "/none"];
    let created = run::output(Command::new("docker").args(create))?;
    let copied =
        run::output(Command::new("docker").arg("cp").arg(from.join(".")).arg(format!("{}:/volume", created.trim())));
    let removed = run::output(Command::new("docker").args(["rm", created.trim()]));
    copied.and(removed).map(drop)
}

fn binary(name: &str) -> PathBuf {
    run::bin_dir().join(name)
}

/// Copies a binary without its debug information, which an image does not need.
fn strip(from: &Path, to: &Path) -> Result<(), String> {
    make_dir(to.parent().unwrap_or(Path::new("/")))?;
    run::output(Command::new("strip").arg("-o").arg(to).arg(from)).map(|_| ())
}

/// Copies a binary to the path `destination` below `root`, and its shared libraries to their usual paths there.
fn with_libraries(program: &Path, destination: &Path, root: &Path) -> Result<(), String> {
    copy(program, &root.join(destination))?;
    for library in shared_libraries(program)? {
        copy(&library, &root.join(library.strip_prefix("/").unwrap_or(&library)))?;
    }
    Ok(())
}
