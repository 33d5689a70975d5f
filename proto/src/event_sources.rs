//! The names under which minipod reports events.
//!
//! Exporters and alerts select events by the names of Kubernetes' components, such as `kubelet`.

use crate::{Kind, defaults, deleted_volumes::ERASED_EARLY, images, node_loss};

/// The name under which the nodes report.
pub const KUBELET: &str = "kubelet";
/// The reason of the event with which a node reports that it has replaced a daemon that did not respond.
pub const DAEMON_REPLACED: &str = "DaemonReplaced";

/// The part of minipod that records an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reporter {
    /// A node agent.
    Agent,
    /// A scheduler that has not reported its name.
    Scheduler,
    /// The API server, for the events about nodes, their pods and the cluster.
    ApiServer,
    /// The built-in controllers.
    Controllers,
}

impl Reporter {
    /// The Kubernetes component that would report an event with this reason for this kind. Events without a Kubernetes
    /// equivalent have minipod's own names.
    #[must_use]
    pub fn name(self, kind: Kind, reason: &str) -> &'static str {
        match (self, kind, reason) {
            (Reporter::Agent, ..)
            | (
                Reporter::ApiServer,
                Kind::Node,
                images::REMOVED | DAEMON_REPLACED | ERASED_EARLY | node_loss::SHUTDOWN | "DriverRefused",
            ) => KUBELET,
            (Reporter::ApiServer, Kind::Pod, _) | (Reporter::Controllers, Kind::PersistentVolumeClaim, _)
                if matches!(reason, "FileSystemResizeSuccessful" | "VolumeResizeFailed") =>
            {
                KUBELET
            }
            (Reporter::Scheduler, ..) => defaults::SCHEDULER,
            (Reporter::ApiServer, Kind::Pod, "TaintManagerEviction" | "FailedEviction") => "taint-eviction-controller",
            (Reporter::ApiServer, Kind::Node | Kind::Pod, _) => "node-controller",
            (Reporter::Controllers, Kind::Pod, "FailedAttachVolume") => "attachdetach-controller",
            (Reporter::Controllers, ..) => controller_of(kind).unwrap_or("controllers"),
            (Reporter::ApiServer, ..) => "apiserver",
        }
    }
}

fn controller_of(kind: Kind) -> Option<&'static str> {
    Some(match kind {
        Kind::CronJob => "cronjob-controller",
        Kind::DaemonSet => "daemonset-controller",
        Kind::Deployment => "deployment-controller",
        Kind::HorizontalPodAutoscaler => "horizontal-pod-autoscaler",
        Kind::Job => "job-controller",
        Kind::PersistentVolume | Kind::PersistentVolumeClaim => "persistentvolume-controller",
        Kind::PodDisruptionBudget => "controllermanager",
        Kind::ReplicaSet => "replicaset-controller",
        Kind::ReplicationController => "replication-controller",
        Kind::Service => "service-controller",
        Kind::StatefulSet => "statefulset-controller",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_reported_under_the_names_of_kubernetes_components() {
        for (reporter, kind, reason, expected) in [
            (Reporter::Agent, Kind::Pod, "Started", "kubelet"),
            (Reporter::Scheduler, Kind::Pod, "Scheduled", "default-scheduler"),
            (Reporter::ApiServer, Kind::Node, "NodeSilent", "node-controller"),
            (Reporter::ApiServer, Kind::Node, "NodeShutdown", "kubelet"),
            (Reporter::ApiServer, Kind::Pod, "TaintManagerEviction", "taint-eviction-controller"),
            (Reporter::ApiServer, Kind::Namespace, "SnapshotFailed", "apiserver"),
            (Reporter::Controllers, Kind::Deployment, "ScalingReplicaSet", "deployment-controller"),
            (Reporter::Controllers, Kind::PersistentVolumeClaim, "VolumeResizeFailed", "kubelet"),
            (Reporter::Controllers, Kind::Sidecar, "Released", "controllers"),
        ] {
            assert_eq!(reporter.name(kind, reason), expected);
        }
    }
}
