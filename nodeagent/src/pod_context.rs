//! The values that a pod's manifest can refer to, in environment variables and in the files of volumes: fields of the
//! pod and its node, resources, ConfigMaps and Secrets.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::sync::Arc;

use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{Container, Pod, PodSpec, ServiceRoute};

use crate::api::sources::KnownObjects;
use crate::api::tokens::PodTokens;
use crate::kubelet_dirs::KubeletDirs;

/// Information about the node and the running pod that a manifest can refer to.
#[derive(Debug, Clone, Default)]
pub struct PodContext {
    /// The node's name.
    pub node_name: String,
    /// The node's view of `/var/lib/kubelet` and `/var/log`.
    pub kubelet_dirs: KubeletDirs,
    /// The node's address.
    pub host_ip: String,
    /// The pod's address.
    pub pod_ip: String,
    /// The pod's hostname.
    pub hostname: String,
    /// The node's allocatable resources. `limits.*` refers to them if neither the container nor the pod has the limit.
    pub allocatable: BTreeMap<String, Quantity>,
    /// The ConfigMaps, Secrets and PersistentVolumeClaims that the pod refers to.
    pub sources: KnownObjects,
    /// The tokens of the pod's service account.
    pub tokens: PodTokens,
    /// The directory to mount as the container's ServiceAccount token volume, if any.
    pub account_volume: Option<PathBuf>,
    /// The address at which the pod reaches the API.
    pub api: Option<SocketAddrV4>,
    /// The environment variables that device plugins give to the container.
    pub device_variables: Vec<(String, String)>,
    /// The Services for which the container gets environment variables.
    pub services: Vec<Arc<ServiceRoute>>,
    /// The directories of the pod's emptyDir volumes, by volume name.
    pub volumes: BTreeMap<String, PathBuf>,
}

/// The value of a fieldRef, such as `metadata.name` or `metadata.labels['app']`. A missing label or annotation gives an
/// empty value. `None` if the field is unknown or the pod has no metadata.
#[must_use]
pub fn field_ref(pod: &Pod, path: &str, pod_context: &PodContext) -> Option<String> {
    let meta = pod.metadata.as_ref()?;
    if let Some((map, key)) = path.strip_suffix("']").and_then(|path| path.split_once("['")) {
        let map = match map {
            "metadata.labels" => &meta.labels,
            "metadata.annotations" => &meta.annotations,
            _ => return None,
        };
        return Some(map.get(key).cloned().unwrap_or_default());
    }

    let account = || pod.spec.as_ref().map_or_else(String::new, |spec| spec.service_account_name.clone());
    Some(match path {
        "metadata.name" => meta.name.clone(),
        "metadata.namespace" => meta.namespace.clone(),
        "metadata.uid" => meta.uid.clone(),
        "spec.nodeName" => pod_context.node_name.clone(),
        "spec.serviceAccountName" => account(),
        "status.podIP" | "status.podIPs" => pod_context.pod_ip.clone(),
        "status.hostIP" | "status.hostIPs" => pod_context.host_ip.clone(),
        _ => return None,
    })
}

/// The value of a resourceFieldRef, in units of `divisor` and rounded up. `resource` is a name such as `limits.cpu`. If
/// the container does not have the limit, the pod's limit for CPU or memory applies (KEP-2837). If the pod has none
/// either, the value comes from `node`, the node's allocatable resources.
#[must_use]
pub fn resource_field_ref(
    (pod, container): (&PodSpec, &Container),
    resource: &str,
    divisor: &str,
    node: &BTreeMap<String, Quantity>,
) -> Option<String> {
    let (side, name) = resource.split_once('.')?;
    let specified = container.resources.as_ref().and_then(|requirements| match side {
        "limits" => requirements.limits.get(name),
        "requests" => requirements.requests.get(name).or_else(|| requirements.limits.get(name)),
        _ => None,
    });

    let read = |text: &String| text.parse::<Quantity>().ok();
    let specified = specified.and_then(read);
    let of_pod = || {
        let limits = pod.resources.as_ref().filter(|_| ["cpu", "memory"].contains(&name)).map(|of_pod| &of_pod.limits);
        limits?.get(name).and_then(read).filter(|limit| limit.sign() > 0)
    };
    let quantity = match side {
        "limits" => specified.or_else(of_pod).or_else(|| node.get(name).copied()),
        "requests" => Some(specified.unwrap_or(Quantity::ZERO)),
        _ => None,
    }?;

    let divisor = divisor.parse::<Quantity>().ok().filter(|divisor| divisor.sign() > 0);
    let divisor = divisor.unwrap_or_else(|| Quantity::from_units(1));
    let in_milli = |quantity: Quantity| i128::from(quantity.milli_value_ceil());

    // In thousandths, values from about 9 PB on would overflow 64 bits. Whole units are precise enough for such values.
    let (value, by) = if quantity.value_ceil() < i64::MAX / 1000 {
        (in_milli(quantity), in_milli(divisor))
    } else {
        (i128::from(quantity.value_ceil()), i128::from(divisor.value_ceil()))
    };
    Some(((value + by - 1) / by.max(1)).to_string())
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ResourceRequirements;

    use super::*;

    fn requirements(requests: &[(&str, &str)], limits: &[(&str, &str)]) -> ResourceRequirements {
        let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        ResourceRequirements { requests: map(requests), limits: map(limits) }
    }

    #[test]
    fn resource_fields_round_up_to_the_divisor() {
        let own = requirements(&[("cpu", "250m"), ("memory", "32Mi")], &[("memory", "64Mi")]);
        let node = BTreeMap::from([("cpu".to_owned(), Quantity::from_units(2))]);
        let container = Container { resources: Some(own), ..Container::default() };
        let value = |resource: &str, divisor: &str| {
            resource_field_ref((&PodSpec::default(), &container), resource, divisor, &node)
        };
        assert_eq!(value("requests.cpu", ""), Some("1".into()));
        assert_eq!(value("requests.cpu", "1m"), Some("250".into()));
        assert_eq!(value("limits.cpu", "0"), Some("2".into()), "no limit: the node's allocatable");
        assert_eq!(value("requests.memory", "1Mi"), Some("32".into()));
        assert_eq!(value("limits.memory", ""), Some("67108864".into()));
        assert_eq!(value("limits.memory", "1G"), Some("1".into()));
        assert_eq!(value("requests.ephemeral-storage", ""), Some("0".into()));
        assert_eq!(value("limits.ephemeral-storage", ""), None);
        assert_eq!(value("nonsense", ""), None);
    }

    #[test]
    fn a_missing_container_limit_falls_back_to_the_pod_then_the_node() {
        let node = ["cpu", "memory", "ephemeral-storage"].map(|name| (name.to_owned(), Quantity::from_units(8)));
        let node = BTreeMap::from(node);

        // The container's limits; the pod's limits; the values of limits.cpu, limits.memory and
        // limits.ephemeral-storage.
        for (own, of_pod, expected) in [
            (&[][..], &[][..], "8 8 8"),
            (&[], &[("cpu", "2")], "2 8 8"),
            (&[], &[("cpu", "16"), ("memory", "3")], "16 3 8"),
            (&[("cpu", "1")], &[("cpu", "2"), ("memory", "3")], "1 3 8"),
            (&[], &[("cpu", "0")], "8 8 8"),
        ] {
            let container = Container { resources: Some(requirements(&[], own)), ..Container::default() };
            let spec =
                PodSpec { resources: Some(Box::new(requirements(&[("memory", "1")], of_pod))), ..PodSpec::default() };
            let value = |name: &str| resource_field_ref((&spec, &container), &format!("limits.{name}"), "", &node);
            let all = ["cpu", "memory", "ephemeral-storage"].map(|name| value(name).expect("a value"));
            assert_eq!(all.join(" "), expected, "{own:?} {of_pod:?}");
        }
    }
}
