//! Builds the image `minipod.local/nginx`: busybox, and Debian's nginx without a configuration.

use super::{Layer, archive, busybox_rootfs, copy_with_libraries, dir, make_dir, write};
use crate::platform::Platform::Native;
use crate::{run, setup};
use std::fs;
use std::path::Path;
use std::process::Command;

/// The process-related fields of the image config.
const PROCESS: &str = r#""Cmd":["nginx","-g","daemon off;"]"#;
/// The directories that Debian's build of nginx expects.
const DIRECTORIES: [&str; 3] = ["etc/nginx", "var/lib/nginx", "var/log/nginx"];
/// Any change to this file rebuilds the image.
const RECIPE: &str = include_str!("nginx.rs");

/// Builds the image, unless it exists and has the same recipe.
///
/// # Errors
/// When the package cannot be fetched, or a file cannot be written.
pub fn build() -> Result<(), String> {
    let to = dir().join("nginx.oci.tar");
    let stamp = dir().join("nginx.recipe");
    if to.is_file() && fs::read_to_string(&stamp).is_ok_and(|made_by| made_by == RECIPE) {
        return Ok(());
    }

    run::step("build the image minipod.local/nginx");
    let work = dir().join(format!("work-nginx-{}", std::process::id()));
    let built = build_in(&work, &to);
    let cleaned = fs::remove_dir_all(&work).map_err(|e| format!("remove {}: {e}", work.display()));
    built.and(cleaned).and_then(|()| write(&stamp, RECIPE))
}

fn build_in(work: &Path, to: &Path) -> Result<(), String> {
    let base = work.join("busybox");
    let root = work.join("nginx");
    install(&root)?;
    busybox_rootfs(Native, &base)?;

    let base = Layer::pack(&base, &work.join("busybox.tar"))?;
    let top = Layer::pack(&root, &work.join("nginx.tar"))?;
    archive(Native, "minipod.local/nginx:latest", &[&base, &top], PROCESS, &work.join("nginx-layout"), to)
}

/// Adds nginx to an image's `root`. The package is unpacked beside that directory.
///
/// # Errors
/// When the package cannot be fetched, or a file cannot be written.
pub fn install(root: &Path) -> Result<(), String> {
    // Installing the package would start a web server on this machine.
    let unpacked = root.with_file_name("unpacked");
    setup::unpack(&["nginx"], &root.with_file_name("packages"), &unpacked)?;
    let nginx = unpacked.join("usr/sbin/nginx");

    // The image gets this machine's libraries. If one is missing, this command fails and names it.
    run::output(Command::new(&nginx).arg("-v"))?;
    copy_with_libraries(Native, &nginx, root, "bin/nginx")?;
    DIRECTORIES.iter().try_for_each(|destination| make_dir(&root.join(destination)))
}
