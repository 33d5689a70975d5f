//! The names under which minipod reports events.
//!
//! Exporters and alerts select events by the names of Kubernetes' components, such as `kubelet`. Earlier releases had
//! four names of their own. Scripts still select by these, and stored events have them for an hour after an upgrade.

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
    const ALL: [Reporter; 4] = [Reporter::Agent, Reporter::Scheduler, Reporter::ApiServer, Reporter::Controllers];

    /// The name in the events of earlier releases.
    fn former_name(self) -> &'static str {
        match self {
            Reporter::Agent => "nodeagent",
            Reporter::Scheduler => "scheduler",
            Reporter::ApiServer => "apiserver",
            Reporter::Controllers => "controllers",
        }
    }

    /// The Kubernetes component that would report an event with this reason for this kind. Events without a Kubernetes
    /// equivalent keep the former name.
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
            (Reporter::Controllers, ..) => controller_of(kind).unwrap_or(self.former_name()),
            (Reporter::ApiServer, ..) => self.former_name(),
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

/// Whether one name is the former name of a reporter, and the other is its current name for such an event.
pub(crate) fn are_synonyms(one: &str, other: &str, event: &crate::v1::Event) -> bool {
    let kind = || event.involved_object.as_ref().and_then(|object| Kind::from_name(&object.kind));
    let is_renamed = |former: &str, present: &str| {
        let reporter = Reporter::ALL.into_iter().find(|reporter| reporter.former_name() == former);
        reporter.is_some_and(|reporter| reporter.name(kind().unwrap_or(Kind::Custom), &event.reason) == present)
    };
    is_renamed(one, other) || is_renamed(other, one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        selector::FieldSelector,
        v1::{Event, EventSource, ObjectReference},
    };

    #[test]
    fn a_selector_finds_an_event_by_its_present_and_its_former_name() {
        for (reporter, kind, reason, present) in [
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
            assert_eq!(reporter.name(kind, reason), present);
            let names = [present, reporter.former_name()];
            for stored in names {
                let event = Event {
                    involved_object: Some(ObjectReference { kind: kind.name().into(), ..ObjectReference::default() }),
                    reason: reason.into(),
                    source: Some(EventSource { component: stored.into(), host: String::new() }),
                    reporting_component: stored.into(),
                    ..Event::default()
                };
                let selects = |text: String| {
                    FieldSelector::parse(Kind::Event, &text).expect("a selector").matches(&event.clone().into())
                };

                for field in ["source", "reportingComponent"] {
                    for name in names {
                        assert!(selects(format!("{field}={name}")), "{field}={name} on {stored}");
                        assert!(!selects(format!("{field}!={name}")), "{field}!={name} on {stored}");
                    }
                    assert!(!selects(format!("{field}=job-controller")), "{field} on {stored}");
                    let other = if reporter == Reporter::Scheduler { "nodeagent" } else { "scheduler" };
                    assert!(!selects(format!("{field}={other}")), "{field} on {stored}");
                }
                assert!(!selects(format!("type={stored}")));
            }
        }
    }
}
