//! Checks whether a pod's disk usage is within the limits of its manifest. The functions are pure: the caller measures
//! the disk usage.

use std::collections::BTreeMap;

use minipod_proto::quantity::Quantity;
use minipod_proto::resources::{EPHEMERAL_STORAGE, amount_text};
use minipod_proto::v1::{Pod, PodSpec, Volume};

use super::disk_usage::Usage;
use crate::manifest::CRITICAL_PRIORITY;
use crate::manifest::resources::pod_limit;
use crate::manifest::sidecars::volumes_of;

/// A pod's disk usage.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodDiskUsage {
    /// Bytes by container: the writable layers of its runs, and its logs.
    pub containers: BTreeMap<String, u64>,
    /// Bytes by volume, for emptyDir volumes on disk.
    pub volumes: BTreeMap<String, u64>,
    /// The part that an eviction frees. The logs stay until the pod is deleted.
    pub without_logs: Usage,
}

impl PodDiskUsage {
    /// Bytes of all containers and volumes.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.containers.values().chain(self.volumes.values()).fold(0, |sum, bytes| sum.saturating_add(*bytes))
    }
}

/// Whether a volume is an emptyDir on the node's disk.
#[must_use]
pub fn is_disk(volume: &Volume) -> bool {
    volume.empty_dir.as_ref().is_some_and(|source| source.medium.is_empty())
}

/// Whether the pod has a disk limit, so that the agent has to measure its usage. Critical pods are never evicted for
/// their disk usage.
#[must_use]
pub fn is_limited(pod: &Pod) -> bool {
    let spec = pod.spec();
    if spec.priority.unwrap_or(0) >= CRITICAL_PRIORITY {
        return false;
    }

    let sized = |volume: &Volume| {
        is_disk(volume) && volume.empty_dir.as_ref().is_some_and(|source| !source.size_limit.is_empty())
    };
    spec.volumes.iter().any(sized)
        || spec.all_containers().any(|container| {
            container.resources.as_ref().is_some_and(|resources| resources.limits.contains_key(EPHEMERAL_STORAGE))
        })
}

/// The reason to evict the pod, in the kubelet's words. `None` if it is within its limits. Neither the limits nor the
/// files of injected sidecars (containers that a Sidecar object adds to the pod) count, because another team's sidecar
/// must not get the app evicted.
#[must_use]
pub fn eviction_reason(pod: &Pod, usage: &PodDiskUsage) -> Option<String> {
    let mut own = PodSpec { volumes: volumes_of(pod.spec(), None).cloned().collect(), ..pod.spec().clone() };
    own.init_containers.retain(|container| pod.spec().helper_run_as(&container.name).is_none());
    let mut usage = usage.clone();
    usage.containers.retain(|name, _| own.container(name).is_some());
    usage.volumes.retain(|name, _| own.volumes.iter().any(|volume| volume.name == *name));
    exceeded_limit(&own, &usage)
}

fn exceeded_limit(spec: &PodSpec, usage: &PodDiskUsage) -> Option<String> {
    let over = |used: u64, limit: &Quantity| i128::from(used) > i128::from(limit.value_ceil());
    for volume in spec.volumes.iter().filter(|volume| is_disk(volume)) {
        let limit = volume.empty_dir.as_ref().and_then(|source| source.size_limit.parse::<Quantity>().ok());
        let used = usage.volumes.get(&volume.name).copied().unwrap_or(0);
        if let Some(limit) = limit.filter(|limit| limit.sign() > 0 && over(used, limit)) {
            return Some(format!("Usage of EmptyDir volume \"{}\" exceeds the limit \"{limit}\". ", volume.name));
        }
    }

    let limit = pod_limit(spec, EPHEMERAL_STORAGE);
    if limit > 0 && i128::from(usage.total_bytes()) > i128::from(limit) {
        let limit = amount_text(EPHEMERAL_STORAGE, limit);
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "));
    }

    for container in spec.all_containers() {
        let limits = container.resources.as_ref().map(|resources| &resources.limits);
        let limit = limits.and_then(|limits| limits.get(EPHEMERAL_STORAGE)?.parse::<Quantity>().ok());
        let used = usage.containers.get(&container.name).copied().unwrap_or(0);
        if let Some(limit) = limit.filter(|limit| limit.sign() > 0 && over(used, limit)) {
            let name = &container.name;
            return Some(format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\". "));
        }
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use minipod_proto::v1::{Container, EmptyDirVolumeSource, PodSidecar, ResourceRequirements};

    fn pod(containers: &[(&str, &str)], volumes: &[(&str, &str, &str)]) -> Pod {
        let container = |(name, limit): &(&str, &str)| {
            let limits = [(EPHEMERAL_STORAGE.to_owned(), (*limit).to_owned())].into_iter();
            let limits = limits.filter(|(_, limit)| !limit.is_empty()).collect();
            let resources = Some(ResourceRequirements { limits, ..ResourceRequirements::default() });
            Container { name: (*name).into(), resources, ..Container::default() }
        };

        let volume = |(name, medium, limit): &(&str, &str, &str)| Volume {
            name: (*name).into(),
            empty_dir: Some(EmptyDirVolumeSource { medium: (*medium).into(), size_limit: (*limit).into() }),
            ..Volume::default()
        };
        let spec = PodSpec {
            containers: containers.iter().map(container).collect(),
            volumes: volumes.iter().map(volume).collect(),
            ..PodSpec::default()
        };
        Pod { spec: Some(spec), ..Pod::default() }
    }

    fn usage(containers: &[(&str, u64)], volumes: &[(&str, u64)]) -> PodDiskUsage {
        let map = |pairs: &[(&str, u64)]| pairs.iter().map(|(name, used)| ((*name).to_owned(), *used)).collect();
        PodDiskUsage { containers: map(containers), volumes: map(volumes), ..PodDiskUsage::default() }
    }

    #[test]
    fn an_injected_sidecar_never_causes_an_eviction() {
        for app_limit in ["", "1Ki"] {
            let mut pod = pod(&[("app", app_limit), ("helper", "1")], &[("buffer", "", "1")]);
            let used = usage(&[("app", 1000), ("helper", 2000)], &[("buffer", 2000)]);
            assert!(eviction_reason(&pod, &used).is_some(), "as the pod's own container");
            let spec = pod.spec_mut();
            spec.init_containers.extend(spec.containers.pop());
            let volumes = spec.volumes.clone();
            spec.helpers.push(PodSidecar { run_name: "helper".into(), volumes, ..PodSidecar::default() });
            assert_eq!(eviction_reason(&pod, &used), None);
        }
    }

    #[test]
    fn disk_limits_are_checked_for_volumes_then_the_pod_then_containers() {
        const MIB: u64 = 1 << 20;
        let limited = pod(&[("a", "10Mi"), ("b", "5Mi")], &[("v", "", "4Mi"), ("w", "", ""), ("m", "Memory", "1Mi")]);
        for (containers, volumes, want) in [
            (&[("a", 10 * MIB), ("b", 0)][..], &[("v", 4 * MIB)][..], ""),
            (&[], &[("v", 4 * MIB + 1)], "Usage of EmptyDir volume \"v\" exceeds the limit \"4Mi\". "),
            (
                &[("a", 9 * MIB), ("b", 5 * MIB)],
                &[("w", MIB + 1)],
                "Pod ephemeral local storage usage exceeds the total limit of containers 15Mi. ",
            ),
            (&[("a", 1), ("b", 6 * MIB)], &[], "Container b exceeded its local ephemeral storage limit \"5Mi\". "),
            // The size of a volume in memory is limited by its file system.
            (&[], &[("m", 2 * MIB)], ""),
        ] {
            let got = eviction_reason(&limited, &usage(containers, volumes));
            assert_eq!(got.unwrap_or_default(), want, "{containers:?} {volumes:?}");
        }

        assert!(is_limited(&limited) && is_limited(&pod(&[], &[("v", "", "1Mi")])));
        let mut critical = limited;
        critical.spec_mut().priority = Some(CRITICAL_PRIORITY);
        assert!(!is_limited(&critical));

        let free = pod(&[("a", "")], &[("v", "", ""), ("m", "Memory", "1Mi")]);
        assert!(!is_limited(&free));
        assert_eq!(eviction_reason(&free, &usage(&[("a", u64::MAX)], &[("v", u64::MAX)])), None);
    }
}
