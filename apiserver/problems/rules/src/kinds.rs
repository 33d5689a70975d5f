//! The kinds of *problems*: the lasting bad states that `minictl problems` lists. Alert receivers match on their names,
//! so a name never changes.

/// How soon somebody should act. The more urgent severity sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Something is down, or data is lost.
    Critical,
    /// The cluster works, but with less redundancy or headroom.
    Warning,
}

impl Severity {
    /// The name in the API, in metrics and in alerts.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
        }
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $severity:ident $lasts_s:literal $($early:ident)?;)*) => {
        /// The kinds of problems.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ProblemKind {
            $($(#[$doc])* $kind,)*
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind,)*];

            /// The name in the API, in metrics and in alerts.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(ProblemKind::$kind => stringify!($kind),)*
                }
            }

            /// The default severity. A rule may override it.
            #[must_use]
            pub fn severity(self) -> Severity {
                match self {
                    $(ProblemKind::$kind => Severity::$severity,)*
                }
            }

            /// How many seconds a state must last before it is a problem.
            #[must_use]
            pub fn lasts_s(self) -> i64 {
                match self {
                    $(ProblemKind::$kind => $lasts_s,)*
                }
            }

            /// Whether a failure of this kind is reported before it has lasted long enough to be a problem.
            pub(crate) fn is_reported_early(self) -> bool {
                match self {
                    $(ProblemKind::$kind => stringify!($($early)?) == "early",)*
                }
            }
        }
    };
}

// Each row has the name, the default severity, and the seconds for which the state must last. With the `early` flag,
// `minictl check` reports the state even while another problem hides it.
kinds! {
    /// A node is unreachable, or its machine is off.
    NodeLost Critical 180;
    /// A node's agent reports that the node cannot run pods.
    NodeNotReady Critical 180;
    /// A node is alive, but cannot write to one of its disks.
    DiskUnwritable Critical 0;
    /// The datastore lacks changes that a node has seen, although nobody has restored a snapshot.
    DatastoreWentBack Critical 0;
    /// Pods on some nodes cannot reach each other.
    PodNetworkBroken Critical 180;
    /// Something on a node, usually a firewall, blocks the traffic of its pods.
    PodTrafficBlocked Critical 30;
    /// A node is short of disk space.
    NodeDiskLow Warning 120;
    /// A node is short of memory.
    NodeMemoryLow Warning 120;
    /// A node is short of process ids.
    NodeProcessesLow Warning 120;
    /// A node's pods request or use more than its allocatable resources.
    NodeOvercommitted Warning 120;
    /// A node's DNS server, gateway or another of its daemons does not work, although the agent has tried to replace
    /// it.
    NodeServiceDown Critical 120;
    /// A second machine runs with the name or the WireGuard key of a node.
    NodeDuplicated Warning 60;
    /// No scheduler assigns nodes to new pods.
    NoScheduler Critical 180;
    /// An APIService does not respond.
    APIServiceDown Warning 300;
    /// The deletion of a namespace does not finish.
    NamespaceStuck Warning 3600;
    /// An alert target (`AlarmTarget`) does not accept messages.
    AlarmTargetFailing Warning 300;
    /// Visitors of an Ingress or a route get errors.
    RouteFailing Critical 120;
    /// A Service leads to no pod, or to a port that its pods do not have.
    ServiceBroken Warning 300;
    /// A LoadBalancer Service gets no address.
    LoadBalancerPending Warning 300;
    /// A node's firewall refuses the clients of a published port or of the gateway.
    PortBlocked Warning 0;
    /// An admission webhook that must not be skipped has no backend.
    WebhookDown Critical 180;
    /// A PersistentVolumeClaim gets no volume.
    ClaimPending Warning 600;

    /// A container fails repeatedly.
    PodCrashing Warning 120;
    /// A container was OOM-killed.
    PodOutOfMemory Warning 0;
    /// A node cannot pull a container's image.
    PodImageMissing Warning 180;
    /// A pod fits on no node.
    PodUnschedulable Warning 300;
    /// A pod is scheduled, but its containers do not start.
    PodNotStarting Warning 600;
    /// A pod is running but not ready.
    PodNotReady Warning 600;
    /// A deleted pod does not terminate.
    PodNotEnding Warning 600;
    /// A pod or container has failed and nothing replaces it, or a workload's pods fail one after another.
    PodFailed Warning 60;
    /// The API server rejects a workload's pods.
    CannotCreatePods Warning 180;
    /// A workload has no ready pod, and no other kind says why.
    NoReadyPod Critical 600;
    /// A workload that is scaled to zero would get no ready pod on waking.
    CannotWake Critical 120 early;
    /// The rollout of a Deployment or of a Sidecar (an object that injects a container into pods) has failed.
    ReleaseFailed Warning 0;
    /// A Sidecar rollout is waiting for pods that it may not update.
    ReleaseStuck Warning 1800 early;
    /// The rollout of an automatic image update has failed.
    ImageUpdateFailed Warning 0;
    /// Automatic image updates cannot start.
    ImageUpdateBlocked Warning 120;
    /// A HorizontalPodAutoscaler cannot read its workload or its metrics.
    AutoscalerFailing Warning 300;
    /// The load needs more replicas than a HorizontalPodAutoscaler may create.
    AutoscalerAtMaximum Warning 900;
    /// A CronJob's runs do not start, or do not finish.
    ScheduleMissed Warning 900;
    /// A Job's pods keep failing, and the Job has not given up.
    JobRetrying Warning 0;
    /// A Job, or the last run of a CronJob, has failed.
    JobFailed Warning 0;

    /// The datastore has no quorum, or an API server cannot reach it.
    StoreDown Critical 60;
    /// A datastore member is unavailable, but the others still have quorum.
    StoreMemberDown Warning 180;
    /// The datastore is near its quota, or full.
    StoreNearlyFull Warning 60;
    /// The scheduled snapshots of the datastore fail.
    SnapshotFailed Warning 300;
    /// Files of a node or an API server are damaged, or were repaired recently.
    DiskDamaged Critical 0;
    /// The files of a node or an API server cannot be checked for damage.
    ScrubFailed Warning 1800;
    /// The clocks of two machines differ.
    ClockOff Warning 300;
    /// All API servers have supported a higher level than the cluster's for three days.
    UpgradeUnfinished Warning 259_200;
    /// Finishing the upgrade will change who reaches a port, or which address its pods see.
    AccessWillChange Warning 0;
    /// The datastore was restored, and the cluster refuses outside clients and users until an administrator reopens it.
    ClosedAfterRestore Critical 0;
    /// The network between the nodes should be encrypted, but is not.
    NetworkUnencrypted Warning 60;
    /// A certificate is about to expire, or has expired.
    CertificateExpiring Warning 120;
    /// An Ingress or Gateway host or an API server cannot get a certificate.
    CertificateNotIssued Warning 900;
    /// A backup plan's last backup failed.
    BackupFailed Warning 0 early;
    /// A backup plan has not produced a backup on time.
    BackupOverdue Warning 0 early;
    /// A backup plan's next backup cannot succeed.
    BackupBlocked Warning 300 early;
    /// A suspended plan has skipped backups.
    BackupSuspended Warning 0;
    /// Verification found damage in stored backups.
    BackupDamaged Critical 0;
    /// The daily maintenance of a backup destination (a node directory or S3 bucket) has failed, or does not run.
    BackupCareFailed Warning 0;
    /// The data of a PersistentVolumeClaim (PVC) is gone.
    ClaimLost Critical 0;
    /// A new PVC is empty, although a node has the data of an earlier one with its name.
    ClaimStartedEmpty Warning 0;
    /// A backup has found a PVC empty or much smaller than before.
    ClaimShrank Warning 0;
    /// A PVC has little free space.
    ClaimNearlyFull Warning 300;
    /// A PVC's standby copy (its replica on a second node) is stale or missing.
    ClaimCopyOld Warning 300 early;
    /// A backup plan works, but a PVC that it covers has no good backup.
    ClaimNotBackedUp Warning 0;
    /// A backup schedule works, but an app that it covers would not survive the loss of a machine.
    AppNotRecoverable Warning 300;
    /// A volume move, or the promotion of a standby copy, has failed.
    MoveFailed Warning 0;
    /// A volume move is waiting without copying anything.
    MoveStuck Warning 600 early;
    /// A standby copy's promotion is waiting, so its application is down.
    PromotionStuck Critical 60 early;
    /// A restore has failed.
    RestoreFailed Warning 0;
    /// A restore is waiting without copying anything.
    RestoreStuck Warning 600 early;
    /// After a restore, a PVC lacks its data or its newest data.
    RestoreIncomplete Warning 0 early;
    /// No node has a replica of an image from `minictl image load` any more.
    ImageLost Critical 120 early;
    /// Such an image has only one replica, although a second node could hold one.
    ImageLacksCopies Warning 900 early;
    /// A record that minipod keeps in an annotation cannot be read, so the operations that depend on it have stopped.
    RecordUnreadable Warning 0;
}

impl ProblemKind {
    /// The kind with this [name](ProblemKind::name).
    #[must_use]
    pub fn from_name(name: &str) -> Option<ProblemKind> {
        ProblemKind::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// The kind into which a state of this kind can turn while its object stays broken.
    pub(crate) fn counterpart(self) -> Option<ProblemKind> {
        use ProblemKind::{BackupFailed, BackupOverdue, NodeLost, NodeNotReady};
        let pairs = [(NodeLost, NodeNotReady), (BackupOverdue, BackupFailed)];
        pairs.into_iter().flat_map(|(a, b)| [(a, b), (b, a)]).find_map(|(a, b)| (a == self).then_some(b))
    }

    /// The seconds for which a state of this kind is normal progress, and not shown as pending.
    pub(crate) fn normal_s(self) -> i64 {
        match self {
            ProblemKind::LoadBalancerPending
            | ProblemKind::ServiceBroken
            | ProblemKind::PromotionStuck
            | ProblemKind::NoReadyPod => 15,
            ProblemKind::APIServiceDown | ProblemKind::ScheduleMissed => 30,
            ProblemKind::NamespaceStuck
            | ProblemKind::ReleaseStuck
            | ProblemKind::MoveStuck
            | ProblemKind::RestoreStuck
            | ProblemKind::ClaimCopyOld
            | ProblemKind::ImageLacksCopies => 120,
            ProblemKind::AutoscalerAtMaximum => 300,
            ProblemKind::UpgradeUnfinished => self.lasts_s(),
            _ => 0,
        }
    }

    /// Whether API server downtime can make a state of this kind seem old, or resets its inputs.
    pub(crate) fn may_come_from_restart(self) -> bool {
        use ProblemKind::{BackupBlocked, CertificateExpiring, ClaimNearlyFull, JobFailed, NoScheduler};
        self == NoScheduler
            || self == ProblemKind::ScheduleMissed
            || (self > JobFailed && !matches!(self, BackupBlocked | CertificateExpiring | ClaimNearlyFull))
    }

    /// The seconds for which a state must be gone before its problem is resolved.
    #[must_use]
    pub fn lingers_s(self) -> i64 {
        match self {
            // The pod that replaces a crashing one may run for a while before it fails too.
            ProblemKind::PodCrashing | ProblemKind::PodOutOfMemory => 300,
            _ => 60,
        }
    }
}

/// Scales all of the rules' time thresholds. End-to-end tests shorten them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeScale {
    divisor: u32,
}

impl TimeScale {
    /// The thresholds in `docs/reference/problems.md`.
    pub const USUAL: TimeScale = TimeScale { divisor: 1 };

    /// Thresholds that are shorter by this factor. 0 counts as 1.
    #[must_use]
    pub fn divided_by(divisor: u32) -> TimeScale {
        TimeScale { divisor: divisor.max(1) }
    }

    /// The factor by which the thresholds are shorter.
    #[must_use]
    pub fn divisor(self) -> u32 {
        self.divisor
    }

    /// Scales a default duration.
    #[must_use]
    pub fn shorten(self, duration: std::time::Duration) -> std::time::Duration {
        duration / self.divisor
    }

    /// Scales a default threshold of `seconds`, and returns it in milliseconds.
    pub(crate) fn ms(self, seconds: i64) -> i64 {
        seconds.saturating_mul(1_000) / i64::from(self.divisor)
    }
}
