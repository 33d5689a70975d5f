//! Lets a diagnosis look up a pod's ConfigMaps, Secrets and PVCs in the cluster view.

use minipod_diagnosis::{Context, Lookup, missing_config};
use minipod_proto::{Kind, Resource, v1::Pod};

use crate::ClusterView;

/// The function for [`Context::lookup`].
pub fn lookup<'a>(pod: &'a Pod, view: &'a dyn ClusterView) -> impl Fn(Kind, &str) -> Lookup + 'a {
    move |kind, name| {
        let key = format!("{}/{name}", pod.namespace());
        match view.get(kind, &key) {
            None if kind == Kind::Secret && view.is_locked_secret(&key) => Lookup::Unknown,
            stored => Lookup::of(stored.as_deref()),
        }
    }
}

/// Describes the first missing ConfigMap, Secret or key.
pub fn missing(pod: &Pod, view: &dyn ClusterView) -> Option<String> {
    let lookup = lookup(pod, view);
    missing_config(pod, &Context { lookup: Some(&lookup), ..Context::default() }).map(|cause| cause.to_string())
}
