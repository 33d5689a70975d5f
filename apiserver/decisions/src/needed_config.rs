//! Finds a missing ConfigMap, Secret or key that keeps a pod from starting.

use std::collections::BTreeSet;

use minipod_proto::{
    Kind, Resource,
    v1::{Container, KeyToPath, Pod, Volume, object},
};

use crate::ClusterView;

/// The kind and the name of an object, the keys that the pod references, and the field `optional`.
type Need<'a> = (Kind, &'a String, Vec<&'a String>, Option<bool>);

/// Describes the first missing ConfigMap, Secret or key.
pub fn missing(pod: &Pod, view: &dyn ClusterView) -> Option<String> {
    let spec = pod.spec();
    let mounted: BTreeSet<&String> =
        spec.all_containers().flat_map(|it| &it.volume_mounts).map(|it| &it.name).collect();
    let of_volumes = spec.ordinary_volumes().filter(|volume| mounted.contains(&volume.name)).flat_map(of_volume);
    let needs = spec.all_containers().flat_map(of_environment).chain(of_volumes);
    needs.filter(|(.., optional)| *optional != Some(true)).find_map(|(kind, name, keys, _)| {
        let Some(stored) = view.get(kind, &format!("{}/{name}", pod.namespace())) else {
            return Some(format!("the {kind} {name} does not exist"));
        };
        let has = |key: &str| match &stored.kind {
            Some(object::Kind::ConfigMap(map)) => map.data.contains_key(key) || map.binary_data.contains_key(key),
            Some(object::Kind::Secret(secret)) => secret.data.contains_key(key),
            _ => true,
        };
        keys.into_iter().find(|key| !has(key)).map(|key| format!("the {kind} {name} has no key {key}"))
    })
}

fn of_environment(container: &Container) -> Vec<Need<'_>> {
    let mut all = Vec::new();
    for source in &container.env_from {
        all.extend(source.config_map_ref.iter().map(|it| (Kind::ConfigMap, &it.name, Vec::new(), it.optional)));
        all.extend(source.secret_ref.iter().map(|it| (Kind::Secret, &it.name, Vec::new(), it.optional)));
    }
    for source in container.env.iter().filter_map(|variable| variable.value_from.as_ref()) {
        all.extend(source.config_map_key_ref.iter().map(|it| (Kind::ConfigMap, &it.name, vec![&it.key], it.optional)));
        all.extend(source.secret_key_ref.iter().map(|it| (Kind::Secret, &it.name, vec![&it.key], it.optional)));
    }

    all
}

fn of_volume(volume: &Volume) -> Vec<Need<'_>> {
    let mut all = Vec::new();
    all.extend(volume.config_map.iter().map(|it| (Kind::ConfigMap, &it.name, keys(&it.items), it.optional)));
    all.extend(volume.secret.iter().map(|it| (Kind::Secret, &it.secret_name, keys(&it.items), it.optional)));
    for source in volume.projected.iter().flat_map(|projected| &projected.sources) {
        all.extend(source.config_map.iter().map(|it| (Kind::ConfigMap, &it.name, keys(&it.items), it.optional)));
        all.extend(source.secret.iter().map(|it| (Kind::Secret, &it.name, keys(&it.items), it.optional)));
    }
    all
}

fn keys(items: &[KeyToPath]) -> Vec<&String> {
    items.iter().map(|item| &item.key).collect()
}
