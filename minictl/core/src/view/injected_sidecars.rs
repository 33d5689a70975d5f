//! Describes a pod's injected sidecars (`PodSidecar`) for `describe` and `why`. During a rollout a pod has several
//! versions of a sidecar, but the container status shows only one.

use minipod_proto::Resource;
use minipod_proto::container_id::run_of;
use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::{ContainerStatus, Pod, PodSidecar};

use super::text::in_namespace;

/// The version that a container's status describes. `None` if the container is not an injected sidecar.
pub fn shown_version<'a>(pod: &'a Pod, status: &ContainerStatus) -> Option<&'a PodSidecar> {
    let spec = pod.spec();
    run_of(pod, status).and_then(|(run_name, _)| spec.helper_run_as(run_name)).or_else(|| spec.helper(&status.name))
}

/// The Sidecar and the revision of a version, such as `sidecar/logs, revision 2`.
pub fn origin(sidecar: &PodSidecar) -> String {
    format!("{}, revision {}", sidecar.source.to_ascii_lowercase(), sidecar.revision)
}

/// A version's display name for messages.
pub fn title(sidecar: &PodSidecar) -> String {
    format!("sidecar {} ({})", sidecar.name(), origin(sidecar))
}

/// The command that explains a sidecar's rollout.
pub fn why_command(pod: &Pod, sidecar: &PodSidecar) -> String {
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
pub fn incoming(pod: &Pod) -> impl Iterator<Item = &PodSidecar> {
    let is_live = pod.status().start_time.is_some() && !pod.is_terminal();
    pod.spec().current_helpers().filter(move |sidecar| {
        let mut shown = pod.status().init_container_statuses.iter().filter_map(|status| shown_version(pod, status));
        is_live && shown.all(|version| version.run_name != sidecar.run_name)
    })
}

/// A version's role while one version replaces another. `None` if it is the only version and is not being removed.
pub fn handover(pod: &Pod, sidecar: &PodSidecar) -> Option<String> {
    let other = |role| pod.spec().helper_from(&sidecar.source, role);
    Some(match (sidecar.role(), other(Role::Current)) {
        (Role::Current, _) => format!("replaces revision {}", other(Role::Predecessor)?.revision),
        (Role::Predecessor, Some(next)) if next.overlaps => format!("ends when revision {} is ready", next.revision),
        (Role::Predecessor, Some(next)) => format!("ends before revision {} starts", next.revision),
        (Role::Predecessor, None) | (Role::Leaving, _) => "ends now".to_owned(),
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use minipod_proto::v1::{PodSidecarStatus, Time};
    use serde_json::json;

    use super::*;
    use crate::commands::describe;
    use crate::view::pod_problem;
    use crate::why;

    /// A running pod whose injected sidecar `proxy` has revision 1. The node cannot pull the image of revision 2.
    pub fn pod_with_overlapping_sidecars() -> Pod {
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

    #[test]
    fn why_lists_each_failing_version_once() {
        let mut pod = pod_with_overlapping_sidecars();
        let text = |pod: &Pod| why::view::pod::why(pod, None, &[], Time::from_unix(60, 0));
        let expected = r"pod shop/web: Running, on a
sidecar proxy (sidecar/mesh, revision 2): ErrImagePull: no\nimage
  more: minictl why sidecar/mesh -n shop
";
        assert_eq!(text(&pod), expected);

        pod.status_mut().init_container_statuses[0].ready = false;
        assert!(text(&pod).contains("revision 1): runs, not ready"), "{}", text(&pod));
        pod.status_mut().init_container_statuses[0].container_id = "minipod://u/proxy-abcdef/0".into();
        assert_eq!(text(&pod), expected.replace(r"ErrImagePull: no\nimage", "runs, not ready"));
    }

    #[test]
    fn a_sidecar_is_blamed_only_if_the_app_is_ready() {
        let mut pod = pod_with_overlapping_sidecars();
        pod.spec_mut().helpers[0].required = true;
        pod.status_mut().init_container_statuses[0].ready = false;
        for (is_app_ready, culprit) in [(false, "container app"), (true, "container proxy")] {
            pod.status_mut().container_statuses[0].ready = is_app_ready;
            let line = pod_problem::first_problem([&pod]).expect("the pod is not ready");
            assert!(line.contains(culprit), "{line}");
            assert_eq!(line.ends_with("(injected by sidecar/mesh)"), is_app_ready, "{line}");
        }
    }

    #[test]
    fn describe_shows_the_origin_and_the_handover() {
        let mut pod = pod_with_overlapping_sidecars();
        let expected = r"
Hand-over:
  sidecar proxy (sidecar/mesh, revision 1) ends when revision 2 is ready; state: ready
  sidecar proxy (sidecar/mesh, revision 2) replaces revision 1; state: ErrImagePull: no\nimage
Init containers:
  proxy:
    From:          sidecar/mesh, revision 1 (not required)
";

        let page = describe::view::pod(&pod, &[], Time::from_unix(60, 0));
        assert!(page.contains(expected), "{page}");
        pod.spec_mut().helpers.remove(0);
        let page = describe::view::pod(&pod, &[], Time::from_unix(60, 0));
        assert!(!page.contains("Hand-over") && page.contains("sidecar/mesh, revision 2"), "{page}");
    }
}
