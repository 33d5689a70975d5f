//! Warns of data that is less safe than its owner has asked for: backups that fail, will fail, are overdue or share a
//! machine with their claim, and standby copies that are not renewed. No data is lost yet, so no invariant is broken.

use minipod_proto::data_kinds::{BackupDestination, BackupPlan, PLAN_KINDS, Phase};
use minipod_proto::v1::{Object, PersistentVolumeClaim, Time};
use minipod_proto::{Kind, Resource};

use crate::check::facts::Facts;
use crate::check::finding::Judgement;
use crate::view::claim_data::standby_age;

/// A standby copy counts as old after this many times its wanted age. One or two slow rounds are no fault.
const OLD_FACTOR: i64 = 3;

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    let now = Time::from_unix_ms(facts.store.now_ms);
    for kind in PLAN_KINDS {
        for object in facts.objects_of(kind) {
            let Some(plan) = BackupPlan::read(object) else { continue };
            let problem = plan_problem(&plan, now).or_else(|| missing_object(&plan, facts));
            out.warnings.extend(problem.map(|problem| format!("{kind} {}: {problem}", object.key())));
        }
    }
    let destinations = facts.objects_of(Kind::BackupDestination).iter().filter_map(BackupDestination::read);
    let destinations: Vec<BackupDestination> = destinations.collect();
    for claim in facts.objects_of(Kind::PersistentVolumeClaim).iter().filter_map(Object::as_claim) {
        out.warnings.extend(shared_machine(claim, &destinations));
        out.warnings.extend(old_standby(claim, now));
    }
}

fn plan_problem(plan: &BackupPlan, now: Time) -> Option<String> {
    let status = &plan.status;
    let mut problems = Vec::new();
    if let Some(due) = status.due_at.filter(|_| plan.is_overdue(now)) {
        problems.push(format!("the backup of {due} is overdue"));
    }
    if status.phase == Phase::Failed || status.failures > 0 {
        let why = if status.last_failure.is_empty() { &status.message } else { &status.last_failure };
        problems.push(format!("the last backup has failed: {why}"));
    }
    (!problems.is_empty()).then(|| problems.join(", and "))
}

/// The destination or the claim that a schedule names, and that does not exist.
fn missing_object(plan: &BackupPlan, facts: &Facts) -> Option<String> {
    let spec = Some(&plan.spec).filter(|spec| !spec.schedule.is_empty())?;
    // A kind that minictl could not list may have any object.
    let listed = |kind: Kind| facts.objects.get(&kind).and_then(|objects| objects.as_ref().ok());
    // The name `default` also stands for the only destination.
    let has_destination = listed(Kind::BackupDestination).is_none_or(|all| {
        all.iter().any(|it| it.meta().name == spec.destination) || (spec.destination == "default" && all.len() == 1)
    });
    let missing = if has_destination {
        let all = listed(Kind::PersistentVolumeClaim)?;
        let exists =
            |name: &str| all.iter().any(|it| it.meta().namespace == plan.metadata.namespace && it.meta().name == name);
        format!("claim {:?}", spec.claims.iter().find(|name| !exists(name))?)
    } else {
        format!("destination {:?}", spec.destination)
    };
    Some(format!("the next backup will fail, because {missing} does not exist"))
}

fn shared_machine(claim: &PersistentVolumeClaim, destinations: &[BackupDestination]) -> Option<String> {
    let name = claim.data().backup?.destination;
    let directory = destinations.iter().find(|it| it.metadata.name == name)?.spec.directory.as_ref()?;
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

fn old_standby(claim: &PersistentVolumeClaim, now: Time) -> Option<String> {
    let data = claim.data();
    let limit_ms = i64::from(data.standby_policy()?.max_age_seconds) * OLD_FACTOR * 1_000;
    let state = match &data.standby {
        _ if data.standby_problem.is_empty() => return None,
        Some(standby) if now.unix_ms().saturating_sub(standby.time_ms()) <= limit_ms => return None,
        Some(standby) => format!("is {} old", standby_age(standby, now)),
        None => "is missing".to_owned(),
    };
    Some(format!("the standby copy of claim {} {state}: {}", claim.key(), data.standby_problem))
}

#[cfg(test)]
mod tests {
    use minipod_proto::claim_data::{LastBackup, Policy, Standby, StandbyPolicy};
    use minipod_proto::manifest;
    use minipod_proto::v1::MicroTime;

    use super::*;

    fn warnings(objects: Vec<Object>) -> String {
        let mut facts = Facts::default();
        facts.store.now_ms = 7_200_000;
        for object in objects {
            facts.objects.insert(object.kind_of().expect("a kind"), Ok(vec![object]));
        }
        let mut out = Judgement::default();
        judge(&facts, &mut out);
        assert!(out.findings.is_empty());
        out.warnings.join("\n")
    }

    fn object(kind: Kind, fields: &str) -> Object {
        let text = format!("{{apiVersion: minipod.dev/v1, kind: {kind}, metadata: {{name: a}}, {fields}}}");
        Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object")
    }

    #[test]
    fn a_plan_that_fails_or_is_overdue_is_named() {
        for (status, want) in [
            ("phase: Succeeded, dueAt: '1970-01-01T01:30:00Z'", ""),
            ("dueAt: '1970-01-01T00:30:00Z'", "is overdue"),
            ("phase: Copying, failures: 1, lastFailure: disk full", "has failed: disk full"),
        ] {
            let found =
                warnings(vec![object(Kind::BackupPlan, &format!("spec: {{schedule: x}}, status: {{{status}}}"))]);
            assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{status}: {found}");
        }
    }

    #[test]
    fn a_schedule_with_a_missing_destination_or_claim_is_named() {
        for (spec, want) in [
            ("schedule: x, destination: a, claims: [data]", ""),
            ("schedule: x, destination: default", ""),
            ("schedule: x, destination: b", "destination \"b\" does not exist"),
            ("schedule: x, destination: a, claims: [data, gone]", "claim \"gone\" does not exist"),
            ("destination: b", ""),
        ] {
            let plan = object(Kind::BackupPlan, &format!("spec: {{{spec}}}"));
            let mut claim = PersistentVolumeClaim::default();
            claim.meta_mut().name = "data".into();
            let found = warnings(vec![plan, claim.into(), object(Kind::BackupDestination, "spec: {}")]);
            assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{spec}: {found}");
        }
    }

    #[test]
    fn a_claim_with_weak_copies_is_named() {
        for (node, age_ms, problem, want) in [
            ("a", Some(1_000), "", ""),
            ("nas", Some(1_000), "", "on the same node nas"),
            ("a", Some(20_000), "disk full", ""),
            ("a", Some(40_000), "disk full", "is 40s old: disk full"),
            ("a", None, "no second node", "is missing: no second node"),
            ("a", None, "", ""),
        ] {
            let mut claim = PersistentVolumeClaim::default();
            claim.bind(node);
            claim.change_data(|data| {
                let standby = Some(StandbyPolicy { max_age_seconds: 10, ..StandbyPolicy::default() });
                data.policy = Some(Policy { standby, ..Policy::default() });
                let time = age_ms.map(|ms| MicroTime::from_unix_ms(7_200_000 - ms));
                data.standby = time.map(|time| Standby { time, ..Standby::default() });
                data.standby_problem = problem.into();
                data.backup = Some(LastBackup { destination: "a".into(), ..LastBackup::default() });
            });
            let destination = object(Kind::BackupDestination, "spec: {directory: {node: nas, path: /b}}");
            let found = warnings(vec![claim.into(), destination]);
            assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{want}: {found}");
        }
    }
}
