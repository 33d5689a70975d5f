//! Multi-architecture load planning for *cluster images* (images uploaded with `minictl image load` and distributed by
//! the cluster). Lists an archive's images for all architectures, or plans the load of one version on this node.

use std::collections::{BTreeSet, HashSet};

use minipod_cluster_images::ImageVersion;

use super::{
    Archive, Config, Descriptor, Index, MAX_IMAGES, PlannedImage, PlannedLayer, add_image, blob_name, given_name,
    image_names, is_index, mismatch, oci_image, parse_config, parse_json, plan, read_index, rootfs_image, with_names,
};
use crate::error::too_big;
use crate::record::architecture;
use crate::{Digest, ImageError, Limits, LoadOptions};

/// As [`plan`], for each architecture whose blobs the archive has. `docker save` writes an index of all platforms, but
/// only the blobs of those that it has pulled.
pub(crate) fn plan_all(
    archive: &Archive,
    options: &LoadOptions,
    limits: &Limits,
) -> Result<Vec<PlannedImage>, ImageError> {
    if !archive.is_oci_layout() {
        return plan(archive, options, limits);
    }

    let name = given_name(options)?;
    let index = read_index(archive, limits)?;
    let mut all = Vec::new();
    let mut found_names = HashSet::new();
    let mut skipped = Vec::new();

    for architecture in architectures(archive, &index, limits)? {
        let mut images = Vec::new();
        for entry in index.entries_for(&architecture) {
            match complete_image(archive, entry, &architecture, limits) {
                Ok(image) => {
                    found_names.insert(image_names(entry)?);
                    add_image(&mut images, image, entry)?;
                }
                Err(
                    error @ (ImageError::FileAbsent(_) | ImageError::NoneForNode { .. } | ImageError::Unsupported(_)),
                ) => {
                    skipped.push((image_names(entry)?, error));
                }
                Err(error) => return Err(error),
            }
        }

        if !images.is_empty() {
            with_names(images, name.clone(), limits)?.into_iter().for_each(|image| add_once(&mut all, image));
        }
    }

    // An image that is complete for no architecture fails the load. A missing file is a more useful error than a
    // missing platform.
    let lost = skipped.into_iter().filter(|(names, _)| !found_names.contains(names)).map(|(_, error)| error);
    match lost.min_by_key(|error| matches!(error, ImageError::NoneForNode { .. })) {
        Some(error) => Err(error),
        None if all.is_empty() => Err(index.nothing_fits("index.json", architecture())),
        None => Ok(all),
    }
}

/// An entry without a platform is found once for each architecture.
fn add_once(all: &mut Vec<PlannedImage>, image: PlannedImage) {
    match all
        .iter_mut()
        .find(|other| other.id == image.id && other.listed_architecture() == image.listed_architecture())
    {
        Some(other) => {
            other.names.retain(|name| !image.names.contains(name));
            other.names.extend(image.names);
        }
        None => all.push(image),
    }
}

fn complete_image(
    archive: &Archive,
    entry: &Descriptor,
    architecture: &str,
    limits: &Limits,
) -> Result<PlannedImage, ImageError> {
    let image = oci_image(archive, entry, architecture, limits, 0)?;
    match image.layers.iter().find(|layer| !archive.has(&layer.name)) {
        Some(layer) => Err(ImageError::FileAbsent(layer.name.clone())),
        None => Ok(image),
    }
}

/// This node's architecture, and those of the Linux manifests in the archive.
fn architectures(archive: &Archive, index: &Index, limits: &Limits) -> Result<BTreeSet<String>, ImageError> {
    let mut found = BTreeSet::from([architecture().to_owned()]);
    let mut seen = HashSet::new();
    let mut entries = index.manifests.clone();
    while let Some(entry) = entries.pop() {
        if !archive.has(&blob_name(&entry.digest)) {
            continue;
        }
        if is_index(&entry.media_type) && seen.insert(entry.digest.clone()) {
            let inner: Index = parse_json(&format!("blob {}", entry.digest), &archive.blob(&entry.digest, limits)?)?;
            entries.extend(inner.manifests);
        }

        found.extend(entry.platform.filter(|platform| platform.os == "linux").map(|platform| platform.architecture));
        if found.len() > MAX_IMAGES {
            return Err(too_big(MAX_IMAGES as u64, "architectures", "index.json"));
        }
    }

    Ok(found)
}

/// Plans a version whose config is in `files`. Its id must match its config and its layers.
pub(crate) fn plan_version(
    files: &Archive,
    version: &ImageVersion,
    limits: &Limits,
) -> Result<PlannedImage, ImageError> {
    let parse = |text: &String| Digest::try_from(text.clone()).map_err(ImageError::Malformed);
    let mut image = rootfs_image(version.entrypoint.clone(), &[]);
    let diff_ids: Vec<Digest> = version.layers.iter().map(|layer| parse(&layer.diff_id)).collect::<Result<_, _>>()?;
    if let Some(blob) = &version.config {
        let id = parse(&blob.digest)?;
        let Config { config, architecture, diff_ids: own } = parse_config(&files.blob(&id, limits)?, &id, None)?;
        if own != diff_ids {
            return Err(ImageError::Malformed(format!("config {id} has other layers than its ClusterImage")));
        }
        image = PlannedImage { id: Some(id), config, architecture, ..image };
    }

    let expected = parse(&version.id)?;
    let actual = image.id_with(&diff_ids);
    if expected != actual {
        return Err(mismatch("image id", &expected, &actual));
    }

    image.manifests = version.manifests.iter().map(parse).collect::<Result<_, _>>()?;
    image.layers.clear();
    for (layer, diff) in version.layers.iter().zip(diff_ids) {
        let blob = parse(&layer.digest)?;
        image.layers.push(PlannedLayer { name: blob_name(&blob), blob: Some(blob), diff: Some(diff) });
    }

    Ok(image)
}
