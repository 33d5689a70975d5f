//! Rust types for the ClusterImage kind, which records the versions of an image from `minictl image load` and the nodes
//! that hold replicas of them. `libs/kube-schema/own/images.proto` describes each field.
#![allow(missing_docs, reason = "images.proto describes the fields")]

use minipod_proto::{
    Kind, images,
    v1::{Condition, Document, Node, Object, ObjectMeta},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The desired number of replicas of each version.
pub const WANTED_COPIES: usize = 2;
/// The condition that is false while a version has no copy on a reachable node.
pub const AVAILABLE: &str = "Available";
/// The condition that is false while a version has fewer than [`WANTED_COPIES`] such copies.
pub const REDUNDANT: &str = "Redundant";
/// The readable part of an object's name is truncated to this length, because a name has at most 253 bytes.
const READABLE_NAME_BYTES: usize = 200;

/// Whether a node can store cluster images.
#[must_use]
pub fn can_hold_replicas(node: &Node) -> bool {
    node.has_agent()
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ClusterImage {
    pub metadata: ObjectMeta,
    pub spec: ClusterImageSpec,
    pub status: ClusterImageStatus,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterImageSpec {
    pub image: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterImageStatus {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<ImageVersion>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiry: Option<ImageExpiry>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageExpiry {
    pub after_seconds: u32,
    pub renewals: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageVersion {
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub architecture: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub manifests: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<ImageBlob>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entrypoint: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub layers: Vec<ImageLayer>,
    pub load: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub current: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged_nodes: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageBlob {
    pub digest: String,
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ImageLayer {
    pub digest: String,
    pub bytes: u64,
    pub diff_id: String,
}

impl ClusterImage {
    /// An image of this name without a version.
    pub fn new(image: &str) -> ClusterImage {
        let metadata = ObjectMeta { name: object_name(image), ..ObjectMeta::default() };
        ClusterImage { metadata, spec: ClusterImageSpec { image: image.to_owned() }, ..ClusterImage::default() }
    }

    /// `None` unless the object is a valid JSON-encoded object (`Document`) of this kind.
    pub fn read(object: &Object) -> Option<ClusterImage> {
        object.as_document()?.read().ok()
    }

    pub fn to_object(&self) -> Object {
        let mut document = Document::empty(Kind::ClusterImage);
        document.set_content(serde_json::json!({"spec": self.spec, "status": self.status}));
        document.metadata = Some(self.metadata.clone());
        document.into()
    }

    /// The condition of this type, if it is false.
    pub fn false_condition(&self, kind: &str) -> Option<&Condition> {
        self.status.conditions.iter().find(|condition| condition.r#type == kind && condition.status == "False")
    }

    /// The versions that a pod's image reference selects, for all architectures. A tag selects the current versions.
    pub fn named_by(&self, reference: &str) -> Vec<&ImageVersion> {
        named_versions(&self.spec.image, &self.status.versions, reference)
    }
}

impl ImageVersion {
    /// The config and layer blobs, without duplicates.
    pub fn blobs(&self) -> Vec<ImageBlob> {
        let mut blobs = Vec::from_iter(self.layers.iter().map(ImageLayer::blob).chain(self.config.clone()));
        blobs.sort();
        blobs.dedup();
        blobs
    }

    /// The size of one replica.
    pub fn bytes(&self) -> u64 {
        self.blobs().iter().map(|blob| blob.bytes).fold(0, u64::saturating_add)
    }

    /// The id, and the digests of the manifests.
    pub fn digests(&self) -> impl Iterator<Item = &String> {
        [&self.id].into_iter().chain(&self.manifests)
    }

    /// The nodes that must not delete a blob of this version. Those with an intact copy come first.
    pub fn replica_holders(&self) -> impl Iterator<Item = &String> {
        self.nodes.iter().chain(&self.damaged_nodes)
    }
}

impl ImageLayer {
    pub fn blob(&self) -> ImageBlob {
        ImageBlob { digest: self.digest.clone(), bytes: self.bytes }
    }
}

/// Whether a string is `sha256:` with 64 lower-case hex digits.
pub fn is_digest(text: &str) -> bool {
    let is_hex = |digits: &str| digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    text.strip_prefix("sha256:").is_some_and(|digits| digits.len() == 64 && is_hex(digits))
}

/// The ClusterImage name, such as `shop-web-1-5d41402abc`, for any spelling of an image name.
pub fn object_name(image: &str) -> String {
    let key = images::key(image);
    let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { '-' };
    let readable: String = key.chars().take(READABLE_NAME_BYTES).map(plain).collect();
    let name = format!("{readable}-{}", hex::encode(&Sha256::digest(&key)[..5]));
    name.trim_start_matches('-').to_owned()
}

/// The version that fits a node best. A version for another architecture is the last choice: some builders write their
/// own architecture into an image, and a kernel may run binaries of other architectures.
pub fn version_for<'a>(
    versions: impl IntoIterator<Item = &'a ImageVersion>,
    architecture: &str,
) -> Option<&'a ImageVersion> {
    let rank = |version: &&ImageVersion| (version.architecture == architecture, version.architecture.is_empty());
    versions.into_iter().max_by_key(|version| (rank(version), version.load))
}

/// See [`ClusterImage::named_by`]. A digest also selects the other versions that were loaded with it, so a pod with a
/// pinned image runs on nodes of any of their architectures.
pub(crate) fn named_versions<'a>(image: &str, versions: &'a [ImageVersion], reference: &str) -> Vec<&'a ImageVersion> {
    let digest = match reference.split_once('@') {
        Some((name, digest)) if images::repository(name) == images::repository(image) => digest,
        Some(_) => return Vec::new(),
        None if is_digest(reference) => reference,
        None if images::key(reference) == images::key(image) => {
            return versions.iter().filter(|version| version.current).collect();
        }
        None => return Vec::new(),
    };
    let named = versions.iter().filter(|version| version.digests().any(|own| own == digest));
    let loads: Vec<u64> = named.map(|version| version.load).collect();
    versions.iter().filter(|version| loads.contains(&version.load)).collect()
}
