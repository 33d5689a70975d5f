//! Prometheus metrics for backups and standby copies (asynchronous PVC replicas on a second node).
//!
//! They derive from stored objects, so every API server exports them: a backup plan's status, a BackupDestination's
//! daily maintenance status (`care()`), and a PVC's replication and backup state (`data()`). An unreadable
//! record stops the work that it describes, so it counts as a failure.

use minipod_api_types::ClusterView;
use minipod_component_base::metrics::Registry;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{BackupDestination, BackupPlan, PLAN_KINDS},
    v1::Time,
};

/// Adds the metrics to a fresh registry.
pub fn add(registry: &Registry, view: &dyn ClusterView, now: Time) {
    for plan in PLAN_KINDS.into_iter().flat_map(|kind| view.list(kind, "")).filter_map(|it| BackupPlan::read(&it)) {
        let labels = [("namespace", plan.metadata.namespace.as_str()), ("plan", &plan.metadata.name)];
        let set = |name, help, value: i64| registry.gauge(name, &labels, help).set(value);
        set(
            "minipod_backup_last_success_timestamp_seconds",
            "When the plan's last complete backup began; 0 if it has none.",
            plan.status.last_backup_at.map_or(0, |time| time.seconds),
        );
        set("minipod_backup_failures", "Failed attempts since the last complete backup.", plan.status.failures.into());
        set("minipod_backup_overdue", "1 if the plan's backup is overdue.", plan.is_overdue(now).into());
    }

    for destination in
        view.list(Kind::BackupDestination, "").iter().filter_map(|object| BackupDestination::read(object))
    {
        let labels = [("destination", destination.metadata.name.as_str())];
        let set = |name, help, value: i64| registry.gauge(name, &labels, help).set(value);
        let record = destination.care();
        let has_failed = !record.as_ref().is_ok_and(|record| record.problem.is_empty());
        set("minipod_backup_care_failed", "1 if the last daily maintenance has failed.", has_failed.into());

        let Ok(record) = record else { continue };
        set("minipod_backup_damaged_repositories", "Repositories with a damaged backup.", record.damage.len() as i64);
        set(
            "minipod_backup_used_bytes",
            "The size of all repositories at the last maintenance.",
            record.used_bytes as i64,
        );
    }

    for claim in view.list(Kind::PersistentVolumeClaim, "").iter().filter_map(|object| object.as_claim()) {
        let data = claim.data();
        let labels = [("namespace", claim.namespace()), ("claim", claim.name())];
        if !data.as_ref().is_ok_and(|data| data.backup_problem.is_empty()) {
            let help = "1 if the PVC's last backup has failed or is damaged.";
            registry.gauge("minipod_backup_claim_problem", &labels, help).set(1);
        }

        let Ok(data) = data else { continue };
        if data.standby_policy().is_some() && claim.node().is_some() {
            let since_ms =
                data.standby.map(|copy| copy.time_ms()).or(claim.meta().creation_timestamp.map(|it| it.unix_ms()));
            let help = "The age of the PVC's standby copy; without a copy, the age of the PVC.";
            let age_ms = if data.standby_idle { 0 } else { now.unix_ms() - since_ms.unwrap_or(0) };
            registry.gauge("minipod_standby_age_seconds", &labels, help).set(age_ms / 1_000);
        }
    }
}
