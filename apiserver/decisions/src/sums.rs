//! Adds up the resources of a pod's containers for quotas and LimitRanges.

use std::borrow::Cow;

use minipod_proto::{
    resources::{ResourceError, Resources},
    v1::PodSpec,
};

/// Maximum number of attempts at a sum. In a valid pod, only the limits of three resources can overflow. A LimitRange
/// also sees pods before their validation, and these may have thousands of bad amounts.
const MAX_ROUNDS: usize = 8;

/// The result of `sum`, in which a resource that overflows has the largest amount. So it exceeds every bound, and the
/// other resources still count.
pub(crate) fn saturated(spec: &PodSpec, sum: fn(&PodSpec) -> Result<Resources, ResourceError>) -> Resources {
    let mut spec = Cow::Borrowed(spec);
    let mut too_large: Vec<String> = Vec::new();
    let mut all = Resources::default();
    for _ in 0..MAX_ROUNDS {
        match sum(&spec) {
            Ok(rest) => {
                all = rest;
                break;
            }
            Err(ResourceError::Overflow { resource } | ResourceError::Quantity { resource, .. }) => {
                remove(spec.to_mut(), &resource);
                too_large.push(resource);
            }
        }
    }

    for resource in &too_large {
        all.set(resource, i64::MAX);
    }
    all
}

fn remove(spec: &mut PodSpec, resource: &str) {
    spec.overhead.remove(resource);
    let containers = spec.containers.iter_mut().chain(&mut spec.init_containers);
    for given in containers.filter_map(|it| it.resources.as_mut()).chain(spec.resources.as_deref_mut()) {
        given.requests.remove(resource);
        given.limits.remove(resource);
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::resources::pod_requests;

    use super::*;

    #[test]
    fn many_bad_amounts_cost_few_rounds() {
        let overhead = (0..100).map(|number| (format!("example.com/r{number}"), "bad".to_owned())).collect();
        let spec = PodSpec { overhead, ..PodSpec::default() };
        assert_eq!(saturated(&spec, pod_requests).extended.len(), MAX_ROUNDS);
    }
}
