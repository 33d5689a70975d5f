//! Diagnoses a whole pod: finds its stage of life, and the container that holds it up.

use minipod_proto::{Phase, Resource, RestartPolicy, container_exits, defaults, node_loss, sleep, v1::Pod};

use crate::{
    Cause, Context, Diagnosis, RootCause, diagnose_container, diagnose_containers, kubernetes_messages, missing_config,
    references::missing_claim,
    status::{all_containers, changed_at, last_transition, terminations},
};

/// How much longer than its spec allows a step may take before it is overdue.
pub(crate) const GRACE_S: i64 = 60;

/// The main cause of a pod's state. A ready pod may still have a failing optional sidecar, which
/// [`diagnose_containers`] shows.
#[must_use]
pub fn diagnose(pod: &Pod, context: &Context) -> Diagnosis {
    let with = |cause| Diagnosis::new(pod, cause, last_transition(pod));
    let node = || pod.spec().node_name.clone();
    let shuts_down = pod.condition("Ready").is_some_and(|ready| ready.reason == node_loss::SHUTDOWN);
    let has_node_report = pod.status().container_statuses.iter().any(|status| status.state.is_some());

    match pod.phase() {
        _ if pod.is_terminating() => terminating(pod, context),
        Phase::Succeeded => with(Cause::Succeeded),
        Phase::Failed => failed(pod, context),
        _ if container_exits::has_completed(pod) => with(Cause::Succeeded),
        _ if shuts_down => with(Cause::NodeShutdown { node: node() }),
        _ if node_loss::has_stale_status(pod) => with(Cause::NodeNotReady { node: node() }),
        _ if pod.condition_true(sleep::POD_CONDITION) => {
            Diagnosis::new(pod, Cause::Asleep, changed_at(pod, sleep::POD_CONDITION))
        }
        _ if pod.condition_true("Ready") => final_crash(pod, context).unwrap_or_else(|| with(Cause::Ready)),
        _ if pod.node_name().is_none() && !has_node_report => unscheduled(pod, context),
        _ => unready(pod, context),
    }
}

/// A container that has failed and stays exited. The pod's other containers may still serve.
fn final_crash(pod: &Pod, context: &Context) -> Option<Diagnosis> {
    let statuses = pod.status().container_statuses.iter();
    statuses
        .filter(|status| container_exits::final_exit(pod, status).is_some())
        .map(|status| diagnose_container(pod, status, context))
        .find(Diagnosis::stays_exited)
}

fn terminating(pod: &Pod, context: &Context) -> Diagnosis {
    let meta = pod.meta();
    let grace_s = meta.deletion_grace_period_seconds.unwrap_or(0).max(0);
    let cause = Cause::Terminating { node: pod.node_name().map(str::to_owned), finalizers: meta.finalizers.clone() };
    Diagnosis {
        root: if pod.is_terminal() { None } else { warning(context) },
        overdue_at: meta.deletion_timestamp.map(|deadline| context.after(deadline, GRACE_S)),
        ..Diagnosis::new(pod, cause, meta.deletion_timestamp.map(|deadline| deadline.plus_seconds(-grace_s)))
    }
}

fn failed(pod: &Pod, context: &Context) -> Diagnosis {
    let status = pod.status();
    if status.reason.is_empty()
        && let Some(crashed) =
            diagnose_containers(pod, context).into_iter().find(|found| matches!(found.cause, Cause::Crashed(_)))
    {
        return crashed;
    }

    let cause = Cause::Failed { reason: status.reason.clone(), message: status.message.clone() };
    let killed =
        all_containers(pod).find(|(_, status)| terminations(status).next().is_some_and(|end| end.exit_code != 0));
    Diagnosis {
        container: killed.map(|(spec, _)| spec.name.clone()),
        ..Diagnosis::new(pod, cause, last_transition(pod))
    }
}

fn unscheduled(pod: &Pod, context: &Context) -> Diagnosis {
    let spec = pod.spec();
    let created = pod.meta().creation_timestamp;
    let with = |cause| Diagnosis::new(pod, cause, created);
    if !spec.scheduling_gates.is_empty() {
        return with(Cause::SchedulingGated {
            gates: spec.scheduling_gates.iter().map(|gate| gate.name.clone()).collect(),
        });
    }

    if let Some(scheduled) = pod.condition("PodScheduled")
        && scheduled.status == "False"
        && scheduled.reason != "SchedulingGated"
    {
        let message = scheduled.message.clone();
        let node_selector = if kubernetes_messages::has_label_mismatch(&message) {
            spec.node_selector.iter().map(|(key, value)| format!("{key}={value}")).collect()
        } else {
            Vec::new()
        };
        let has_cordoned_node = kubernetes_messages::has_cordoned_node(&message);
        return Diagnosis {
            root: missing_claim(pod, context),
            ..with(Cause::Unschedulable { message, node_selector, has_cordoned_node })
        };
    }

    let scheduler = if spec.scheduler_name.is_empty() { defaults::SCHEDULER } else { spec.scheduler_name.as_str() };
    Diagnosis {
        overdue_at: created.map(|created| context.after(created, GRACE_S)),
        ..with(Cause::AwaitingScheduler { scheduler: scheduler.to_owned() })
    }
}

fn unready(pod: &Pod, context: &Context) -> Diagnosis {
    let mut containers = diagnose_containers(pod, context);
    let is_initializing = containers.iter().any(|found| found.cause == Cause::AwaitingTurn);
    containers.retain(|found| !matches!(found.cause, Cause::Ready | Cause::Succeeded | Cause::AwaitingTurn));

    // The pod's own containers come first, because an injected proxy is often unready only because its app is.
    if let Some(culprit) = containers.into_iter().min_by_key(|found| (found.sidecar.is_some(), rank(found))) {
        return culprit;
    }

    let since = last_transition(pod);
    let with = |cause| Diagnosis::new(pod, cause, since);
    if is_initializing || pod.phase() != Phase::Running {
        return explain_creation(with(Cause::Creating { reason: String::new(), message: String::new() }), pod, context);
    }
    if pod.spec().restart_policy() != RestartPolicy::Always {
        return with(Cause::Working);
    }

    let message = pod.condition("Ready").map(|ready| ready.message.clone()).unwrap_or_default();
    Diagnosis { overdue_at: since.map(|since| context.after(since, GRACE_S)), ..with(Cause::NotReady { message }) }
}

/// Lower for the cause that explains more. A container often fails its probes because another one is down.
fn rank(diagnosis: &Diagnosis) -> u8 {
    match diagnosis.cause {
        _ if diagnosis.keeps_failing() || diagnosis.stays_exited() => 0,
        Cause::NoLongerReady => 2,
        _ if diagnosis.is_fault() => 1,
        Cause::AwaitingUpload { .. } => 3,
        Cause::PlannedRestart { .. } | Cause::Working => 5,
        _ => 4,
    }
}

/// If a volume or the sandbox is missing, the container statuses say only that they are waiting.
pub(crate) fn explain_creation(creating: Diagnosis, pod: &Pod, context: &Context) -> Diagnosis {
    match missing_config(pod, context).or_else(|| missing_claim(pod, context)).or_else(|| warning(context)) {
        Some(root) => Diagnosis { cause: Cause::CannotStart, root: Some(root), ..creating },
        None => creating,
    }
}

fn warning(context: &Context) -> Option<RootCause> {
    context.warning.map(|message| RootCause::NodeWarning { message: message.to_owned() })
}
