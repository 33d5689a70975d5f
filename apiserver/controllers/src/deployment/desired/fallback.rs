//! Gets changed ConfigMaps and Secrets (*sources*) to the serving pods while the desired revision keeps failing.
//! Otherwise a broken template would keep an app on a revoked password.
//!
//! A change is first tried with the desired revision, which it may fix. If that rolls back, the *fallback* is rolled
//! out: the stable (last good) revision with only those sources that changed after the failed edit. If the stable
//! revision no longer works either, it is also tried with the present Secrets, whenever they changed.

use minipod_api_types::rollout_sources::SourceTable;
use minipod_proto::{
    Kind,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
};
use serde::{Deserialize, Serialize};

use super::{super::guarded::GuardedRollout, ChosenRevision, DesiredRevision, RevisionChooser};
use crate::sources::{present_copies, with_stored_copies};

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct FallbackState {
    /// The copies with the present content of the stable revision's sources.
    #[serde(skip_serializing_if = "is_empty")]
    stable_sources: SourceTable,
    /// Those of them that the stable revision has yet to be tried with.
    #[serde(skip_serializing_if = "is_empty")]
    untried_sources: SourceTable,
    /// The Secrets that it has been offered because its own pods fail.
    #[serde(skip_serializing_if = "is_empty")]
    offered_secrets: SourceTable,
    #[serde(rename = "fallback", skip_serializing_if = "Option::is_none")]
    active: Option<Fallback>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Fallback {
    revision: ChosenRevision,
    /// The desired revision's verdict, which applies again once the fallback has passed.
    failure: GuardVerdict,
}

impl FallbackState {
    /// Queues the Secrets that differ from the `served` ones, once for each content. A password that came with a broken
    /// edit may have revoked the old one all the same.
    fn offer_changed_secrets(&mut self, served: &SourceTable) {
        let mut changed = self.stable_sources.clone();
        changed.0.retain(|source, suffix| source.kind == Kind::Secret && served.0.get(source) != Some(suffix));

        if is_empty(&self.untried_sources) && changed != self.offered_secrets {
            self.untried_sources = changed.clone();
            self.offered_secrets = changed;
        }
    }
}

fn is_empty(table: &SourceTable) -> bool {
    table.0.is_empty()
}

impl DesiredRevision {
    /// The revision to roll out now.
    pub fn target(&self) -> &ChosenRevision {
        self.fallback.active.as_ref().map_or(&self.revision, |fallback| &fallback.revision)
    }

    pub fn is_falling_back(&self) -> bool {
        self.fallback.active.is_some()
    }

    /// Ends a fallback that has passed. Clients never see it as a success, because the spec still does not run.
    pub fn conclude_fallback(&mut self, rollout: &mut GuardedRollout) {
        if rollout.phase() == RolloutPhase::Released
            && let Some(fallback) = self.fallback.active.take()
        {
            rollout.return_to_failure(fallback.failure);
        }
    }
}

impl RevisionChooser<'_> {
    /// Tracks the stable revision's sources, and begins a fallback when one is due. `is_part_of_edit` says that sources
    /// which have just changed came with a new template or a request, and may work only with that.
    pub(super) fn update_fallback(
        &self,
        previous: &DesiredRevision,
        next: &mut DesiredRevision,
        is_part_of_edit: bool,
    ) {
        let Some(stable) = self.stable().filter(|stable| stable.name() != next.revision.set) else {
            next.fallback = FallbackState::default();
            return;
        };

        let state = &mut next.fallback;
        if previous.revision.set == stable.name() {
            *state = FallbackState::default();
        }
        if let Some(fallback) = &state.active
            && self.verdict.phase.has_failed()
        {
            state.untried_sources.0.retain(|source, suffix| fallback.revision.copies.0.get(source) != Some(suffix));
        }
        if next.revision.set != previous.revision.set {
            state.active = None;
            state.offered_secrets.0.clear();
        }

        let served = SourceTable::copies_of(stable.meta());
        let known = [served.clone(), state.stable_sources.clone(), next.sources.clone()];
        let present = present_copies(&served, &known, self.deployment, self.view);
        let is_later_change = !is_part_of_edit && self.find(&previous.revision.set).is_some();
        for (source, suffix) in present.0 {
            let earlier = state.stable_sources.0.insert(source.clone(), suffix.clone());
            if earlier.is_none_or(|earlier| earlier == suffix) {
                continue;
            }

            state.untried_sources.0.remove(&source);
            if is_later_change {
                state.untried_sources.0.insert(source, suffix);
            }
        }

        // A failure whose kind is unknown starts no rollout.
        if self.verdict.phase == RolloutPhase::Waiting
            && self.verdict.cause_kind.is_some()
            && self.verdict.set == next.target().set
        {
            next.fallback.offer_changed_secrets(&served);
        }
        if !self.is_fallback_due(next) {
            return;
        }

        let state = &mut next.fallback;
        let mut copies = served.clone();
        copies.0.extend(with_stored_copies(&state.stable_sources, &served, self.deployment, self.view).0);
        copies.0.extend(state.untried_sources.0.clone());

        let revision = self.with_other_copies(stable, copies);
        if revision.set == stable.name() || revision.set == next.revision.set {
            state.untried_sources.0.clear();
        } else {
            let failure = state.active.take().map_or_else(|| self.verdict.clone(), |earlier| earlier.failure);
            state.active = Some(Fallback { revision, failure });
        }
    }

    fn is_fallback_due(&self, desired: &DesiredRevision) -> bool {
        let spec = self.deployment.spec();
        let has_rolled_back = self.verdict.set == desired.target().set
            && matches!(self.verdict.phase, RolloutPhase::RolledBack | RolloutPhase::Waiting);
        has_rolled_back && !is_empty(&desired.fallback.untried_sources) && !spec.paused && spec.replicas > 0
    }
}
