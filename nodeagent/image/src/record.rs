//! The record that the image store keeps of each image, and the types in it: digests and the image's config.

use std::collections::{BTreeMap, BTreeSet};

use minipod_cluster_images::ImageVersion;
pub(super) use minipod_component_base::version::architecture;
use minipod_proto::image_declarations::{ImageDeclarations, ImageHealthcheck};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::access::Access;
use super::{RecentSet, Reference};

/// A sha256 digest as in OCI manifests: `sha256:<64 hex digits>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

impl Digest {
    const PREFIX: &str = "sha256:";

    /// Parses a digest. `None` unless it is sha256 in lower-case hex.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let hex = text.strip_prefix(Self::PREFIX)?;
        let good = hex.len() == 64 && hex.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        good.then(|| Self(text.to_owned()))
    }

    /// The digest of this content.
    pub(super) fn of(content: &[u8]) -> Self {
        Self::from_hash(&Sha256::digest(content))
    }

    /// The digest for the 32 bytes of a finished sha256 hash.
    #[must_use]
    pub fn from_hash(hash: &[u8]) -> Self {
        Self(format!("{}{}", Self::PREFIX, hex::encode(hash)))
    }

    /// The full string, including `sha256:`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The hex digits alone; safe as a file name.
    #[must_use]
    pub fn hex(&self) -> &str {
        &self.0[Self::PREFIX.len()..]
    }
}

impl TryFrom<String> for Digest {
    type Error = String;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or_else(|| format!("{text:?} is not a sha256 digest"))
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// How to run the image's process. The container's spec overrides it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageConfig {
    /// `ENTRYPOINT` of the Dockerfile.
    pub entrypoint: Vec<String>,
    /// `CMD` of the Dockerfile.
    pub cmd: Vec<String>,
    /// `ENV`: `NAME=value`.
    pub env: Vec<String>,
    /// `WORKDIR`. Empty: `/`.
    pub working_dir: String,
    /// `USER`: `name|uid[:group|gid]`, empty: root. See [`super::ImageStore::resolve_user`].
    pub user: String,
    /// `STOPSIGNAL`: `SIGTERM`, `15` and so on. Empty: SIGTERM.
    pub stop_signal: String,
    /// `LABEL`, sorted by name.
    pub labels: BTreeMap<String, String>,
    /// `VOLUME`: directories that the container writes to. Left out of the JSON when empty: the id of a bare rootfs
    /// image is a hash of this JSON, and must not change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// `EXPOSE`, such as `80/tcp`. Left out of the JSON when empty, like `volumes`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed_ports: Vec<String>,
    /// `HEALTHCHECK`. The node never runs it: `minictl compose up` turns it into probes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<ImageHealthcheck>,
}

impl ImageConfig {
    pub(super) fn declarations(&self) -> ImageDeclarations {
        ImageDeclarations {
            volumes: self.volumes.clone(),
            exposed_ports: self.exposed_ports.clone(),
            healthcheck: self.healthcheck.clone(),
            is_partial: false,
        }
    }
}

/// How an image's name relates to the cluster image of the same name. Cluster images are uploaded with `minictl image
/// load` and distributed by the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum NameOrigin {
    /// The name comes from a cluster image, and the cluster can withdraw it.
    Cluster,
    /// The name comes from a node-local load. It takes precedence as long as this is the cluster image's current
    /// version.
    Overrides { id: String, load: u64 },
}

impl NameOrigin {
    pub(super) fn overriding(current: &ImageVersion) -> Self {
        Self::Overrides { id: current.id.clone(), load: current.load }
    }
}

/// A warning if an image for this architecture may not run on this node.
pub(super) fn platform_warning(image_arch: &str) -> Option<String> {
    let is_foreign = !image_arch.is_empty() && image_arch != architecture();
    is_foreign
        .then(|| format!("the image says that it is for linux/{image_arch}, and this node is linux/{}", architecture()))
}

/// One image on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageRecord {
    /// The digest of the image's config. It is the same wherever the image came from.
    pub id: Digest,
    /// Normalised references that currently resolve to this image. Empty when all names have moved to newer images.
    pub names: Vec<String>,
    /// The digest of the manifest (or index) that the image last came with, if it had one.
    pub manifest_digest: Option<Digest>,
    /// By repository: all digests by which `repository@digest` can refer to this image. There can be several: that of a
    /// multi-platform index, that of the manifest in it, or that of a manifest with differently compressed layers.
    #[serde(default)]
    pub digests: BTreeMap<String, RecentSet<Digest>>,
    /// By image name: the digest that the name resolves to in the registry. It is the digest of the index if the image
    /// has one, otherwise of the manifest. A name that was loaded from a file has no entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pulled: BTreeMap<String, Digest>,
    /// By image name. A name without an entry is overridden by the cluster image of that name, and survives its
    /// deletion.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) name_origins: BTreeMap<String, NameOrigin>,
    /// The names that have moved to newer images. `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) former_names: Option<RecentSet<String>>,
    /// Whether all names were from registries, when the image last lost one to a newer image.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_pulled: bool,
    /// How to run the image's process.
    pub config: ImageConfig,
    /// False if the image may have a healthcheck or exposed ports that `config` lacks.
    #[serde(default)]
    pub(super) has_all_declarations: bool,
    /// The architecture in the image's config, if it is not the node's. Otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub foreign_architecture: String,
    /// The digests of the layers' uncompressed tars (diff ids), the lowest layer first. The last one may be a layer
    /// that the store generated, see `implied.rs`.
    pub layers: Vec<Digest>,
    /// The size of the unpacked layers in bytes, each counted once.
    pub size_bytes: u64,
    /// When the image was loaded, as Unix time in milliseconds.
    pub loaded_wall_ms: u64,
    /// Which pods may use the image.
    #[serde(default)]
    pub access: Access,
}

impl ImageRecord {
    /// What the image declares, as far as the record has it.
    #[must_use]
    pub fn declarations(&self) -> ImageDeclarations {
        ImageDeclarations { is_partial: !self.has_all_declarations, ..self.config.declarations() }
    }

    /// The image as `repository@digest`, which Kubernetes reports as `imageID`. `reference` is the image's name in the
    /// pod. `None` if the image was not pulled under that name.
    #[must_use]
    pub fn pulled_as(&self, reference: &str) -> Option<String> {
        let reference = Reference::parse(reference).ok()?;
        let digest = match &reference.digest {
            Some(digest) => Some(digest).filter(|digest| self.has_manifest(digest)),
            None => self.pulled.get(&reference.name()?),
        };
        Some(format!("{}@{}", reference.repository, digest?))
    }

    /// All references to the image that pods and tools can use, ordered as in a Node's `status.images`: first
    /// `repository@digest`, then names.
    #[must_use]
    pub fn references(&self) -> Vec<String> {
        let pulled: BTreeSet<String> = self.pulled.keys().filter_map(|name| self.pulled_as(name)).collect();
        let names = self.names.iter().filter(|name| !pulled.contains(*name)).cloned().collect::<Vec<_>>();
        pulled.into_iter().chain(names).collect()
    }

    /// Whether the image may have been loaded from a file, in which case it cannot be pulled again.
    #[must_use]
    pub fn may_be_loaded(&self) -> bool {
        (self.names.is_empty() && !self.was_pulled) || self.names.iter().any(|name| self.pulled_as(name).is_none())
    }

    /// The digests of the manifests and indexes that the image came with.
    pub fn manifest_digests(&self) -> impl Iterator<Item = &Digest> {
        self.digests.values().flat_map(RecentSet::values)
    }

    /// The image's names, its id, and the digests of its manifests.
    pub fn names_and_digests(&self) -> impl Iterator<Item = &str> {
        let digests = self.manifest_digests().chain([&self.id]);
        self.names.iter().map(String::as_str).chain(digests.map(Digest::as_str))
    }

    /// Whether a tag resolves or once resolved to this image on this node. If the former names of an image
    /// are unknown, its repositories decide.
    #[must_use]
    pub fn has_had_name(&self, tag: &Reference) -> bool {
        let Some(name) = tag.name() else { return false };
        let had_name = match &self.former_names {
            Some(former) => former.contains(&name),
            None => self.names.is_empty() && self.access.has_repository(&tag.repository),
        };
        had_name || self.names.contains(&name)
    }

    /// A warning if the image's architecture differs from the node's.
    #[must_use]
    pub fn platform_warning(&self) -> Option<String> {
        platform_warning(&self.foreign_architecture)
    }

    /// The `repository@digest` references under which registries have delivered the image.
    #[must_use]
    pub fn registry_references(&self) -> BTreeSet<String> {
        let mut references: BTreeSet<String> = self.names.iter().filter_map(|name| self.pulled_as(name)).collect();
        if self.was_pulled {
            for (repository, digests) in &self.digests {
                references.extend(digests.values().iter().map(|digest| format!("{repository}@{digest}")));
            }
        }
        references
    }

    /// The image's first name, or its id.
    pub(super) fn display_name(&self) -> String {
        self.names.first().cloned().unwrap_or_else(|| self.id.to_string())
    }

    /// How a user repairs the image on the node `node`.
    pub(super) fn remedy(&self, node: &str) -> String {
        if let Some(reference) = self.names.iter().find(|name| self.pulled_as(name).is_some()) {
            return format!(
                "pull it again with `minictl image pull {reference} --node {node}`, and `--secret` if it is private"
            );
        }

        if self.names.is_empty() {
            return format!("remove it with `minictl image rm {} --node {node}` once no pod uses it", self.id);
        }

        let is_from_cluster = self.name_origins.values().any(|origin| *origin == NameOrigin::Cluster);
        let target = if is_from_cluster { String::new() } else { format!(" --node {node}") };
        format!("load the archive of {} again with `minictl image load ARCHIVE{target}`", self.display_name())
    }

    /// Whether a pod without credentials may use the image.
    pub(super) fn is_for_all_pods(&self) -> bool {
        self.access.allows_in_any_repository(&self.id, |_| Vec::new())
    }

    /// The repositories of the image's names.
    pub(super) fn repositories(&self) -> impl Iterator<Item = String> {
        self.names.iter().filter_map(|name| Some(Reference::parse(name).ok()?.repository))
    }

    /// Whether `repository@digest` resolves to this image.
    pub(super) fn is_known_as(&self, repository: &str, digest: &Digest) -> bool {
        match self.digests.get(repository) {
            Some(digests) => digests.contains(digest) || self.id == *digest,
            None => self.id == *digest && self.repositories().any(|own| own == repository),
        }
    }

    /// Whether the image came with this manifest, from any repository.
    pub(super) fn has_manifest(&self, manifest: &Digest) -> bool {
        self.digests.values().any(|digests| digests.contains(manifest))
    }

    /// Records that the tag in `reference` resolves to `digest` in the registry. Ignores a reference with a digest.
    pub(super) fn record_pulled(&mut self, reference: &Reference, digest: &Digest) {
        if let Some(name) = reference.name().filter(|_| reference.digest.is_none()) {
            self.pulled.insert(name, digest.clone());
        }
    }

    /// Records these manifest digests for every repository in which the image has a name.
    pub(super) fn record_digests(&mut self, manifests: &[Digest]) {
        for repository in self.repositories().collect::<Vec<_>>() {
            let own = self.digests.entry(repository).or_default();
            for manifest in manifests {
                own.insert(manifest.clone());
            }
        }
    }
}
