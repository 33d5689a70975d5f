//! Which objects can have which kind of problem. The API server does not enforce this, because a needless annotation
//! must not block a restore or the creation of a ReplicaSet.

use minipod_proto::Kind;

/// The kinds of objects that can have a problem, the most common first. Empty for a problem of the whole cluster.
/// `None` for an unknown name, which a newer API server may know.
pub(super) fn objects_with(problem_kind: &str) -> Option<&'static [Kind]> {
    let kinds: &[Kind] = match problem_kind {
        "NodeLost" | "NodeNotReady" | "NodeDiskLow" | "NodeMemoryLow" | "NodeProcessesLow" | "NodeOvercommitted"
        | "NodeServiceDown" | "DatastoreWentBack" | "NodeDuplicated" | "PodTrafficBlocked" | "DiskDamaged"
        | "DiskUnwritable" | "ScrubFailed" => &[Kind::Node],
        "PodNetworkBroken" | "NoScheduler" | "StoreDown" | "StoreMemberDown" | "StoreNearlyFull" | "SnapshotFailed"
        | "ClockOff" | "UpgradeUnfinished" | "AccessWillChange" | "ClosedAfterRestore" | "NetworkUnencrypted" => &[],
        "APIServiceDown" => &[Kind::APIService],
        "NamespaceStuck" => &[Kind::Namespace],
        "AlarmTargetFailing" => &[Kind::AlarmTarget],
        "RouteFailing" => &[Kind::Ingress, Kind::Custom],
        "ServiceBroken" | "LoadBalancerPending" => &[Kind::Service],
        "PortBlocked" => &[Kind::Service, Kind::Node],
        "WebhookDown" => &[Kind::MutatingWebhookConfiguration, Kind::ValidatingWebhookConfiguration],
        "PodCrashing" | "PodOutOfMemory" | "PodImageMissing" | "PodUnschedulable" | "PodNotStarting"
        | "PodNotReady" | "PodNotEnding" | "PodFailed" => &[
            Kind::Deployment,
            Kind::StatefulSet,
            Kind::DaemonSet,
            Kind::ReplicaSet,
            Kind::ReplicationController,
            Kind::Job,
            Kind::CronJob,
            Kind::Pod,
            Kind::Sidecar,
            Kind::ClusterSidecar,
            Kind::Custom,
        ],
        "CannotCreatePods" => &[
            Kind::Deployment,
            Kind::StatefulSet,
            Kind::DaemonSet,
            Kind::ReplicaSet,
            Kind::ReplicationController,
            Kind::Job,
            Kind::CronJob,
        ],
        "NoReadyPod" => {
            &[Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::ReplicaSet, Kind::ReplicationController]
        }
        "CannotWake" => &[Kind::Deployment, Kind::StatefulSet],
        "ReleaseFailed" | "ReleaseStuck" | "ImageUpdateFailed" | "ImageUpdateBlocked" => {
            &[Kind::Deployment, Kind::Sidecar, Kind::ClusterSidecar]
        }
        "AutoscalerFailing" | "AutoscalerAtMaximum" => &[Kind::HorizontalPodAutoscaler],
        "ScheduleMissed" => &[Kind::CronJob],
        "JobRetrying" | "JobFailed" => &[Kind::Job, Kind::CronJob],
        "CertificateExpiring" | "CertificateNotIssued" => &[Kind::Ingress, Kind::Secret, Kind::Node, Kind::Custom],
        "BackupFailed" | "BackupOverdue" | "BackupBlocked" | "BackupSuspended" | "AppNotRecoverable" => {
            &[Kind::BackupPlan, Kind::ClusterBackupPlan]
        }
        "BackupDamaged" => &[Kind::Namespace],
        "BackupCareFailed" => &[Kind::BackupDestination],
        "ClaimPending" | "ClaimLost" | "ClaimStartedEmpty" | "ClaimNearlyFull" | "ClaimCopyOld"
        | "ClaimNotBackedUp" | "ClaimShrank" => &[Kind::PersistentVolumeClaim],
        "RestoreIncomplete" => &[Kind::PersistentVolumeClaim, Kind::BackupPlan, Kind::ClusterBackupPlan],
        "MoveFailed" | "MoveStuck" | "PromotionStuck" => &[Kind::VolumeMove],
        "RestoreFailed" | "RestoreStuck" => &[Kind::VolumeRestore],
        "ImageLost" | "ImageLacksCopies" => &[Kind::ClusterImage],
        "RecordUnreadable" => &[
            Kind::PersistentVolumeClaim,
            Kind::Deployment,
            Kind::ReplicaSet,
            Kind::Sidecar,
            Kind::ClusterSidecar,
            Kind::BackupDestination,
            Kind::BackupPlan,
            Kind::ClusterBackupPlan,
            Kind::Job,
            Kind::Pod,
            Kind::Service,
            Kind::Ingress,
            Kind::Node,
            Kind::Secret,
        ],
        _ => return None,
    };
    Some(kinds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_documented_problem_kind_has_its_objects() {
        let reference = include_str!("../../../../../docs/reference/problems.md");
        let tables = reference.split("\n\n").filter(|paragraph| paragraph.starts_with("| Kind |"));
        let cells = tables.flat_map(|table| table.lines().skip(2)).filter_map(|row| row.split('|').nth(1));
        let names = Vec::from_iter(cells.flat_map(|cell| cell.split(',')).map(|name| name.trim_matches([' ', '`'])));

        assert!(names.contains(&"NodeLost"));
        for name in names {
            assert!(objects_with(name).is_some(), "{name}");
        }
    }
}
