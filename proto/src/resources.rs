//! Computes the resources that a pod requests (KEP-753, KEP-2837) and that a node has, and whether the pod fits on the
//! node.

use std::{collections::BTreeMap, fmt};

use crate::{
    quantity::{Quantity, QuantityError},
    v1::{Container, Node, PodSpec, ResourceRequirements},
};

/// Resource name of CPU time.
pub const CPU: &str = "cpu";
/// Resource name of memory.
pub const MEMORY: &str = "memory";
/// Resource name of local disk.
pub const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
/// Resource name of the number of pods.
pub const PODS: &str = "pods";

/// Whether a resource has a domain other than Kubernetes' own, such as `example.com/dongle`. Its amounts are integers.
pub fn is_extended(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/") && !name.starts_with("requests.")
}

/// An amount of every resource. Absent extended resources are 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    /// CPU, in millicores.
    pub cpu_milli: i64,
    /// Memory, in bytes.
    pub memory_bytes: i64,
    /// Local disk, in bytes.
    pub ephemeral_bytes: i64,
    /// Number of pods.
    pub pods: i64,
    /// All other resources by name (`example.com/gpu`, `hugepages-2Mi`), in whole units.
    pub extended: BTreeMap<String, i64>,
}

/// The reason why resources cannot be computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    /// The amount of a resource is not a quantity.
    #[error("{resource}: {source}")]
    Quantity {
        /// Name of the resource.
        resource: String,
        /// The parse error.
        source: QuantityError,
    },
    /// A sum does not fit into an `i64`.
    #[error("the sum of {resource} is too large")]
    Overflow {
        /// Name of the resource.
        resource: String,
    },
}

impl Resources {
    /// Converts from quantities by resource name. Fractions of the unit are rounded up.
    pub fn from_map(map: &BTreeMap<String, String>) -> Result<Resources, ResourceError> {
        let mut all = Resources::default();
        for (resource, text) in map {
            let parsed = text.parse::<Quantity>();
            let value = parsed.map_err(|source| ResourceError::Quantity { resource: resource.clone(), source })?;
            if resource == CPU && Quantity::from_milli(i64::MAX) < value {
                return Err(ResourceError::Overflow { resource: resource.clone() });
            }
            all.set(resource, if resource == CPU { value.milli_value_ceil() } else { value.value_ceil() });
        }

        Ok(all)
    }

    /// Converts to quantities by resource name. Amounts of 0 are left out.
    pub fn to_map(&self) -> BTreeMap<String, String> {
        self.iter()
            .filter(|(_, amount)| *amount != 0)
            .map(|(name, amount)| (name.to_owned(), amount_text(name, amount)))
            .collect()
    }

    /// Amount of one resource (CPU in millicores).
    pub fn get(&self, resource: &str) -> i64 {
        match resource {
            CPU => self.cpu_milli,
            MEMORY => self.memory_bytes,
            EPHEMERAL_STORAGE => self.ephemeral_bytes,
            PODS => self.pods,
            other => self.extended.get(other).copied().unwrap_or(0),
        }
    }

    /// Sets the amount of one resource (CPU in millicores).
    pub fn set(&mut self, resource: &str, amount: i64) {
        match resource {
            CPU => self.cpu_milli = amount,
            MEMORY => self.memory_bytes = amount,
            EPHEMERAL_STORAGE => self.ephemeral_bytes = amount,
            PODS => self.pods = amount,
            other if amount == 0 => drop(self.extended.remove(other)),
            other => drop(self.extended.insert(other.to_owned(), amount)),
        }
    }

    /// The name and amount of each resource: first the four fixed resources, then the extended resources sorted by
    /// name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        let fixed = [
            (CPU, self.cpu_milli),
            (MEMORY, self.memory_bytes),
            (EPHEMERAL_STORAGE, self.ephemeral_bytes),
            (PODS, self.pods),
        ];
        fixed.into_iter().chain(self.extended.iter().map(|(name, amount)| (name.as_str(), *amount)))
    }

    /// Adds the amounts of each resource.
    pub fn checked_add(&self, other: &Resources) -> Result<Resources, ResourceError> {
        self.combine(other, i64::checked_add)
    }

    /// Subtracts the amounts in `other`. The results may be negative.
    pub fn checked_sub(&self, other: &Resources) -> Result<Resources, ResourceError> {
        self.combine(other, i64::checked_sub)
    }

    /// The larger amount of every resource.
    pub fn max(&self, other: &Resources) -> Resources {
        let mut all = self.clone();
        for (name, amount) in other.iter() {
            if amount > all.get(name) {
                all.set(name, amount);
            }
        }
        all
    }

    fn combine(&self, other: &Resources, op: fn(i64, i64) -> Option<i64>) -> Result<Resources, ResourceError> {
        let mut all = self.clone();
        for (name, amount) in other.iter() {
            let value = op(all.get(name), amount);
            all.set(name, value.ok_or_else(|| ResourceError::Overflow { resource: name.to_owned() })?);
        }
        Ok(all)
    }

    /// The resources of this request that do not fit into `free`; empty if all of them fit. A request of 0 always fits,
    /// even if `free` is negative.
    pub fn shortfalls(&self, free: &Resources) -> Vec<Shortfall> {
        let wanted = self.iter().filter(|(_, amount)| *amount > 0);
        let short = wanted.filter(|(name, amount)| *amount > free.get(name));
        short
            .map(|(name, requested)| Shortfall { resource: name.to_owned(), requested, free: free.get(name) })
            .collect()
    }

    /// Whether this request fits into `free`.
    pub fn fits(&self, free: &Resources) -> bool {
        self.iter().all(|(name, amount)| amount <= 0 || amount <= free.get(name))
    }
}

/// A resource that a node has too little of. CPU is in millicores.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// Name of the resource.
    pub resource: String,
    /// Amount that the pod requests.
    pub requested: i64,
    /// Amount that is free on the node.
    pub free: i64,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing = self.requested.saturating_sub(self.free);
        write!(f, "{} short by {}", self.resource, amount_text(&self.resource, missing))
    }
}

/// Canonical text of an amount (CPU in millicores): bytes in powers of 1024, the rest in powers of ten.
pub fn amount_text(resource: &str, amount: i64) -> String {
    match resource {
        CPU => Quantity::from_milli(amount).to_string(),
        MEMORY | EPHEMERAL_STORAGE => Quantity::from_bytes(amount).to_string(),
        other if other.starts_with("hugepages-") => Quantity::from_bytes(amount).to_string(),
        _ => Quantity::from_units(amount).to_string(),
    }
}

/// The resources of a node that pods may use.
pub fn node_allocatable(node: &Node) -> Result<Resources, ResourceError> {
    node.status.as_ref().map_or_else(|| Ok(Resources::default()), |status| Resources::from_map(&status.allocatable))
}

/// Requests of one container. A limit without a request counts as the request.
pub fn container_requests(container: &Container) -> Result<Resources, ResourceError> {
    requests_of(container.resources.as_ref())
}

/// Limits of one container.
pub fn container_limits(container: &Container) -> Result<Resources, ResourceError> {
    limits_of(container.resources.as_ref())
}

fn limits_of(resources: Option<&ResourceRequirements>) -> Result<Resources, ResourceError> {
    resources.map_or_else(|| Ok(Resources::default()), |resources| Resources::from_map(&resources.limits))
}

/// A limit without a request counts as the request.
fn requests_of(resources: Option<&ResourceRequirements>) -> Result<Resources, ResourceError> {
    let Some(resources) = resources else { return Ok(Resources::default()) };
    let limits = Resources::from_map(&resources.limits)?;
    let mut all = Resources::from_map(&resources.requests)?;
    for (name, amount) in limits.iter() {
        if !resources.requests.contains_key(name) {
            all.set(name, amount);
        }
    }
    Ok(all)
}

/// The resources that a pod needs on a node. The field `pods` of the result is 1.
///
/// For each resource, the peak over the pod's lifetime counts. First each init container runs, together with the
/// sidecars that started before it. Then the app containers run with all sidecars. For example, a sidecar with 1 CPU,
/// then an init container with 5, then an app with 1 need max(1 + 5, 1 + 1) = 6.
///
/// Pod-level requests (`spec.resources`) replace the result for CPU, memory and huge pages. `spec.overhead` is added
/// last.
pub fn pod_requests(spec: &PodSpec) -> Result<Resources, ResourceError> {
    requests_by(spec, Resources::default(), &container_requests)
}

/// Like [`pod_requests`], but `resources_of` gives the requests of each container. `unlisted` has the requests of
/// sidecars that run although `initContainers` lacks them.
pub(crate) fn requests_by(
    spec: &PodSpec,
    unlisted: Resources,
    resources_of: &dyn Fn(&Container) -> Result<Resources, ResourceError>,
) -> Result<Resources, ResourceError> {
    let mut all = aggregate(spec, unlisted, resources_of)?;
    replace_by_pod_level(&mut all, requests_of(spec.resources.as_deref())?);
    all = all.checked_add(&Resources::from_map(&spec.overhead)?)?;
    all.pods = 1;
    Ok(all)
}

/// The limits of a pod, combined like its requests. A container without a limit adds 0.
pub fn pod_limits(spec: &PodSpec) -> Result<Resources, ResourceError> {
    limits_by(spec, &container_limits)
}

/// Like [`pod_limits`], but `resources_of` gives the limits of each container.
pub(crate) fn limits_by(
    spec: &PodSpec,
    resources_of: &dyn Fn(&Container) -> Result<Resources, ResourceError>,
) -> Result<Resources, ResourceError> {
    let mut all = aggregate(spec, Resources::default(), resources_of)?;
    replace_by_pod_level(&mut all, limits_of(spec.resources.as_deref())?);
    let overhead = Resources::from_map(&spec.overhead)?;
    for (name, amount) in overhead.iter() {
        let limit = all.get(name);
        if limit > 0 {
            let sum = limit.checked_add(amount).ok_or_else(|| ResourceError::Overflow { resource: name.to_owned() })?;
            all.set(name, sum);
        }
    }

    Ok(all)
}

fn aggregate(
    spec: &PodSpec,
    mut sidecars: Resources,
    resources_of: &dyn Fn(&Container) -> Result<Resources, ResourceError>,
) -> Result<Resources, ResourceError> {
    let mut peak = Resources::default();
    for container in &spec.init_containers {
        let during_init = sidecars.checked_add(&resources_of(container)?)?;
        peak = peak.max(&during_init);
        if container.is_sidecar() {
            sidecars = during_init;
        }
    }

    let mut after_init = sidecars;
    for container in &spec.containers {
        after_init = after_init.checked_add(&resources_of(container)?)?;
    }
    Ok(after_init.max(&peak))
}

fn replace_by_pod_level(all: &mut Resources, pod_level: Resources) {
    for (name, amount) in pod_level.iter() {
        if amount > 0 && (name == CPU || name == MEMORY || name.starts_with("hugepages-")) {
            all.set(name, amount);
        }
    }
}

/// Quality of service class, as in Kubernetes. When memory runs out, the kernel is more likely to kill BestEffort
/// containers than others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QosClass {
    /// Every container has CPU and memory limits equal to its requests.
    Guaranteed,
    /// A container has requests or limits, but the pod is not Guaranteed.
    Burstable,
    /// No container has CPU or memory requests or limits.
    BestEffort,
}

impl QosClass {
    /// The name in a pod's status.
    pub fn as_str(self) -> &'static str {
        match self {
            QosClass::Guaranteed => "Guaranteed",
            QosClass::Burstable => "Burstable",
            QosClass::BestEffort => "BestEffort",
        }
    }
}

/// The QoS class of a pod. Init containers and sidecars count too. If the pod has pod-level resources
/// (`spec.resources`), only these count.
pub fn qos_class(spec: &PodSpec) -> Result<QosClass, ResourceError> {
    let resources_of = |resources: Option<&ResourceRequirements>| -> Result<(Resources, Resources), ResourceError> {
        Ok((requests_of(resources)?, limits_of(resources)?))
    };
    let pod_level = spec.resources.as_ref().filter(|all| !all.requests.is_empty() || !all.limits.is_empty());
    let pairs: Vec<(Resources, Resources)> = match pod_level {
        Some(resources) => vec![resources_of(Some(resources))?],
        None => spec.all_containers().map(|own| resources_of(own.resources.as_ref())).collect::<Result<_, _>>()?,
    };

    let has_cpu_or_memory = |all: &Resources| all.cpu_milli != 0 || all.memory_bytes != 0;
    if pairs.iter().all(|(requests, limits)| !has_cpu_or_memory(requests) && !has_cpu_or_memory(limits)) {
        return Ok(QosClass::BestEffort);
    }

    let guaranteed = pairs.iter().all(|(requests, limits)| {
        let cpu = limits.cpu_milli;
        let memory = limits.memory_bytes;
        cpu > 0 && memory > 0 && requests.cpu_milli == cpu && requests.memory_bytes == memory
    });
    Ok(if guaranteed { QosClass::Guaranteed } else { QosClass::Burstable })
}

#[cfg(test)]
#[path = "resources_tests.rs"]
mod tests;
