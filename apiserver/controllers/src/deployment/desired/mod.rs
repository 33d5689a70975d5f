//! Chooses the *desired revision* of a guarded Deployment (one that rolls back automatically). The spec alone does not
//! determine it: the same template gets the newest image after an edit, but the old one after an undo. So the controller
//! stores its choice with the inputs, and chooses again only when the template or a *source* (ConfigMap or Secret)
//! changes, or a [`RevisionRequest`] arrives. The *stable* revision is the last one that passed its observation period.

mod fallback;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use fallback::FallbackState;
use minipod_api_types::{
    image_pins::ImagePins,
    revision_record::{DESIRED, REQUEST, RevisionRequest, has_served, plain_template},
    rollout_sources::{COPIES, SourceTable},
};
use minipod_proto::{
    Kind,
    annotation_record::{AnnotationRecord, RecordError},
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    v1::ObjectMeta,
};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{NewSet, StoredDeployment, StoredReplicaSet, set_name};
use crate::{
    ClusterView,
    owner::{StoredDocument, hash_for_name},
    pods,
    sources::{TemplateImages, WantedSources, running_pins, with_stored_copies},
};

/// A ReplicaSet, which may not exist yet, and its content besides the template.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ChosenRevision {
    pub set: String,
    pub copies: SourceTable,
    /// The pins that are known so far.
    pub pins: ImagePins,
}

/// The value of the annotation [`DESIRED`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct DesiredRevision {
    pub revision: ChosenRevision,
    /// The hash of the template for which `revision` was chosen.
    template: String,
    /// The same for the stable revision, whose own template a webhook may have changed.
    stable_template: String,
    /// The copies that have the sources' present content. After a request, `revision` may use others.
    pub sources: SourceTable,
    #[serde(flatten)]
    fallback: FallbackState,
}

impl AnnotationRecord for DesiredRevision {
    const KEY: &'static str = DESIRED;
}

impl DesiredRevision {
    /// The stored choice. It is void unless the verdict is about its target.
    pub fn stored(deployment: &ObjectMeta, verdict: &GuardVerdict) -> Result<Option<DesiredRevision>, RecordError> {
        Ok(DesiredRevision::read(deployment)?.filter(|stored| verdict.set == stored.target().set))
    }

    /// Finds the [target](Self::target) among the ReplicaSets.
    pub fn locate(&self, deployment: &StoredDeployment, sets: &[StoredReplicaSet]) -> NewSet {
        let name = &self.target().set;
        match sets.iter().position(|set| set.name() == name) {
            None => NewSet::Missing(name.rsplit('-').next().unwrap_or_default().to_owned()),
            Some(index) if self.is_falling_back() || has_same_meaning(&sets[index], deployment) => NewSet::Equal(index),
            Some(index) => NewSet::Altered(index),
        }
    }
}

/// Writes the choice into the annotations of a Deployment, or removes it. Either consumes the pending request.
pub(super) fn note_desired(desired: Option<&DesiredRevision>, annotations: &mut BTreeMap<String, String>) {
    annotations.remove(REQUEST);
    match desired {
        Some(desired) => annotations.insert(DESIRED.to_owned(), desired.to_annotation()),
        None => annotations.remove(DESIRED),
    };
}

/// The inputs of the choice.
pub(super) struct RevisionChooser<'a> {
    pub deployment: &'a StoredDeployment,
    /// The highest revision first.
    pub sets: &'a [&'a StoredReplicaSet],
    pub sources: &'a WantedSources,
    /// The stored verdict; the default if the guard is new.
    pub verdict: &'a GuardVerdict,
    pub view: &'a dyn ClusterView,
}

impl<'a> RevisionChooser<'a> {
    /// The choice for a Deployment that has none stored. It continues the latest rollout, so that neither an upgrade nor
    /// adding the guard replaces a pod. `matching` names the ReplicaSet for the present template and sources.
    pub fn adopt(&self, matching: &str, request: Option<&RevisionRequest>) -> DesiredRevision {
        let mut implied = DesiredRevision::default();
        if let Some(latest) = self.find(&self.verdict.set).or(self.sets.first().copied()) {
            let is_current = matching == latest.name();
            let copies = if is_current { self.sources.copies.clone() } else { SourceTable::copies_of(latest.meta()) };
            implied.template = template_hash(if is_current { self.deployment.template() } else { latest.template() });
            implied.sources = copies.clone();
            implied.revision = existing(latest, copies);
        }

        // Only a new guard begins with a request, as after a restore.
        let is_newly_guarded = self.verdict.set.is_empty();
        let request = if is_newly_guarded { request } else { None };
        let mut adopted = self.next(&implied, request);

        // Content that no pod has run needs a rollout.
        if let Some(set) =
            self.find(&adopted.revision.set).filter(|set| is_newly_guarded && self.has_older_content(set))
        {
            let pins = running_pins(set, &set.pins, self.view);
            adopted.revision = self.new_revision(self.deployment.template(), adopted.revision.copies, pins);
        }

        // The ReplicaSet of a failed rollout may have been rejected or deleted. Another name would start it again.
        if matching == self.verdict.set && self.find(matching).is_none() {
            matching.clone_into(&mut adopted.revision.set);
        }
        adopted
    }

    pub fn next(&self, previous: &DesiredRevision, request: Option<&RevisionRequest>) -> DesiredRevision {
        let mut next = previous.clone();
        next.template = template_hash(self.deployment.template());
        next.sources = self.sources.copies.clone();

        // An upgrade that adds a default changes the hash, but not the meaning.
        let current = self.find(&previous.revision.set);
        let has_new_template =
            next.template != previous.template && !current.is_some_and(|set| has_same_meaning(set, self.deployment));
        let is_name_taken = current.is_none() && self.is_taken(&previous.revision.set);
        let undone = self.undo_target(request);

        if has_new_template || is_name_taken || next.sources != previous.sources || request.is_some() {
            if previous.revision.set == self.verdict.stable {
                next.stable_template.clone_from(&previous.template);
            }
            next.revision = match undone {
                Some(set) => self.repeat(set),
                None => self.choose(previous, &next, has_new_template, request),
            };
        } else if let Some(current) = current {
            // A deleted ReplicaSet must return with the same images.
            next.revision.pins = current.pins.clone();
        }

        if undone.is_some() {
            next.fallback = FallbackState::default();
        }
        self.update_fallback(previous, &mut next, has_new_template || request.is_some());
        next
    }

    /// Whether the pods of a ReplicaSet that predates the guard have started before a source changed.
    fn has_older_content(&self, set: &StoredReplicaSet) -> bool {
        let uses_sources_directly = !set.meta().annotations.contains_key(COPIES);
        uses_sources_directly && set.status().ready_replicas > 0 && self.sources.are_newer_than(set.meta())
    }

    fn find(&self, name: &str) -> Option<&'a StoredReplicaSet> {
        self.sets.iter().copied().find(|set| set.name() == name)
    }

    fn stable(&self) -> Option<&'a StoredReplicaSet> {
        self.find(&self.verdict.stable)
    }

    /// The ReplicaSets that a rollout can use again, in order of preference.
    fn reusable_sets(&self) -> impl Iterator<Item = &'a StoredReplicaSet> {
        self.stable().into_iter().chain(self.sets.iter().copied()).filter(|set| !set.is_terminating())
    }

    fn is_taken(&self, name: &str) -> bool {
        self.view.get(Kind::ReplicaSet, &self.deployment.key_of(name)).is_some()
    }

    fn undo_target(&self, request: Option<&RevisionRequest>) -> Option<&'a StoredReplicaSet> {
        let RevisionRequest::Revision(name) = request? else { return None };
        self.find(name).filter(|set| has_same_meaning(set, self.deployment))
    }

    /// An earlier revision. If it has lost a copy, this is another revision with that source's present content.
    fn repeat(&self, set: &StoredReplicaSet) -> ChosenRevision {
        let recorded = SourceTable::copies_of(set.meta());
        let copies = with_stored_copies(&self.sources.copies, &recorded, self.deployment, self.view);
        self.with_other_copies(set, copies)
    }

    /// The revision with these copies, and the template and images of `base`.
    fn with_other_copies(&self, base: &StoredReplicaSet, copies: SourceTable) -> ChosenRevision {
        if has_copies(base, &copies) {
            return existing(base, copies);
        }

        let images = TemplateImages::of(&base.object);
        let pins = running_pins(base, &base.pins, self.view);
        let mut candidates = self.reusable_sets().filter(|set| has_copies(set, &copies) && has_same_meaning(set, base));
        match candidates.find(|set| images.have_same_content(&pins, &set.pins)) {
            Some(set) => existing(set, copies.clone()),
            None => self.new_revision(base.template(), copies.clone(), pins),
        }
    }

    /// The revision after an edit, or after a request for content.
    fn choose(
        &self,
        previous: &DesiredRevision,
        next: &DesiredRevision,
        has_new_template: bool,
        request: Option<&RevisionRequest>,
    ) -> ChosenRevision {
        let images = TemplateImages::of(&self.deployment.object);
        let has_stable_template = self
            .stable()
            .is_some_and(|stable| next.stable_template == next.template || has_same_meaning(stable, self.deployment));
        let renews_images = has_new_template && !has_stable_template;

        // Taking back an edit that has not passed is an undo. `helm --atomic` and GitOps tools have no other.
        let mut pins = match (has_new_template, has_stable_template) {
            (true, true) => self.stable_pins(),
            (true, false) => images.inherit(&self.serving_pins(previous), self.view),
            (false, true) => self.serving_pins(previous),
            (false, false) => self.current_pins(previous),
        };

        let is_edited = has_new_template || next.sources != previous.sources;
        let mut copies = if is_edited { next.sources.clone() } else { previous.revision.copies.clone() };
        if let Some(RevisionRequest::Content { copies: requested_copies, pins: requested_pins }) = request {
            copies = with_stored_copies(&copies, requested_copies, self.deployment, self.view);
            pins.0.extend(images.select(requested_pins).0);
        }

        let wanted = if renews_images { images.with_newest_loads(&pins, self.view) } else { pins.clone() };
        let is_unresolved = renews_images && images.references().any(|image| wanted.get(image).is_none());
        for set in self.reusable_sets() {
            let has_template = (has_stable_template && set.name() == self.verdict.stable)
                || (!has_new_template && set.name() == previous.revision.set)
                || has_same_meaning(set, self.deployment);
            // The record of what has served must not get other images.
            let is_closed = is_unresolved && has_served(set.meta()) == Some(true);

            if has_template
                && !is_closed
                && has_copies(set, &copies)
                && images.have_same_content(&wanted, &running_pins(set, &set.pins, self.view))
            {
                return existing(set, copies);
            }
        }

        self.new_revision(self.deployment.template(), copies, images.select(&pins))
    }

    fn stable_pins(&self) -> ImagePins {
        self.stable().map(|set| running_pins(set, &set.pins, self.view)).unwrap_or_default()
    }

    fn current_pins(&self, previous: &DesiredRevision) -> ImagePins {
        match self.find(&previous.revision.set) {
            Some(set) => running_pins(set, &set.pins, self.view),
            None => previous.revision.pins.clone(),
        }
    }

    /// The newest pins that have not been rolled back. Older images may be unable to read what these have written.
    fn serving_pins(&self, previous: &DesiredRevision) -> ImagePins {
        let phase = self.verdict.phase;
        let has_rolled_back = previous.is_falling_back()
            || matches!(phase, RolloutPhase::GoingBack | RolloutPhase::RolledBack | RolloutPhase::Waiting);

        let mut pins = self.stable_pins();
        if !has_rolled_back {
            pins.0.extend(self.current_pins(previous).0);
        }
        pins
    }

    fn new_revision(&self, template: &Json, copies: SourceTable, pins: ImagePins) -> ChosenRevision {
        let digests: String = pins.keys().collect();
        let mut attempt = 0_u64;
        loop {
            let hash = hash_for_name(&format!("{template}{copies}{digests}{attempt}"), 10);
            let set = set_name(self.deployment, &hash);
            if !self.is_taken(&set) {
                return ChosenRevision { set, copies, pins };
            }
            attempt += 1;
        }
    }
}

fn existing(set: &StoredReplicaSet, copies: SourceTable) -> ChosenRevision {
    ChosenRevision { set: set.name().to_owned(), copies, pins: set.pins.clone() }
}

/// A ReplicaSet that predates the guard uses the sources directly, and takes any copies.
fn has_copies(set: &StoredReplicaSet, copies: &SourceTable) -> bool {
    !set.meta().annotations.contains_key(COPIES) || SourceTable::copies_of(set.meta()) == *copies
}

/// Whether two workloads have the same template, apart from defaults.
fn has_same_meaning(left: &StoredDocument, right: &StoredDocument) -> bool {
    let left = plain_template(left.template());
    let right = plain_template(right.template());
    left == right || pods::normalized_template(&left) == pods::normalized_template(&right)
}

fn template_hash(template: &Json) -> String {
    let mut template = plain_template(template);
    template.sort_all_objects();
    hash_for_name(&template.to_string(), 13)
}
