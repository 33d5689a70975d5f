//! Converts a pod from the API server into the planner's input, [`PodSpecView`]. The planner decides the next steps for
//! a pod, and the pod's task, the worker, performs them. A `PodSidecar` is an injected sidecar, and `Gates` lists a
//! container's probes and hooks.

use std::sync::Arc;

use minipod_proto::Resource;
use minipod_proto::v1::{Container, ContainerRestartRule, Lifecycle, Pod, PodSidecar};
use minipod_proto::{DEFAULT_GRACE_SECONDS, container_exits, resize};

use crate::manifest::grace_ms;
use crate::manifest::resources::Resources;
use crate::pod::plan::model::{
    ContainerSpecView, Gates, InjectedSidecarView, Kind, PodSpecView, ResizePolicy, RestartPolicy, RestartRule,
};

/// The planner's view of the desired pod. The worker adds the deletion, the deadline, the eviction, the shutdown and
/// the admission rejection, because they depend on this node.
#[must_use]
pub fn pod_spec_view(pod: &Pod) -> PodSpecView {
    let spec = pod.spec();
    let restart = policy(&spec.restart_policy).unwrap_or(RestartPolicy::Always);
    let init = spec.init_containers.iter().map(|container| ContainerSpecView {
        injected: spec.helper_run_as(&container.name).map(sidecar_view),
        ..init_spec_view(container, restart)
    });

    let app_view = |app: &Container| spec_view(app, Kind::App, policy(&app.restart_policy).unwrap_or(restart));
    let debug = spec.ephemeral_containers.iter().map(|container| ContainerSpecView {
        name: container.name.clone(),
        kind: Kind::Debug,
        image: container.image.clone(),
        version: 0,
        restart: RestartPolicy::Never,
        rules: Vec::new(),
        exit_policy: None,
        gates: Gates::default(),
        resources: Resources::default(),
        resize: ResizePolicy::default(),
        injected: None,
    });

    let exit_policies = container_exits::policies(pod.meta()).unwrap_or_default();
    let mut containers: Vec<ContainerSpecView> =
        init.chain(spec.containers.iter().map(app_view)).chain(debug).collect();
    for container in &mut containers {
        container.version = spec.container_version(&container.name);
        container.resources = container.resources.with_inherited_pod_limits(spec);
        if container.restart == RestartPolicy::Always {
            container.exit_policy = exit_policies.get(&container.name).copied();
        }
    }

    PodSpecView {
        display_name: format!("{}/{}", pod.namespace(), pod.name()),
        containers,
        restart,
        grace_ms: grace_ms(spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS)),
        deletion: None,
        deadline_ms: None,
        evicted: None,
        shutdown_ms: None,
        refusal: None,
        host_network: spec.host_network,
        resources: Resources::of_pod(spec),
    }
}

/// The pod with the resources that it may use now.
///
/// While the node lacks the capacity for a resize, the pod and each container keep their old resources. They come from
/// `former`, the pod before the change. If `former` does not have them, they come from the pod's status.
#[must_use]
pub fn granted(pod: Arc<Pod>, former: Option<&Pod>) -> Arc<Pod> {
    if resize::pending(&pod).is_none() {
        return pod;
    }

    let mut granted = Pod::clone(&pod);
    let spec = granted.spec_mut();
    spec.resources = match former {
        Some(former) => former.spec().resources.clone(),
        None => resize::granted_pod_level(&pod).map(Box::new),
    };

    let own = spec.init_containers.iter_mut().filter(|container| pod.spec().helper_run_as(&container.name).is_none());
    for container in own.chain(&mut spec.containers) {
        let before = former.and_then(|former| former.spec().container(&container.name));
        match before {
            Some(before) => container.resources.clone_from(&before.resources),
            None => container.resources = resize::granted(&pod, &container.name).or(container.resources.take()),
        }
    }

    Arc::new(granted)
}

fn sidecar_view(injected: &PodSidecar) -> InjectedSidecarView {
    InjectedSidecarView {
        public_name: injected.name().to_owned(),
        source: injected.source.clone(),
        revision: injected.revision,
        role: injected.role(),
        is_required: injected.required,
        starts_with_app: injected.starts_with_app,
        has_joined: injected.joined_later,
        overlaps: injected.overlaps,
    }
}

fn init_spec_view(container: &Container, pod_restart: RestartPolicy) -> ContainerSpecView {
    let own = policy(&container.restart_policy);
    let sidecar = own == Some(RestartPolicy::Always);
    let restart = match own.unwrap_or(pod_restart) {
        _ if sidecar => RestartPolicy::Always,
        RestartPolicy::Never => RestartPolicy::Never,
        // An init container restarts only after a failure, never after it has succeeded.
        RestartPolicy::Always | RestartPolicy::OnFailure => RestartPolicy::OnFailure,
    };
    spec_view(container, if sidecar { Kind::Sidecar } else { Kind::Init }, restart)
}

fn spec_view(container: &Container, kind: Kind, restart: RestartPolicy) -> ContainerSpecView {
    ContainerSpecView {
        name: container.name.clone(),
        kind,
        image: container.image.clone(),
        version: 0,
        restart,
        rules: rules(container),
        exit_policy: None,
        gates: gates(container),
        resources: Resources::of(container.resources.as_ref()),
        resize: resize_policy(container),
        injected: None,
    }
}

/// The container's restart rules. A rule without exit codes never applies, so it is left out.
fn rules(container: &Container) -> Vec<RestartRule> {
    let rule = |rule: &ContainerRestartRule| {
        let all = rule.action == "RestartAllContainers";
        let codes = rule.exit_codes.as_ref().filter(|_| all || rule.action == "Restart")?;
        Some(RestartRule { all, within: codes.operator != "NotIn", codes: codes.values.clone() })
    };
    container.restart_policy_rules.iter().filter_map(rule).collect()
}

fn resize_policy(container: &Container) -> ResizePolicy {
    let restarts = |name: &str| {
        let mut policies = container.resize_policy.iter().filter(|policy| policy.resource_name == name);
        policies.any(|policy| policy.restart_policy == "RestartContainer")
    };
    ResizePolicy { cpu_restarts: restarts("cpu"), memory_restarts: restarts("memory") }
}

fn gates(container: &Container) -> Gates {
    let hook = |pick: fn(&Lifecycle) -> bool| container.lifecycle.as_deref().is_some_and(pick);
    Gates {
        post_start: hook(|lifecycle| lifecycle.post_start.is_some()),
        pre_stop: hook(|lifecycle| lifecycle.pre_stop.is_some()),
        startup: container.startup_probe.is_some(),
        readiness: container.readiness_probe.is_some(),
    }
}

fn policy(text: &str) -> Option<RestartPolicy> {
    match text {
        "Always" => Some(RestartPolicy::Always),
        "OnFailure" => Some(RestartPolicy::OnFailure),
        "Never" => Some(RestartPolicy::Never),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::PodSpec;

    use super::*;

    fn container(name: &str, restart_policy: &str) -> Container {
        Container { name: name.into(), restart_policy: restart_policy.into(), ..Container::default() }
    }

    #[test]
    fn kinds_and_policies_follow_the_manifest() {
        let view = |pod_policy: &str| {
            let spec = PodSpec {
                init_containers: vec![container("i", ""), container("s", "Always")],
                containers: vec![container("x", ""), container("y", "Never")],
                restart_policy: pod_policy.into(),
                ..PodSpec::default()
            };
            pod_spec_view(&Pod { spec: Some(spec), ..Pod::default() })
                .containers
                .into_iter()
                .map(|container| (container.kind, container.restart))
                .collect::<Vec<_>>()
        };

        use RestartPolicy::{Always, Never, OnFailure};
        let app = |restart| (Kind::App, restart);
        assert_eq!(view(""), [(Kind::Init, OnFailure), (Kind::Sidecar, Always), app(Always), app(Never)]);
        assert_eq!(view("Never"), [(Kind::Init, Never), (Kind::Sidecar, Always), app(Never), app(Never)]);
        assert_eq!(view("OnFailure"), [(Kind::Init, OnFailure), (Kind::Sidecar, Always), app(OnFailure), app(Never)]);
    }

    #[test]
    fn a_resize_without_capacity_keeps_the_old_resources() {
        use minipod_proto::v1::{ContainerStatus, PodStatus, ResourceRequirements, Time};
        let resources = |cpu: &str| {
            let requests = [("cpu".to_owned(), cpu.to_owned())].into();
            Some(ResourceRequirements { requests, ..ResourceRequirements::default() })
        };
        let pod = |cpu: &str, pending: bool| {
            let mut one = container("a", "");
            one.resources = resources(cpu);
            let mut status = PodStatus::default();
            status.container_statuses.push(ContainerStatus {
                name: "a".into(),
                allocated_resources: [("cpu".to_owned(), "1".to_owned())].into(),
                resources: resources("1"),
                ..ContainerStatus::default()
            });
            if pending {
                status.set_condition(resize::PENDING, "True", resize::DEFERRED, "", Time::default());
            }

            let spec = PodSpec { containers: vec![one], ..PodSpec::default() };
            Arc::new(Pod { spec: Some(spec), status: Some(status), ..Pod::default() })
        };
        let cpu = |pod: &Pod| pod_spec_view(pod).containers[0].resources.cpu_request_milli;
        assert_eq!(cpu(&granted(pod("4", false), Some(&pod("2", false)))), Some(4000));
        assert_eq!(cpu(&granted(pod("4", true), Some(&pod("2", false)))), Some(2000));
        assert_eq!(cpu(&granted(pod("4", true), None)), Some(1000));

        let whole = |cpu: &str, pending: bool| {
            let mut whole = Pod::clone(&pod("1", pending));
            whole.spec_mut().resources = resources(cpu).map(Box::new);
            Arc::new(whole)
        };
        let of_pod = |pod: &Pod| pod_spec_view(pod).resources.cpu_request_milli;
        assert_eq!(of_pod(&granted(whole("4", false), Some(&whole("2", false)))), Some(4000));
        assert_eq!(of_pod(&granted(whole("4", true), Some(&whole("2", false)))), Some(2000));
        assert_eq!(of_pod(&granted(whole("4", true), Some(&pod("1", false)))), Some(1000));
    }

    #[test]
    fn the_maximum_grace_period_gives_a_finite_deadline() {
        use crate::pod::plan::model::{Deletion, ObservedPod, Run, RunState, SandboxState, Shim, Step};
        use crate::pod::probe::{Gate, Kind as ProbeKind, Outcome, ProbeEffect, Probes};
        let mut app = container("x", "");
        let forever = Some(i64::MAX);
        app.liveness_probe = Some(Box::new(minipod_proto::v1::Probe {
            termination_grace_period_seconds: forever,
            failure_threshold: 1,
            ..Default::default()
        }));
        let now_ms = 1_000;
        let mut probes = Probes::of(&app, 0, now_ms, true).expect("a probe");
        assert_eq!(probes.due(Gate { post_started: true, ending: false }, now_ms), [ProbeKind::Liveness]);
        let (effect, _) = probes
            .record_outcome(ProbeKind::Liveness, &Outcome::Failure(crate::pod::probe::Failure::other(String::new())));
        let Some(ProbeEffect::Kill { grace_ms: Some(grace_ms) }) = effect else { panic!("{effect:?}") };
        assert!(now_ms.checked_add(grace_ms).is_some(), "{grace_ms}");

        let spec = PodSpec { containers: vec![app], termination_grace_period_seconds: forever, ..PodSpec::default() };
        let mut view = pod_spec_view(&Pod { spec: Some(spec), ..Pod::default() });
        view.deletion = Some(Deletion { since_ms: now_ms, grace_ms: view.grace_ms, drain_ms: 0 });
        let mut observed =
            ObservedPod { shim: Shim::Up, sandbox: SandboxState::Up, sandbox_attempt: 1, ..ObservedPod::default() };
        let run = Run { attempt: 0, sandbox: 1, started_wall_ms: 1, state: RunState::Running };
        observed.containers.entry("x".to_owned()).or_default().run = Some(run);
        let steps = crate::pod::plan::plan(&view, &observed, now_ms).steps;
        let kill = Step::KillContainer { name: "x".to_owned(), grace_ms: view.grace_ms };
        assert_eq!(steps.into_iter().map(|planned| planned.step).collect::<Vec<_>>(), [kill]);
    }
}
