//! Corrects the attributes of directories that an image layer only implies.
//!
//! A layer may contain `tmp/x` without an entry for `tmp/`. Then the layer does not say which mode and owner /tmp has.
//! The unpacked layer still needs a directory for the file, and overlayfs would show that directory's attributes
//! instead of the right ones from a layer below.
//!
//! So each unpacked layer has a list of its implied directories (the file `implied`). If an image would show wrong
//! attributes, the image store adds a generated layer on top. The generated layer contains only the affected
//! directories, with the attributes from the uppermost layer that has an entry for them. The image's own layers stay
//! unchanged, so that other images can share them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use super::error::{io_error, too_big};
use super::tree::{Attributes, Dir, is_blocked, parent_and_name};
use super::{Digest, ImageError};

/// The file with the list. Each path ends with a NUL byte.
const FILE: &str = "implied";

type Paths = BTreeSet<Vec<u8>>;

/// Writes the list of a layer's implied directories.
pub(super) fn write(layer: &Path, implied: &Paths) -> Result<(), ImageError> {
    if implied.is_empty() {
        return Ok(());
    }
    let file = layer.join(FILE);
    let text: Vec<u8> = implied.iter().flat_map(|path| path.iter().copied().chain([0])).collect();
    std::fs::write(&file, text).map_err(io_error("write", &file))
}

fn read(layer: &Path) -> Result<Paths, ImageError> {
    let file = layer.join(FILE);
    match std::fs::read(&file) {
        Ok(text) => Ok(text.split(|byte| *byte == 0).filter(|path| !path.is_empty()).map(<[u8]>::to_vec).collect()),
        // The layer implies no directories.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Paths::new()),
        Err(error) => Err(io_error("read", &file)(error)),
    }
}

/// The correct attributes of the affected directories and all their ancestors.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CorrectedDirs(BTreeMap<Vec<u8>, Attributes>);

/// The directories that an image of these layers (the uppermost first) would show with wrong attributes. `None`: all
/// are correct. `max_bytes` limits the memory for paths.
pub(super) fn corrected_dirs(layers: &[PathBuf], max_bytes: usize) -> Result<Option<CorrectedDirs>, ImageError> {
    // In the lowest layer, implied directories are correct as they are: no layer below it has other attributes for
    // them.
    let Some((lowest, upper)) = layers.split_last() else { return Ok(None) };
    let mut implied: Vec<Paths> = upper.iter().map(|layer| read(layer)).collect::<Result<_, _>>()?;
    if implied.iter().all(BTreeSet::is_empty) {
        return Ok(None);
    }

    implied.push(read(lowest)?);
    let path_bytes: usize = implied.iter().flatten().map(|path| size_of::<Vec<u8>>() + path.len()).sum();
    if path_bytes > max_bytes {
        return Err(too_big(max_bytes as u64, "bytes of paths", "directories that layers imply"));
    }

    let failed = |path: &Path| io_error("look at the directories of", path);
    let tops =
        layers.iter().map(|layer| Dir::top(&layer.join("fs")).map_err(failed(layer))).collect::<Result<_, _>>()?;
    LayerStack { layers: tops, implied }.corrected_dirs().map_err(failed(lowest))
}

/// Layers as overlayfs combines them, the uppermost first.
struct LayerStack {
    layers: Vec<Dir>,
    implied: Vec<Paths>,
}

impl LayerStack {
    fn corrected_dirs(&self) -> std::io::Result<Option<CorrectedDirs>> {
        let mut paths: BTreeSet<&[u8]> = BTreeSet::from([&b""[..]]);
        for path in self.implied.iter().flatten() {
            let mut next = Some(path.as_slice());
            while let Some(path) = next.filter(|path| paths.insert(path)) {
                next = Some(parent_and_name(path).0);
            }
        }

        // For each directory: the indexes of the layers that have it, and the index of the layer with the right
        // attributes. The loop visits a parent before its children.
        let mut seen: BTreeMap<&[u8], (Vec<usize>, usize)> = BTreeMap::new();
        let mut wrong_dirs: Vec<&[u8]> = Vec::new();
        let all: Vec<usize> = (0..self.layers.len()).collect();

        for path in paths {
            let (parent, _) = parent_and_name(path);
            let parent_layers = if path.is_empty() { Some(&all) } else { seen.get(parent).map(|(layers, _)| layers) };
            let layers_with_dir = self.layers_with(parent_layers.map_or(&[], Vec::as_slice), path)?;
            let Some(visible_layer) = layers_with_dir.first().copied() else { continue };
            let defining_layer = layers_with_dir
                .iter()
                .copied()
                .find(|layer| !self.implied[*layer].contains(path))
                .unwrap_or(visible_layer);
            if defining_layer != visible_layer
                && !self.attributes(defining_layer, path)?.equals_except_mtime(&self.attributes(visible_layer, path)?)
            {
                wrong_dirs.push(path);
            }
            seen.insert(path, (layers_with_dir, defining_layer));
        }

        let mut corrected = BTreeMap::new();
        for path in wrong_dirs {
            let mut next = Some(path);
            while let Some(path) = next.filter(|path| !corrected.contains_key(*path)) {
                corrected.insert(path.to_vec(), self.attributes(seen[path].1, path)?);
                next = (!path.is_empty()).then(|| parent_and_name(path).0);
            }
        }

        Ok((!corrected.is_empty()).then_some(CorrectedDirs(corrected)))
    }

    /// Selects from `layers` the layers that contribute to the directory `path`. A directory with the overlayfs opaque
    /// attribute hides the layers below it, and so does a file that is not a directory.
    fn layers_with(&self, layers: &[usize], path: &[u8]) -> std::io::Result<Vec<usize>> {
        let mut layers_with_dir = Vec::new();
        for layer in layers {
            match self.layers[*layer].open(path) {
                Ok(dir) => {
                    layers_with_dir.push(*layer);
                    if dir.is_opaque() {
                        break;
                    }
                }
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) if is_blocked(&error) => break,
                Err(error) => return Err(error),
            }
        }

        Ok(layers_with_dir)
    }

    fn attributes(&self, layer: usize, path: &[u8]) -> std::io::Result<Attributes> {
        self.layers[layer].open(path)?.attributes()
    }
}

impl CorrectedDirs {
    /// Creates the corrected directories in the empty directory `into`. The returned digest covers their paths and
    /// attributes. The digest never equals a real layer's diff id, because no tar begins with the prefix that is hashed
    /// first.
    pub(super) fn create_in(&self, into: &Path) -> Result<Digest, ImageError> {
        self.create_below(into).map_err(io_error("make directories in", into))
    }

    fn create_below(&self, into: &Path) -> std::io::Result<Digest> {
        let top = Dir::top(into)?;
        let mut hash = Sha256::new();
        hash.update(b"directories of minipod");
        for (path, attributes) in &self.0 {
            let (parent, name) = parent_and_name(path);
            let dir = if path.is_empty() { top.open(path)? } else { top.open(parent)?.make_dir(name)? };
            dir.set_meta(&attributes.meta())?;
            for part in [path.as_slice(), attributes.as_text().as_bytes()] {
                hash.update((part.len() as u64).to_be_bytes());
                hash.update(part);
            }
        }

        // The mtimes are set last, because creating a directory changes its parent's mtime.
        for (path, attributes) in self.0.iter().rev() {
            top.open(path)?.set_mtime(attributes.meta().mtime)?;
        }
        Ok(Digest::from_hash(&hash.finalize()))
    }
}
