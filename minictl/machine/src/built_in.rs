//! Finds the images and example manifests that come with minipod: in an installation, or in a checkout.

use std::path::{Path, PathBuf};

/// The images that need no registry.
const IMAGES: [&str; 2] = ["busybox.oci.tar", "toolbox.oci.tar"];

/// The directory `../share/minipod/NAME`, relative to `programs`, the directory of the installed binaries. If it does
/// not exist, the result is `in_checkout`, which is relative to the working directory.
fn find(programs: &Path, name: &str, in_checkout: &str) -> PathBuf {
    let installed = programs.with_file_name("share").join("minipod").join(name);
    if installed.is_dir() { installed } else { in_checkout.into() }
}

/// The directory that contains the image archives.
pub fn images_dir(programs: &Path) -> PathBuf {
    find(programs, "images", "target/images")
}

/// The directory has none of the built-in images.
#[derive(Debug, thiserror::Error)]
#[error("found no example images in {}", .0.display())]
pub struct NoExampleImages(PathBuf);

/// The archives of the built-in images that exist on this machine. `cargo install` installs none.
pub fn images(programs: &Path) -> Result<Vec<PathBuf>, NoExampleImages> {
    let dir = images_dir(programs);
    let archives = Vec::from_iter(IMAGES.iter().map(|name| dir.join(name)).filter(|archive| archive.is_file()));
    if archives.is_empty() { Err(NoExampleImages(std::path::absolute(&dir).unwrap_or(dir))) } else { Ok(archives) }
}

/// The directory of the example manifests.
pub fn examples(programs: &Path) -> PathBuf {
    find(programs, "examples", "deploy/examples")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_example_images_names_the_directory() {
        let prefix = tempfile::tempdir().unwrap();
        let programs = prefix.path().join("bin");
        let installed = prefix.path().join("share/minipod/images");
        let lack = || images(&programs).unwrap_err().to_string();

        // Tests run in the crate's directory, which has no images.
        let in_checkout = std::env::current_dir().unwrap().join("target/images");
        assert_eq!(lack(), format!("found no example images in {}", in_checkout.display()));

        std::fs::create_dir_all(&installed).unwrap();
        assert_eq!(lack(), format!("found no example images in {}", installed.display()));
        std::fs::write(installed.join(IMAGES[0]), "").unwrap();
        assert_eq!(images(&programs).unwrap(), [installed.join(IMAGES[0])]);
    }
}
