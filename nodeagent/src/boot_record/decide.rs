//! Decides which pods may start without an API server: those that the cluster cannot have started elsewhere on the same
//! data, and that may run again. No I/O.

use minipod_proto::references::Reference;
use minipod_proto::v1::Pod;
use minipod_proto::{Phase, node_loss};
use minipod_volume_binding::host_claims::is_shared_by;
use minipod_volume_binding::writers::{Storage, written_by};

use crate::api::sources::{CLAIM_DISK_BYTES, CLAIM_LOCKED, CLAIM_UNREADABLE, KnownObjects};
use crate::volumes::external::is_external;

/// Why the pod must wait for an API server, as a part of a sentence. `sources` are the objects that it refers to.
pub(super) fn wait_reason(pod: &Pod, sources: &KnownObjects) -> Option<String> {
    let spec = pod.spec();
    if matches!(spec.restart_policy.as_str(), "Never" | "OnFailure") {
        return Some("it must run only once".to_owned());
    }
    if node_loss::is_movable(pod) {
        return Some("it has failover, so it may run on another node".to_owned());
    }
    if pod.phase() != Phase::Running {
        return Some("it had not started yet".to_owned());
    }

    let find = |reference: &Reference| sources.get(reference).cloned();
    if let Some(volume) = spec.volumes.iter().find(|volume| is_external(pod, volume, find)) {
        return Some(format!("only the cluster knows who may use its volume {}", volume.name));
    }

    let shared = written_by(pod).find_map(|(_, storage)| match storage {
        Storage::HostPath(path) if is_shared_by(pod, path) => Some(path),
        Storage::HostPath(_) | Storage::Claim(_) => None,
    });
    if let Some(path) = shared {
        return Some(format!("a pod on another node may write to the shared path {path}"));
    }

    sources.iter().find_map(|(reference, content)| {
        let Reference::Claim(name) = reference else { return None };
        if content.file(CLAIM_DISK_BYTES).is_some() {
            Some(format!("the standby copy of PVC {name} may have taken over"))
        } else if content.file(CLAIM_LOCKED).is_some() {
            Some(format!("PVC {name} was being moved or restored"))
        } else {
            content.file(CLAIM_UNREADABLE).map(|_| format!("the record of PVC {name} is unreadable"))
        }
    })
}
