//! Runs the postStart and preStop hooks of containers.

use super::{StepContext, StepError, StepOutput, container};
use crate::pod::probe::perform::{Target, hook};
use crate::pod::state::PodState;

/// Runs a container's preStop hook if `pre_stop` is set, else its postStart hook. Returns when the hook finishes, or
/// when the container's run with the number `attempt` exits.
pub(super) async fn run_hook(
    mut context: StepContext,
    name: &str,
    attempt: u32,
    pre_stop: bool,
) -> Result<StepOutput, StepError> {
    let container = container(&context, name)?.into_owned();
    let lifecycle = container.lifecycle.as_ref();
    let handler =
        lifecycle.and_then(|lifecycle| if pre_stop { &lifecycle.pre_stop } else { &lifecycle.post_start }.as_ref());
    let Some(handler) = handler.cloned() else { return Ok(StepOutput::Hooked(Ok(()))) };

    let address = if context.pod.spec().host_network {
        context.host.node.ip().to_string()
    } else {
        context.record.pod_ip.clone()
    };
    let target = Target { shim: context.shim.clone(), attempt, address, container };
    let has_run_ended =
        |state: &PodState| !state.runs.get(name).is_some_and(|run| run.attempt == attempt && run.running);

    tokio::select! {
        // If the run ends first, this drops the hook.
        outcome = hook(&target, &handler) => Ok(StepOutput::Hooked(outcome)),
        // Cancel safe: a run that has ended never runs again. An error means that the task that runs the pod is gone,
        // and this ends the hook too.
        _ = context.state.wait_for(has_run_ended) => Ok(StepOutput::Hooked(Ok(()))),
    }
}
