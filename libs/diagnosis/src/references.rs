//! Finds a missing ConfigMap, Secret, key or PVC that keeps a pod from starting.

use std::collections::BTreeSet;

use minipod_proto::{
    Kind, claims,
    v1::{Container, KeyToPath, Pod, Volume},
};

use crate::{Context, Lookup, RootCause};

/// An object without which a pod cannot start, and the keys that it must have.
struct Reference<'a> {
    kind: Kind,
    name: &'a str,
    keys: Vec<&'a str>,
}

/// The objects that a diagnosis of this pod may look up.
#[must_use]
pub fn references(pod: &Pod) -> BTreeSet<(Kind, String)> {
    of_config(pod).chain(of_claims(pod)).map(|reference| (reference.kind, reference.name.to_owned())).collect()
}

/// The first missing ConfigMap, Secret or key. The pod need not exist yet.
#[must_use]
pub fn missing_config(pod: &Pod, context: &Context) -> Option<RootCause> {
    first_missing(of_config(pod), context)
}

pub(crate) fn missing_environment(container: &Container, context: &Context) -> Option<RootCause> {
    first_missing(of_environment(container), context)
}

pub(crate) fn missing_claim(pod: &Pod, context: &Context) -> Option<RootCause> {
    first_missing(of_claims(pod), context)
}

fn first_missing<'a>(references: impl IntoIterator<Item = Reference<'a>>, context: &Context) -> Option<RootCause> {
    let lookup = context.lookup?;
    references.into_iter().find_map(|Reference { kind, name, keys }| match lookup(kind, name) {
        Lookup::Unknown => None,
        Lookup::Missing => Some(RootCause::ObjectMissing { kind, name: name.to_owned() }),
        Lookup::Exists { keys: present } => {
            let key = keys.into_iter().find(|key| !present.contains(*key))?;
            Some(RootCause::KeyMissing { kind, name: name.to_owned(), key: key.to_owned() })
        }
    })
}

fn of_claims(pod: &Pod) -> impl Iterator<Item = Reference<'_>> {
    claims::of_pod(pod).into_iter().map(|name| Reference { kind: Kind::PersistentVolumeClaim, name, keys: Vec::new() })
}

fn of_config(pod: &Pod) -> impl Iterator<Item = Reference<'_>> {
    let spec = pod.spec();
    let mounts = spec.all_containers().flat_map(|container| &container.volume_mounts);
    let mounted: BTreeSet<&String> = mounts.map(|mount| &mount.name).collect();
    let volumes = spec.ordinary_volumes().filter(move |volume| mounted.contains(&volume.name));
    spec.all_containers().flat_map(of_environment).chain(volumes.flat_map(of_volume))
}

fn of_environment(container: &Container) -> Vec<Reference<'_>> {
    let mut all = Vec::new();
    for source in &container.env_from {
        if let Some(map) = &source.config_map_ref {
            all.extend(required(Kind::ConfigMap, &map.name, Vec::new(), map.optional));
        }
        if let Some(secret) = &source.secret_ref {
            all.extend(required(Kind::Secret, &secret.name, Vec::new(), secret.optional));
        }
    }

    for source in container.env.iter().filter_map(|variable| variable.value_from.as_ref()) {
        if let Some(map) = &source.config_map_key_ref {
            all.extend(required(Kind::ConfigMap, &map.name, vec![map.key.as_str()], map.optional));
        }
        if let Some(secret) = &source.secret_key_ref {
            all.extend(required(Kind::Secret, &secret.name, vec![secret.key.as_str()], secret.optional));
        }
    }

    all
}

fn of_volume(volume: &Volume) -> Vec<Reference<'_>> {
    let mut all = Vec::new();
    if let Some(map) = &volume.config_map {
        all.extend(required(Kind::ConfigMap, &map.name, keys(&map.items), map.optional));
    }
    if let Some(secret) = &volume.secret {
        all.extend(required(Kind::Secret, &secret.secret_name, keys(&secret.items), secret.optional));
    }

    for source in volume.projected.iter().flat_map(|projected| &projected.sources) {
        if let Some(map) = &source.config_map {
            all.extend(required(Kind::ConfigMap, &map.name, keys(&map.items), map.optional));
        }
        if let Some(secret) = &source.secret {
            all.extend(required(Kind::Secret, &secret.name, keys(&secret.items), secret.optional));
        }
    }

    all
}

fn required<'a>(kind: Kind, name: &'a str, keys: Vec<&'a str>, optional: Option<bool>) -> Option<Reference<'a>> {
    (optional != Some(true)).then_some(Reference { kind, name, keys })
}

fn keys(items: &[KeyToPath]) -> Vec<&str> {
    items.iter().map(|item| item.key.as_str()).collect()
}
