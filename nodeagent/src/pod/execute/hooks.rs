//! Runs the postStart and preStop hooks of containers.

use super::{Job, StepError, StepOutput, container};
use crate::pod::probe::perform::{Target, hook};
use crate::pod::state::PodState;

/// Runs a container's preStop hook if `pre_stop` is set, else its postStart hook. Returns when the hook ends, or when
/// the container's run with the number `attempt` ends.
pub(super) async fn run_hook(mut job: Job, name: &str, attempt: u32, pre_stop: bool) -> Result<StepOutput, StepError> {
    let container = container(&job, name)?.into_owned();
    let lifecycle = container.lifecycle.as_ref();
    let handler =
        lifecycle.and_then(|lifecycle| if pre_stop { &lifecycle.pre_stop } else { &lifecycle.post_start }.as_ref());
    let Some(handler) = handler.cloned() else { return Ok(StepOutput::Hooked(Ok(()))) };

    let address = if job.pod.spec().host_network { job.host.node.ip().to_string() } else { job.record.pod_ip.clone() };
    let target = Target { shim: job.shim.clone(), attempt, address, container };
    let has_run_ended =
        |state: &PodState| !state.runs.get(name).is_some_and(|run| run.attempt == attempt && run.running);

    tokio::select! {
        // If the run ends first, this drops the hook.
        outcome = hook(&target, &handler) => Ok(StepOutput::Hooked(outcome)),
        // Cancel safe: a run that has ended never runs again. An error means that the task that runs the pod is gone,
        // and this ends the hook too.
        _ = job.state.wait_for(has_run_ended) => Ok(StepOutput::Hooked(Ok(()))),
    }
}
