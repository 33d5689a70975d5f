//! A rule of `minictl check`: warns about data that backups protect less well than it may seem. Actual failures, such
//! as a failed backup, are detected by the API server.

use minipod_proto::data_kinds::{BackupPlan, PLAN_KINDS};
use minipod_proto::v1::{Object, Time};
use minipod_proto::{Kind, Resource};

use crate::check::cluster_state::ClusterState;
use crate::check::finding::Evaluation;
use crate::volumes::view::recovery::{self, resume_command};

/// The maximum clock skew expected between healthy machines.
const CLOCK_TOLERANCE_SECONDS: i64 = 600;

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    for object in PLAN_KINDS.into_iter().flat_map(|kind| cluster_state.objects_of(kind)) {
        let Some(plan) = BackupPlan::read(object) else { continue };
        let advice = of_plan(&plan, cluster_state).map(|advice| format!("{} {}: {advice}", plan.kind(), object.key()));
        out.warnings.extend(advice);
    }

    for claim in cluster_state.objects_of(Kind::PersistentVolumeClaim).iter().filter_map(Object::as_claim) {
        let size = claim.resize_problem().map(|why| format!("PVC {} cannot get its size: {why}", claim.key()));
        out.warnings.extend(size);
    }

    let with_command = |sentence| format!("{sentence}. See: minictl backup status -A");
    out.warnings.extend(recovery::unexpected_gaps(&cluster_state.recovery).into_iter().map(with_command));
    out.notes.extend(recovery::losses(&cluster_state.recovery).map(with_command));
}

fn of_plan(plan: &BackupPlan, cluster_state: &ClusterState) -> Option<String> {
    if plan.spec.suspend && !plan.spec.schedule.is_empty() {
        // The API server itself reports a plan that stays suspended as a problem.
        let command = resume_command(&plan.metadata);
        let mut listed = cluster_state.problems.iter().flatten().flat_map(|list| &list.problems);
        let is_listed = listed.any(|problem| problem.command == command);
        return (!is_listed).then(|| format!("it is suspended, and makes no backups until: {command}"));
    }

    let latest = Time::from_unix_ms(cluster_state.store.now_ms).plus_seconds(CLOCK_TOLERANCE_SECONDS);
    let time = plan.status.last_backup_at.filter(|time| time.seconds > latest.seconds)?;
    Some(format!("the last backup has the time {time}, in the future: check the clocks"))
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use minipod_proto::v1::{
        AppRecovery, Problem, ProblemList, ProblemSubject, RecoveryGap, RecoveryPart, recovery_gap::Effect,
    };

    use super::*;

    fn object(kind: Kind, fields: &str) -> Object {
        let namespace = if kind.namespaced() { "shop" } else { "''" };
        let metadata = format!("metadata: {{name: a, namespace: {namespace}}}");
        let text = format!("{{apiVersion: minipod.dev/v1, kind: {kind}, {metadata}, {fields}}}");
        Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object")
    }

    /// An empty `want` means no warning. `listed` is the suggested command of the only problem that the API server
    /// reports.
    #[track_caller]
    fn assert_warns(objects: Vec<Object>, listed: &str, want: &str) {
        let problems = vec![Problem { command: listed.to_owned(), ..Problem::default() }];
        let mut cluster_state = ClusterState {
            problems: Some(Ok(ProblemList { problems, ..Default::default() })),
            ..ClusterState::default()
        };
        for object in objects {
            cluster_state.objects.insert(object.kind_of().expect("a kind"), Ok(vec![object]));
        }

        let mut out = Evaluation::default();
        evaluate(&cluster_state, &mut out);
        let found = out.warnings.join("\n");
        assert!(out.findings.is_empty());
        assert!(found.contains(want) && found.is_empty() == want.is_empty(), "want {want:?}: {found}");
    }

    #[test]
    fn a_suspended_plan_and_a_future_dated_backup_are_each_reported_once() {
        let resume = "minictl backup resume a -n shop";
        for (fields, listed, want) in [
            ("spec: {schedule: x}", "", ""),
            ("spec: {schedule: x, suspend: true}", "", resume),
            ("spec: {schedule: x, suspend: true}", resume, ""),
            ("status: {lastBackupAt: '1971-01-01T00:00:00Z'}", "", "in the future"),
        ] {
            assert_warns(vec![object(Kind::BackupPlan, fields)], listed, want);
        }
    }

    #[test]
    fn only_an_unexpected_gap_is_a_warning() {
        let app = |name: &str, is_unexpected| {
            let gap = RecoveryGap {
                effect: Effect::Loss.into(),
                cause: "it is lost".into(),
                is_unexpected,
                ..Default::default()
            };
            AppRecovery {
                app: Some(ProblemSubject { kind: "Pod".into(), namespace: "shop".into(), name: name.into() }),
                parts: vec![RecoveryPart { gaps: vec![gap], ..RecoveryPart::default() }],
                members: Vec::new(),
            }
        };
        let cluster_state = ClusterState { recovery: vec![app("a", false), app("b", true)], ..ClusterState::default() };

        let mut out = Evaluation::default();
        evaluate(&cluster_state, &mut out);
        assert_eq!(out.warnings, ["pod/b in shop: it is lost. See: minictl backup status -A"]);
        assert_eq!(out.notes, ["2 of 2 apps would not survive the loss of a machine. See: minictl backup status -A"]);
    }
}
