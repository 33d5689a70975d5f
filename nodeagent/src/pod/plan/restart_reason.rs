//! Decides whether a running container has to restart because its image or its resources have changed.

use super::model::{ContainerSpecView, Kind, ObservedContainer, Run};
use super::resize::{Change, change};

/// A change that cannot be applied to a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartReason {
    /// The container's image has changed.
    Image,
    /// The container's spec has different resources, and its resizePolicy requires a restart for them.
    Resources,
}

impl RestartReason {
    /// The reason in the kubelet's words.
    #[must_use]
    pub fn why(self, name: &str) -> String {
        match self {
            Self::Image => format!("Container {name} definition changed"),
            Self::Resources => format!("Container {name} resize requires restart"),
        }
    }
}

/// Why a container's latest run (instance) has to restart, whatever the restart policy is. `None` if the run can
/// continue, or if the agent does not know the image and the resources with which it was started.
///
/// As with the kubelet, a running init container does not restart for a new image. Only its next run uses that image.
#[must_use]
pub fn restart_reason(container: &ContainerSpecView, observed: &ObservedContainer) -> Option<RestartReason> {
    // An in-place update prepares the new version before it stops the old one.
    if !observed.run.as_ref().is_some_and(Run::is_running) || observed.is_outdated(container) {
        return None;
    }

    let kept_running = matches!(container.kind, Kind::App | Kind::Sidecar);
    if kept_running && !observed.started_from.is_empty() && observed.started_from != container.image {
        return Some(RestartReason::Image);
    }

    (change(container, observed) == Change::Restart).then_some(RestartReason::Resources)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::plan::model::{Gates, ResizePolicy, Resources, RestartPolicy, RunState};

    #[test]
    fn an_image_change_restarts_apps_and_sidecars() {
        let spec = |kind, image: &str| ContainerSpecView {
            name: "x".into(),
            kind,
            image: image.into(),
            version: 0,
            restart: RestartPolicy::Never,
            rules: Vec::new(),
            exit_policy: None,
            gates: Gates::default(),
            resources: Resources::default(),
            resize: ResizePolicy { cpu_restarts: true, memory_restarts: false },
            injected: None,
        };

        let run = |state| Some(Run { attempt: 0, sandbox: 1, started_wall_ms: 1, state });
        let observed = |from: &str| ObservedContainer {
            run: run(RunState::Running),
            started_from: from.into(),
            applied: Some(Resources::default()),
            ..ObservedContainer::default()
        };

        let cases = [
            (Kind::App, "a:1", "a:1", None),
            (Kind::App, "a:2", "a:1", Some(RestartReason::Image)),
            (Kind::Sidecar, "a:2", "a:1", Some(RestartReason::Image)),
            // The pod's record was lost.
            (Kind::App, "a:2", "", None),
            (Kind::Init, "a:2", "a:1", None),
            (Kind::Debug, "a:2", "a:1", None),
        ];
        for (kind, wanted, from, expected) in cases {
            assert_eq!(restart_reason(&spec(kind, wanted), &observed(from)), expected, "{kind:?} {wanted} {from}");
        }

        let ended = ObservedContainer { run: run(RunState::Ended(Default::default())), ..observed("a:1") };
        assert_eq!(restart_reason(&spec(Kind::App, "a:2"), &ended), None, "what has ended");
        let cpu = Resources { cpu_request_milli: Some(5), ..Resources::default() };
        let more = ContainerSpecView { resources: cpu, ..spec(Kind::App, "a:1") };
        assert_eq!(restart_reason(&more, &observed("a:1")), Some(RestartReason::Resources));
    }
}
