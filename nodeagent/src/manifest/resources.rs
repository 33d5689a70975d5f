//! Reads the requests and limits of containers and pods, and converts them to cgroup values.

use std::collections::BTreeMap;

use minipod_podshim::protocol::Limits;
use minipod_proto::quantity::Quantity;
use minipod_proto::resources::{self as pod_resources, ResourceError};
use minipod_proto::v1::{Container, PodSpec, ResourceRequirements};
use serde::{Deserialize, Serialize};

/// Period of the CPU quota, in microseconds.
pub const CPU_PERIOD_US: u64 = 100_000;
/// Smallest CPU quota that the kernel accepts, in microseconds.
const MIN_QUOTA_US: u64 = 1_000;
/// Largest CPU quota that the kernel accepts, in microseconds.
const MAX_QUOTA_US: u64 = (1 << 44) - 1;

/// Requests and limits as plain numbers. `None` where the manifest has no value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Resources {
    /// CPU request in millicores.
    pub cpu_request_milli: Option<u64>,
    /// CPU limit in millicores.
    pub cpu_limit_milli: Option<u64>,
    /// Memory request.
    pub memory_request_bytes: Option<u64>,
    /// Memory limit.
    pub memory_limit_bytes: Option<u64>,
    /// The CPU limit of `spec.resources`, for a container without its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited_cpu_milli: Option<u64>,
    /// The memory limit of `spec.resources`, for a container without its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited_memory_bytes: Option<u64>,
}

impl Resources {
    /// Reads the resources of a container or a pod. A missing request defaults to the limit. The API server has
    /// validated the values, so an unreadable value counts as missing.
    #[must_use]
    pub fn of(requirements: Option<&ResourceRequirements>) -> Self {
        let Some(requirements) = requirements else { return Self::default() };
        let quantity = |name: &str, from: &BTreeMap<String, String>| {
            from.get(name)?.parse::<Quantity>().ok().filter(|quantity| quantity.sign() >= 0)
        };
        let milli = |quantity: Quantity| u64::try_from(quantity.milli_value_ceil()).ok();
        let whole = |quantity: Quantity| u64::try_from(quantity.value_ceil()).ok();
        let cpu_limit_milli = quantity("cpu", &requirements.limits).and_then(milli);
        let memory_limit_bytes = quantity("memory", &requirements.limits).and_then(whole);
        Self {
            cpu_request_milli: quantity("cpu", &requirements.requests).and_then(milli).or(cpu_limit_milli),
            cpu_limit_milli,
            memory_request_bytes: quantity("memory", &requirements.requests).and_then(whole).or(memory_limit_bytes),
            memory_limit_bytes,
            ..Self::default()
        }
    }

    /// The values for a container's cgroup.
    #[must_use]
    pub fn of_cgroup(spec: &PodSpec, container: &Container) -> Self {
        Self::of(container.resources.as_ref()).with_inherited_pod_limits(spec)
    }

    /// Adds those limits of `spec.resources` that a container lacks, because runtimes such as Java size themselves by
    /// their own cgroup. The container's status does not show them.
    #[must_use]
    pub fn with_inherited_pod_limits(self, spec: &PodSpec) -> Self {
        let pod = Self::of(spec.resources.as_deref());
        let inherit =
            |own: Option<u64>, of_pod: Option<u64>| unless_zero(of_pod).filter(|_| unless_zero(own).is_none());
        Self {
            inherited_cpu_milli: inherit(self.cpu_limit_milli, pod.cpu_limit_milli),
            inherited_memory_bytes: inherit(self.memory_limit_bytes, pod.memory_limit_bytes),
            ..self
        }
    }

    /// The cgroup's effective CPU limit: its own, or else the inherited one.
    #[must_use]
    pub fn cpu_ceiling_milli(&self) -> Option<u64> {
        unless_zero(self.cpu_limit_milli).or(self.inherited_cpu_milli)
    }

    /// The cgroup's effective memory limit: its own, or else the inherited one.
    #[must_use]
    pub fn memory_ceiling_bytes(&self) -> Option<u64> {
        unless_zero(self.memory_limit_bytes).or(self.inherited_memory_bytes)
    }

    /// The requests and limits of the pod as a whole. If the pod's own resources do not state a limit, the pod has that
    /// limit only if every container has it. A single container without a limit may use everything that the node has.
    #[must_use]
    pub fn of_pod(spec: &PodSpec) -> Self {
        let requests = pod_resources::pod_requests(spec).unwrap_or_default();
        let positive = |amount: i64| u64::try_from(amount).ok().filter(|amount| *amount > 0);
        let has_limit = |container: &Container, name: &str| {
            container.resources.as_ref().is_some_and(|resources| resources.limits.contains_key(name))
        };
        let limit = |name: &str| {
            let specified = spec.resources.as_ref().is_some_and(|resources| resources.limits.contains_key(name));
            let mut containers = spec.init_containers.iter().chain(&spec.containers);
            let bounded = specified || containers.all(|container| has_limit(container, name));
            positive(pod_limit(spec, name)).filter(|_| bounded)
        };
        Self {
            cpu_request_milli: positive(requests.cpu_milli),
            cpu_limit_milli: limit("cpu"),
            memory_request_bytes: positive(requests.memory_bytes),
            memory_limit_bytes: limit("memory"),
            ..Self::default()
        }
    }

    /// Returns the manifest's resources `specified`, with CPU and memory replaced by the values of `self`. The agent
    /// uses this to report the values that are in force, which can differ from the manifest during a resize.
    #[must_use]
    pub fn within(&self, specified: &ResourceRequirements) -> ResourceRequirements {
        let mut all = specified.clone();
        let present = Self::of(Some(specified));
        let cpu = |milli: u64| Quantity::from_milli(i64::try_from(milli).unwrap_or(i64::MAX)).to_string();
        let memory = |bytes: u64| Quantity::from_size(bytes).to_string();
        let put = |map: &mut BTreeMap<String, String>, name: &str, text: Option<String>| match text {
            Some(text) => drop(map.insert(name.to_owned(), text)),
            None => drop(map.remove(name)),
        };
        if self.cpu_request_milli != present.cpu_request_milli {
            put(&mut all.requests, "cpu", self.cpu_request_milli.map(cpu));
        }
        if self.cpu_limit_milli != present.cpu_limit_milli {
            put(&mut all.limits, "cpu", self.cpu_limit_milli.map(cpu));
        }
        if self.memory_request_bytes != present.memory_request_bytes {
            put(&mut all.requests, "memory", self.memory_request_bytes.map(memory));
        }
        if self.memory_limit_bytes != present.memory_limit_bytes {
            put(&mut all.limits, "memory", self.memory_limit_bytes.map(memory));
        }

        all
    }

    /// The limits of a container's cgroup. CPU shares and weight come from the request, the CPU quota from the limit.
    #[must_use]
    pub fn limits(&self) -> Limits {
        let cpu_shares =
            self.cpu_request_milli.map_or(2, |milli| (milli.saturating_mul(1024) / 1000).clamp(2, 262_144));
        Limits {
            cpu_shares: Some(cpu_shares),
            cpu_weight: Some(weight_of(cpu_shares)),
            cpu_quota_us: self
                .cpu_ceiling_milli()
                .map(|milli| (milli.saturating_mul(CPU_PERIOD_US) / 1000).clamp(MIN_QUOTA_US, MAX_QUOTA_US)),
            cpu_period_us: CPU_PERIOD_US,
            memory_limit_bytes: self.memory_ceiling_bytes(),
            oom_group: true,
            ..Limits::default()
        }
    }

    /// The limits of a cgroup that contains other cgroups, such as a pod's. It has no `oom_group`, so when its memory
    /// runs out, the kernel kills one container and not the whole pod.
    #[must_use]
    pub fn parent_limits(&self) -> Limits {
        Limits { oom_group: false, ..self.limits() }
    }
}

/// A limit of 0 is no limit.
fn unless_zero(limit: Option<u64>) -> Option<u64> {
    limit.filter(|amount| *amount > 0)
}

/// The sum of the pod's limits for one resource; 0 if there is none. A sum that overflows saturates, and does not
/// affect the other resources. The API server refuses such a sum only for requests.
#[must_use]
pub fn pod_limit(spec: &PodSpec, name: &str) -> i64 {
    if let Ok(limits) = pod_resources::pod_limits(spec) {
        return limits.get(name);
    }

    let mut spec = spec.clone();
    spec.overhead.retain(|resource, _| resource == name);
    let containers = spec.containers.iter_mut().chain(&mut spec.init_containers);
    for specified in
        containers.filter_map(|container| container.resources.as_mut()).chain(spec.resources.as_deref_mut())
    {
        specified.limits.retain(|resource, _| resource == name);
    }

    match pod_resources::pod_limits(&spec) {
        Ok(limits) => limits.get(name),
        Err(ResourceError::Overflow { .. }) => i64::MAX,
        Err(ResourceError::Quantity { .. }) => 0,
    }
}

/// Converts CPU shares (cgroup v1) to a CPU weight (v2). Since 2025 runc and crun use the same formula. The formula
/// converts 2 shares to a weight of 1, 262,144 shares to 10,000, and the default of 1,024 shares to the default weight
/// of 100.
///
/// The older linear formula converted the shares of a whole CPU to a weight of 39. That is less than the weight of a
/// process outside of all pods.
fn weight_of(shares: u64) -> u64 {
    #[allow(clippy::cast_precision_loss, reason = "at most 2^18")]
    let log = (shares.clamp(2, 262_144) as f64).log2();
    let weight = 10_f64.powf((log * log + 125.0 * log) / 612.0 - 7.0 / 34.0);
    // A floating-point error can turn 100 into 100.0000001. The subtraction keeps `ceil` from making that 101.
    let whole = (weight - 1e-6).ceil().clamp(1.0, 10_000.0);
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "between 1 and 10,000")]
    let whole = whole as u64;
    whole
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requirements(requests: &[(&str, &str)], limits: &[(&str, &str)]) -> ResourceRequirements {
        let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        ResourceRequirements { requests: map(requests), limits: map(limits) }
    }

    #[test]
    fn cgroup_values_follow_requests_and_limits() {
        let values = |requests: &[(&str, &str)], limits: &[(&str, &str)]| {
            let values = Resources::of(Some(&requirements(requests, limits))).limits();
            let (shares, weight) = values.cpu_shares.zip(values.cpu_weight).expect("both are always set");
            (shares, weight, values.cpu_quota_us, values.memory_limit_bytes)
        };
        assert_eq!(values(&[], &[]), (2, 1, None, None));
        assert_eq!(values(&[("cpu", "1")], &[]), (1024, 100, None, None));
        assert_eq!(values(&[("cpu", "100m")], &[("cpu", "250m")]), (102, 17, Some(25_000), None));
        assert_eq!(values(&[], &[("cpu", "2"), ("memory", "64Mi")]), (2048, 174, Some(200_000), Some(64 << 20)));
        assert_eq!(values(&[("cpu", "1m")], &[("cpu", "1m")]), (2, 1, Some(1_000), None));
        assert_eq!(values(&[("cpu", "9000")], &[]), (262_144, 10_000, None, None));
    }

    #[test]
    fn a_sum_that_overflows_removes_no_limit() {
        let limits_of_two = |limits: &[(&str, &str)]| {
            let resources = Some(requirements(&[("cpu", "1"), ("memory", "1Mi")], limits));
            let container = Container { resources, ..Container::default() };
            let spec = PodSpec { containers: vec![container.clone(), container], ..PodSpec::default() };
            let values = Resources::of_pod(&spec).limits();
            (values.cpu_quota_us, values.memory_limit_bytes)
        };
        assert_eq!(limits_of_two(&[("cpu", "1"), ("memory", "5Ei")]), (Some(200_000), Some(i64::MAX.unsigned_abs())));
        assert_eq!(limits_of_two(&[("cpu", "5P"), ("memory", "1Gi")]), (Some(MAX_QUOTA_US), Some(2 << 30)));
        assert_eq!(limits_of_two(&[("cpu", "1"), ("ephemeral-storage", "5Ei")]), (Some(200_000), None));
    }

    #[test]
    fn applied_resources_are_reported_in_the_manifests_format() {
        let specified =
            requirements(&[("cpu", "1.0"), ("memory", "1Gi")], &[("memory", "2Gi"), ("example.com/x", "1")]);
        assert_eq!(Resources::of(Some(&specified)).within(&specified), specified, "words that say the same stay");
        let other = requirements(&[("cpu", "500m"), ("memory", "1Gi")], &[("memory", "3Gi")]);
        let reported = Resources::of(Some(&other)).within(&specified);
        let want = requirements(&[("cpu", "500m"), ("memory", "1Gi")], &[("memory", "3Gi"), ("example.com/x", "1")]);
        assert_eq!(reported, want);
        assert_eq!(Resources::default().within(&specified).requests, BTreeMap::new());
    }

    #[test]
    fn a_container_inherits_each_limit_that_it_lacks_and_does_not_report_it() {
        let of_pod = requirements(&[], &[("cpu", "2"), ("memory", "1Gi")]);
        let spec = PodSpec { resources: Some(Box::new(of_pod)), ..PodSpec::default() };
        for (own, quota_us, bytes) in [
            (("ephemeral-storage", "1Gi"), 200_000, 1 << 30),
            (("cpu", "1"), 100_000, 1 << 30),
            (("memory", "1Mi"), 200_000, 1 << 20),
            (("memory", "0"), 200_000, 1 << 30),
        ] {
            let specified = requirements(&[], &[own]);
            let resources = Resources::of(Some(&specified)).with_inherited_pod_limits(&spec);
            let limits = resources.limits();
            assert_eq!((limits.cpu_quota_us, limits.memory_limit_bytes), (Some(quota_us), Some(bytes)), "{own:?}");
            assert_eq!(resources.within(&specified), specified);
        }
    }
}
