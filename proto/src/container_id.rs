//! Container ids. Each run of a container has its own id, which collectors use to correlate pod status, logs and
//! metrics. Injected sidecars report their runs in `status.helpers`.

use sha2::{Digest, Sha256};

use crate::Resource;
use crate::v1::{ContainerStatus, Pod};

/// The id prefix in a pod's status.
pub const SCHEME: &str = "minipod://";

/// The id without [`SCHEME`]: 64 hexadecimal digits, as in other runtimes. For an injected sidecar, `name` is its
/// container name on the node, which differs for each version.
pub fn of_run(pod_uid: &str, name: &str, attempt: impl std::fmt::Display) -> String {
    Sha256::digest(format!("{pod_uid}/{name}/{attempt}")).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The container's name on the node and its run number, if the id has the form `UID/NAME/ATTEMPT`. The stored status of
/// a finished pod may have such ids for ever.
fn split_path(id: &str) -> Option<(&str, i32)> {
    let (rest, attempt) = id.strip_prefix(SCHEME)?.rsplit_once('/')?;
    Some((rest.rsplit_once('/')?.1, attempt.parse().ok()?))
}

/// The container's name on the node and its run number, for one of the pod's container statuses. `None` before the
/// first run.
pub fn run_of<'a>(pod: &'a Pod, status: &'a ContainerStatus) -> Option<(&'a str, i32)> {
    split_path(&status.container_id).or_else(|| {
        let id = status.container_id.strip_prefix(SCHEME)?;
        let from_sidecars = pod.status().helpers.iter().filter_map(|it| Some((it.run_name.as_str(), it.attempt?)));
        let mut runs = [(status.name.as_str(), status.restart_count)].into_iter().chain(from_sidecars);
        runs.find(|(name, attempt)| of_run(pod.uid(), name, attempt) == id)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::PodSidecarStatus;

    #[test]
    fn both_container_id_formats_resolve_to_their_run() {
        let mut pod = Pod::default();
        pod.meta_mut().uid = "u".into();
        let version = PodSidecarStatus { run_name: "h-2".into(), attempt: Some(1), ..PodSidecarStatus::default() };
        pod.status_mut().helpers.push(version);
        let mut status = ContainerStatus { name: "h".into(), restart_count: 4, ..ContainerStatus::default() };
        assert_eq!(run_of(&pod, &status), None);

        for (name, attempt) in [("h", 4), ("h-2", 1)] {
            for id in [of_run("u", name, attempt), format!("u/{name}/{attempt}")] {
                status.container_id = format!("{SCHEME}{id}");
                assert_eq!(run_of(&pod, &status), Some((name, attempt)), "{id}");
            }
        }
    }
}
