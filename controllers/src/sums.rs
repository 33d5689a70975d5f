//! Adds up the resources of a pod's containers for quotas and LimitRanges.

use std::borrow::Cow;

use minipod_proto::{
    resources::{ResourceError, Resources},
    v1::PodSpec,
};

/// The result of `sum`, in which a resource that overflows has the largest amount. So it exceeds every bound, and the
/// other resources still count.
pub(crate) fn saturated(spec: &PodSpec, sum: fn(&PodSpec) -> Result<Resources, ResourceError>) -> Resources {
    let mut spec = Cow::Borrowed(spec);
    let mut too_large: Vec<String> = Vec::new();
    loop {
        match sum(&spec) {
            Ok(mut all) => {
                too_large.iter().for_each(|resource| all.set(resource, i64::MAX));
                return all;
            }
            // Each round removes one resource, so the loop ends.
            Err(ResourceError::Overflow { resource } | ResourceError::Quantity { resource, .. }) => {
                remove(spec.to_mut(), &resource);
                too_large.push(resource);
            }
        }
    }
}

fn remove(spec: &mut PodSpec, resource: &str) {
    spec.overhead.remove(resource);
    let containers = spec.containers.iter_mut().chain(&mut spec.init_containers);
    for given in containers.filter_map(|it| it.resources.as_mut()).chain(spec.resources.as_deref_mut()) {
        given.requests.remove(resource);
        given.limits.remove(resource);
    }
}
