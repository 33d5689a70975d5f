//! A rollout's policy for the diagnosis of a pod: how many exits it tolerates, and which causes it distinguishes.
//! Injected sidecars do not count, because they have their own rollout.

use minipod_diagnosis::{
    Cause, Context, Diagnosis, diagnose, last_crash,
    status::{has_begun, is_init, own_containers},
};
use minipod_proto::{container_exits, container_reasons::WaitingReason, in_place, v1::Pod};

use crate::{ClusterView, needed_config, pods, rollout_analysis::ALLOWED_STARTUP_EXITS};

/// With Docker's short restart delays, this many exits take as long as [`ALLOWED_STARTUP_EXITS`] do otherwise.
const ALLOWED_QUICK_EXITS: i64 = 7;

/// How far a pod's startup has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodStage {
    /// The scheduler finds no node.
    Unschedulable,
    Starting,
    AwaitsUpload,
    LacksImage,
    /// The pod references a ConfigMap, a Secret or a key that does not exist.
    Misconfigured,
    /// A container has exited more often than allowed.
    Crashed,
    Ready,
    /// Its containers have exited with 0, and Docker's restart policy leaves them so.
    Completed,
    NoLongerReady,
    /// The whole pod has failed.
    Ended,
}

/// The stage, its container, and its description. Each container may have exited `allowed_exits` times. `None` for a
/// pod that has succeeded.
pub fn stage_of<'a>(pod: &'a Pod, allowed_exits: i64, view: &dyn ClusterView) -> Option<(PodStage, &'a str, String)> {
    if in_place::is_pending(pod) && !pod.is_terminal() {
        return Some(stage_of_replacement(pod));
    }

    let lookup = needed_config::lookup(pod, view);
    // Once a container has run, it may create the missing object.
    let context = match own_containers(pod).any(|(_, status)| has_begun(status)) {
        true => Context::default(),
        false => Context { lookup: Some(&lookup), ..Context::default() },
    };

    // A failed binding says nothing about the revision.
    let fits_no_node = pod.condition("PodScheduled").is_some_and(|scheduled| scheduled.reason == "Unschedulable");
    let crash = excess_crash(pod, allowed_exits);
    let has_crashed = crash.is_some();
    let diagnosis = crash.unwrap_or_else(|| diagnose(pod, &context));
    let stage = match diagnosis.cause {
        _ if !has_crashed && container_exits::has_completed(pod) => PodStage::Completed,
        Cause::Succeeded => return None,
        _ if pod.is_terminal() => PodStage::Ended,
        _ if has_crashed => PodStage::Crashed,
        _ if pods::is_ready(pod) => PodStage::Ready,
        _ if diagnosis.sidecar.is_some() => PodStage::Starting,
        Cause::Unschedulable { .. } if fits_no_node => PodStage::Unschedulable,
        Cause::AwaitingUpload { .. } => PodStage::AwaitsUpload,
        Cause::NoLongerReady => PodStage::NoLongerReady,
        _ if diagnosis.missing_image().is_some() => PodStage::LacksImage,
        _ if diagnosis.is_blocked() => PodStage::Misconfigured,
        _ => PodStage::Starting,
    };

    // The rollout's own sentence already says that the pod fits no node, or has failed.
    let description = match &diagnosis.cause {
        Cause::Unschedulable { message, .. } => message.clone(),
        Cause::Failed { reason, message } => format!("{reason}: {message}"),
        _ if stage == PodStage::Ready => String::new(),
        _ => diagnosis.message(),
    };

    let named = diagnosis.container.as_deref().and_then(|name| pod.spec().container(name));
    let container = named.or(pod.spec().containers.first()).map_or("", |container| &container.name);
    Some((stage, container, description))
}

/// The stage of a pod whose container statuses still describe the previous revision.
fn stage_of_replacement(pod: &Pod) -> (PodStage, &str, String) {
    let update = pod.spec().in_place_update();
    let mut containers = pod.spec().all_containers().map(|container| container.name.as_str());
    let container = containers.find(|name| update.is_some_and(|update| update.changes(name))).unwrap_or_default();

    let is_current = update.is_some_and(|update| pod.status().observed_generation >= update.generation);
    let condition = match pod.condition(in_place::REPLACING) {
        Some(condition) if is_current => condition,
        _ => return (PodStage::Starting, container, "its node has not begun to replace its containers".to_owned()),
    };

    let stage = match WaitingReason::of(&condition.reason) {
        reason if reason.lacks_image() => PodStage::LacksImage,
        WaitingReason::CreateContainerConfigError | WaitingReason::CreateContainerError => PodStage::Misconfigured,
        _ => PodStage::Starting,
    };
    (stage, container, condition.message.clone())
}

/// The last crash of a container that has exited more often than allowed or stays exited, in a pod that has not ended.
fn excess_crash(pod: &Pod, allowed_exits: i64) -> Option<Diagnosis> {
    if pod.is_terminal() {
        return None;
    }

    own_containers(pod).find_map(|(spec, status)| {
        // No client waits for an init container, and many of them fail until another service is up.
        let allowed = if is_init(pod, spec) {
            allowed_exits.max(ALLOWED_STARTUP_EXITS)
        } else if allowed_exits > 0 && container_exits::policy_of(pod, &spec.name).is_some() {
            allowed_exits.max(ALLOWED_QUICK_EXITS)
        } else {
            allowed_exits
        };

        let diagnosis = last_crash(pod, status, &Context::default())?;
        let is_excess = matches!(&diagnosis.cause, Cause::Crashed(crash) if crash.exits > allowed);
        (is_excess || diagnosis.stays_exited()).then_some(diagnosis)
    })
}
