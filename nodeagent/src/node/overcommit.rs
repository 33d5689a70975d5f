//! Detects that a node's pods need more than it has to offer. The scheduler never causes that, but an upgrade, a smaller
//! container or a lower `--allocatable` can. The pods keep running, and the node reports the condition `Overcommitted`.

use std::collections::BTreeMap;

use minipod_proto::quantity::Quantity;
use minipod_proto::resize::bound_requests;
use minipod_proto::resources::{CPU, MEMORY, Resources, amount_text};
use minipod_proto::v1::Pod;

/// The message of the condition, or `None` if the pods fit. It has no measured value, which would change all the time.
#[must_use]
pub fn describe<'a>(
    pods: impl Iterator<Item = &'a Pod>,
    used_memory_bytes: Option<u64>,
    allocatable: &BTreeMap<String, Quantity>,
) -> Option<String> {
    let requests: Vec<Resources> = pods.filter_map(|pod| bound_requests(pod).ok()).collect();
    let cpu_milli = allocatable.get(CPU)?.milli_value_ceil();
    let memory_bytes = allocatable.get(MEMORY)?.value_ceil();

    let mut findings = Vec::new();
    for (resource, limit) in [(CPU, cpu_milli), (MEMORY, memory_bytes)] {
        let requested = requests.iter().map(|request| request.get(resource)).fold(0, i64::saturating_add);
        if requested > limit {
            let [requested, limit] = [requested, limit].map(|amount| amount_text(resource, amount));
            findings.push(format!("its pods request {requested} of {resource}, and it has {limit} for them"));
        }
    }

    if memory_bytes > 0 && used_memory_bytes.is_some_and(|used| i128::from(used) > i128::from(memory_bytes)) {
        let limit = amount_text(MEMORY, memory_bytes);
        findings.push(format!("its pods use more than the {limit} of memory that it has for them"));
    }

    (!findings.is_empty()).then(|| findings.join("; "))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Container, ResourceRequirements};

    use super::*;

    fn pod(cpu: &str, memory: &str) -> Pod {
        let requests = [(CPU.to_owned(), cpu.to_owned()), (MEMORY.to_owned(), memory.to_owned())].into();
        let resources = Some(ResourceRequirements { requests, ..ResourceRequirements::default() });

        let mut pod = Pod::default();
        pod.spec_mut().containers.push(Container { resources, ..Container::default() });
        pod
    }

    #[test]
    fn requests_or_usage_above_the_allocatable_resources_are_reported() {
        let allocatable =
            [(CPU.to_owned(), Quantity::from_milli(900)), (MEMORY.to_owned(), Quantity::from_size(384 << 20))].into();

        for (cpu, memory, used_mib, expected) in [
            ("450m", "192Mi", 384, None),
            ("500m", "192Mi", 0, Some("its pods request 1 of cpu, and it has 900m for them")),
            ("450m", "512Mi", 0, Some("its pods request 1Gi of memory, and it has 384Mi for them")),
            ("0", "0", 385, Some("its pods use more than the 384Mi of memory that it has for them")),
        ] {
            let pods = [pod(cpu, memory), pod(cpu, memory)];
            assert_eq!(describe(pods.iter(), Some(used_mib << 20), &allocatable).as_deref(), expected);
        }
    }
}
