//! Finds a pod's references to ConfigMaps and Secrets (its *sources*). Image pull secrets do not count: a new registry
//! password is not a new version of the app, and old pods need it too.

use std::collections::BTreeMap;

use minipod_api_types::rollout_sources::{self, SourceName};
use minipod_proto::{
    Kind,
    v1::{ObjectMeta, PodSpec},
};

/// The API server renews this ConfigMap with the cluster's CA, and old pods need the new certificate too.
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";

/// The kind and the name of a source, and the field `optional`.
pub(super) type SourceReference<'a> = (Kind, &'a mut String, Option<bool>);

pub(super) fn references_in(spec: &mut PodSpec) -> Vec<SourceReference<'_>> {
    let mut all: Vec<SourceReference> = Vec::new();
    // The protobuf messages share these fields, but no trait.
    macro_rules! add {
        ($map:expr, $secret:expr, $name:ident) => {
            all.extend($map.as_mut().map(|map| (Kind::ConfigMap, &mut map.name, map.optional)));
            all.extend($secret.as_mut().map(|secret| (Kind::Secret, &mut secret.$name, secret.optional)));
        };
    }

    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        for source in &mut container.env_from {
            add!(source.config_map_ref, source.secret_ref, name);
        }
        for source in container.env.iter_mut().filter_map(|variable| variable.value_from.as_mut()) {
            add!(source.config_map_key_ref, source.secret_key_ref, name);
        }
    }

    for volume in &mut spec.volumes {
        add!(volume.config_map, volume.secret, secret_name);
        for source in volume.projected.iter_mut().flat_map(|projected| &mut projected.sources) {
            add!(source.config_map, source.secret, name);
        }
    }

    all
}

/// The sources that belong to a Deployment's revisions, and for each whether a pod needs it to start.
pub(super) fn sources_of(deployment: &ObjectMeta, spec: &mut PodSpec) -> BTreeMap<SourceName, bool> {
    let mut sources = BTreeMap::new();
    for (kind, name, optional) in references_in(spec) {
        // No valid object name contains one of the annotation's separators.
        if !name.is_empty() && !name.contains([',', '=', ' ']) {
            *sources.entry(SourceName { kind, name: name.clone() }).or_default() |= optional != Some(true);
        }
    }

    let root_ca = SourceName { kind: Kind::ConfigMap, name: ROOT_CA_CONFIG_MAP.to_owned() };
    for ignored in rollout_sources::ignored(deployment).flatten().chain([root_ca]) {
        sources.remove(&ignored);
    }
    sources
}
