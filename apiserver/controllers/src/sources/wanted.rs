//! Decides which snapshot copies of its *sources* (ConfigMaps and Secrets) a guarded Deployment's current revision
//! uses. A *guarded* Deployment rolls back failed updates automatically, including their configuration.

use minipod_api_types::rollout_sources::{ABSENT, COPIES, SourceName, SourceTable};
use minipod_proto::{
    releases, templates,
    v1::{Object, ObjectMeta},
};

use super::{
    copies::{has_content_of, is_locked, is_token, suffix_for},
    references::sources_of,
};
use crate::{ClusterView, owner::StoredDocument};

/// The sources of a Deployment as they are now. A Deployment that is not guarded has none.
#[derive(Default)]
pub(crate) struct WantedSources {
    is_guarded: bool,
    copies: SourceTable,
    /// The resourceVersion of each source; empty for a missing one.
    pub(super) versions: SourceTable,
    /// Whether a required source is missing.
    pub(super) lacks_needed_one: bool,
}

impl WantedSources {
    /// `sets` has the Deployment's ReplicaSets, the highest revision first.
    pub fn of<'a>(
        deployment: &StoredDocument,
        sets: impl Iterator<Item = &'a ObjectMeta>,
        view: &dyn ClusterView,
    ) -> WantedSources {
        let mut wanted = WantedSources { is_guarded: releases::is_guarded(deployment.meta()), ..Default::default() };
        let Some(mut pod) = wanted.is_guarded.then(|| templates::pod_of(&deployment.object)).flatten() else {
            return wanted;
        };

        let earlier: Vec<SourceTable> = sets.map(SourceTable::copies_of).collect();
        for (source, is_needed) in sources_of(deployment.meta(), pod.spec_mut()) {
            let key = deployment.key_of(&source.name);
            let latest = earlier.first().and_then(|table| table.0.get(&source)).cloned();
            let (suffix, version) = match view.get(source.kind, &key) {
                Some(original) if is_token(&original) => continue,
                Some(original) => {
                    let equal = equal_copy(deployment, (&source, &original), &earlier, view);
                    (equal.or_else(|| Some(suffix_for(&original))), Some(original.meta().resource_version.clone()))
                }
                None if is_locked(&source, &key, view) => (latest, None),
                // A deletion does not start a rollout, which could only fail. The source is often recreated right away.
                None if is_needed => {
                    wanted.lacks_needed_one = true;
                    (latest.filter(|suffix| suffix != ABSENT), Some(String::new()))
                }
                None => (Some(ABSENT.to_owned()), Some(String::new())),
            };
            wanted.versions.0.extend(version.map(|version| (source.clone(), version)));
            wanted.copies.0.extend(suffix.map(|suffix| (source, suffix)));
        }

        wanted
    }

    /// Whether a ReplicaSet uses these copies. One that predates guarded rollouts uses the sources directly, so it has
    /// their current content. Turning guarded rollouts on or off therefore replaces no pod.
    pub fn are_in(&self, set: &ObjectMeta) -> bool {
        !self.is_guarded || !set.annotations.contains_key(COPIES) || SourceTable::copies_of(set) == self.copies
    }

    /// A string that distinguishes revisions with the same template. It is empty without sources.
    pub fn record(&self) -> String {
        self.copies.to_string()
    }

    /// Lists the copies in the metadata of the new ReplicaSet.
    pub fn note_copies(&self, set: &mut ObjectMeta) {
        if self.is_guarded {
            set.annotations.entry(COPIES.to_owned()).or_insert_with(|| self.record());
        }
    }
}

/// The suffix of an earlier copy with the current content. Reusing it means that a label change starts no rollout, and
/// restoring the old content returns to the old ReplicaSet.
fn equal_copy(
    deployment: &StoredDocument,
    (source, original): (&SourceName, &Object),
    earlier: &[SourceTable],
    view: &dyn ClusterView,
) -> Option<String> {
    let present = suffix_for(original);
    let mut suffixes = earlier.iter().filter_map(|table| table.0.get(source));
    let equal = suffixes.find(|suffix| {
        let copy = view.get(source.kind, &deployment.key_of(&source.copy_name(suffix)));
        **suffix == present || copy.is_some_and(|copy| has_content_of(&copy, suffix, original))
    });
    equal.cloned()
}
