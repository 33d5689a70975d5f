//! Warns of the faults that the API server lists only after a wait. A user runs `check` right after a change, and
//! cannot wait for minutes. These warnings also come with an API server that has no list.

use std::collections::BTreeSet;

use minipod_cluster_images::{ClusterImage, REDUNDANT, WANTED_COPIES, can_keep};
use minipod_proto::claims::Directory;
use minipod_proto::data_kinds::{BackupDestination, BackupPlan, Phase};
use minipod_proto::sidecars::{self, Sidecar};
use minipod_proto::sleep::CannotWake;
use minipod_proto::v1::{Node, Object, Time};
use minipod_proto::{Kind, Resource};

use crate::check::facts::Facts;
use crate::check::finding::Judgement;
use crate::operations::progress;
use crate::view::images;
use crate::view::sidecar::{hold_up, in_namespace};

/// A move, a restore or the first standby copy may wait this long.
const WAIT_SECONDS: i64 = 600;

/// The fault of an object, in the words of the API server's cause.
type Rule = fn(&Object, &Facts) -> Option<String>;

/// Each rule, with its kinds and the verb of the command that says more.
const RULES: [(&[Kind], &str, Rule); 6] = [
    (&[Kind::Deployment, Kind::StatefulSet], "why", of_sleeper),
    (&sidecars::KINDS, "why", of_sidecar),
    (&[Kind::BackupPlan, Kind::ClusterBackupPlan], "describe", of_plan),
    (&[Kind::PersistentVolumeClaim], "describe", of_claim),
    (&[Kind::VolumeMove, Kind::VolumeRestore], "describe", of_operation),
    (&[Kind::ClusterImage], "describe", of_image),
];

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    let listed = facts.problems.iter().flatten().flat_map(|list| &list.problems);
    let listed = BTreeSet::from_iter(listed.map(|one| (&*one.object_kind, &*one.namespace, &*one.name)));
    for (kinds, verb, rule) in RULES {
        for kind in kinds {
            for object in facts.objects_of(*kind) {
                let meta = object.meta();
                let is_listed = listed.contains(&(kind.name(), &*meta.namespace, &*meta.name));
                let Some(cause) = rule(object, facts).filter(|_| !is_listed) else { continue };
                let kind = kind.name().to_ascii_lowercase();
                let argument = in_namespace(&format!("{kind}/{}", meta.name), &meta.namespace);
                out.warnings.push(format!("{kind} {}: {cause}. See: minictl {verb} {argument}", object.key()));
            }
        }
    }
}

fn of_sleeper(workload: &Object, _: &Facts) -> Option<String> {
    Some(format!("it cannot wake: {}", CannotWake::while_down(&workload.to_json()["status"])?.message))
}

fn of_sidecar(object: &Object, _: &Facts) -> Option<String> {
    let Sidecar { metadata, status, .. } = Sidecar::read(object.as_document()?)?;
    let is_under_way =
        status.phase == sidecars::Phase::Progressing && status.observed_generation >= metadata.generation;
    Some(format!("its release is held up: {}", hold_up(&status).filter(|_| is_under_way)?))
}

fn of_plan(object: &Object, facts: &Facts) -> Option<String> {
    let plan = BackupPlan::read(object).filter(|plan| !plan.spec.suspend)?;
    let status = &plan.status;
    if status.phase == Phase::Failed || status.failures > 0 {
        let why = if status.last_failure.is_empty() { &status.message } else { &status.last_failure };
        Some(format!("the last backup has failed: {why}"))
    } else if plan.is_overdue(Time::from_unix_ms(facts.store.now_ms)) {
        Some(format!("the backup of {} is overdue", status.due_at?))
    } else {
        Some(format!("the plan cannot make its next backup, because {}", obstacle(&plan, facts)?))
    }
}

fn obstacle(plan: &BackupPlan, facts: &Facts) -> Option<String> {
    let BackupPlan { metadata, spec, status } = Some(plan).filter(|plan| !plan.spec.schedule.is_empty())?;
    if status.observed_generation > 0 && status.observed_generation == metadata.generation && status.due_at.is_none() {
        return Some(format!("the schedule {:?} has no next time", spec.schedule));
    }
    // A kind that minictl could not list may have any object.
    let listed = |kind: Kind| facts.objects.get(&kind)?.as_ref().ok();
    let destinations = Vec::from_iter(listed(Kind::BackupDestination)?.iter().filter_map(BackupDestination::read));
    plan.destination_obstacle(&destinations).or_else(|| {
        let claims = listed(Kind::PersistentVolumeClaim)?.iter().map(Object::meta);
        let own = claims.filter(|claim| claim.namespace == metadata.namespace);
        let missing = spec.claims.iter().find(|name| !own.clone().any(|claim| claim.name == **name))?;
        Some(format!("claim {missing:?} does not exist"))
    })
}

/// A Lost claim breaks a rule.
fn of_claim(object: &Object, facts: &Facts) -> Option<String> {
    let claim = object.as_claim().filter(|claim| !claim.is_lost())?;
    let data = claim.data();
    if data.awaits_restore {
        return Some("the claim waits for its restore".to_owned());
    }
    let limit_ms = data.standby_policy()?.old_after_ms();
    let has_data = claim.node().is_some() && claim.directory() != Directory::NotMade;
    let state = match &data.standby {
        Some(copy) if facts.store.now_ms.saturating_sub(copy.time_ms()) <= limit_ms => return None,
        Some(copy) => format!("is old, from {}", Time::from_unix_ms(copy.time_ms())),
        None if !data.standby_problem.is_empty() || (has_data && has_waited(object, facts)) => "is missing".to_owned(),
        None => return None,
    };
    let why =
        if data.standby_problem.is_empty() { "the next copy is slow, or has not begun" } else { &data.standby_problem };
    Some(format!("the standby copy {state}: {why}"))
}

/// A copy of much data may take any time.
fn of_operation(object: &Object, facts: &Facts) -> Option<String> {
    let status = progress(object);
    let why = if status.message.is_empty() { "no API server has begun it" } else { &status.message };
    let waits = status.phase != Phase::Copying && !status.phase.is_finished();
    (waits && has_waited(object, facts)).then(|| format!("it still waits: {why}"))
}

fn has_waited(object: &Object, facts: &Facts) -> bool {
    let created = object.meta().creation_timestamp;
    created.is_some_and(|created| created.plus_seconds(WAIT_SECONDS).unix_ms() < facts.store.now_ms)
}

/// One copy is all that a cluster of one node can have.
fn of_image(object: &Object, facts: &Facts) -> Option<String> {
    let image = ClusterImage::read(object)?;
    images::unavailable(&image).or_else(|| {
        let able: Vec<&Node> = facts.store.nodes.values().filter(|node| can_keep(node)).collect();
        // The condition waits for a keeper that may only reboot.
        let away = image.status.versions.iter().find_map(|version| {
            let keepers = able.iter().filter(|node| version.nodes.iter().any(|keeper| keeper == node.name()));
            let (ready, silent): (Vec<&Node>, Vec<&Node>) = keepers.copied().partition(|node| node.is_ready());
            let first = silent.first().filter(|_| ready.len() < WANTED_COPIES)?;
            Some(format!("node {} has one, and is not ready", first.name()))
        });
        let reason = image.lacks(REDUNDANT).map(|lack| lack.message.clone()).or(away)?;
        (able.len() >= WANTED_COPIES).then(|| format!("image {} has too few copies: {reason}", image.spec.image))
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::claim_data::{Policy, StandbyPolicy};
    use minipod_proto::v1::{Document, PersistentVolumeClaim, Problem, ProblemList};
    use minipod_proto::{features, manifest};

    use super::*;

    /// The object `shop/x`, or `x`, from the start of 2026.
    fn object(kind: Kind, fields: &str) -> Object {
        let (version, namespace) = (kind.api_version(), if kind.namespaced() { "shop" } else { "''" });
        let metadata =
            format!("metadata: {{name: x, namespace: {namespace}, creationTimestamp: '2026-01-01T00:00:00Z'}}");
        let text = format!("{{apiVersion: {version}, kind: {kind}, {metadata}, {fields}}}");
        Document::from_json(manifest::parse_value(&text).expect("YAML")).expect("a document").into()
    }

    /// The warnings on 2026-01-10, in a cluster of two nodes.
    fn warnings(object: &Object, is_listed: bool) -> String {
        let (kind, meta) = (object.kind_of().expect("a kind"), object.meta().clone());
        let (object_kind, namespace, name) = (kind.name().to_owned(), meta.namespace, meta.name);
        let problems =
            Vec::from_iter(is_listed.then(|| Problem { object_kind, namespace, name, ..Problem::default() }));
        let mut facts =
            Facts { problems: Some(Ok(ProblemList { problems, ..Default::default() })), ..Facts::default() };
        facts.store.now_ms = 1_768_003_200_000;
        for name in ["a", "b"] {
            let mut node = Node::default();
            node.meta_mut().name = name.to_owned();
            node.status_mut().declared_features.push(features::CLUSTER_IMAGES.to_owned());
            facts.store.nodes.insert(name.to_owned(), node);
        }
        facts.objects.extend([(Kind::BackupDestination, Ok(Vec::new())), (kind, Ok(vec![object.clone()]))]);
        let mut out = Judgement::default();
        judge(&facts, &mut out);
        assert!(out.findings.is_empty());
        out.warnings.join("\n")
    }

    #[test]
    fn a_fault_is_named_at_once_and_not_beside_its_problem() {
        let sleeper = |kind: Kind, state: &str| {
            let rest = "message: why, lastTransitionTime: '2026-01-01T00:00:00Z'";
            let conditions =
                format!("{{type: Sleeping, reason: {state}, {rest}}}, {{type: CannotWake, reason: NoNode, {rest}}}");
            object(kind, &format!("status: {{conditions: [{conditions}]}}"))
        };
        let sidecar = |phase: &str, reason: &str| {
            let problem = format!("{{pod: shop/p, reason: {reason}, message: no leeway}}");
            object(Kind::Sidecar, &format!("status: {{phase: {phase}, problems: [{problem}]}}"))
        };
        let image = |lack: &str| {
            let condition = format!("{{type: {lack}, status: 'False', message: why}}");
            object(Kind::ClusterImage, &format!("spec: {{image: app}}, status: {{conditions: [{condition}]}}"))
        };
        let claim = |problem: &str| {
            let mut claim = PersistentVolumeClaim::default();
            claim.change_data(|data| {
                data.policy = Some(Policy { standby: Some(StandbyPolicy::default()), ..Policy::default() });
                data.standby_problem = problem.to_owned();
            });
            Object::from(claim)
        };
        let plan = |fields: &str| object(Kind::BackupPlan, fields);
        for (object, want) in [
            (sleeper(Kind::Deployment, "Awake"), ""),
            (
                sleeper(Kind::Deployment, "Stopped"),
                "shop/x: it cannot wake: why. See: minictl why deployment/x -n shop",
            ),
            (sleeper(Kind::StatefulSet, "WakeFailed"), "it cannot wake: why"),
            (sidecar("Progressing", "DisruptionBudget"), "is held up: pod shop/p waits: no leeway"),
            (sidecar("Progressing", "NameConflict"), ""),
            (sidecar("Complete", "DisruptionBudget"), ""),
            (plan("status: {phase: Succeeded}"), ""),
            (plan("status: {failures: 1, lastFailure: disk full}"), "the last backup has failed: disk full"),
            (plan("spec: {schedule: x}, status: {dueAt: '2026-01-09T00:00:00Z'}"), "is overdue"),
            (plan("spec: {schedule: x, destination: nas}"), "destination \"nas\" does not exist"),
            (object(Kind::VolumeMove, "status: {phase: Switching, doneBytes: 7, message: why}"), "still waits: why"),
            (object(Kind::VolumeRestore, "status: {phase: Copying}"), ""),
            (claim(""), ""),
            (claim("no second node"), "the standby copy is missing: no second node"),
            (image("Other"), ""),
            (image(REDUNDANT), "image app has too few copies: why"),
            (image(minipod_cluster_images::AVAILABLE), "image app is not available: why"),
        ] {
            let found = warnings(&object, false);
            assert!(found.contains(want) && found.is_empty() == want.is_empty(), "want {want:?}: {found}");
            assert_eq!(warnings(&object, true), "");
        }
    }
}
