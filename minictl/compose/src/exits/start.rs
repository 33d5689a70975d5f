//! Starts exited containers again, as `docker compose up` does.

use minictl_core::connection::Connection;
use minictl_core::console::print_progress;
use minictl_core::container_states::status_of;
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_proto::Resource;
use minipod_proto::container_exits::final_exit;
use minipod_proto::v1::{ContainerStatus, Pod, RestartContainerRequest};

/// A start that a node has accepted. The pod's status may not show it yet.
#[derive(Debug, Clone)]
pub struct RequestedStart {
    pub pod_uid: String,
    pub container: String,
    /// The container's restart count before the start.
    pub restart_count: i32,
}

impl RequestedStart {
    /// Whether `pod` is the container's pod, and still shows the earlier exit.
    pub fn is_pending_in(&self, pod: &Pod) -> bool {
        let Some(status) = status_of(pod, &self.container) else { return false };
        pod.uid() == self.pod_uid && status.restart_count == self.restart_count && final_exit(pod, status).is_some()
    }
}

/// Starts the containers of `pods` that stay exited, and prints a line for each. It does not wait for them.
pub async fn start_exited(connection: &Connection, pods: &[&Pod]) -> Result<Vec<RequestedStart>, CliError> {
    let mut starts = Vec::new();
    for pod in pods {
        for status in pod.status().container_statuses.iter().filter(|status| final_exit(pod, status).is_some()) {
            starts.push(start_again(connection, pod, status).await?);
        }
    }

    Ok(starts)
}

/// Starts one container, after it has stopped if it is running.
pub async fn start_again(
    connection: &Connection,
    pod: &Pod,
    status: &ContainerStatus,
) -> Result<RequestedStart, CliError> {
    let request = RestartContainerRequest {
        namespace: pod.namespace().to_owned(),
        pod: pod.name().to_owned(),
        container: status.name.clone(),
        container_id: status.container_id.clone(),
        grace_period_seconds: None,
    };
    connection.client.restart_container(request).await?;
    print_progress!("pod/{} container {} started again", text::line(pod.name()), text::line(&status.name));

    Ok(RequestedStart {
        pod_uid: pod.uid().to_owned(),
        container: status.name.clone(),
        restart_count: status.restart_count,
    })
}
