//! Rollout details for the dashboard: the revisions that the pods of an app (a top-level workload) run, and the desired
//! revision. A *guarded* rollout rolls back automatically if its new pods fail.

use minictl_core::rollouts::view::guarded_rollout;
use minictl_core::rollouts::view::progress::{self, UpdateProgress};
use minictl_core::view::text::counted;
use minipod_api_types::ReplicaSet;
use minipod_api_types::image_pins::ImagePins;
use minipod_api_types::revision_record::{NUMBER as REVISION, pins_of};
use minipod_dashboard_html::{Health, LabeledValue};
use minipod_proto::annotation_record::RecordError;
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};

use super::workloads::ROLLING_KINDS;

/// One revision of a workload's pod template.
pub struct RevisionSummary {
    name: String,
    /// Only Deployments and their ReplicaSets have a number.
    number: Option<u64>,
    /// The name and the image of each container.
    images: Vec<(String, String)>,
    /// The versions of a ReplicaSet's images.
    pins: Result<ImagePins, RecordError>,
    /// A ReplicaSet's pod count.
    pods: i64,
}

impl RevisionSummary {
    pub fn new(workload: &Object) -> RevisionSummary {
        let meta = workload.meta();
        let pod = templates::pod_of(workload).unwrap_or_default();
        let is_set = workload.kind_of() == Some(Kind::ReplicaSet);
        RevisionSummary {
            name: meta.name.clone(),
            number: meta.annotations.get(REVISION).and_then(|number| number.parse().ok()),
            images: pod.spec().containers.iter().map(|it| (it.name.clone(), it.image.clone())).collect(),
            pins: pins_of(meta),
            pods: if is_set { ReplicaSet::of(workload).status.replicas } else { 0 },
        }
    }

    fn with_version(&self, image: &str) -> String {
        match self.pins.as_ref().map(|pins| pins.get(image)) {
            Ok(Some(pin)) => format!("{image}@{}", guarded_rollout::version(pin)),
            Ok(None) => image.to_owned(),
            Err(_) => format!("{image}, whose pinned version is unreadable"),
        }
    }

    fn facts(&self, title: &str, image_title: &str, remark: &str) -> Vec<LabeledValue> {
        let fact = |title: String, text: String| LabeledValue::new(title, Health::Neutral, text);
        let number = self.number.map(|number| fact(title.to_owned(), format!("{number}{remark}")));
        let images =
            self.images.iter().map(|(name, image)| fact(format!("{image_title} of {name}"), self.with_version(image)));
        number.into_iter().chain(images).collect()
    }
}

/// The earlier revisions that still serve come first. The cause of a failure is in the output of `why`.
pub fn facts(app: &Object, mut revisions: Vec<&RevisionSummary>) -> Vec<LabeledValue> {
    let mut newest = RevisionSummary::new(app);
    if let Some(set) = revisions.iter().find(|set| set.number == newest.number) {
        newest.pins.clone_from(&set.pins);
    }

    let (verdict, record_error) = match GuardVerdict::of(app.meta()) {
        Ok(verdict) => (verdict, None),
        Err(error) => (None, Some(error)),
    };
    let failure = verdict.as_ref().filter(|verdict| verdict.phase.has_failed());
    let progress = app.kind_of().filter(|kind| ROLLING_KINDS.contains(kind)).map(|_| progress::of(app));
    // The last good revision of an app that is scaled to zero has no pods.
    let serves = |set: &RevisionSummary| set.pods > 0 || failure.is_some_and(|verdict| verdict.stable == set.name);
    revisions.retain(|set| set.number != newest.number && serves(set));
    revisions.sort_by_key(|set| set.number);

    let mut facts = Vec::new();
    for set in &revisions {
        let pods = format!(", with {}", counted(set.pods.unsigned_abs(), "pod"));
        facts.extend(set.facts("Revision", "Image", &pods));
    }
    facts.extend(match &progress {
        _ if failure.is_some() => newest.facts("Failed revision", "Its image", ""),
        _ if !revisions.is_empty() => newest.facts("New revision", "Its image", ""),
        // Without ReplicaSets, the dashboard does not know the images of the pods that are not updated yet.
        Some(UpdateProgress::InProgress(_) | UpdateProgress::Stuck(_)) if app.kind_of() != Some(Kind::Deployment) => {
            newest.facts("Revision", "Wanted image", "")
        }
        _ => newest.facts("Revision", "Image", ""),
    });
    facts.extend(progress.map(|progress| {
        let (health, words) = match (progress, failure) {
            (UpdateProgress::Done, _) => (Health::Good, "complete".to_owned()),
            (UpdateProgress::InProgress(state), _) => (Health::Changing, state),
            (UpdateProgress::Stuck(_), None) => (Health::Warning, "stopped".to_owned()),
            (UpdateProgress::Stuck(_), Some(verdict)) => (Health::Warning, failure_words(verdict.phase).to_owned()),
        };
        LabeledValue::new(if verdict.is_some() { "Guarded rollout" } else { "Rollout" }, health, words)
    }));

    let problems = verdict.iter().flat_map(guarded_rollout::problems);
    facts.extend(problems.map(|(title, text)| LabeledValue::new(title, Health::Warning, text)));
    facts.extend(record_error.map(|error| LabeledValue::new("Unreadable record", Health::Warning, error.to_string())));
    facts
}

fn failure_words(phase: RolloutPhase) -> &'static str {
    match phase {
        RolloutPhase::GoingBack => "failed, and rolls back",
        RolloutPhase::RolledBack => "failed, and has rolled back",
        RolloutPhase::Held => "failed, and stays because of its PVCs",
        RolloutPhase::Waiting => "failed, and cannot roll back yet",
        RolloutPhase::Failed | RolloutPhase::Watching | RolloutPhase::Released => "failed",
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::guarded_rollouts::{GUARDED, RECORD, RELEASE};
    use serde_json::json;

    use super::*;

    fn workload(kind: Kind, revision: u8, pods: u8, verdict: Option<&str>) -> Object {
        let mut annotations = json!({REVISION: revision.to_string()});
        if let Some(phase) = verdict {
            let record = json!({"phase": phase, "stable": "web-1"}).to_string();
            json_patch::merge(&mut annotations, &json!({RELEASE: GUARDED, RECORD: record}));
        }

        let containers = json!([{"name": "web", "image": format!("web:{revision}")}]);
        let json = json!({"apiVersion": kind.api_version(), "kind": kind.name(),
            "metadata": {"name": format!("web-{revision}"), "annotations": annotations},
            "spec": {"replicas": 2, "template": {"spec": {"containers": containers}}},
            "status": {"replicas": pods, "updatedReplicas": pods, "availableReplicas": pods}});
        Object::from_json(kind, json).expect("an object")
    }

    #[test]
    fn the_revision_that_serves_comes_before_one_that_is_new_or_has_failed() {
        let old = |pods| format!("Revision: 1, with {pods}; Image of web: web:1; ");
        let failed = "Failed revision: 3; Its image of web: web:3; Guarded rollout: failed, and has rolled back";
        for (pods, verdict, expected) in [
            ([0, 0, 2], None, "Revision: 3; Image of web: web:3; Rollout: complete".to_owned()),
            ([1, 0, 1], None, old("1 pod") + "New revision: 3; Its image of web: web:3; Rollout: 1 of 2 pods"),
            ([2, 0, 0], Some("RolledBack"), old("2 pods") + failed),
            ([0, 0, 0], Some("RolledBack"), old("0 pods") + failed),
        ] {
            let sets = (1..).zip(pods).map(|(number, pods)| workload(Kind::ReplicaSet, number, pods, None));
            let sets = Vec::from_iter(sets.map(|set| RevisionSummary::new(&set)));
            let facts = facts(&workload(Kind::Deployment, 3, pods[2], verdict), sets.iter().collect());
            let lines = Vec::from_iter(facts.iter().map(|fact| format!("{}: {}", fact.title, fact.value.text)));
            assert!(lines.join("; ").starts_with(&expected), "{lines:?}");
        }
    }
}
