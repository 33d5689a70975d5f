//! A rule of `minictl check`: warns about data that backups protect less well than it may seem. Actual failures, such
//! as a failed backup, are detected by the API server.

use minipod_cluster_images::node_local_warning;
use minipod_proto::data_kinds::{BackupDestination, BackupPlan, PLAN_KINDS};
use minipod_proto::v1::{Object, PersistentVolumeClaim as Claim, Time};
use minipod_proto::{Kind, Resource};

use crate::check::cluster_state::ClusterState;
use crate::check::finding::Evaluation;
use crate::view::backups::resume_command;

/// The maximum clock skew expected between healthy machines.
const CLOCK_TOLERANCE_SECONDS: i64 = 600;

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    let destinations =
        Vec::from_iter(cluster_state.objects_of(Kind::BackupDestination).iter().filter_map(BackupDestination::read));
    let mut schedules = Vec::new();
    for object in PLAN_KINDS.into_iter().flat_map(|kind| cluster_state.objects_of(kind)) {
        let Some(plan) = BackupPlan::read(object) else { continue };
        let advice = of_plan(&plan, cluster_state).map(|advice| format!("{} {}: {advice}", plan.kind(), object.key()));
        out.warnings.extend(advice);
        schedules.extend(Some(plan).filter(|plan| !plan.spec.schedule.is_empty()));
    }

    for claim in cluster_state.objects_of(Kind::PersistentVolumeClaim).iter().filter_map(Object::as_claim) {
        let size = claim.resize_problem().map(|why| format!("claim {} cannot get its size: {why}", claim.key()));
        out.warnings
            .extend([left_out(claim, &schedules), size, shared_machine(claim, &destinations)].into_iter().flatten());
    }

    if !destinations.is_empty() {
        out.warnings.extend(cluster_state.node_local_images.iter().map(|name| node_local_warning(name)));
    }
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

fn left_out(claim: &Claim, schedules: &[BackupPlan]) -> Option<String> {
    let is_foreign = !claim.is_directory() && !claim.volume_name().is_empty();
    let plan = schedules.iter().find(|plan| is_foreign && plan.covers(claim.meta()))?;
    Some(format!(
        "{} {} leaves out claim {}, which is no directory of a node. Protect its volume with other tools, and add the \
         claim to the plan's spec.exclude",
        plan.kind(),
        plan.metadata.name,
        claim.key()
    ))
}

fn shared_machine(claim: &Claim, destinations: &[BackupDestination]) -> Option<String> {
    let name = claim.data().backup?.destination;
    let directory =
        destinations.iter().find(|destination| destination.metadata.name == name)?.spec.directory.as_ref()?;
    (claim.node() == Some(&directory.node)).then(|| {
        format!(
            "claim {} and its backups in destination {name} are on the same node {}. Unless {} is a mount of another \
             machine, the loss of that node takes both",
            claim.key(),
            directory.node,
            directory.path
        )
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::claim_data::LastBackup;
    use minipod_proto::manifest;
    use minipod_proto::v1::{Problem, ProblemList};

    use super::*;

    fn object(kind: Kind, fields: &str) -> Object {
        let namespace = if kind.namespaced() { "shop" } else { "''" };
        let metadata = format!("metadata: {{name: a, namespace: {namespace}}}");
        let text = format!("{{apiVersion: minipod.dev/v1, kind: {kind}, {metadata}, {fields}}}");
        Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object")
    }

    fn claim() -> Claim {
        let mut claim = Claim::default();
        (claim.meta_mut().namespace, claim.meta_mut().name) = ("shop".into(), "data".into());
        claim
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
    fn a_node_local_image_is_reported_once_the_cluster_has_backups() {
        let mut cluster_state = ClusterState { node_local_images: vec!["shop:1".into()], ..ClusterState::default() };
        let mut out = Evaluation::default();
        evaluate(&cluster_state, &mut out);
        assert!(out.warnings.is_empty());

        cluster_state.objects.insert(Kind::BackupDestination, Ok(vec![object(Kind::BackupDestination, "spec: {}")]));
        evaluate(&cluster_state, &mut out);
        assert!(out.warnings.concat().contains("image shop:1 exists only on nodes"), "{:?}", out.warnings);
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
    fn a_claim_that_its_schedule_cannot_back_up_is_reported() {
        let mut foreign = claim();
        foreign.spec.get_or_insert_default().volume_name = "nas".into();
        foreign.bar_from_directory();
        for (exclude, want) in [
            ("", "ClusterBackupPlan a leaves out claim shop/data"),
            ("{path: /tmp}", "leaves out"),
            ("{namespace: shop}", ""),
        ] {
            let plan = object(Kind::ClusterBackupPlan, &format!("spec: {{schedule: x, exclude: [{exclude}]}}"));
            assert_warns(vec![plan, foreign.clone().into()], "", want);
        }
    }

    #[test]
    fn a_claim_on_the_node_of_its_backups_is_reported() {
        for (node, want) in [("a", ""), ("nas", "on the same node nas")] {
            let mut claim = claim();
            claim.bind(node);
            claim.change_data(|data| data.backup = Some(LastBackup { destination: "a".into(), ..Default::default() }));
            let destination = object(Kind::BackupDestination, "spec: {directory: {node: nas, path: /b}}");
            assert_warns(vec![claim.into(), destination], "", want);
        }
    }
}
