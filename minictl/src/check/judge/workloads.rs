//! Warns of workloads that cannot wake, and of releases that have failed or are held up. Like a pod that keeps
//! failing, they break no invariant of the cluster.

use minipod_proto::releases::{ReleasePhase, ReleaseVerdict};
use minipod_proto::sidecars::{self, Phase, Sidecar};
use minipod_proto::sleep::CannotWake;
use minipod_proto::templates::SLEEPING_KINDS;
use minipod_proto::v1::Object;

use crate::check::facts::Facts;
use crate::check::finding::Judgement;
use crate::view::release;
use crate::view::sidecar::{hold_up, in_namespace};

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    for kind in SLEEPING_KINDS.into_iter().chain(sidecars::KINDS) {
        for object in facts.objects_of(kind) {
            let problem = match SLEEPING_KINDS.contains(&kind) {
                true => of_sleep(object).or_else(|| of_guarded_release(object)),
                false => of_release(object),
            };
            let Some(problem) = problem else { continue };
            let (kind, meta) = (kind.name().to_ascii_lowercase(), object.meta());
            let argument = in_namespace(&format!("{kind}/{}", meta.name), &meta.namespace);
            out.warnings.push(format!("{kind} {} {problem}. See: minictl why {argument}", object.key()));
        }
    }
}

fn of_sleep(workload: &Object) -> Option<String> {
    Some(format!("cannot wake: {}", CannotWake::while_down(&workload.to_json()["status"])?.message))
}

fn of_guarded_release(deployment: &Object) -> Option<String> {
    let failure = release::failure(deployment)?;
    let has_gone_back = ReleaseVerdict::of(deployment.meta())?.phase == ReleasePhase::RolledBack;
    Some(format!(
        "{}: {failure}",
        if has_gone_back { "has other pods than its spec says" } else { "is not rolled out" }
    ))
}

fn of_release(object: &Object) -> Option<String> {
    let Sidecar { metadata, status, .. } = Sidecar::read(object.as_document()?)?;
    match status.phase {
        _ if status.observed_generation < metadata.generation => None,
        Phase::RollingBack | Phase::RolledBack | Phase::Failed => {
            Some(format!("is not rolled out: {}", status.message))
        }
        Phase::Progressing => Some(format!("is held up: {}", hold_up(&status)?)),
        Phase::Paused | Phase::Complete => None,
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::Kind;
    use minipod_proto::v1::Document;
    use serde_json::json;

    use super::*;

    #[test]
    fn apps_that_are_down_and_releases_that_stand_still_are_named() {
        let condition = |kind: &str, reason: &str| {
            let since = "2026-01-01T00:00:00Z";
            json!({"type": kind, "reason": reason, "message": "why", "lastTransitionTime": since})
        };
        let sleep = |state, other| json!({"conditions": [condition("Sleeping", state), condition(other, "NoNode")]});
        let release = |phase: &str, reason: &str| {
            let problem = json!({"pod": "shop/p", "reason": reason, "message": "no leeway"});
            json!({"phase": phase, "message": "why", "problems": [problem]})
        };
        for (kind, status, expected) in [
            (Kind::Deployment, sleep("Stopped", "Other"), None),
            (Kind::Deployment, sleep("Awake", "CannotWake"), None),
            (Kind::Deployment, sleep("Stopped", "CannotWake"), Some("cannot wake: why")),
            (Kind::StatefulSet, sleep("WakeFailed", "CannotWake"), Some("cannot wake: why")),
            (Kind::Sidecar, release("RolledBack", ""), Some("is not rolled out: why")),
            (
                Kind::Sidecar,
                release("Progressing", "DisruptionBudget"),
                Some("is held up: pod shop/p waits: no leeway"),
            ),
            (Kind::Sidecar, release("Progressing", "NameConflict"), None),
            (Kind::Sidecar, release("Complete", "LeftOut"), None),
        ] {
            let metadata = json!({"namespace": "shop", "name": "x"});
            let json =
                json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata, "status": status});
            let (mut facts, mut out) = (Facts::default(), Judgement::default());
            facts.objects.insert(kind, Ok(vec![Document::from_json(json).expect("a document").into()]));
            judge(&facts, &mut out);
            let kind = kind.name().to_ascii_lowercase();
            let expected = expected.map(|it| format!("{kind} shop/x {it}. See: minictl why {kind}/x -n shop"));
            assert_eq!(out.warnings.pop(), expected, "{status}");
        }
    }
}
