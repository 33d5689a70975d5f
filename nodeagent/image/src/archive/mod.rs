//! Reads the structure of an archive: the images of an oci-layout (a tar or a directory) or of a docker-archive, or a
//! single root file system.
//!
//! An *oci-layout* has an `index.json`, and *blobs*: files that are named by their digest. A *docker-archive* is the
//! output of `docker save` and has a `manifest.json`. A layer's *diff id* is the digest of its uncompressed tar.

mod files;
mod platforms;

use std::collections::HashMap;

use minipod_proto::image_declarations::ImageHealthcheck;
use serde::Deserialize;

pub(super) use self::files::{Archive, blob_name, mismatch};
pub(super) use self::platforms::{plan_all, plan_version};
use super::error::too_big;
use super::record::architecture;
use super::store::Limits;
use super::{Digest, ImageConfig, ImageError, LoadKind, LoadOptions, Reference};

/// Maximum depth of indexes that point to other indexes.
pub(super) const MAX_INDEX_DEPTH: usize = 3;
/// Maximum number of images in one archive.
const MAX_IMAGES: usize = 64;
const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// One image to load.
#[derive(Debug, Default)]
pub(super) struct PlannedImage {
    pub(super) names: Vec<String>,
    /// The digest of the image's config. `None` for a root file system, whose id is known only after its layer is
    /// unpacked.
    pub(super) id: Option<Digest>,
    /// The digests of the indexes that lead to the image, the outermost first, and of its manifest. In a registry, the
    /// image's name resolves to the first of these digests.
    pub(super) manifests: Vec<Digest>,
    pub(super) config: ImageConfig,
    /// The config's file in the archive. Empty for a root file system.
    pub(super) config_file: String,
    /// The architecture in the image's config. May be empty.
    pub(super) architecture: String,
    /// The architecture for which an index lists the image.
    indexed_architecture: Option<String>,
    pub(super) layers: Vec<PlannedLayer>,
}

impl PlannedImage {
    /// The architecture of the nodes that get this image. The index takes precedence, because some builders write the
    /// build host's architecture into the config.
    pub(super) fn listed_architecture(&self) -> &str {
        self.indexed_architecture.as_ref().unwrap_or(&self.architecture)
    }

    /// The image's id. For a root file system it is derived from the diff ids.
    pub(super) fn id_with(&self, diff_ids: &[Digest]) -> Digest {
        let of_content = || Digest::of(&serde_json::to_vec(&(&self.config, diff_ids)).unwrap_or_default());
        self.id.clone().unwrap_or_else(of_content)
    }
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

/// Reads which images and layers the archive contains, and decides on the images' names.
pub(super) fn plan(archive: &Archive, options: &LoadOptions, limits: &Limits) -> Result<Vec<PlannedImage>, ImageError> {
    let name = given_name(options)?;
    let images = match archive {
        _ if options.kind == LoadKind::Rootfs => vec![rootfs(archive, options)?],
        _ if archive.is_oci_layout() => oci_layout(archive, limits)?,
        _ if archive.has("manifest.json") => docker_archive(archive, limits)?,
        _ => vec![rootfs(archive, options)?],
    };
    with_names(images, name, limits)
}

fn given_name(options: &LoadOptions) -> Result<Option<String>, ImageError> {
    match &options.pulled {
        Some(reference) => Ok(Some(reference.to_string())),
        None => options.name.as_deref().filter(|name| !name.is_empty()).map(normalised_name).transpose(),
    }
}

/// Decides on the names of the images for one architecture, and checks the number of their layers.
fn with_names(
    mut images: Vec<PlannedImage>,
    given_name: Option<String>,
    limits: &Limits,
) -> Result<Vec<PlannedImage>, ImageError> {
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
    match archive {
        Archive::Dir(dir) => Err(ImageError::Malformed(format!("{} is a directory, but no oci-layout", dir.display()))),
        Archive::Listed(_) => Err(ImageError::Malformed("it has neither index.json nor manifest.json".to_owned())),
        Archive::Tar(..) => Ok(rootfs_image(options.entrypoint.clone(), &options.env)),
    }
}

fn rootfs_image(entrypoint: Vec<String>, env: &[String]) -> PlannedImage {
    let env = if env.is_empty() { vec![DEFAULT_PATH.to_owned()] } else { env.to_vec() };
    PlannedImage {
        config: ImageConfig { entrypoint, env, ..ImageConfig::default() },
        layers: vec![PlannedLayer { name: String::new(), blob: None, diff: None }],
        ..PlannedImage::default()
    }
}

/// Reads `null` like an absent field, as OCI's config.md requires for all optional fields. Go programs write `null` for
/// an empty list.
fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Ignores a malformed field. A pod does not need it, so it must not make the image unusable.
fn if_valid<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: serde::Deserializer<'de>,
    T: serde::de::DeserializeOwned,
{
    serde_json::Value::deserialize(deserializer).map(|value| serde_json::from_value(value).ok())
}

#[derive(Debug, Deserialize)]
struct Index {
    #[serde(default, deserialize_with = "or_default")]
    manifests: Vec<Descriptor>,
}

impl Index {
    /// The entries of index.json that a node of this architecture loads.
    fn entries_for(&self, architecture: &str) -> impl Iterator<Item = &Descriptor> {
        self.manifests.iter().filter(move |entry| {
            platform_rank(entry, architecture).is_some()
                && !self.manifests.iter().any(|other| is_better_variant(other, entry, architecture))
        })
    }

    /// The error for an index that has no image for this architecture.
    fn nothing_fits(&self, label: &str, architecture: &str) -> ImageError {
        if self.manifests.is_empty() {
            return ImageError::Malformed(format!("{label} has no image for linux/{architecture}"));
        }
        // Attestations have the platform unknown/unknown.
        let platforms = self.manifests.iter().filter_map(|it| it.platform.as_ref()).filter(|it| it.os != "unknown");
        let name = |it: &Platform| format!("{}/{}/{}", it.os, it.architecture, it.variant).trim_end_matches('/').into();
        let offered = platforms.take(MAX_IMAGES).map(name).collect();
        ImageError::NoneForNode { index: label.to_owned(), architecture: architecture.to_owned(), offered }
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

/// The `config` section of an image's config. `null` means the same as an absent field.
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
    #[serde(deserialize_with = "if_valid")]
    exposed_ports: Option<std::collections::BTreeMap<String, serde::de::IgnoredAny>>,
    #[serde(deserialize_with = "if_valid")]
    healthcheck: Option<ImageHealthcheck>,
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

fn read_index(archive: &Archive, limits: &Limits) -> Result<Index, ImageError> {
    let index: Index = parse_json("index.json", &archive.read_small("index.json", limits)?)?;
    if index.manifests.len() > MAX_IMAGES {
        return Err(too_big(MAX_IMAGES as u64, "images", "index.json"));
    }
    Ok(index)
}

fn oci_layout(archive: &Archive, limits: &Limits) -> Result<Vec<PlannedImage>, ImageError> {
    let index = read_index(archive, limits)?;
    let mut images = Vec::new();
    for entry in index.entries_for(architecture()) {
        add_image(&mut images, oci_image(archive, entry, architecture(), limits, 0)?, entry)?;
    }
    if images.is_empty() {
        return Err(index.nothing_fits("index.json", architecture()));
    }
    Ok(images)
}

/// Adds the image of an entry of index.json, which lists an image once for each of its names.
fn add_image(images: &mut Vec<PlannedImage>, mut image: PlannedImage, entry: &Descriptor) -> Result<(), ImageError> {
    image.names = image_names(entry)?;
    match images.iter_mut().find(|other| other.id == image.id) {
        Some(other) => {
            other.names.append(&mut image.names);
            let more = image.manifests.into_iter().filter(|digest| !other.manifests.contains(digest));
            other.manifests.extend(more.collect::<Vec<_>>());
        }
        None => images.push(image),
    }

    Ok(())
}

/// Whether two entries of index.json are variants with the same name, of which `one` fits the architecture better.
fn is_better_variant(one: &Descriptor, other: &Descriptor, architecture: &str) -> bool {
    let name = |entry| image_names(entry).ok().filter(|names| !names.is_empty());
    let is_better =
        platform_rank(one, architecture).is_some_and(|rank| Some(rank) < platform_rank(other, architecture));
    is_better && other.has_platform() && name(one).is_some_and(|names| Some(names) == name(other))
}

/// How well an entry of an index fits the architecture; the lowest value fits best. The value is a rank, and the name
/// of the CPU variant to break ties. `None`: the entry is for another platform.
fn platform_rank<'a>(entry: &'a Descriptor, architecture: &str) -> Option<(u8, &'a str)> {
    match &entry.platform {
        // The entry specifies no platform. Only the image's config will show whether the image fits.
        None => Some((1, "")),
        Some(platform) if platform.os != "linux" || platform.architecture != architecture => None,
        Some(platform) => Some(match platform.variant.as_str() {
            // The baseline variants: every amd64 CPU runs `v1`, and every arm64 CPU runs `v8`.
            "" | "v1" | "v8" => (0, ""),
            // A higher variant may need a newer CPU.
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
    /// An index, reduced to the entry that fits the machine best.
    Index(Descriptor),
    /// The manifest of one image.
    Image { config: Descriptor, layers: Vec<Descriptor> },
}

fn is_index(media_type: &str) -> bool {
    media_type.ends_with(".image.index.v1+json") || media_type.ends_with("manifest.list.v2+json")
}

/// Reads a manifest or an index for this machine. `label` is its name for errors.
pub(super) fn parse_manifest(label: &str, media_type: &str, bytes: &[u8]) -> Result<ManifestContent, ImageError> {
    parse_manifest_for(architecture(), label, media_type, bytes)
}

fn parse_manifest_for(
    architecture: &str,
    label: &str,
    media_type: &str,
    bytes: &[u8],
) -> Result<ManifestContent, ImageError> {
    if is_index(media_type) {
        let index: Index = parse_json(label, bytes)?;
        let fitting = index.manifests.iter().filter(|entry| platform_rank(entry, architecture).is_some());
        let best = fitting.min_by_key(|entry| platform_rank(entry, architecture));
        return best.cloned().map(ManifestContent::Index).ok_or_else(|| index.nothing_fits(label, architecture));
    }
    let Manifest { config, layers } = parse_json(label, bytes)?;
    Ok(ManifestContent::Image { config, layers })
}

fn oci_image(
    archive: &Archive,
    entry: &Descriptor,
    architecture: &str,
    limits: &Limits,
    depth: usize,
) -> Result<PlannedImage, ImageError> {
    let bytes = archive.blob(&entry.digest, limits)?;
    let label = format!("blob {}", entry.digest);
    let (config_blob, blobs) = match parse_manifest_for(architecture, &label, &entry.media_type, &bytes)? {
        ManifestContent::Index(_) if depth >= MAX_INDEX_DEPTH => {
            return Err(ImageError::Malformed("indexes are nested too deep".to_owned()));
        }
        ManifestContent::Index(inner) => {
            let mut image = oci_image(archive, &inner, architecture, limits, depth + 1)?;
            image.manifests.insert(0, entry.digest.clone());
            return Ok(image);
        }
        ManifestContent::Image { config, layers } => (config.digest, layers),
    };

    // Only the entries of a nested index are variants of one image. Those of index.json itself are separate images.
    let required = (depth > 0 && !entry.has_platform()).then_some(architecture);
    let Config { config, architecture, diff_ids } =
        parse_config(&archive.blob(&config_blob, limits)?, &config_blob, required)?;
    if diff_ids.len() != blobs.len() {
        let layers = blobs.len();
        let ids = diff_ids.len();
        return Err(ImageError::Malformed(format!("{label} has {layers} layers, and its config {ids}")));
    }

    let layers = blobs.into_iter().zip(diff_ids).map(|(layer, diff)| PlannedLayer {
        name: blob_name(&layer.digest),
        blob: Some(layer.digest),
        diff: Some(diff),
    });
    Ok(PlannedImage {
        names: Vec::new(),
        config_file: blob_name(&config_blob),
        id: Some(config_blob),
        manifests: vec![entry.digest.clone()],
        config,
        architecture,
        indexed_architecture: entry.platform.as_ref().map(|platform| platform.architecture.clone()),
        layers: layers.collect(),
    })
}

/// The parts of an image's config that minipod uses.
pub(super) struct Config {
    pub(super) config: ImageConfig,
    /// Empty if the image specifies none.
    architecture: String,
    /// The lowest layer comes first.
    pub(super) diff_ids: Vec<Digest>,
}

/// Reads an image's config.
///
/// With `required`, an image for any other architecture is an error. Callers pass it when they chose the manifest from
/// an index entry without a platform. Only the config can then reveal a wrong choice.
///
/// Otherwise any architecture is accepted: some builders write the architecture of their own machine, and the kernel
/// may be able to run binaries of other architectures (binfmt_misc).
pub(super) fn parse_config(bytes: &[u8], digest: &Digest, required: Option<&str>) -> Result<Config, ImageError> {
    let file: ConfigFile = parse_json(&format!("config {digest}"), bytes)?;
    let os = if file.os.is_empty() { "linux" } else { &file.os };
    let image_arch = &file.architecture;
    if os != "linux" || required.is_some_and(|required| !image_arch.is_empty() && image_arch != required) {
        let machine = required.unwrap_or(architecture());
        return Err(ImageError::Unsupported(format!("an image for {os}/{image_arch} on linux/{machine}")));
    }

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
        exposed_ports: body.exposed_ports.unwrap_or_default().into_keys().collect(),
        healthcheck: body.healthcheck,
    };
    Ok(Config { config, architecture: file.architecture, diff_ids: file.rootfs.diff_ids })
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
    let Config { config, architecture, diff_ids } = parse_config(&bytes, &id, None)?;
    if diff_ids.len() != image.layers.len() {
        let layers = image.layers.len();
        let ids = diff_ids.len();
        return Err(ImageError::Malformed(format!("manifest.json has {layers} layers, and {} {ids}", image.config)));
    }

    let names =
        image.repo_tags.unwrap_or_default().iter().map(|name| normalised_name(name)).collect::<Result<_, _>>()?;
    let layers = image.layers.into_iter().zip(diff_ids);
    let layers = layers.map(|(name, diff)| PlannedLayer { name, blob: None, diff: Some(diff) }).collect();
    let config_file = image.config;
    Ok(PlannedImage { names, id: Some(id), config, config_file, architecture, layers, ..PlannedImage::default() })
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
    fn the_baseline_cpu_variant_of_an_index_is_preferred() {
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

            let message = format!("it has no image for linux/{}", architecture());
            let none = if platforms.is_empty() {
                format!("image archive: {message}")
            } else {
                format!(r#"{message}, only for ["linux/s390x"]: choose nodes by kubernetes.io/arch"#)
            };
            assert_eq!(found, want.map(digest).ok_or(none), "{index}");
        }
    }
}
