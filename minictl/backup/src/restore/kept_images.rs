//! Warns about Deployments that will start on restored data with other images than those that wrote it. A restore changes
//! an existing Deployment only to undo a failed automatic update.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::console::{print_note, print_warning};
use minictl_core::rollouts::view::guarded_rollout;
use minictl_core::view::text;
use minipod_api_types::image_pins::{ImagePin, ImagePins, without_digest};
use minipod_api_types::image_updates::held_after_backup;
use minipod_api_types::revision_choice::plan_restore;
use minipod_api_types::revision_record::{RevisionHistory, pins_of};
use minipod_proto::annotation_record::RecordError;
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, claims, images, templates};

use super::volume_data::GroupRestore;
use super::{RestoreRun, objects, workloads};

/// An image reference without a digest, and its content if that is known.
struct VersionedImage {
    name: String,
    pin: Option<ImagePin>,
}

impl VersionedImage {
    fn matches(&self, other: &VersionedImage) -> bool {
        match (&self.pin, &other.pin) {
            (Some(own), Some(pin)) => own.is_same_content(pin),
            _ => self.name == other.name,
        }
    }

    fn describe(&self) -> String {
        match &self.pin {
            Some(pin) => format!("{}@{}", self.name, guarded_rollout::version(pin)),
            None => self.name.clone(),
        }
    }
}

impl RestoreRun<'_> {
    /// Prints nothing about objects that it cannot read. A test restore has no Deployments from before it.
    pub(super) async fn warn_of_other_images(&self, fills: &[GroupRestore]) {
        let mut claims_by_backup: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
        for GroupRestore { namespace, spec, .. } in fills.iter().filter(|fill| fill.spec.from_namespace.is_empty()) {
            let names = spec.claims.iter().map(|claim| claim.name.as_str());
            claims_by_backup.entry((namespace.as_str(), spec.backup.as_str())).or_default().extend(names);
        }

        let connection = self.connection;
        for ((namespace, backup), restored) in claims_by_backup {
            let mut users = workloads::visible(connection, Kind::Deployment, namespace).await.unwrap_or_default();
            for held in users.extract_if(.., |user| held_after_backup(user.meta(), backup).is_some()) {
                print_note!("deployment/{} returns to its earlier version together with the data", held.meta().name);
            }
            users
                .retain(|user| templates::pod_of(user).is_some_and(|pod| !claims::of_pod(&pod).is_disjoint(&restored)));
            if users.is_empty() {
                continue;
            }

            let sets = workloads::visible(connection, Kind::ReplicaSet, namespace).await.unwrap_or_default();
            let saved = objects::read_quietly(connection, &self.backup_name(namespace, backup)).await;
            for deployment in &users {
                match image_warning(deployment, &sets, &saved) {
                    Ok(Some(warning)) => print_warning!("{}", text::line(&warning)),
                    Ok(None) => {}
                    Err(error) => print_warning!("cannot tell whether the images fit the restored data: {error}"),
                }
            }
        }
    }
}

/// `sets` has the ReplicaSets of the namespace, and `saved` has the objects of the backup.
fn image_warning(deployment: &Object, sets: &[Object], saved: &[Object]) -> Result<Option<String>, RecordError> {
    let meta = deployment.meta();
    let old = saved.iter().find(|object| object.kind_of() == Some(Kind::Deployment) && object.meta().name == meta.name);
    let Some(old) = old else { return Ok(None) };

    let mut replaced = match plan_restore(old, saved)? {
        Some(plan) => images_of(&plan.deployment, &plan.pins),
        None => images_of(old, &ImagePins::default()),
    };

    let running = running_images(deployment, sets)?;
    replaced.retain(|image| !running.iter().any(|other| other.matches(image)));
    if replaced.is_empty() {
        return Ok(None);
    }

    let name = minictl_core::objects::name(deployment);
    Ok(Some(format!(
        "{name} starts on the restored data with other images than in the backup, which has {}. To return to those, \
         run `minictl rollout undo {name} -n {} --to-revision N` with a revision from `rollout history`, and \
         restore again",
        Vec::from_iter(replaced.iter().map(VersionedImage::describe)).join(", "),
        meta.namespace
    )))
}

/// The images that the Deployment's next pod gets.
fn running_images(deployment: &Object, sets: &[Object]) -> Result<Vec<VersionedImage>, RecordError> {
    let meta = deployment.meta();
    let mut own = sets.iter().filter(|set| set.meta().controller().is_some_and(|owner| owner.uid == meta.uid));
    let history = RevisionHistory::of(meta, own.clone())?;
    let revision = match GuardVerdict::of(meta)?.unwrap_or_default().phase {
        RolloutPhase::GoingBack | RolloutPhase::RolledBack | RolloutPhase::Waiting => history.last_good(),
        _ => history.current(),
    };

    Ok(match revision.and_then(|revision| own.find(|set| set.meta().name == revision.set)) {
        Some(set) => images_of(set, &pins_of(set.meta())?),
        None => images_of(deployment, &ImagePins::default()),
    })
}

fn images_of(workload: &Object, pins: &ImagePins) -> Vec<VersionedImage> {
    let pod = templates::pod_of(workload).unwrap_or_default();
    let references = BTreeSet::from_iter(images::of_spec(pod.spec()).map(|(reference, _)| reference));

    let mut all = Vec::new();
    for reference in references {
        let named = reference.split_once('@').map(|(_, digest)| ImagePin::of_digest(digest));
        let pin = named.or_else(|| pins.get(reference).cloned());
        all.push(VersionedImage { name: without_digest(reference).to_owned(), pin });
    }

    all
}
