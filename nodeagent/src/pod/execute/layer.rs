//! Hands a container's writable layer from one run (one start of it) to the next, as Docker does. Only containers with
//! a policy from [`minipod_proto::container_exits`] keep their layer.

use std::io::ErrorKind;
use std::path::PathBuf;

use minipod_fs::{FileError, file_error};
use serde::{Deserialize, Serialize};

use crate::paths::ContainerPaths;

/// What a writable layer depends on. It is saved beside the layer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LayerOrigin {
    /// The layer records changes to this image.
    pub image_id: String,
    /// Nothing flushes the layer to disk, so a crash of the machine can leave it in any state.
    pub boot_id: String,
}

/// Moves the layer of `previous` to `next`, whose directories exist, if it is intact and belongs to the same image.
/// `has_shut_down` means that the previous run ended in an orderly shutdown of the machine. Repeating the call is safe.
pub(super) fn hand_over(
    previous: Option<&ContainerPaths>,
    next: &ContainerPaths,
    origin: &LayerOrigin,
    has_shut_down: bool,
) -> Result<(), FileError> {
    if let Some(previous) = previous
        && let Some(earlier) = read_origin(previous)
        && earlier.image_id == origin.image_id
        && (earlier.boot_id == origin.boot_id || has_shut_down)
    {
        // This replaces only an empty directory. Both errors mean that an earlier call has moved the layer.
        match std::fs::rename(&previous.upper, &next.upper) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty) => {}
            moved => moved.map_err(file_error("move", &previous.upper))?,
        }
    }

    let file = origin_file(next);
    std::fs::write(&file, serde_json::to_vec(origin).unwrap_or_default()).map_err(file_error("write", &file))
}

fn read_origin(run: &ContainerPaths) -> Option<LayerOrigin> {
    serde_json::from_slice(&std::fs::read(origin_file(run)).ok()?).ok()
}

fn origin_file(run: &ContainerPaths) -> PathBuf {
    run.dir.join("origin")
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn run_in(dir: &Path) -> ContainerPaths {
        let upper = dir.join("upper");
        std::fs::create_dir_all(&upper).unwrap();

        let unused = dir.join("unused");
        ContainerPaths { dir: dir.into(), upper, work: unused.clone(), root: unused.clone(), termination_log: unused }
    }

    fn origin(image_id: &str, boot_id: &str) -> LayerOrigin {
        LayerOrigin { image_id: image_id.into(), boot_id: boot_id.into() }
    }

    #[test]
    fn a_layer_is_kept_for_the_same_image_unless_the_machine_has_crashed() {
        for (image, boot, has_shut_down, is_kept) in [
            ("first", "monday", false, true),
            ("first", "tuesday", true, true),
            ("first", "tuesday", false, false),
            ("second", "monday", true, false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let previous = run_in(&dir.path().join("0"));
            hand_over(None, &previous, &origin("first", "monday"), false).unwrap();
            std::fs::write(previous.upper.join("file"), "").unwrap();

            let next = run_in(&dir.path().join("1"));
            for _ in 0..2 {
                hand_over(Some(&previous), &next, &origin(image, boot), has_shut_down).unwrap();
                assert_eq!(next.upper.join("file").exists(), is_kept, "{image} {boot} {has_shut_down}");

                // The preparation of an image creates the directories of the newest run.
                run_in(&previous.dir);
            }
        }
    }
}
