//! Describes a pod's injected sidecars (`PodSidecar`) for `describe` and `why`. During a rollout a pod has several
//! versions of a sidecar, but the container status shows only one.

use minipod_proto::Resource;
use minipod_proto::container_id::run_of;
use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::{ContainerStatus, Pod, PodSidecar};

use super::text::in_namespace;

/// The version that a container's status describes. `None` if the container is not an injected sidecar.
pub(crate) fn shown_version<'a>(pod: &'a Pod, status: &ContainerStatus) -> Option<&'a PodSidecar> {
    let spec = pod.spec();
    run_of(pod, status).and_then(|(run_name, _)| spec.helper_run_as(run_name)).or_else(|| spec.helper(&status.name))
}

/// The Sidecar and the revision of a version, such as `sidecar/logs, revision 2`.
pub fn origin(sidecar: &PodSidecar) -> String {
    format!("{}, revision {}", sidecar.source.to_ascii_lowercase(), sidecar.revision)
}

/// A version's display name for messages.
pub(crate) fn title(sidecar: &PodSidecar) -> String {
    format!("sidecar {} ({})", sidecar.name(), origin(sidecar))
}

/// The command that explains a sidecar's rollout.
pub(crate) fn why_command(pod: &Pod, sidecar: &PodSidecar) -> String {
    let namespace = if sidecar.source.starts_with("Sidecar/") { pod.namespace() } else { "" };
    format!("minictl why {}", in_namespace(&sidecar.source.to_ascii_lowercase(), namespace))
}

/// The reason why a version is not ready. `None` if it is ready.
pub fn problem(pod: &Pod, sidecar: &PodSidecar) -> Option<String> {
    let Some(status) = pod.status().of_helper(sidecar) else { return Some("no node has reported it yet".to_owned()) };
    let mut text = match status.reason.as_str() {
        _ if status.ready => return None,
        _ if status.gone => return Some("ended".to_owned()),
        "" => "not ready".to_owned(),
        reason => reason.to_owned(),
    };
    text.extend((!status.message.is_empty()).then(|| format!(": {}", status.message)));
    if !text.contains(&status.crash) {
        text += &format!("; before: {}", status.crash);
    }

    Some(text)
}

/// The current versions that a running pod's container statuses do not show yet.
pub(crate) fn incoming(pod: &Pod) -> impl Iterator<Item = &PodSidecar> {
    let is_live = pod.status().start_time.is_some() && !pod.is_terminal();
    pod.spec().current_helpers().filter(move |sidecar| {
        let mut shown = pod.status().init_container_statuses.iter().filter_map(|status| shown_version(pod, status));
        is_live && shown.all(|version| version.run_name != sidecar.run_name)
    })
}

/// A version's role while one version replaces another. `None` if it is the only version and is not being removed.
pub(crate) fn handover(pod: &Pod, sidecar: &PodSidecar) -> Option<String> {
    let other = |role| pod.spec().helper_from(&sidecar.source, role);
    Some(match (sidecar.role(), other(Role::Current)) {
        (Role::Current, _) => format!("replaces revision {}", other(Role::Predecessor)?.revision),
        (Role::Predecessor, Some(next)) if next.overlaps => format!("ends when revision {} is ready", next.revision),
        (Role::Predecessor, Some(next)) => format!("ends before revision {} starts", next.revision),
        (Role::Predecessor, None) | (Role::Leaving, _) => "ends now".to_owned(),
    })
}

#[cfg(test)]
pub(crate) mod fixture {
    use minipod_proto::v1::PodSidecarStatus;
    use serde_json::json;

    use super::*;

    /// A running pod whose injected sidecar `proxy` has revision 1. The node cannot pull the image of revision 2.
    pub(crate) fn pod_with_overlapping_sidecars() -> Pod {
        let running = |name: &str| {
            let id = format!("minipod://u/{name}/0");
            json!({"name": name, "ready": true, "containerID": id, "state": {"running": {}}})
        };
        let json = json!({
            "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"nodeName": "a", "containers": [{"name": "app", "image": "x"}]},
            "status": {
                "phase": "Running",
                "startTime": "1970-01-01T00:00:10Z",
                "initContainerStatuses": [running("proxy")],
                "containerStatuses": [running("app")],
            },
        });
        let mut pod: Pod = serde_json::from_value(json).expect("a pod");
        let container = json!({"name": "proxy", "image": "x", "restartPolicy": "Always"});
        let version = |revision, run_name: &str, role: &str| PodSidecar {
            source: "Sidecar/mesh".into(),
            revision,
            run_name: run_name.into(),
            role: role.into(),
            container: serde_json::from_value(container.clone()).expect("a container"),
            volumes: serde_json::from_value(json!([{"name": "cache", "emptyDir": {}}])).expect("volumes"),
            overlaps: true,
            ..PodSidecar::default()
        };
        pod.spec_mut().helpers = vec![version(1, "proxy", "Predecessor"), version(2, "proxy-abcdef", "Current")];
        minipod_proto::injected_sidecars::show(&mut pod);

        let report = |run_name: &str| PodSidecarStatus { run_name: run_name.into(), ..PodSidecarStatus::default() };
        pod.status_mut().helpers = vec![
            PodSidecarStatus { ready: true, ..report("proxy") },
            PodSidecarStatus { reason: "ErrImagePull".into(), message: "no\nimage".into(), ..report("proxy-abcdef") },
        ];
        pod
    }
}
