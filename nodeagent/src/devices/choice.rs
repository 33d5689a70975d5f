//! Chooses which of a device plugin's devices to allocate to a container.

use std::collections::BTreeSet;

use minipod_proto::v1::PodSpec;
use serde::{Deserialize, Serialize};

/// Identifies a container's use of one extended resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeviceOwner {
    pub(super) pod: String,
    pub(super) container: String,
    pub(super) resource: String,
}

/// The devices that are reserved for a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Allocation {
    pub(super) holder: DeviceOwner,
    pub(super) ids: Vec<String>,
}

/// The healthy devices that a container may get.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    /// Devices that its pod has already: first its own, then those of init containers. The container must take these
    /// first, because the scheduler counts them only once.
    pub(super) reused: Vec<String>,
    /// Devices that are not allocated to any pod.
    pub(super) free: Vec<String>,
}

impl Candidates {
    pub(super) fn find<'a>(
        holder: &DeviceOwner,
        spec: &PodSpec,
        healthy: impl Iterator<Item = &'a String>,
        allocations: &[Allocation],
    ) -> Self {
        let mut own = BTreeSet::<&String>::new();
        let mut of_pod = BTreeSet::<&String>::new();
        let mut taken = BTreeSet::<&String>::new();
        for Allocation { holder: other, ids } in allocations.iter().filter(|it| it.holder.resource == holder.resource) {
            if other == holder {
                own.extend(ids);
            } else if other.pod == holder.pod && never_run_together(spec, &other.container, &holder.container) {
                of_pod.extend(ids);
            } else {
                taken.extend(ids);
            }
        }

        let usable = healthy.filter(|id| !taken.contains(id)).cloned();
        let (mut reused, free): (Vec<_>, _) = usable.partition(|id| own.contains(id) || of_pod.contains(id));
        reused.sort_by_key(|id| !own.contains(id));
        Self { reused, free }
    }

    /// Chooses `count` devices. The plugin's preferences are honored where possible.
    pub(super) fn choose(mut self, count: usize, preferred: &[String]) -> Vec<String> {
        let preferred: BTreeSet<&String> = preferred.iter().collect();
        self.free.sort_by_key(|id| !preferred.contains(id));
        self.reused.into_iter().chain(self.free).take(count).collect()
    }
}

/// Whether the earlier of two containers is an init container that exits before the next one starts.
fn never_run_together(spec: &PodSpec, one: &str, other: &str) -> bool {
    let are_known = [one, other].iter().all(|name| spec.all_containers().any(|it| it.name == *name));
    let earlier = spec.init_containers.iter().find(|it| it.name == one || it.name == other);
    are_known && earlier.is_some_and(|container| !container.is_sidecar())
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Container;

    use super::*;

    #[test]
    fn containers_share_a_device_only_one_after_the_other() {
        let container = |name: &str| {
            let restart_policy = if name.starts_with("side") { "Always" } else { "" }.into();
            Container { name: name.into(), restart_policy, ..Container::default() }
        };
        let init_containers = ["side1", "init", "side2"].map(container).into();
        let spec = PodSpec { init_containers, containers: ["app", "app2"].map(container).into(), ..PodSpec::default() };
        let ids = |letters: &str| letters.chars().map(String::from).collect::<Vec<_>>();
        let holder = |name: &str| {
            let (pod, container) = name.split_once('/').unwrap_or(("pod", name));
            DeviceOwner { pod: pod.into(), container: container.into(), resource: "r".into() }
        };

        // The devices a to d are healthy, and the container wants two.
        for (held, name, preferred, wanted) in [
            ("", "app", "", "ab"),
            ("", "app", "dc", "cd"),
            ("other/init=a", "app", "adx", "db"),
            ("init=d", "app", "bc", "db"),
            ("init=cd app2=c", "app", "", "da"),
            ("init=cd side2=cd", "app", "", "ab"),
            ("init=cd", "side2", "", "cd"),
            ("side1=a", "init", "", "bc"),
            ("init=abcd app=cd", "app", "", "cd"),
            ("init=cd app=cd", "init", "", "cd"),
            ("app=dx", "app", "", "da"),
            ("removed=a", "init", "", "bc"),
        ] {
            let pairs = held.split(' ').filter_map(|pair| pair.split_once('='));
            let all: Vec<_> = pairs.map(|(name, held)| Allocation { holder: holder(name), ids: ids(held) }).collect();
            let candidates = Candidates::find(&holder(name), &spec, ids("abcd").iter(), &all);
            assert_eq!(candidates.choose(2, &ids(preferred)).concat(), wanted, "{name} beside {held}");
        }
    }
}
