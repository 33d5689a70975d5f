//! The revisions of a Deployment with guarded rollouts (automatic rollback). A revision is one ReplicaSet, which records
//! a template, [copies of ConfigMaps and Secrets](crate::rollout_sources), [image pins](crate::image_pins), and whether
//! these have served together. Rollback, undo, history, garbage collection and restore all read it here.
//!
//! A [`RevisionRequest`] asks the controller for content that a template cannot express.

use minipod_proto::{
    annotation_record::{AnnotationRecord, RecordError},
    guarded_rollouts::GuardVerdict,
    v1::{Object, ObjectMeta},
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::{
    ReplicaSet,
    image_pins::ImagePins,
    rollout_sources::{ABSENT, SourceName, SourceTable},
};

/// ReplicaSet annotation: the revision's number.
pub const NUMBER: &str = "deployment.kubernetes.io/revision";
/// ReplicaSet annotation: the former numbers of a revision that was rolled out more than once.
pub const HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// ReplicaSet annotation: its [`RevisionPins`].
pub const PINS: &str = "minipod.dev/revision-pins";
/// ReplicaSet annotation: whether the revision has ever passed its observation period, as `true` or `false`.
pub const SERVED: &str = "minipod.dev/revision-served";
/// ReplicaSet annotation: the last phase of its latest rollout, if that has failed.
pub const FAILED_AS: &str = "minipod.dev/release-failed-as";
/// Deployment annotation: a [`RevisionRequest`] in JSON. Each ReplicaSet has a request for itself, which `kubectl
/// rollout undo` copies to the Deployment.
pub const REQUEST: &str = "minipod.dev/revision-request";
/// Deployment annotation, private to the controller: the revision that it has chosen, and for which inputs.
pub const DESIRED: &str = "minipod.dev/desired-revision";
/// Annotation in the *template* of a ReplicaSet whose template would otherwise equal that of the desired revision. Helm
/// and kubectl tell revisions apart only by their templates.
pub const SUPERSEDED: &str = "minipod.dev/superseded";
/// The label that distinguishes the pods of different ReplicaSets.
pub const HASH_LABEL: &str = "pod-template-hash";
/// The key in [`ImagePin::ids`](crate::image_pins::ImagePin::ids) for an id whose architecture is unknown.
pub const UNKNOWN_ARCHITECTURE: &str = "";

/// One revision of a Deployment.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RevisionRecord {
    /// The name of the ReplicaSet.
    pub set: String,
    /// The number in `rollout history`.
    pub number: i64,
    /// The pod template, as the Deployment had it.
    pub template: Json,
    /// The name suffix of each source's copy.
    pub copies: SourceTable,
    /// See [`pins_of`].
    pub pins: ImagePins,
    /// See [`has_served`].
    pub has_served: Option<bool>,
    /// [`FAILED_AS`].
    pub failed_as: Option<String>,
}

impl RevisionRecord {
    /// Reads a ReplicaSet.
    ///
    /// # Errors
    /// If its pins are unreadable.
    pub fn of(set: &Object) -> Result<RevisionRecord, RecordError> {
        let meta = set.meta();
        Ok(RevisionRecord {
            set: meta.name.clone(),
            number: meta.annotations.get(NUMBER).and_then(|text| text.parse().ok()).unwrap_or(0),
            template: plain_template(&ReplicaSet::of(set).spec.template),
            copies: SourceTable::copies_of(meta),
            pins: pins_of(meta)?,
            has_served: has_served(meta),
            failed_as: meta.annotations.get(FAILED_AS).cloned(),
        })
    }

    /// Whether an undo may choose this revision by itself. One without a recorded outcome qualifies, as in Kubernetes.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.has_served != Some(false) && self.failed_as.is_none()
    }

    /// Each source with the name of its copy. The revision can return exactly only while all these copies exist.
    pub fn copy_names(&self) -> impl Iterator<Item = (&SourceName, String)> {
        let copied = self.copies.0.iter().filter(|(_, suffix)| *suffix != ABSENT);
        copied.map(|(source, suffix)| (source, source.copy_name(suffix)))
    }
}

/// All revisions of a Deployment.
#[derive(Debug, Clone, Default)]
pub struct RevisionHistory {
    /// The revisions, the lowest number first.
    pub revisions: Vec<RevisionRecord>,
    verdict: GuardVerdict,
}

impl RevisionHistory {
    /// `sets` has the ReplicaSets that the Deployment controls.
    ///
    /// # Errors
    /// If the Deployment's verdict, or the pins of a ReplicaSet, are unreadable.
    pub fn of<'a>(
        deployment: &ObjectMeta,
        sets: impl IntoIterator<Item = &'a Object>,
    ) -> Result<RevisionHistory, RecordError> {
        let verdict = GuardVerdict::of(deployment)?.unwrap_or_default();
        let mut revisions: Vec<RevisionRecord> = sets.into_iter().map(RevisionRecord::of).collect::<Result<_, _>>()?;
        revisions.sort_by_key(|revision| revision.number);

        // The controller writes the verdict before it marks the ReplicaSet.
        if let Some(stable) = revisions.iter_mut().find(|revision| revision.set == verdict.stable) {
            stable.has_served = Some(true);
        }

        Ok(RevisionHistory { revisions, verdict })
    }

    /// The revision of the latest rollout, whatever its outcome.
    #[must_use]
    pub fn current(&self) -> Option<&RevisionRecord> {
        self.revisions.iter().find(|revision| revision.set == self.verdict.set)
    }

    /// The revision that has most recently passed its observation period. A rollback returns to it.
    #[must_use]
    pub fn last_good(&self) -> Option<&RevisionRecord> {
        self.revisions.iter().find(|revision| revision.set == self.verdict.stable)
    }

    /// The target of an undo: the last good revision, or the good one before it if it is the current one.
    #[must_use]
    pub fn previous_good(&self) -> Option<&RevisionRecord> {
        let is_earlier = |revision: &&RevisionRecord| revision.set != self.verdict.set;
        let mut earlier = self.revisions.iter().filter(is_earlier);
        self.last_good().filter(is_earlier).or_else(|| earlier.rfind(|revision| revision.is_good()))
    }

    /// The revision with this number.
    #[must_use]
    pub fn numbered(&self, number: i64) -> Option<&RevisionRecord> {
        self.revisions.iter().find(|revision| revision.number == number)
    }
}

/// A one-time request to a guarded Deployment's controller, which removes the annotation when it has chosen the
/// revision. That choice holds until the template or one of its sources changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum RevisionRequest {
    /// Runs the copies and pins of the Deployment's ReplicaSet with this name. The same write must give the Deployment
    /// that revision's template.
    Revision(String),
    /// Runs the Deployment's template with this content. The usual rules choose whatever is not listed.
    Content {
        /// The suffixes of existing copies.
        #[serde(default)]
        copies: SourceTable,
        /// Pins for the template's image references.
        #[serde(default)]
        pins: ImagePins,
    },
}

impl RevisionRequest {
    /// A request that changes only images.
    #[must_use]
    pub fn for_pins(pins: ImagePins) -> RevisionRequest {
        RevisionRequest::Content { copies: SourceTable::default(), pins }
    }
}

impl AnnotationRecord for RevisionRequest {
    const KEY: &'static str = REQUEST;
}

/// Whether a ReplicaSet has ever passed its observation period. `None` if it is older than this record or the guard.
#[must_use]
pub fn has_served(set: &ObjectMeta) -> Option<bool> {
    set.annotations.get(SERVED)?.parse().ok()
}

/// The pins of a ReplicaSet. A reference without an entry is not resolved yet. One with an empty pin could not be
/// pinned, so pods follow its tag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionPins(pub ImagePins);

impl AnnotationRecord for RevisionPins {
    const KEY: &'static str = PINS;
}

/// The [`RevisionPins`] of a ReplicaSet; empty if it has none.
///
/// # Errors
/// If the record is unreadable.
pub fn pins_of(set: &ObjectMeta) -> Result<ImagePins, RecordError> {
    Ok(RevisionPins::read(set)?.unwrap_or_default().0)
}

/// A template without what the controller adds for a ReplicaSet: [`HASH_LABEL`] and [`SUPERSEDED`].
#[must_use]
pub fn plain_template(template: &Json) -> Json {
    let mut template = template.clone();
    remove_metadata_entry(&mut template, "labels", HASH_LABEL);
    set_superseded(&mut template, false);
    template
}

/// Whether a template has [`SUPERSEDED`].
#[must_use]
pub fn is_superseded(template: &Json) -> bool {
    !template["metadata"]["annotations"][SUPERSEDED].is_null()
}

/// Adds [`SUPERSEDED`] to a valid template, or removes it from any template.
pub fn set_superseded(template: &mut Json, superseded: bool) {
    if superseded {
        template["metadata"]["annotations"][SUPERSEDED] = "true".into();
    } else if is_superseded(template) {
        remove_metadata_entry(template, "annotations", SUPERSEDED);
    }
}

fn remove_metadata_entry(template: &mut Json, field: &str, key: &str) {
    if let Some(meta) = template.get_mut("metadata").and_then(Json::as_object_mut)
        && let Some(entries) = meta.get_mut(field).and_then(Json::as_object_mut)
    {
        entries.shift_remove(key);
        if entries.is_empty() {
            meta.shift_remove(field);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image_pins::ImagePin;

    #[test]
    fn requests_survive_their_annotation_and_truncated_ones_are_unreadable() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..500 {
            let text: String = (0..random.usize(..12)).map(|_| random.char('\0'..='\u{ff}')).collect();
            let request = if random.bool() {
                RevisionRequest::Revision(text)
            } else {
                let copies = SourceTable::parse(&format!("Secret/s{}=a,ConfigMap/m={}", random.u8(..), random.u32(..)));
                let pin = ImagePin { digest: format!("sha256:{:064x}", random.u128(..)), ..ImagePin::default() };
                RevisionRequest::Content { copies, pins: ImagePins([(text, pin)].into()) }
            };

            let mut meta = ObjectMeta::default();
            request.write(&mut meta);
            assert_eq!(RevisionRequest::read(&meta), Ok(Some(request.clone())));

            let whole = request.to_annotation();
            let length = random.usize(..whole.chars().count());
            meta.annotations.insert(REQUEST.to_owned(), whole.chars().take(length).collect());
            assert!(RevisionRequest::read(&meta).is_err());
        }
    }
}
