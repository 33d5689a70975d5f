//! Decides which version of each registry image a Compose service gets. As in Docker, only a pull changes it. A *pin*
//! ties a tag to a digest. No I/O.
//!
//! A Deployment's revisions hold its pins, and `up` changes them with a [`RevisionRequest`]. A Job has them in its
//! pod template, where an annotation tells them apart from the digests of the Compose file and of loaded images.

use std::collections::BTreeMap;

use clap::ValueEnum;
use minipod_api_types::image_pins::{ImagePin, ImagePins, is_pinnable, without_digest};
use minipod_api_types::image_updates::UpdateSettings;
use minipod_api_types::revision_record::{RevisionHistory, RevisionRequest};
use minipod_api_types::{Job, KindContent};
use minipod_proto::annotation_record::{AnnotationRecord, RecordError};
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, Resource, images, templates};
use serde::{Deserialize, Serialize};

use super::changes::{find_by_kind_and_name, is_workload, job_pins, must_run_again};

/// The values of `up --pull`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum PullPolicy {
    /// Ask the registry, and roll out the tags that have moved.
    Always,
    /// Keep each service's version.
    Missing,
    /// Like missing, but fail if a new image is on no node.
    Never,
}

/// Pins by workload name.
type PinsByWorkload = BTreeMap<String, ImagePins>;

/// Saved versions by workload name and image reference.
pub type SavedPins = BTreeMap<String, BTreeMap<String, SavedPin>>;

/// A version that `pull` or `down` has left for the next `up`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SavedPin {
    pub pin: ImagePin,
    /// The [`ProjectPins::baseline`] that the command left behind. If a restore, an undo or an update has changed it
    /// since, `pin` may not match the data any more.
    baseline: Option<String>,
}

/// The image versions of a project before a command changes it.
pub struct ProjectPins<'a> {
    stored: &'a [Object],
    /// What each workload runs.
    running: PinsByWorkload,
    /// What each workload was last asked to run. It differs from `running` after a rollback.
    requested: PinsByWorkload,
    /// What `pull` and `down` have saved for the next `up`.
    pub saved: SavedPins,
}

/// The image versions that `up` gives one workload.
#[derive(Debug, Default)]
pub struct WorkloadPins {
    pub pins: ImagePins,
    /// Whether they start a rollout, or rerun a Job.
    pub are_new: bool,
    /// Whether the controller might choose other versions for a changed template.
    needs_request: bool,
}

impl<'a> ProjectPins<'a> {
    /// `sets` has the ReplicaSets of the namespace. Fails if the versions of a workload are unreadable.
    pub fn new(stored: &'a [Object], sets: &[Object], saved: SavedPins) -> Result<Self, RecordError> {
        let mut project = ProjectPins { stored, running: BTreeMap::new(), requested: BTreeMap::new(), saved };
        for workload in stored.iter().filter(|object| is_workload(object)) {
            let meta = workload.meta();
            if workload.kind_of() == Some(Kind::Job) {
                project.running.insert(meta.name.clone(), job_pins(workload)?);
                continue;
            }

            let own = sets.iter().filter(|set| set.meta().controller().is_some_and(|owner| owner.uid == meta.uid));
            let history = RevisionHistory::of(meta, own)?;
            let running = match GuardVerdict::of(meta)?.unwrap_or_default().phase {
                RolloutPhase::GoingBack | RolloutPhase::RolledBack | RolloutPhase::Waiting => history.last_good(),
                _ => history.current(),
            };
            project.running.extend(running.map(|revision| (meta.name.clone(), revision.pins.clone())));
            project.requested.extend(history.current().map(|revision| (meta.name.clone(), revision.pins.clone())));
        }

        Ok(project)
    }

    /// The version that a workload runs.
    pub fn running(&self, workload: &Object, image: &str) -> Option<&ImagePin> {
        pin_in(&self.running, workload, image)
    }

    /// The version that any Deployment of the project runs. New services and Jobs get it too.
    pub fn shared(&self, image: &str) -> Option<&ImagePin> {
        self.deployments().find_map(|deployment| self.running(deployment, image))
    }

    fn deployments(&self) -> impl Iterator<Item = &'a Object> {
        self.stored.iter().filter(|object| object.kind_of() == Some(Kind::Deployment))
    }

    /// The digest that last worked on a workload's data: for a Job, that of its app. It is empty if it is unknown, and
    /// `None` if the workload does not have the image.
    fn baseline(&self, workload: &Object, image: &str) -> Option<&str> {
        let of_app = if workload.kind_of() == Some(Kind::Job) { self.shared(image) } else { None };
        match of_app.or_else(|| self.running(workload, image)) {
            Some(pin) => Some(&pin.digest),
            None => self.is_deployed(workload, image).then_some(""),
        }
    }

    /// Whether only automatic updates may move this tag, because they wait for a minimum age and a backup. That
    /// includes the Jobs that share it, which may migrate the data.
    pub fn has_automatic_updates(&self, workload: &Object, image: &str) -> bool {
        let is_job = workload.kind_of() == Some(Kind::Job);
        self.deployments().filter(|deployment| is_job || deployment.meta().name == workload.meta().name).any(
            |deployment| UpdateSettings::of(deployment.meta()).is_some() && self.baseline(deployment, image).is_some(),
        )
    }

    /// The entry that makes the next `up` run this version, unless something else changes the version first.
    pub fn saved_entry(&self, workload: &Object, image: &str, pin: ImagePin) -> SavedPin {
        SavedPin { pin, baseline: self.baseline(workload, image).map(str::to_owned) }
    }

    /// The saved version, if it still applies.
    fn saved_pin(&self, workload: &Object, image: &str) -> Option<&ImagePin> {
        let saved = self.saved.get(&workload.meta().name)?.get(image)?;
        let baseline = self.baseline(workload, image);

        // A Job must still catch up if its app got the version first.
        let is_reached = baseline == Some(saved.pin.digest.as_str());
        let is_pending = baseline == saved.baseline.as_deref() && !self.has_automatic_updates(workload, image);
        (is_reached || is_pending).then_some(&saved.pin)
    }

    /// The saved versions of a workload that no longer apply, by image reference.
    pub fn outdated(&self, workload: &Object) -> impl Iterator<Item = (&String, &ImagePin)> {
        let saved = self.saved.get(&workload.meta().name).into_iter().flatten();
        saved
            .filter(move |(image, _)| self.saved_pin(workload, image).is_none())
            .map(|(image, saved)| (image, &saved.pin))
    }

    /// Whether the stored workload already has this reference.
    pub fn is_deployed(&self, planned: &Object, image: &str) -> bool {
        find_by_kind_and_name(self.stored, planned).is_some_and(|stored| tags_of(stored).contains_key(image))
    }

    /// The version that a workload has without a pull, if it is known.
    pub fn present(&self, planned: &Object, image: &str) -> Option<&ImagePin> {
        let own = self.running(planned, image);
        if planned.kind_of() == Some(Kind::Deployment) && self.is_deployed(planned, image) {
            return own;
        }
        own.or_else(|| self.shared(image))
    }

    /// Whether the project has a version of this tag for a workload.
    pub fn has_version(&self, planned: &Object, image: &str) -> bool {
        self.present(planned, image).or(self.saved_pin(planned, image)).is_some()
    }

    /// Gives a new workload this version, as if a `pull` had saved it.
    pub fn adopt(&mut self, planned: &Object, image: &str, pin: ImagePin) {
        let entry = self.saved_entry(planned, image, pin);
        self.saved.entry(planned.meta().name.clone()).or_default().insert(image.to_owned(), entry);
    }

    /// The tags of a workload that a node must resolve, each with the policy for that. `flag` is `--pull`.
    pub fn lookups(&self, planned: &Object, flag: Option<PullPolicy>) -> BTreeMap<String, PullPolicy> {
        let mut lookups = BTreeMap::new();
        for (image, own_policy) in tags_of(planned) {
            let present = self.present(planned, &image);
            let is_deployed = self.is_deployed(planned, &image);
            let is_loaded = present.is_some_and(|pin| pin.digest.is_empty());

            let policy = flag.unwrap_or(own_policy);
            let is_needed = match policy {
                _ if own_policy == PullPolicy::Never || is_loaded => false,
                // With an unknown version, even an unmoved tag would restart the service. That takes the flag.
                PullPolicy::Always => present.is_some() || !is_deployed || flag.is_some(),
                PullPolicy::Missing => false,
                PullPolicy::Never => !is_deployed && present.or(self.saved_pin(planned, &image)).is_none(),
            };
            if is_needed {
                lookups.insert(image, policy);
            }
        }

        lookups
    }

    /// Chooses a workload's versions. `resolved` has the results of its [`Self::lookups`].
    pub fn choose(&self, planned: &Object, resolved: &ImagePins) -> WorkloadPins {
        let is_job = planned.kind_of() == Some(Kind::Job);
        let mut chosen = WorkloadPins::default();
        for (image, policy) in tags_of(planned) {
            let pulled = resolved.get(&image).or(self.saved_pin(planned, &image));
            let present = self.present(planned, &image);
            // A migration must match the app, which may have been updated or rolled back since.
            let kept = if is_job { self.shared(&image).or(present) } else { present };
            let Some(pin) = pulled.or(kept).filter(|pin| !pin.digest.is_empty()) else { continue };

            chosen.are_new |= if is_job {
                pulled.is_some() && differs(pin, present)
            } else {
                differs(pin, pin_in(&self.requested, planned, &image))
            };
            let follows_tag = policy == PullPolicy::Always && !self.has_automatic_updates(planned, &image);
            chosen.needs_request |= differs(pin, present) || (follows_tag && resolved.get(&image).is_none());
            chosen.pins.0.insert(image, pin.clone());
        }

        chosen
    }

    /// Writes the chosen versions into a planned workload. `is_forced` is `--force-recreate`.
    pub fn write(&self, planned: &mut Object, chosen: &WorkloadPins, is_forced: bool) {
        if planned.kind_of() == Some(Kind::Job) {
            // A Job's template is immutable.
            let pins = match find_by_kind_and_name(self.stored, planned) {
                Some(stored) if !is_forced && !chosen.are_new && !must_run_again(stored, planned) => {
                    self.running.get(&stored.meta().name).cloned().unwrap_or_default()
                }
                _ => chosen.pins.clone(),
            };
            pin_job(planned, &pins);
        } else if (chosen.are_new || chosen.needs_request)
            && let Some(meta) = planned.meta_mut()
        {
            RevisionRequest::for_pins(chosen.pins.clone()).write(meta);
        }
    }

    /// What to save before these workloads are removed, so that the next `up` starts the same versions on their data.
    pub fn saved_for_removal(&self, removed: &[&Object]) -> SavedPins {
        let staying = Vec::from_iter(self.stored.iter().filter(|object| !removed.contains(object)).cloned());
        let mut running = self.running.clone();
        running.retain(|name, _| staying.iter().any(|object| is_workload(object) && object.meta().name == *name));
        let afterwards = ProjectPins { stored: &staying, running, requested: BTreeMap::new(), saved: BTreeMap::new() };

        let mut changes = SavedPins::new();
        for workload in removed.iter().filter(|object| is_workload(object)) {
            let name = &workload.meta().name;
            let mut all = self.running.get(name).cloned().unwrap_or_default();
            all.0.extend(self.choose(workload, &ImagePins::default()).pins.0);
            all.0.retain(|_, pin| !pin.digest.is_empty());

            for (image, pin) in all.0 {
                let entry = afterwards.saved_entry(workload, &image, pin);
                changes.entry(name.clone()).or_default().insert(image, entry);
            }
        }

        changes
    }
}

fn pin_in<'a>(pins: &'a PinsByWorkload, workload: &Object, image: &str) -> Option<&'a ImagePin> {
    pins.get(&workload.meta().name)?.get(image)
}

/// Whether `other` is unknown, or another version.
pub fn differs(pin: &ImagePin, other: Option<&ImagePin>) -> bool {
    other.is_none_or(|other| !other.is_same_content(pin))
}

/// The references of a workload that had no digest before `up` pinned them, each with its pull policy.
fn tags_of(workload: &Object) -> BTreeMap<String, PullPolicy> {
    let pod = templates::pod_of(workload).unwrap_or_default();
    // `ProjectPins::new` has refused a Job whose pins are unreadable.
    let pinned = ImagePins::of_pod(pod.meta());

    let mut tags = BTreeMap::new();
    for (reference, policy) in images::of_spec(pod.spec()) {
        let image = without_digest(reference);
        if !is_pinnable(reference) && !pinned.as_ref().is_ok_and(|pins| pins.get(image).is_some()) {
            continue;
        }

        let policy = match policy {
            "Always" => PullPolicy::Always,
            "Never" => PullPolicy::Never,
            _ => PullPolicy::Missing,
        };
        let most_eager = tags.entry(image.to_owned()).or_insert(policy);
        *most_eager = policy.min(*most_eager);
    }

    tags
}

fn pin_job(job: &mut Object, pins: &ImagePins) {
    if pins.is_empty() {
        return;
    }

    let Some(mut pod) = templates::pod_of(job) else { return };
    pins.apply_to_new_pod(&mut pod, |_, _| None);

    let mut content = Job::of(job);
    content.spec.template["metadata"]["annotations"] = serde_json::json!(pod.meta().annotations);
    content.spec.template["spec"] = serde_json::json!(pod.spec());
    *job = content.to_document(job.meta().clone()).into();
}
