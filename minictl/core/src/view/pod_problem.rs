//! The one line that says why a pod does not serve, for `minictl why` and for commands that wait for pods.

use minipod_diagnosis::{Cause, Context, Diagnosis, Exit, State, diagnose};
use minipod_proto::Resource;
use minipod_proto::v1::Pod;

use crate::container_states::status_of;

/// The [`pod_line`] of the first of these pods that has one.
pub fn first_problem<'a>(pods: impl IntoIterator<Item = &'a Pod>) -> Option<String> {
    pods.into_iter().find_map(|pod| pod_line(pod, &diagnose(pod, &Context::default())))
}

/// Why a pod does not serve, as `pod NAME: CAUSE`. `None` if it is ready, asleep or has succeeded.
pub fn pod_line(pod: &Pod, diagnosis: &Diagnosis) -> Option<String> {
    if !matches!(diagnosis.state(), State::Progress | State::Fault) {
        return None;
    }

    let output = termination_message(pod, diagnosis).map(|message| format!(": {message}")).unwrap_or_default();
    let source = diagnosis.sidecar.as_ref().map(|source| format!(" (injected by {})", source.to_ascii_lowercase()));
    Some(format!("pod {}: {diagnosis}{output}{}", pod.name(), source.unwrap_or_default()))
}

/// What a crashed container has reported. A diagnosis omits it, because it may be sent to alert receivers.
fn termination_message<'a>(pod: &'a Pod, diagnosis: &Diagnosis) -> Option<&'a str> {
    if !matches!(&diagnosis.cause, Cause::Crashed(crash) if matches!(crash.exit, Exit::Code { .. })) {
        return None;
    }

    let status = status_of(pod, diagnosis.container.as_deref()?)?;
    let end = [&status.state, &status.last_state].into_iter().find_map(|state| state.as_ref()?.terminated.as_ref())?;
    Some(end.message.trim_end()).filter(|message| !message.is_empty())
}
