//! Builds the `PodStatus` that the node agent reports. The phase, conditions and container states come from a
//! [`PodView`]. This module adds timestamps, addresses and ids. Injected sidecars (`helpers` in the API) run under
//! versioned container names (`run_name`), which the container statuses hide.

use std::collections::BTreeMap;

use minipod_proto::Resource;
use minipod_proto::conditions::is_for_node;
use minipod_proto::container_id::{self, SCHEME};
use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::injected_sidecars::{HANDING_OVER, POD_INITIALIZING, Role};
use minipod_proto::resize;
use minipod_proto::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus,
    ContainerUser, HostIp, LinuxContainerUser, PinnedImage, Pod, PodCondition, PodIp, PodSidecarStatus, PodSpec,
    PodStatus, ResourceRequirements, Time, VolumeMount, VolumeMountStatus,
};

use crate::api::time;
use crate::manifest::any_container;
use crate::pod::container::process::signal_name;
use crate::pod::plan::model::{Ended, Kind, REPLACED};
use crate::pod::plan::view::{ConditionView, ContainerView, PodView, StateView};
use crate::pod::record::{ContainerRecord, ProcessSettings};

/// The maximum total length of the termination messages in a pod's status, in bytes. Each container gets an equal
/// share.
const MAX_MESSAGES_BYTES: usize = 12 << 10;

/// The status inputs that are not in the `PodView`.
#[derive(Debug, Clone, Default)]
pub struct PodStatusInputs<'a> {
    /// The node's address.
    pub host_ip: String,
    /// The pod's address; empty before it has one.
    pub pod_ip: String,
    /// When this node accepted the pod, in milliseconds since the Unix epoch.
    pub start_wall_ms: u64,
    /// Each container's checkpointed state.
    pub containers: BTreeMap<&'a str, &'a ContainerRecord>,
}

/// The status to report. A condition whose status is the same as in `previous` keeps its transition time. The report
/// has only the conditions that the agent sets. The agent reads the conditions of readiness gates, which others set,
/// only to decide whether the pod is Ready.
#[must_use]
pub fn pod_status(
    pod: &Pod,
    view: &PodView,
    inputs: &PodStatusInputs<'_>,
    previous: &PodStatus,
    now_wall_ms: u64,
) -> PodStatus {
    let stored = pod.status.clone().unwrap_or_default();
    let of = |belongs: fn(Kind) -> bool| {
        view.containers
            .iter()
            .filter(|container| belongs(container.kind))
            .map(|container| to_public_status(container_status(pod, container, inputs), pod.spec(), view))
            .collect()
    };

    let ips = |ip: &String| (!ip.is_empty()).then(|| ip.clone());
    PodStatus {
        observed_generation: pod.metadata.as_ref().map_or(0, |meta| meta.generation),
        phase: view.phase.as_str().to_owned(),
        conditions: conditions(pod, view, &stored, previous, now_wall_ms),
        message: view.message.clone(),
        reason: view.reason.clone(),
        nominated_node_name: stored.nominated_node_name,
        host_ip: inputs.host_ip.clone(),
        host_ips: ips(&inputs.host_ip).map(|ip| HostIp { ip }).into_iter().collect(),
        pod_ip: inputs.pod_ip.clone(),
        pod_ips: ips(&inputs.pod_ip).map(|ip| PodIp { ip }).into_iter().collect(),
        start_time: Some(time(inputs.start_wall_ms)),
        init_container_statuses: of(Kind::is_init_container),
        container_statuses: of(|kind| kind == Kind::App),
        ephemeral_container_statuses: of(|kind| kind == Kind::Debug),
        qos_class: stored.qos_class,
        allocated_resources: resize::pod_allocation(pod.spec()),
        resources: resources_in_force(pod.spec(), view),
        helpers: view
            .helpers
            .iter()
            .map(|injected| with_image(with_time(injected, previous, now_wall_ms), pod, inputs))
            .collect(),
        ..PodStatus::default()
    }
}

/// CPU and memory of the whole pod. `None` if the pod has neither requests nor limits.
fn resources_in_force(spec: &PodSpec, view: &PodView) -> Option<Box<ResourceRequirements>> {
    let specified = resize::pod_resources(spec);
    let in_force = view.applied.map(|applied| applied.within(&specified)).unwrap_or(specified);
    (!in_force.requests.is_empty() || !in_force.limits.is_empty()).then(|| Box::new(in_force))
}

/// Rewrites the status of an injected sidecar version with the user-facing names and the restart count of all its
/// versions.
fn to_public_status(mut status: ContainerStatus, spec: &PodSpec, view: &PodView) -> ContainerStatus {
    let Some(shown) = spec.helper_run_as(&status.name) else { return status };
    let current = spec.helper_from(&shown.source, Role::Current).unwrap_or(shown);
    let restarts = view.helpers.iter().find(|it| it.run_name == current.run_name).map_or(0, |it| it.restarts);
    current.name().clone_into(&mut status.name);
    status.restart_count = current.earlier_restarts.saturating_add(restarts);
    status.last_state.take_if(|last| last.terminated.as_ref().is_some_and(|ended| ended.reason == REPLACED));
    for (reported, specified) in
        status.volume_mounts.iter_mut().zip(shown.container.iter().flat_map(|it| &it.volume_mounts))
    {
        reported.name.clone_from(&specified.name);
    }

    status
}

fn with_time(status: &PodSidecarStatus, previous: &PodStatus, now_wall_ms: u64) -> PodSidecarStatus {
    let has_prior_failures =
        status.ready || status.gone || matches!(status.reason.as_str(), POD_INITIALIZING | HANDING_OVER);
    let known = previous.helpers.iter().find(|it| it.run_name == status.run_name).and_then(|it| it.unready_since);
    PodSidecarStatus {
        unready_since: (!has_prior_failures).then(|| known.unwrap_or(time(now_wall_ms))),
        ..status.clone()
    }
}

fn with_image(mut status: PodSidecarStatus, pod: &Pod, inputs: &PodStatusInputs<'_>) -> PodSidecarStatus {
    let found = inputs.containers.get(status.run_name.as_str()).and_then(|record| record.sidecar_image());
    let container = pod.spec().container(&status.run_name);
    status.image = found.zip(container).map(|(found, it)| PinnedImage { name: it.image.clone(), ..found });
    status
}

/// Like [`time`], but `None` for 0, which means that the time is not known.
fn time_if_known(wall_ms: u64) -> Option<Time> {
    (wall_ms > 0).then(|| time(wall_ms))
}

fn conditions(
    pod: &Pod,
    view: &PodView,
    stored: &PodStatus,
    previous: &PodStatus,
    now_wall_ms: u64,
) -> Vec<PodCondition> {
    let generation = pod.metadata.as_ref().map_or(0, |meta| meta.generation);
    view.conditions
        .iter()
        .map(|condition| {
            debug_assert!(is_for_node(condition.kind), "the API server takes no {} from a node", condition.kind);
            let condition = match condition.kind {
                "Ready" if condition.status => apply_readiness_gates(pod, stored, condition),
                _ => condition.clone(),
            };
            let status = if condition.status { "True" } else { "False" };

            // The agent's previous report takes precedence, because the status from the API server may be older.
            let mut reported = previous.conditions.iter().chain(&stored.conditions);
            let before =
                reported.find(|before| before.r#type == condition.kind).filter(|before| before.status == status);
            PodCondition {
                r#type: condition.kind.to_owned(),
                observed_generation: generation,
                status: status.to_owned(),
                last_probe_time: None,
                last_transition_time: before
                    .and_then(|before| before.last_transition_time)
                    .or_else(|| Some(time(now_wall_ms))),
                reason: condition.reason.to_owned(),
                message: condition.message,
            }
        })
        .collect()
}

/// Applies the readiness gates: a pod is Ready only if its containers are ready and the condition of each gate is True.
/// A missing condition counts as False.
fn apply_readiness_gates(pod: &Pod, stored: &PodStatus, ready: &ConditionView) -> ConditionView {
    let gates = pod.spec.iter().flat_map(|spec| &spec.readiness_gates);
    let is_true = |kind: &str| stored.conditions.iter().any(|other| other.r#type == kind && other.status == "True");
    let unmet_gates: Vec<&str> =
        gates.map(|gate| gate.condition_type.as_str()).filter(|condition_type| !is_true(condition_type)).collect();
    if unmet_gates.is_empty() {
        return ready.clone();
    }
    let message = format!("corresponding condition of pod readiness gate is not True: [{}]", unmet_gates.join(" "));
    ConditionView { kind: ready.kind, status: false, reason: "ReadinessGatesNotReady", message }
}

fn container_status(pod: &Pod, view: &ContainerView, inputs: &PodStatusInputs<'_>) -> ContainerStatus {
    let record = inputs.containers.get(view.name.as_str()).copied();
    let id = |attempt| format!("{SCHEME}{}", container_id::of_run(pod.uid(), &view.name, attempt));
    let state = match &view.state {
        StateView::Waiting { reason, message } => ContainerState {
            waiting: Some(ContainerStateWaiting { reason: reason.clone(), message: message.clone() }),
            ..ContainerState::default()
        },
        StateView::Running { started_wall_ms } => ContainerState {
            running: Some(ContainerStateRunning { started_at: time_if_known(*started_wall_ms) }),
            ..ContainerState::default()
        },
        StateView::Terminated(ended) => terminated(pod, ended, id(view.restarts)),
    };
    let last_attempt = match view.state {
        StateView::Waiting { .. } => view.restarts,
        _ => view.restarts.saturating_sub(1),
    };

    // Clients expect `resources` in the status of a running container, even if it is empty.
    let none = ResourceRequirements::default();
    let is_running = matches!(view.state, StateView::Running { .. });
    let specified =
        pod.spec().container(&view.name).and_then(|it| it.resources.as_ref().or(is_running.then_some(&none)));
    let process = record.and_then(|record| record.process.as_deref());
    let backs_off =
        state.waiting.as_ref().is_some_and(|waiting| waiting.typed_reason() == WaitingReason::CrashLoopBackOff);
    let ran = view.last.is_some() || !matches!(view.state, StateView::Waiting { .. });
    ContainerStatus {
        name: view.name.clone(),
        state: Some(state),
        last_state: view.last.as_ref().map(|ended| terminated(pod, ended, id(last_attempt))),
        ready: view.ready,
        restart_count: i32::try_from(view.restarts).unwrap_or(i32::MAX),
        image: view.image.clone(),
        image_id: record.map(image_id).unwrap_or_default(),
        container_id: if ran { id(view.restarts) } else { String::new() },
        started: Some(view.started),
        restarting: view.is_restarting,
        allocated_resources: specified.map(|specified| specified.requests.clone()).unwrap_or_default(),
        stop_signal: process.map_or_else(String::new, |process| signal_name(process.stop_signal)),
        volume_mounts: if ran {
            any_container(pod, &view.name).map_or_else(Vec::new, |of| mounts(&of))
        } else {
            Vec::new()
        },
        user: process.map(user),
        probe_failure: view.probe_failure.map(Into::into),
        back_off_seconds: if backs_off { i32::try_from(view.backoff_ms.div_ceil(1000)).unwrap_or(i32::MAX) } else { 0 },
        resources: specified
            .map(|specified| view.applied.map_or_else(|| specified.clone(), |in_force| in_force.within(specified))),
    }
}

/// `repository@digest` if the image came from a registry, else the digest of the image's config.
fn image_id(record: &ContainerRecord) -> String {
    if record.image_pulled_as.is_empty() { record.image_id.clone() } else { record.image_pulled_as.clone() }
}

/// The user and groups of the container's main process.
fn user(process: &ProcessSettings) -> ContainerUser {
    let linux = LinuxContainerUser {
        uid: Some(process.uid.into()),
        gid: Some(process.gid.into()),
        supplemental_groups: process.groups.iter().map(|group| (*group).into()).collect(),
    };
    ContainerUser { linux: Some(linux) }
}

/// The container's volume mounts. IfPossible becomes Enabled, because every kernel that can run pods supports recursive
/// read-only mounts.
fn mounts(container: &Container) -> Vec<VolumeMountStatus> {
    let status = |mount: &VolumeMount| {
        let all = matches!(mount.recursive_read_only.as_str(), "Enabled" | "IfPossible");
        VolumeMountStatus {
            name: mount.name.clone(),
            mount_path: mount.mount_path.clone(),
            read_only: mount.read_only,
            recursive_read_only: match (mount.read_only, all) {
                (false, _) => String::new(),
                (true, true) => "Enabled".to_owned(),
                (true, false) => "Disabled".to_owned(),
            },
        }
    };
    container.volume_mounts.iter().map(status).collect()
}

fn terminated(pod: &Pod, ended: &Ended, container_id: String) -> ContainerState {
    let terminated = ContainerStateTerminated {
        exit_code: ended.exit_code,
        signal: ended.signal,
        reason: ended.reason.clone(),
        message: truncate(&ended.message, max_message_bytes(pod)).to_owned(),
        started_at: time_if_known(ended.started_wall_ms),
        finished_at: time_if_known(ended.finished_wall_ms),
        container_id,
        details: ended.details.map(Into::into),
    };
    ContainerState { terminated: Some(terminated), ..ContainerState::default() }
}

/// Maximum length of each container's termination message in bytes, computed as the kubelet does.
fn max_message_bytes(pod: &Pod) -> usize {
    let count = |spec: &PodSpec| spec.init_containers.len() + spec.containers.len() + spec.ephemeral_containers.len();
    MAX_MESSAGES_BYTES / pod.spec.as_ref().map_or(1, count).max(1)
}

/// The first `max_bytes` bytes of `text`, or fewer if the cut would split a character.
fn truncate(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{ObjectMeta, PodReadinessGate};

    use super::*;
    use crate::pod::plan::sandbox_restart;
    use crate::pod::plan::view::Phase;

    fn view(status: bool) -> PodView {
        let reason = if status { "" } else { "ContainersNotReady" };
        let condition = |kind| ConditionView { kind, status, reason, message: String::new() };
        PodView {
            phase: Phase::Running,
            conditions: vec![condition("Ready"), condition("ContainersReady")],
            ..PodView::default()
        }
    }

    fn pod_with(conditions: &[(&str, &str)], gates: &[&str]) -> Pod {
        let condition = |(kind, status): &(&str, &str)| PodCondition {
            r#type: (*kind).into(),
            status: (*status).into(),
            last_transition_time: Some(time(5_000)),
            ..PodCondition::default()
        };

        let gate = |kind: &&str| PodReadinessGate { condition_type: (*kind).into() };
        Pod {
            metadata: Some(ObjectMeta { uid: "u".into(), ..ObjectMeta::default() }),
            spec: Some(PodSpec { readiness_gates: gates.iter().map(gate).collect(), ..PodSpec::default() }),
            status: Some(PodStatus {
                conditions: conditions.iter().map(condition).collect(),
                qos_class: "Burstable".into(),
                ..PodStatus::default()
            }),
            ..Pod::default()
        }
    }

    #[test]
    fn transition_times_track_the_status_and_third_party_conditions_are_omitted() {
        // These conditions say that something was in progress at the last report. It is over by now.
        let over = [sandbox_restart::RESTARTING, resize::IN_PROGRESS];
        let pod = pod_with(&[("PodScheduled", "True"), (over[0], "True"), (over[1], "True")], &[]);
        let inputs = PodStatusInputs::default();
        let first = pod_status(&pod, &view(false), &inputs, &PodStatus::default(), 10_000);
        let second = pod_status(&pod, &view(false), &inputs, &first, 20_000);
        let third = pod_status(&pod, &view(true), &inputs, &second, 30_000);
        let times = |status: &PodStatus| {
            status.conditions.iter().map(|c| c.last_transition_time.map_or(0, |t| t.seconds)).collect::<Vec<_>>()
        };
        assert_eq!(times(&first), [10, 10]);
        assert_eq!(times(&second), [10, 10]);
        assert_eq!(times(&third), [30, 30]);
        assert_eq!(third.qos_class, "Burstable");
    }

    #[test]
    fn an_unreported_flap_does_not_move_the_transition_time_backwards() {
        let pod = pod_with(&[("Ready", "True")], &[]);
        let time = |status: &PodStatus| status.conditions[0].last_transition_time.map_or(0, |time| time.seconds);
        let stored = pod.status.clone().expect("status");
        let down = pod_status(&pod, &view(false), &PodStatusInputs::default(), &stored, 10_000);
        let up = pod_status(&pod, &view(true), &PodStatusInputs::default(), &down, 12_000);
        assert_eq!((time(&stored), time(&down), time(&up)), (5, 10, 12));
        let as_stored = pod_status(&pod, &view(true), &PodStatusInputs::default(), &PodStatus::default(), 20_000);
        assert_eq!(time(&as_stored), 5, "of what was never told here, the API server knows since when");
    }

    #[test]
    fn termination_messages_share_the_size_limit() {
        let mut pod = pod_with(&[], &[]);
        for (containers, bytes) in [(1, 4096), (3, 4096), (4, 3072), (5, 2456)] {
            let spec = pod.spec.get_or_insert_default();
            spec.containers = vec![Container::default(); containers];
            // Each character has two bytes, and none may be cut in half.
            let ended = Ended { message: "ö".repeat(2048), ..Ended::default() };
            let reported = terminated(&pod, &ended, String::new()).terminated.expect("terminated");
            assert_eq!(reported.message.len(), bytes, "{containers} containers");
        }
    }

    #[test]
    fn a_readiness_gate_blocks_the_ready_condition() {
        let status = |pod: &Pod| {
            let status = pod_status(pod, &view(true), &PodStatusInputs::default(), &PodStatus::default(), 1);
            (status.conditions[0].status.clone(), status.conditions[1].status.clone())
        };
        assert_eq!(status(&pod_with(&[], &["example.com/up"])), ("False".into(), "True".into()));
        assert_eq!(
            status(&pod_with(&[("example.com/up", "True")], &["example.com/up"])),
            ("True".into(), "True".into())
        );
    }
}
