//! Reads the structure of an archive: the images of an oci-layout (a tar or a directory) or of a docker-archive, or a
//! single root file system.
//!
//! An *oci-layout* has an `index.json`, and *blobs*: files that are named by their digest. A *docker-archive* is the
//! output of `docker save` and has a `manifest.json`. A layer's *diff id* is the digest of its uncompressed tar.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::error::{io_error, too_big};
use super::record::architecture;
use super::store::Limits;
use super::tarball::{Tar, from_io};
use super::{Digest, ImageConfig, ImageError, LoadKind, LoadOptions, Reference};

/// Maximum number of files in a tar whose positions the agent keeps. An archive of images stays below this limit. A
/// root file system may exceed it, but is unpacked as one layer and needs no positions.
const MAX_INDEXED: usize = 20_000;
/// Maximum depth of indexes that point to other indexes.
pub(super) const MAX_INDEX_DEPTH: usize = 3;
/// Maximum number of images in one archive.
const MAX_IMAGES: usize = 64;
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The archive that blobs are read from.
#[derive(Debug)]
pub(super) enum Archive {
    /// A directory with an oci-layout.
    Dir(PathBuf),
    /// A tar file, and the offset and size in bytes of each file in it, by the file's name.
    Tar(PathBuf, HashMap<String, (u64, u64)>),
}

/// One image to load.
#[derive(Debug)]
pub(super) struct PlannedImage {
    pub(super) names: Vec<String>,
    /// The digest of the image's config. `None` for a root file system, whose id is known only after its layer is
    /// unpacked.
    pub(super) id: Option<Digest>,
    /// The digests of the indexes that lead to the image, the outermost first, and of its manifest. In a registry, the
    /// image's name stands for the first of these digests.
    pub(super) manifests: Vec<Digest>,
    pub(super) config: ImageConfig,
    /// The architecture in the image's config, if it is not this machine's. Otherwise empty.
    pub(super) foreign_architecture: String,
    pub(super) layers: Vec<PlannedLayer>,
}

/// One layer of an image.
#[derive(Debug)]
pub(super) struct PlannedLayer {
    /// The blob's file in the archive. Empty: the whole archive is the layer.
    pub(super) name: String,
    /// The blob's digest in the manifest.
    pub(super) blob: Option<Digest>,
    /// The diff id in the config.
    pub(super) diff: Option<Digest>,
}

// ---------------------------------------------------------------------------------------------------------- archive

impl Archive {
    /// Opens an archive. For a tar it also finds the positions of the files.
    pub(super) fn open(path: &Path, limits: &Limits) -> Result<Self, ImageError> {
        if path.is_dir() {
            return Ok(Self::Dir(path.to_owned()));
        }
        let file = File::open(path).map_err(io_error("open", path))?;
        let mut tar = Tar::seekable(BufReader::new(file), limits.metadata_bytes);
        let (mut files, mut links, mut entries) = (HashMap::new(), Vec::new(), 0_u64);
        while let Some(entry) = tar.next()? {
            entries += 1;
            if entries > limits.entries {
                return Err(too_big(limits.entries, "entries", "the archive"));
            }
            let Ok(name) = std::str::from_utf8(&entry.path) else { continue };
            let name = name.strip_prefix("./").unwrap_or(name);
            if !is_image_file(name) || files.len() + links.len() >= MAX_INDEXED {
                continue;
            }
            if entry.kind.is_file() {
                files.insert(name.to_owned(), (entry.offset, entry.size));
            } else if entry.kind.is_symlink() {
                links.push((name.to_owned(), resolve_link_target(name, &String::from_utf8_lossy(&entry.link))));
            }
        }
        // Docker before version 25 saves a repeated layer once, and writes a symlink for each repetition.
        for (name, target) in links {
            if let Some(extent) = files.get(&target).copied() {
                files.insert(name, extent);
            }
        }
        Ok(Self::Tar(path.to_owned(), files))
    }

    fn has(&self, name: &str) -> bool {
        match self {
            Self::Dir(dir) => dir.join(name).is_file(),
            Self::Tar(_, files) => files.contains_key(name),
        }
    }

    /// Opens the file `name` of the archive. `name` needs no check for `..`: an [`Archive::Dir`] comes only from a
    /// pull, whose files are named by constants or digests.
    pub(super) fn read(&self, name: &str) -> Result<Box<dyn Read>, ImageError> {
        match self {
            Self::Tar(path, _) if name.is_empty() => Ok(Box::new(File::open(path).map_err(io_error("open", path))?)),
            Self::Dir(dir) => {
                let path = dir.join(name);
                match File::open(&path) {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(missing_file(name)),
                    file => Ok(Box::new(file.map_err(io_error("open", &path))?)),
                }
            }
            Self::Tar(path, files) => {
                let (offset, size) = *files.get(name).ok_or_else(|| missing_file(name))?;
                let mut file = File::open(path).map_err(io_error("open", path))?;
                file.seek(SeekFrom::Start(offset)).map_err(io_error("seek in", path))?;
                Ok(Box::new(file.take(size)))
            }
        }
    }

    fn read_small(&self, name: &str, limits: &Limits) -> Result<Vec<u8>, ImageError> {
        let limit = limits.metadata_bytes;
        let mut bytes = Vec::new();
        self.read(name)?.take(limit + 1).read_to_end(&mut bytes).map_err(from_io)?;
        if bytes.len() as u64 > limit {
            return Err(too_big(limit, "bytes", name));
        }
        Ok(bytes)
    }

    /// Reads a small blob of an oci-layout and compares it with its digest.
    fn blob(&self, digest: &Digest, limits: &Limits) -> Result<Vec<u8>, ImageError> {
        let bytes = self.read_small(&blob_name(digest), limits)?;
        let actual = Digest::of(&bytes);
        if actual == *digest { Ok(bytes) } else { Err(mismatch("blob", digest, &actual)) }
    }
}

fn is_image_file(name: &str) -> bool {
    let plain = !name.starts_with('/') && name.split('/').all(|part| !matches!(part, "" | "." | ".."));
    plain
        && (matches!(name, "oci-layout" | "index.json" | "manifest.json")
            || name.starts_with("blobs/sha256/")
            // The names in a docker-archive depend on the tool: docker writes `ID.json` and `ID/layer.tar`, crane and
            // kaniko write `sha256:ID` and `ID.tar.gz`.
            || name.split('/').count() <= 2)
}

/// The target of a symlink in the archive. `..` never leads out of the archive.
fn resolve_link_target(name: &str, target: &str) -> String {
    let mut parts: Vec<&str> = name.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

pub(super) fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

fn missing_file(name: &str) -> ImageError {
    ImageError::Malformed(format!("{name} is named, but is not in the archive"))
}

pub(super) fn mismatch(what: &str, expected: &Digest, actual: &Digest) -> ImageError {
    ImageError::DigestMismatch { what: what.to_owned(), expected: expected.to_string(), actual: actual.to_string() }
}

// ----------------------------------------------------------------------------------------------------------- images

/// Reads which images and layers the archive contains, and decides on the images' names.
pub(super) fn plan(archive: &Archive, options: &LoadOptions, limits: &Limits) -> Result<Vec<PlannedImage>, ImageError> {
    let given_name = match &options.pulled {
        Some(reference) => Some(reference.to_string()),
        None => options.name.as_deref().filter(|name| !name.is_empty()).map(normalised_name).transpose()?,
    };
    let mut images = match archive {
        _ if options.kind == LoadKind::Rootfs => vec![rootfs(archive, options)?],
        _ if archive.has("index.json") && archive.has("oci-layout") => oci_layout(archive, limits)?,
        _ if archive.has("manifest.json") => docker_archive(archive, limits)?,
        _ => vec![rootfs(archive, options)?],
    };
    match (given_name, images.as_mut_slice()) {
        (Some(name), [only]) => only.names = vec![name],
        (Some(_), several) => {
            let many = format!("it holds {} images: one name cannot be given to all of them", several.len());
            return Err(ImageError::Malformed(many));
        }
        (None, images) if images.iter().any(|image| image.names.is_empty()) => return Err(ImageError::NeedsName),
        (None, _) => {}
    }
    for image in &images {
        if image.layers.len() > limits.layers {
            return Err(too_big(limits.layers as u64, "layers", image.names.join(", ")));
        }
    }
    Ok(images)
}

fn normalised_name(name: &str) -> Result<String, ImageError> {
    let reference = Reference::parse(name)?;
    let reason = "an image is named by a tag, not by a digest";
    let tagged = reference.name().filter(|_| reference.digest.is_none());
    tagged.ok_or_else(|| ImageError::BadReference { reference: name.to_owned(), reason })
}

fn rootfs(archive: &Archive, options: &LoadOptions) -> Result<PlannedImage, ImageError> {
    if let Archive::Dir(dir) = archive {
        return Err(ImageError::Malformed(format!("{} is a directory, but no oci-layout", dir.display())));
    }
    let env = if options.env.is_empty() { vec![DEFAULT_PATH.to_owned()] } else { options.env.clone() };
    Ok(PlannedImage {
        names: Vec::new(),
        id: None,
        manifests: Vec::new(),
        config: ImageConfig { entrypoint: options.entrypoint.clone(), env, ..ImageConfig::default() },
        foreign_architecture: String::new(),
        layers: vec![PlannedLayer { name: String::new(), blob: None, diff: None }],
    })
}

/// Reads `null` like an absent field, as OCI's config.md demands for all optional fields. Go programs write `null` for
/// an empty list.
fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

#[derive(Debug, Deserialize)]
struct Index {
    #[serde(default, deserialize_with = "or_default")]
    manifests: Vec<Descriptor>,
}

impl Index {
    /// The error for an index without an image for this machine.
    fn nothing_fits(&self, label: &str) -> ImageError {
        if self.manifests.is_empty() {
            return ImageError::Malformed(format!("{label} has no image for linux/{}", architecture()));
        }
        // Attestations have the platform unknown/unknown.
        let platforms = self.manifests.iter().filter_map(|it| it.platform.as_ref()).filter(|it| it.os != "unknown");
        let name = |it: &Platform| format!("{}/{}/{}", it.os, it.architecture, it.variant).trim_end_matches('/').into();
        let offered = platforms.take(MAX_IMAGES).map(name).collect();
        ImageError::NoneForNode { index: label.to_owned(), architecture: architecture(), offered }
    }
}

/// A reference to a blob in a manifest or an index.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Descriptor {
    #[serde(default, deserialize_with = "or_default")]
    pub(super) media_type: String,
    pub(super) digest: Digest,
    /// The blob's size in bytes.
    #[serde(default, deserialize_with = "or_default")]
    pub(super) size: u64,
    platform: Option<Platform>,
    #[serde(default, deserialize_with = "or_default")]
    annotations: HashMap<String, String>,
}

impl Descriptor {
    /// Whether the index says which platform the manifest is for.
    pub(super) fn has_platform(&self) -> bool {
        self.platform.is_some()
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Platform {
    #[serde(deserialize_with = "or_default")]
    architecture: String,
    #[serde(deserialize_with = "or_default")]
    os: String,
    #[serde(deserialize_with = "or_default")]
    variant: String,
}

#[derive(Debug, Deserialize)]
struct Manifest {
    config: Descriptor,
    #[serde(deserialize_with = "or_default")]
    layers: Vec<Descriptor>,
}

#[derive(Debug, Deserialize)]
struct ConfigFile {
    #[serde(default, deserialize_with = "or_default")]
    architecture: String,
    #[serde(default, deserialize_with = "or_default")]
    os: String,
    config: Option<ConfigBody>,
    rootfs: RootFs,
}

#[derive(Debug, Deserialize)]
struct RootFs {
    #[serde(default, deserialize_with = "or_default")]
    diff_ids: Vec<Digest>,
}

/// The part `config` of an image's config. `null` means the same as an absent field.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ConfigBody {
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    env: Option<Vec<String>>,
    working_dir: Option<String>,
    user: Option<String>,
    stop_signal: Option<String>,
    labels: Option<std::collections::BTreeMap<String, String>>,
    volumes: Option<std::collections::BTreeMap<String, serde::de::IgnoredAny>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerImage {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(deserialize_with = "or_default")]
    layers: Vec<String>,
}

fn parse_json<'a, T: Deserialize<'a>>(label: &str, bytes: &'a [u8]) -> Result<T, ImageError> {
    serde_json::from_slice(bytes).map_err(|error| ImageError::Malformed(format!("{label}: {error}")))
}

fn oci_layout(archive: &Archive, limits: &Limits) -> Result<Vec<PlannedImage>, ImageError> {
    let index: Index = parse_json("index.json", &archive.read_small("index.json", limits)?)?;
    if index.manifests.len() > MAX_IMAGES {
        return Err(too_big(MAX_IMAGES as u64, "images", "index.json"));
    }
    let mut images: Vec<PlannedImage> = Vec::new();
    for entry in &index.manifests {
        if platform_rank(entry).is_none() || index.manifests.iter().any(|other| is_better_variant(other, entry)) {
            continue;
        }
        let mut image = oci_image(archive, entry, limits, 0)?;
        image.names = image_names(entry)?;
        // The index lists an image once for each of its names.
        match images.iter_mut().find(|other| other.id == image.id) {
            Some(other) => {
                other.names.append(&mut image.names);
                let more = image.manifests.into_iter().filter(|digest| !other.manifests.contains(digest));
                other.manifests.extend(more.collect::<Vec<_>>());
            }
            None => images.push(image),
        }
    }
    if images.is_empty() {
        return Err(index.nothing_fits("index.json"));
    }
    Ok(images)
}

/// Whether two entries of index.json are variants with one name, of which `one` fits this machine better.
fn is_better_variant(one: &Descriptor, other: &Descriptor) -> bool {
    let name = |entry| image_names(entry).ok().filter(|names| !names.is_empty());
    let is_better = platform_rank(one).is_some_and(|rank| Some(rank) < platform_rank(other));
    is_better && other.has_platform() && name(one).is_some_and(|names| Some(names) == name(other))
}

/// How well an entry of an index fits this machine; the lowest value fits best. The value is a rank, and the name of
/// the CPU variant to break ties. `None`: the entry is for other machines.
fn platform_rank(entry: &Descriptor) -> Option<(u8, &str)> {
    match &entry.platform {
        // The entry names no platform. Only the image's config will show whether the image fits.
        None => Some((1, "")),
        Some(platform) if platform.os != "linux" || platform.architecture != architecture() => None,
        Some(platform) => Some(match platform.variant.as_str() {
            // The baseline variants: every amd64 processor runs `v1`, and every arm64 processor runs `v8`.
            "" | "v1" | "v8" => (0, ""),
            // A higher variant may need a newer processor.
            newer => (2, newer),
        }),
    }
}

/// The image's name in an index. containerd writes it into an annotation of its own. Other tools write the name, or
/// only the tag, into the OCI annotation.
fn image_names(entry: &Descriptor) -> Result<Vec<String>, ImageError> {
    let full = entry.annotations.get("io.containerd.image.name");
    let reference = entry.annotations.get("org.opencontainers.image.ref.name").filter(|name| name.contains(['/', ':']));
    full.or(reference).map(|name| normalised_name(name)).transpose().map(|name| name.into_iter().collect())
}

/// The content of a manifest or an index.
#[derive(Debug)]
pub(super) enum ManifestContent {
    /// An index, reduced to the entry that fits this machine best.
    Index(Descriptor),
    /// The manifest of one image.
    Image { config: Descriptor, layers: Vec<Descriptor> },
}

/// Reads a manifest or an index. `label` is its name for errors.
pub(super) fn parse_manifest(label: &str, media_type: &str, bytes: &[u8]) -> Result<ManifestContent, ImageError> {
    if media_type.ends_with(".image.index.v1+json") || media_type.ends_with("manifest.list.v2+json") {
        let index: Index = parse_json(label, bytes)?;
        let fitting = index.manifests.iter().filter(|entry| platform_rank(entry).is_some());
        let best = fitting.min_by_key(|entry| platform_rank(entry));
        return best.cloned().map(ManifestContent::Index).ok_or_else(|| index.nothing_fits(label));
    }
    let Manifest { config, layers } = parse_json(label, bytes)?;
    Ok(ManifestContent::Image { config, layers })
}

fn oci_image(archive: &Archive, entry: &Descriptor, limits: &Limits, depth: usize) -> Result<PlannedImage, ImageError> {
    let bytes = archive.blob(&entry.digest, limits)?;
    let label = format!("blob {}", entry.digest);
    let (config_blob, blobs) = match parse_manifest(&label, &entry.media_type, &bytes)? {
        ManifestContent::Index(_) if depth >= MAX_INDEX_DEPTH => {
            return Err(ImageError::Malformed("indexes are nested too deep".to_owned()));
        }
        ManifestContent::Index(inner) => {
            let mut image = oci_image(archive, &inner, limits, depth + 1)?;
            image.manifests.insert(0, entry.digest.clone());
            return Ok(image);
        }
        ManifestContent::Image { config, layers } => (config.digest, layers),
    };
    // Only the entries of a nested index are variants of one image. Those of index.json itself are separate images.
    let requires_native_arch = depth > 0 && !entry.has_platform();
    let Config { config, foreign_architecture, diff_ids } =
        parse_config(&archive.blob(&config_blob, limits)?, &config_blob, requires_native_arch)?;
    if diff_ids.len() != blobs.len() {
        let (layers, ids) = (blobs.len(), diff_ids.len());
        return Err(ImageError::Malformed(format!("{label} has {layers} layers, and its config {ids}")));
    }
    let layers = blobs.into_iter().zip(diff_ids).map(|(layer, diff)| PlannedLayer {
        name: blob_name(&layer.digest),
        blob: Some(layer.digest),
        diff: Some(diff),
    });
    Ok(PlannedImage {
        names: Vec::new(),
        id: Some(config_blob),
        manifests: vec![entry.digest.clone()],
        config,
        foreign_architecture,
        layers: layers.collect(),
    })
}

/// The parts of an image's config that minipod uses.
pub(super) struct Config {
    config: ImageConfig,
    /// Empty if the image is for this machine's architecture.
    foreign_architecture: String,
    /// The lowest layer comes first.
    pub(super) diff_ids: Vec<Digest>,
}

/// Reads an image's config.
///
/// With `requires_native_arch`, an image for another architecture is an error. Callers set this flag when they chose
/// the manifest from an index entry without a platform. Only the config can then reveal a wrong choice.
///
/// Otherwise any architecture is accepted: some builders write the architecture of their own machine, and the kernel
/// may be able to run foreign programs (binfmt_misc).
pub(super) fn parse_config(bytes: &[u8], digest: &Digest, requires_native_arch: bool) -> Result<Config, ImageError> {
    let file: ConfigFile = parse_json(&format!("config {digest}"), bytes)?;
    let (os, image_arch) = (if file.os.is_empty() { "linux" } else { &file.os }, &file.architecture);
    let is_foreign = !image_arch.is_empty() && image_arch != architecture();
    if os != "linux" || (requires_native_arch && is_foreign) {
        return Err(ImageError::Unsupported(format!("an image for {os}/{image_arch} on linux/{}", architecture())));
    }
    let foreign_architecture = if is_foreign { file.architecture } else { String::new() };
    let body = file.config.unwrap_or_default();
    let config = ImageConfig {
        entrypoint: body.entrypoint.unwrap_or_default(),
        cmd: body.cmd.unwrap_or_default(),
        env: body.env.unwrap_or_default(),
        working_dir: body.working_dir.unwrap_or_default(),
        user: body.user.unwrap_or_default(),
        stop_signal: body.stop_signal.unwrap_or_default(),
        labels: body.labels.unwrap_or_default(),
        volumes: body.volumes.unwrap_or_default().into_keys().collect(),
    };
    Ok(Config { config, foreign_architecture, diff_ids: file.rootfs.diff_ids })
}

fn docker_archive(archive: &Archive, limits: &Limits) -> Result<Vec<PlannedImage>, ImageError> {
    let images: Vec<DockerImage> = parse_json("manifest.json", &archive.read_small("manifest.json", limits)?)?;
    if images.is_empty() || images.len() > MAX_IMAGES {
        return Err(ImageError::Malformed(format!(
            "manifest.json lists {} images: want 1 to {MAX_IMAGES}",
            images.len()
        )));
    }
    images.into_iter().map(|image| docker_image(archive, image, limits)).collect()
}

fn docker_image(archive: &Archive, image: DockerImage, limits: &Limits) -> Result<PlannedImage, ImageError> {
    let bytes = archive.read_small(&image.config, limits)?;
    let id = Digest::of(&bytes);
    let Config { config, foreign_architecture, diff_ids } = parse_config(&bytes, &id, false)?;
    if diff_ids.len() != image.layers.len() {
        let (layers, ids) = (image.layers.len(), diff_ids.len());
        return Err(ImageError::Malformed(format!("manifest.json has {layers} layers, and {} {ids}", image.config)));
    }
    let names =
        image.repo_tags.unwrap_or_default().iter().map(|name| normalised_name(name)).collect::<Result<_, _>>()?;
    let layers = image.layers.into_iter().zip(diff_ids);
    let layers = layers.map(|(name, diff)| PlannedLayer { name, blob: None, diff: Some(diff) }).collect();
    Ok(PlannedImage { names, id: Some(id), manifests: Vec::new(), config, foreign_architecture, layers })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_is_as_good_as_absent() {
        let digest = Digest::from_hash(&[1; 32]);
        let ours = format!(r#""platform":{{"os":"linux","architecture":"{}","variant":null}}"#, architecture());
        let index = format!(r#"{{"manifests":[{{"digest":"{digest}","size":null,"annotations":null,{ours}}}]}}"#);
        match parse_manifest("it", "application/vnd.oci.image.index.v1+json", index.as_bytes()) {
            Ok(ManifestContent::Index(entry)) => assert_eq!((entry.digest, entry.size), (digest.clone(), 0)),
            other => panic!("{other:?}"),
        }
        let empty = parse_manifest("it", "application/vnd.oci.image.index.v1+json", br#"{"manifests":null}"#);
        assert!(empty.expect_err("nothing").to_string().contains("no image for linux/"));
        let manifest = format!(r#"{{"config":{{"mediaType":null,"digest":"{digest}"}},"layers":null}}"#);
        match parse_manifest("it", "", manifest.as_bytes()) {
            Ok(ManifestContent::Image { layers, .. }) => assert_eq!(layers.len(), 0),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn an_index_is_asked_for_what_every_machine_of_this_kind_understands() {
        let ours = |one: &str| serde_json::json!({"os": "linux", "architecture": architecture(), "variant": one});
        let theirs = || serde_json::json!({"os": "linux", "architecture": "s390x"});
        let nobodys = || serde_json::Value::Null;
        let digest = |number: u8| Digest::from_hash(&[number; 32]);
        for (platforms, want) in [
            (vec![theirs(), ours("")], Some(1)),
            (vec![ours("v3"), ours("v2"), ours(""), ours("v1")], Some(2)),
            (vec![ours("v3"), ours("v2")], Some(1)),
            (vec![theirs(), nobodys(), nobodys()], Some(1)),
            (vec![nobodys(), ours("")], Some(1)),
            (vec![theirs()], None),
            (vec![], None),
        ] {
            let entries = (0..).zip(&platforms).map(|(number, platform)| {
                let digest = digest(number);
                serde_json::json!({"digest": digest, "platform": platform})
            });
            let index = serde_json::json!({"manifests": entries.collect::<Vec<_>>()}).to_string();
            let found = match parse_manifest("it", "application/vnd.oci.image.index.v1+json", index.as_bytes()) {
                Ok(ManifestContent::Index(entry)) => Ok(entry.digest),
                Ok(other) => panic!("{other:?}"),
                Err(error) => Err(error.to_string()),
            };
            let lack = format!("it has no image for linux/{}", architecture());
            let none = if platforms.is_empty() {
                format!("image archive: {lack}")
            } else {
                format!(r#"{lack}, only for ["linux/s390x"]: choose nodes by kubernetes.io/arch"#)
            };
            assert_eq!(found, want.map(digest).ok_or(none), "{index}");
        }
    }
}
