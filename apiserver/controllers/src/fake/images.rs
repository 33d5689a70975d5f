//! Simulated images, and a registry with movable tags. A *build* is image content with a readable name, from which its
//! digests are derived.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use minipod_api_types::image_pins::without_digest;
use minipod_decisions::node_queries::{NodeQueryError, NodeQueryErrorKind, WantedImage};

/// The architectures of a build, unless a test lists others.
pub const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];
/// The only tag that does not exist by default.
const ABSENT: &str = "absent";

/// The digest of a build's index in the registry.
pub fn digest_of(build: &str) -> String {
    image_id(build, "index")
}

/// The id of a build's image for one architecture. `BUILD+arm64` has the same amd64 image as `BUILD`.
pub fn image_id(build: &str, architecture: &str) -> String {
    let build = if architecture == "amd64" { build.trim_end_matches("+arm64") } else { build };
    let mut hasher = DefaultHasher::new();
    (build, architecture).hash(&mut hasher);
    format!("sha256:{}", format!("{:016x}", hasher.finish()).repeat(4))
}

pub(super) fn query_error(kind: NodeQueryErrorKind, message: &str) -> NodeQueryError {
    NodeQueryError { kind, message: message.to_owned() }
}

/// An image on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalImage {
    pub build: String,
    pub architecture: String,
    pub id: String,
    /// The registry's digest. It is empty for a loaded image.
    pub digest: String,
    /// It is empty if the image was pulled by digest, or if its tag has moved to another image on the node.
    pub tag: String,
}

impl LocalImage {
    /// The `imageID` in the status of a container with this reference.
    pub fn status_id(&self, reference: &str) -> String {
        if self.digest.is_empty() {
            return self.id.clone();
        }

        let name = without_digest(reference);
        let repository = name.rsplit_once(':').map_or(name, |(repository, _)| repository);
        format!("{repository}@{}", self.digest)
    }
}

/// A tag that nobody has pushed has the build of the same name.
#[derive(Default)]
pub struct Registry {
    /// The build of each pushed tag; `None` after its removal.
    tags: BTreeMap<String, Option<String>>,
    /// The architectures of each pushed build.
    builds: BTreeMap<String, Vec<&'static str>>,
    /// While this is set, every request fails.
    pub failure: Option<NodeQueryErrorKind>,
    /// The pull Secret that every request needs, as `NAMESPACE/NAME`.
    pub required_secret: Option<String>,
    /// The number of requests so far.
    pub requests: usize,
}

impl Registry {
    /// Moves a tag. Its earlier build stays available by digest.
    pub fn push(&mut self, tag: &str, build: &str) {
        self.push_for(tag, build, &ARCHITECTURES);
    }

    pub fn push_for(&mut self, tag: &str, build: &str, architectures: &[&'static str]) {
        self.tags.insert(tag.to_owned(), Some(build.to_owned()));
        self.builds.insert(build.to_owned(), architectures.to_vec());
    }

    pub fn remove(&mut self, tag: &str) {
        self.tags.insert(tag.to_owned(), None);
    }

    /// The build with this digest, or else that of the reference's tag.
    pub(super) fn resolve(&mut self, wanted: &WantedImage, digest: Option<&str>) -> Result<String, NodeQueryError> {
        self.requests += 1;
        if let Some(kind) = self.failure {
            return Err(query_error(kind, "the registry has failed"));
        }
        if self.required_secret.as_ref().is_some_and(|secret| !wanted.pull_secrets.contains(secret)) {
            return Err(query_error(NodeQueryErrorKind::AccessDenied, "the registry requires credentials"));
        }

        let tag = without_digest(&wanted.reference).to_owned();
        let build = match digest {
            Some(digest) => self.builds.keys().chain([&tag]).find(|build| digest_of(build) == digest).cloned(),
            None => self.tags.get(&tag).cloned().unwrap_or((tag != ABSENT).then_some(tag)),
        };
        build.ok_or_else(|| query_error(NodeQueryErrorKind::ImageNotFound, "the registry has no such image"))
    }

    pub(super) fn pull(
        &mut self,
        wanted: &WantedImage,
        digest: Option<&str>,
        architecture: &str,
    ) -> Result<LocalImage, NodeQueryError> {
        let build = self.resolve(wanted, digest)?;
        if self.builds.get(&build).is_some_and(|architectures| !architectures.contains(&architecture)) {
            return Err(query_error(NodeQueryErrorKind::ImageNotFound, "the index lacks the node's architecture"));
        }

        Ok(LocalImage {
            architecture: architecture.to_owned(),
            id: image_id(&build, architecture),
            digest: digest_of(&build),
            tag: if digest.is_none() { wanted.reference.clone() } else { String::new() },
            build,
        })
    }
}
