//! Serves the requests that a pod's worker task has to take part in: status confirmations and container restarts. Both
//! finish only when the API server has stored the pod's status.

use std::time::Duration;

use minipod_proto::v1::ContainerRestartStart;
use tokio::sync::oneshot;
use tonic::{Code, Status};

use super::Streams;
use super::tunnel::Tunnel;
use crate::clock::boot_ms;
use crate::manifest::Uid;
use crate::pod::state::{PodState, WorkerAction, WorkerRequest};

/// How often to check whether the API server has acknowledged a status.
const ACK_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `work` until the API server closes the tunnel.
pub(super) async fn while_open(
    tunnel: &mut Tunnel,
    work: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    tokio::select! {
        outcome = work => outcome,
        _ = tunnel.incoming.message() => Err(Status::cancelled("the API server has stopped waiting")),
    }
}

impl Streams {
    /// Waits until the stored statuses of these pods show all that has happened so far.
    pub(super) async fn confirm_pods(&self, uids: &[String]) -> Result<(), Status> {
        if !self.host.states.has_snapshot() || !self.cluster.is_following() {
            return Err(Status::unavailable("the node does not know its pods yet"));
        }

        let as_of_ms = boot_ms();
        for uid in uids {
            let (uid, state) = match self.find_pod(uid).await {
                // A pod leaves the node only after its deletion, which the API server knows.
                Err(status) if status.code() == Code::NotFound => continue,
                found => found?,
            };

            self.await_unread_exits(&uid, &state).await?;
            self.call_worker(&uid, &state, WorkerAction::Confirm { as_of_ms }).await?;
        }

        Ok(())
    }

    pub(super) async fn restart_container(&self, uid: &str, start: ContainerRestartStart) -> Result<(), Status> {
        let (uid, state) = self.find_pod(uid).await?;
        self.call_worker(&uid, &state, WorkerAction::Restart(start)).await
    }

    /// Waits until the worker has seen all exits that the supervisor knows. After a stall of the agent, their events
    /// may still be in the socket.
    async fn await_unread_exits(&self, uid: &Uid, state: &PodState) -> Result<(), Status> {
        let Some(shim) = &state.shim else { return Ok(()) };
        let supervised = shim.state().await.map_err(|error| Status::unavailable(crate::report::chain(&error)))?;

        for run in supervised.runs {
            if let Some(ended) = run.ended {
                self.host.states.wait_for_run_exit(uid, &ended.name, ended.attempt).await;
            }
        }
        Ok(())
    }

    async fn call_worker(&self, uid: &Uid, state: &PodState, action: WorkerAction) -> Result<(), Status> {
        let (response, received) = oneshot::channel();
        let request = Box::new(WorkerRequest { action, response });
        let gone = || Status::unavailable("the pod was removed, or the node's agent is exiting");

        state.worker.as_ref().ok_or_else(gone)?.send(request).await.map_err(|_| gone())?;
        received.await.map_err(|_| gone())??;

        while self.host.outbox.has_report(uid) {
            tokio::time::sleep(ACK_POLL_INTERVAL).await;
        }
        Ok(())
    }
}
