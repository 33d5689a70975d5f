//! Describes a pod's symptom, by diagnosing the pod again with everything that the cluster knows about it.

use minipod_api_types::ClusterView;
use minipod_decisions::needed_config;
use minipod_diagnosis::{
    Cause, Context, Crash, Diagnosis, Exit, diagnose, last_crash,
    status::{all_containers, has_begun},
};
use minipod_proto::v1::{ContainerStatus, Pod};

use super::{Symptom, Wait, context_of, wait::diagnose_wait};
use crate::{TimeScale, problem::counted};

/// What a problem says about one of its pods.
pub(crate) struct PodCause {
    pub cause: String,
    /// The container whose log may show more, or empty.
    pub container: String,
    pub reason: &'static str,
    /// Empty if it is unknown.
    pub remedy: String,
}

/// `warning` is the newest event that says why the node cannot start or stop the pod.
pub(crate) fn describe(
    pod: &Pod,
    symptom: Symptom,
    warning: Option<&str>,
    view: &dyn ClusterView,
    time_scale: TimeScale,
) -> PodCause {
    let lookup = needed_config::lookup(pod, view);
    let context = Context { warning, lookup: Some(&lookup), ..context_of(time_scale) };
    let diagnosis = match symptom {
        Symptom::Waits(_) => diagnose_wait(pod, &context),
        Symptom::Fails(streak) => status_of(pod, &streak.container)
            .and_then(|status| last_crash(pod, status, &context))
            .unwrap_or_else(|| diagnose(pod, &context)),
    };

    let cause = match (symptom, &diagnosis.cause) {
        (Symptom::Fails(_), Cause::Crashed(crash)) => {
            format!("{diagnosis} ({})", counted(usize::try_from(crash.restarts).unwrap_or(0), "restart"))
        }
        _ => diagnosis.message(),
    };
    PodCause {
        cause,
        container: container_with_log(pod, &diagnosis).unwrap_or_default(),
        reason: diagnosis.reason(),
        remedy: diagnosis.remedy().unwrap_or_default(),
    }
}

/// Whether a waiting pod cannot start until somebody fixes its spec, or provides an object.
pub(crate) fn is_blocked(pod: &Pod, wait: &Wait, view: &dyn ClusterView) -> bool {
    diagnose_again(pod, wait, None, view).is_some_and(|diagnosis| diagnosis.is_blocked())
}

/// Whether a wait is a fault already, which may show only in a warning or a missing object.
pub(crate) fn is_fault(pod: &Pod, wait: &Wait, warning: Option<&str>, view: &dyn ClusterView) -> bool {
    diagnose_again(pod, wait, warning, view).is_some_and(|diagnosis| diagnosis.is_fault())
}

/// `None` if the pod has moved on to another container.
fn diagnose_again(pod: &Pod, wait: &Wait, warning: Option<&str>, view: &dyn ClusterView) -> Option<Diagnosis> {
    let lookup = needed_config::lookup(pod, view);
    let diagnosis = diagnose_wait(pod, &Context { warning, lookup: Some(&lookup), ..Context::default() });
    (diagnosis.container.as_deref().unwrap_or_default() == wait.container).then_some(diagnosis)
}

fn status_of<'a>(pod: &'a Pod, container: &str) -> Option<&'a ContainerStatus> {
    all_containers(pod).map(|(_, status)| status).find(|status| status.name == container)
}

fn container_with_log(pod: &Pod, diagnosis: &Diagnosis) -> Option<String> {
    let status = status_of(pod, diagnosis.container.as_deref()?)?;
    let could_not_start = matches!(diagnosis.cause, Cause::Crashed(Crash { exit: Exit::StartError { .. }, .. }));
    (has_begun(status) && !could_not_start).then(|| status.name.clone())
}
