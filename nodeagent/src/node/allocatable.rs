//! Limits all pods together to the node's allocatable resources, like the kubelet's `--enforce-node-allocatable=pods`.
//! So the system and the agent keep the resources that are reserved for them, even if pods without limits use a lot.
//! The limits are set on the cgroup that contains all pods.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use minipod_fs::FileError;
use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_podshim::protocol::Limits;
use minipod_proto::quantity::Quantity;

use crate::manifest::resources::Resources;

/// Sets the limits of the cgroup `root` to `allocatable`. `None` removes the limits. Memory gets a hard limit. CPU gets
/// only a weight against the system's processes, so that pods can use CPU time that nothing else needs.
///
/// # Errors
/// When there are no cgroups, or a limit cannot be set, for example because pods already use more memory.
pub fn set(root: &str, allocatable: Option<&BTreeMap<String, Quantity>>) -> Result<(), FileError> {
    let group = Cgroups::detect()?.root(root);
    match allocatable {
        Some(allocatable) => {
            let limits = limits_of(allocatable);
            group.create(&Limits::default())?;
            match limit_below_usage_error(&group, &limits) {
                Some(source) => {
                    group.set_limits(&Limits { memory_limit_bytes: None, ..limits })?;
                    Err(FileError { operation: "lower the memory limit of", path: PathBuf::from(root), source })
                }
                None => group.replace_limits(&limits),
            }
        }
        // Remove the limits that a previous run of the agent set.
        None if !group.directories().is_empty() => {
            group.replace_limits(&Limits { cpu_shares: Some(1024), cpu_weight: Some(100), ..Limits::default() })
        }
        None => Ok(()),
    }
}

/// An error if the pods already use more memory than the new limit allows. In cgroup v2 the kernel would kill processes
/// until the pods are below the limit, but starting the agent must not kill a container. (In v1 the kernel refuses such
/// a limit.)
fn limit_below_usage_error(group: &CgroupHandle, limits: &Limits) -> Option<io::Error> {
    let limit = limits.memory_limit_bytes?;
    let used = group.working_set_bytes();
    let is_lower = group.memory_limit_bytes().is_none_or(|present| limit < present);
    (is_lower && used > limit).then(|| io::Error::other(format!("pods use {used} bytes, and may have {limit}")))
}

fn limits_of(allocatable: &BTreeMap<String, Quantity>) -> Limits {
    let positive = |amount: i64| u64::try_from(amount).ok().filter(|amount| *amount > 0);
    let resources = Resources {
        cpu_request_milli: allocatable.get("cpu").and_then(|cpu| positive(cpu.milli_value_ceil())),
        memory_limit_bytes: allocatable.get("memory").and_then(|memory| positive(memory.value_ceil())),
        ..Resources::default()
    };
    resources.parent_limits()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_a_limit_and_cpu_a_weight() {
        let quantity = |text: &str| text.parse::<Quantity>().expect("a quantity");
        let allocatable =
            BTreeMap::from([("cpu".to_owned(), quantity("1900m")), ("memory".to_owned(), quantity("1.5Gi"))]);
        let limits = limits_of(&allocatable);
        assert_eq!(
            (limits.memory_limit_bytes, limits.cpu_shares, limits.cpu_quota_us),
            (Some(3 << 29), Some(1945), None)
        );
        assert!(!limits.oom_group);
        assert_eq!(limits_of(&BTreeMap::new()).memory_limit_bytes, None);
    }
}
