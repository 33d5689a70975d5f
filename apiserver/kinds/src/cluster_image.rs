//! The write rules (strategy) for ClusterImages: images that the cluster stores and replicates without a registry.
//! `minictl image load` writes the versions into the status, so an object that a client creates has no effect.

use minipod_cluster_images::{ClusterImage, ImageVersion, is_digest, object_name};
use minipod_proto::{names::dns_subdomain, problem::Problem};

use crate::{KindProperties, ObjectDraft, storage::name, strategy::Strategy};

pub struct ClusterImageStrategy;

impl Strategy for ClusterImageStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties { immutable: &["spec.image"], ..KindProperties::DEFAULT };

    fn validate(&self, _: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let image = match new.read::<ClusterImage>() {
            Ok(image) => image,
            Err(error) => return vec![Problem::new("status", format!("{error}: want no negative number"))],
        };

        let mut problems = Vec::new();
        let own_name = &new.meta().name;
        let wanted_name = object_name(&image.spec.image);
        if *own_name != wanted_name {
            let rule = format!("must be {wanted_name} for this image; minictl image load creates the object");
            problems.push(Problem::invalid("metadata.name", own_name, rule));
        }
        for (index, version) in image.status.versions.iter().enumerate() {
            problems.extend(version_problems(&format!("status.versions[{index}]"), version));
        }

        problems
    }
}

/// Nodes use the digests as file names.
fn version_problems(path: &str, version: &ImageVersion) -> Vec<Problem> {
    let layers = version.layers.iter().flat_map(|layer| [&layer.digest, &layer.diff_id]);
    let digests = version.digests().chain(layers).chain(version.config.iter().map(|config| &config.digest));
    let malformed = digests.filter(|digest| !is_digest(digest));
    let malformed = malformed.map(|digest| Problem::invalid(path, digest, "a digest is sha256: and 64 hex digits"));
    malformed
        .chain(version.replica_holders().filter_map(|node| name(format!("{path}.nodes"), node, dns_subdomain)))
        .collect()
}
