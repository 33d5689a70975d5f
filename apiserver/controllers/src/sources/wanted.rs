//! Finds the snapshot copies that have the present content of a guarded Deployment's *sources* (ConfigMaps and
//! Secrets). A *guarded* Deployment rolls back failed updates automatically, including their configuration.

use minipod_api_types::rollout_sources::{ABSENT, COPIES, SourceName, SourceTable};
use minipod_proto::{
    guarded_rollouts, templates,
    v1::{Object, ObjectMeta},
};

use super::{
    copies::{has_content_of, is_available, is_locked, is_token, suffix_for},
    references::sources_of,
};
use crate::{ClusterView, owner::StoredDocument};

/// The sources of a Deployment as they are now. A Deployment that is not guarded has none.
#[derive(Default)]
pub(crate) struct WantedSources {
    is_guarded: bool,
    pub copies: SourceTable,
    /// The resourceVersion of each source; empty for a missing one.
    pub(super) versions: SourceTable,
    /// Whether a required source is missing.
    pub(super) lacks_needed_one: bool,
}

impl WantedSources {
    /// `earlier` has the copies that the Deployment knows, the most recent first.
    pub fn of(deployment: &StoredDocument, earlier: &[SourceTable], view: &dyn ClusterView) -> WantedSources {
        let mut wanted =
            WantedSources { is_guarded: guarded_rollouts::is_guarded(deployment.meta()), ..Default::default() };
        let Some(mut pod) = wanted.is_guarded.then(|| templates::pod_of(&deployment.object)).flatten() else {
            return wanted;
        };

        for (source, is_needed) in sources_of(deployment.meta(), pod.spec_mut()) {
            let key = deployment.key_of(&source.name);
            let latest = earlier.first().and_then(|table| table.0.get(&source)).cloned();
            let (suffix, version) = match view.get(source.kind, &key) {
                Some(original) if is_token(&original) => continue,
                Some(original) => {
                    let equal = equal_copy(deployment, (&source, &original), earlier, view);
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

    /// Whether a source was written after the last write of a ReplicaSet. Its pods then started with other content.
    pub fn are_newer_than(&self, set: &ObjectMeta) -> bool {
        let revision = |version: &str| version.parse::<i64>().unwrap_or(0);
        self.versions.0.values().any(|version| revision(version) > revision(&set.resource_version))
    }

    /// Whether a ReplicaSet uses these copies. One that predates guarded rollouts uses the sources directly, so it has
    /// their current content. Turning guarded rollouts on or off therefore replaces no pod.
    pub fn are_in(&self, set: &ObjectMeta) -> bool {
        !self.is_guarded || !set.annotations.contains_key(COPIES) || SourceTable::copies_of(set) == self.copies
    }
}

/// The copies with the present content of those `sources` that exist. Those in `earlier` are preferred.
pub(crate) fn present_copies(
    sources: &SourceTable,
    earlier: &[SourceTable],
    deployment: &StoredDocument,
    view: &dyn ClusterView,
) -> SourceTable {
    let mut present = SourceTable::default();
    for source in sources.0.keys() {
        if let Some(original) = view.get(source.kind, &deployment.key_of(&source.name)) {
            let equal = equal_copy(deployment, (source, &original), earlier, view);
            present.0.insert(source.clone(), equal.unwrap_or_else(|| suffix_for(&original)));
        }
    }

    present
}

/// Replaces entries of `copies` by the `preferred` ones that are available. A client can request any entry, so it must
/// name a copy of the same source.
pub(crate) fn with_stored_copies(
    copies: &SourceTable,
    preferred: &SourceTable,
    deployment: &StoredDocument,
    view: &dyn ClusterView,
) -> SourceTable {
    let mut chosen = copies.clone();
    let Some(mut pod) = templates::pod_of(&deployment.object) else { return chosen };
    let referenced = sources_of(deployment.meta(), pod.spec_mut());

    for (source, suffix) in &preferred.0 {
        // A deleted ConfigMap may have no entry, although it has left a copy.
        let is_used = copies.0.contains_key(source) || referenced.contains_key(source);
        if is_used && is_available(source, suffix, deployment, view) {
            chosen.0.insert(source.clone(), suffix.clone());
        }
    }

    chosen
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
