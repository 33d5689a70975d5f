//! Runs container lifecycle hooks (postStart and preStop) in the node agent.

use super::{StepContext, StepError, StepOutput, container};
use crate::pod::probe::perform::{Target, hook};
use crate::pod::state::PodState;

/// Runs a container's preStop hook if `pre_stop` is set, else its postStart hook. Returns when the hook finishes, or
/// when the container instance numbered `attempt` exits.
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
        // If the container exits first, the hook's future is dropped.
        outcome = hook(&target, &handler) => Ok(StepOutput::Hooked(outcome)),
        // Cancel safe: an instance that has exited never runs again. An error means that the pod's worker task is gone,
        // which cancels the hook too.
        _ = context.state.wait_for(has_run_ended) => Ok(StepOutput::Hooked(Ok(()))),
    }
}
