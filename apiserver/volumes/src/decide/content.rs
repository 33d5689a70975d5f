//! Chooses the PVCs that a backup of a namespace saves.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_backup::{ClaimCopy, Manifest};
use minipod_decisions::consumers;
use minipod_proto::{
    Kind, Phase, Resource, claims::Directory, data_kinds::PlanSpec, v1::PersistentVolumeClaim as Claim,
};
use minipod_volume_binding::{
    host_claims::{self, HostClaim},
    removal::is_scratch,
};

use super::{group::ClaimGroup, host_paths::SavedPart, left_out::LeftOutData};
use crate::RecordedClaim;

/// One namespace's PVCs, classified for a backup plan.
#[derive(Default)]
pub struct BackupContent {
    /// The PVCs with data, in groups that are backed up at a single point in time.
    pub groups: Vec<ClaimGroup>,
    /// The PVCs that belong in the backup but currently have no data, each with the reason.
    pub absent: BTreeMap<String, String>,
    /// The sentences of `absent` about data that no backup can have until the user excludes it, or repairs its record.
    pub unsupported: Vec<String>,
    /// A message for anything else that the backup omits.
    pub notes: Vec<String>,
}

/// The PVCs of a namespace. The empty namespace means all.
pub fn claims_of(view: &dyn ClusterView, namespace: &str) -> Vec<Claim> {
    view.list(Kind::PersistentVolumeClaim, namespace).iter().filter_map(|object| object.as_claim().cloned()).collect()
}

/// The PVCs of a namespace whose records are readable, for work that skips the others and deletes nothing.
pub fn readable_claims_of(view: &dyn ClusterView, namespace: &str) -> Vec<RecordedClaim> {
    let stored = view.list(Kind::PersistentVolumeClaim, namespace);

    stored.iter().filter_map(|object| object.as_claim()).flat_map(RecordedClaim::read).collect()
}

/// Whether a PVC has no data until somebody restores it. Its backups and their retention are suspended meanwhile.
/// So they are while its record is unreadable, because any backup may then be the last.
pub fn awaits_data(claim: &Claim) -> bool {
    claim.is_directory()
        && !is_scratch(claim)
        && (claim.is_lost() || !claim.data().is_ok_and(|data| !data.awaits_restore))
}

/// Whether a plan covers a PVC in its namespaces, by name or because it covers all PVCs.
pub fn is_wanted(spec: &PlanSpec, claim: &Claim) -> bool {
    let is_chosen = spec.claims.is_empty() || spec.claims.iter().any(|name| name == claim.name());
    is_chosen && !spec.excludes(claim.namespace(), claim.name())
}

/// A deleted PVC remains while it is in use. A backup may then be the last chance to save its data.
fn is_being_removed(view: &dyn ClusterView, claim: &RecordedClaim) -> bool {
    claim.meta().deletion_timestamp.is_some()
        && ClaimGroup::of(view, vec![claim.clone()]).bound_pods().next().is_none()
        && consumers::stopped_holder(view, claim).is_none()
}

fn why_no_data(view: &dyn ClusterView, claim: &RecordedClaim) -> Option<&'static str> {
    if !claim.is_directory() {
        Some("is no directory of a node")
    } else if is_scratch(claim) {
        Some("ends with its pod")
    } else if claim.is_lost() {
        Some("is Lost")
    } else if claim.record().awaits_restore {
        Some("waits for its restore")
    } else {
        is_being_removed(view, claim).then_some("is being deleted")
    }
}

impl BackupContent {
    /// The content of a backup that begins now.
    pub fn of(view: &dyn ClusterView, spec: &PlanSpec, namespace: &str) -> BackupContent {
        let mut content = BackupContent::default();
        let claims = claims_of(view, namespace);
        for name in spec.claims.iter().filter(|name| claims.iter().all(|claim| claim.name() != *name)) {
            content.absent.insert(name.clone(), format!("PVC {namespace}/{name} not found"));
        }

        let mut taken = BTreeSet::new();
        let standing_in = HostClaim::list(view, namespace);
        let has_files =
            |claim: &RecordedClaim| !host_claims::is_unused(claim) && !SavedPart::of(view, spec, claim).is_empty();
        for claim in claims.iter().filter(|claim| is_wanted(spec, claim)) {
            let claim = HostClaim::of_local_claim(&standing_in, claim).map_or(claim, |own| &own.claim);
            let is_left_out = !claim.is_directory() && spec.claims.is_empty();
            if is_left_out || spec.excludes(namespace, claim.name()) {
                continue;
            }

            let claim = &match RecordedClaim::read(claim) {
                Ok(claim) => claim,
                Err(_) if is_scratch(claim) && spec.claims.is_empty() => continue,
                Err(error) => {
                    let sentence = format!("PVC {} is not saved, because {error}", claim.key());
                    content.unsupported.push(sentence.clone());
                    content.absent.insert(claim.name().to_owned(), sentence);
                    continue;
                }
            };
            if !has_files(claim) {
                continue;
            }

            if let Some(reason) = why_no_data(view, claim) {
                let sentence = format!("PVC {} {reason}, so the backup lacks its data", claim.key());
                if awaits_data(claim) || !spec.claims.is_empty() {
                    content.absent.insert(claim.name().to_owned(), sentence);
                } else if !is_scratch(claim) {
                    content.notes.push(sentence);
                }
            } else if claim.node().is_some() && !taken.contains(claim.name()) {
                let mut group = ClaimGroup::around(view, claim, |other| {
                    why_no_data(view, other).is_none()
                        && has_files(other)
                        && !taken.contains(other.name())
                        && !spec.excludes(namespace, other.name())
                });
                taken.extend(group.names());

                // A node creates a PVC's directory when the first pod starts. Until it reports that, it may have one.
                let has_started = group.real_pods().any(|pod| pod.phase() != Phase::Pending);
                let has_data = |claim: &RecordedClaim| {
                    claim.directory() != Directory::NotMade || claim.record().host_paths.is_some()
                };
                group.claims.retain(|claim| has_started || has_data(claim));
                content.groups.extend((!group.claims.is_empty()).then_some(group));
            }
        }

        if spec.claims.is_empty() {
            let LeftOutData { written, note } = LeftOutData::of(view, spec, namespace, &claims);
            content.unsupported.extend(written.values().cloned());
            content.absent.extend(written);
            content.notes.extend(note);
        }
        content
    }

    /// Adds a note if the `copies` are not all from one instant. It replaces that of an earlier attempt.
    pub fn note_instants(&mut self, namespace: &str, copies: &[ClaimCopy], why_apart: Option<&str>) {
        let times = || copies.iter().map(|copy| copy.time_ms);
        let span_ms = times().max().unwrap_or(0) - times().min().unwrap_or(0);
        let start = format!("the volumes of namespace {namespace} are not from one instant");
        self.notes.retain(|note| !note.starts_with(&start));

        if span_ms > 0 {
            let why = why_apart.unwrap_or("some could be read only later");
            self.notes.push(format!("{start}, but up to {} s apart: {why}", span_ms.unsigned_abs().div_ceil(1_000)));
        }
    }

    /// Keeps only the PVCs that a retry may add to a backup.
    ///
    /// A retry never replaces a saved copy, because the PVC may be a new, empty one by now. It also skips a PVC whose
    /// pod has other PVCs in the backup, because their data would be from two points in time.
    pub fn retain_missing(&mut self, earlier: &Manifest) {
        self.groups.retain(|group| group.names().iter().all(|name| earlier.missing.contains(name)));
        self.absent.retain(|name, _| earlier.missing.contains(name));
        let pending: BTreeSet<String> = self.groups.iter().flat_map(ClaimGroup::names).collect();
        let reasons: BTreeSet<&String> = earlier.reasons.values().collect();
        self.notes = earlier.left_out.iter().filter(|sentence| !reasons.contains(sentence)).cloned().collect();
        for name in earlier.missing.iter().filter(|name| !pending.contains(*name)) {
            let sentence = format!("PVC {}/{name} was not saved, and has changed since", earlier.namespace);
            self.absent.entry(name.clone()).or_insert(sentence);
        }
    }
}
