//! Builds the Kubernetes Events that the node agent records for pods, with the kubelet's reasons.

use minipod_proto::Resource;
use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::v1::{Container, EventReport, Pod};

use crate::image::pull::Fetched;
use crate::manifest::Uid;
use crate::manifest::sidecars::public_name;

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// The event is expected.
    Normal,
    /// Something is wrong.
    Warning,
}

/// An event about the pod as a whole.
#[must_use]
pub fn pod_event(pod: &Pod, uid: &Uid, severity: Severity, reason: &str, message: String) -> EventReport {
    EventReport {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        uid: uid.0.clone(),
        r#type: match severity {
            Severity::Normal => "Normal".to_owned(),
            Severity::Warning => "Warning".to_owned(),
        },
        reason: reason.to_owned(),
        message,
        field_path: String::new(),
    }
}

/// An event about one container. If the pod has no container with this name, for example because the name is empty, the
/// event is about the whole pod.
#[must_use]
pub fn container_event(
    pod: &Pod,
    uid: &Uid,
    container: &str,
    severity: Severity,
    (reason, message): (&str, String),
) -> EventReport {
    // Users know an injected sidecar (`helper`) by its plain name, not by its versioned container name (`run_name`).
    let message = match pod.spec().helper_run_as(container).filter(|injected| injected.name() != container) {
        Some(injected) => format!("{} (revision {})", message.replace(container, injected.name()), injected.revision),
        None => message,
    };
    EventReport { field_path: field_path(pod, container), ..pod_event(pod, uid, severity, reason, message) }
}

/// The path of a container in the manifest, such as `spec.containers{web}`. Empty if the pod does not have it.
fn field_path(pod: &Pod, name: &str) -> String {
    let spec = pod.spec();
    let is_in = |containers: &[Container]| containers.iter().any(|container| container.name == name);
    let list = if is_in(&spec.init_containers) {
        "initContainers"
    } else if is_in(&spec.containers) {
        "containers"
    } else if spec.ephemeral_container(name).is_some() {
        "ephemeralContainers"
    } else {
        return String::new();
    };
    format!("spec.{list}{{{}}}", public_name(spec, name))
}

/// The event message for a failed pod operation (step). It starts with the kubelet's wording, which alerting rules
/// match.
#[must_use]
pub fn step_failure(reason: &str, why: String) -> String {
    match reason {
        "FailedCreatePodSandBox" => format!("Failed to create pod sandbox: {why}"),
        "ResizeError" => format!("Pod resize error: {why}"),
        _ => why,
    }
}

/// The event message for a container with this waiting reason. It starts with the kubelet's wording.
#[must_use]
pub fn start_failure(waiting_reason: WaitingReason, image: &str, why: &str) -> String {
    match waiting_reason {
        reason if reason.is_failed_pull() => format!("Failed to pull image {image:?}: Error: {why}"),
        WaitingReason::ErrImageNeverPull => {
            format!("Container image {image:?} is not present with pull policy of Never: Error: {why}")
        }
        _ => format!("Error: {why}"),
    }
}

/// Why a pull from a registry may not know its size yet.
pub const PULL_WAITS: &str = "the registry has not said yet what there is to fetch";
/// The same for an image that is fetched from other nodes.
pub const FETCH_WAITS: &str = "the node is fetching its layers for another pod or for a load";

/// The event message for the progress of a slow image pull. `wait` explains why the size is still unknown, if it is.
#[must_use]
pub fn pull_progress(image: &str, fetched: Fetched, seconds: u64, wait: &str) -> String {
    let Fetched { bytes, of_bytes } = fetched;
    let mebibytes = |bytes: u64| format!("{}.{}", bytes >> 20, ((bytes % (1 << 20)) * 10) >> 20);
    let progress = match (bytes, of_bytes) {
        (_, 0) => wait.to_owned(),
        (bytes, of_bytes) if bytes < of_bytes => {
            let percent = u128::from(bytes) * 100 / u128::from(of_bytes);
            format!("{} of {} MiB are here ({percent}%)", mebibytes(bytes), mebibytes(of_bytes))
        }
        _ => format!("all {} MiB are here, and are being unpacked", mebibytes(of_bytes)),
    };
    format!("Pulling image \"{image}\" for {seconds} s: {progress}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_progress_messages() {
        for (bytes, of_bytes, expected) in [
            (0, 0, "the registry has not said yet what there is to fetch"),
            (0, 100, "0.0 of 0.0 MiB are here (0%)"),
            (3 << 19, 12 << 20, "1.5 of 12.0 MiB are here (12%)"),
            (u64::MAX - 1, u64::MAX, "17592186044415.9 of 17592186044415.9 MiB are here (99%)"),
            (12 << 20, 12 << 20, "all 12.0 MiB are here, and are being unpacked"),
        ] {
            let message = pull_progress("r/a:1", Fetched { bytes, of_bytes }, 5, PULL_WAITS);
            assert_eq!(message, format!("Pulling image \"r/a:1\" for 5 s: {expected}"));
        }
    }

    #[test]
    fn failure_events_start_with_the_kubelet_wording() {
        for (reason, expected) in [
            ("ErrImagePull", "Failed to pull image \"a:1\": Error: why"),
            ("ErrImageNeverPull", "Container image \"a:1\" is not present with pull policy of Never: Error: why"),
            ("CreateContainerConfigError", "Error: why"),
        ] {
            assert_eq!(start_failure(WaitingReason::of(reason), "a:1", "why"), expected);
        }
        assert_eq!(step_failure("FailedCreatePodSandBox", "why".into()), "Failed to create pod sandbox: why");
        assert_eq!(step_failure("FailedMount", "why".into()), "why");
    }
}
