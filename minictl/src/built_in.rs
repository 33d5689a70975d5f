//! Finds the images and example manifests that come with minipod: in an installation, or in a checkout.

use std::path::{Path, PathBuf};

/// The images that need no registry.
const IMAGES: [&str; 2] = ["busybox.oci.tar", "toolbox.oci.tar"];

/// The directory `../share/minipod/NAME`, relative to `programs`, the directory of the installed programs. If it does
/// not exist, the result is `in_checkout`, which is relative to the working directory.
fn find(programs: &Path, name: &str, in_checkout: &str) -> PathBuf {
    let installed = programs.with_file_name("share").join("minipod").join(name);
    if installed.is_dir() { installed } else { in_checkout.into() }
}

/// The directory of the image archives.
pub fn images_dir(programs: &Path) -> PathBuf {
    find(programs, "images", "target/images")
}

/// The archives of the built-in images that exist on this machine. `cargo install` installs none.
pub fn images(programs: &Path) -> Vec<PathBuf> {
    IMAGES.map(|name| images_dir(programs).join(name)).into_iter().filter(|archive| archive.is_file()).collect()
}

/// The directory of the example manifests.
pub fn examples(programs: &Path) -> PathBuf {
    find(programs, "examples", "deploy/examples")
}
