//! Decides which digests an automatic update installs: only what a tag points to now, has pointed to for the minimum
//! age, and has not been tried. A digest that its publisher has replaced may have been withdrawn.

use minipod_api_types::{
    image_pins::ImagePin,
    image_updates::{Candidate, ImageChange, MIN_AGE, UpdateRecord, short_digest},
};
use minipod_decisions::cluster_images::architecture_of;
use minipod_proto::Kind;

use super::subject::UpdateSubject;
use crate::{ClusterView, PlanContext};

/// After this many digests in a row that were replaced before a run could install them, the user is told that
/// updates may never happen.
const MAX_REPLACED: u32 = 3;
/// How many tried digests and image ids a record keeps.
const MAX_TRIED: usize = 100;

/// What the resolved tags mean for a run.
#[derive(Default)]
pub(super) struct Assessment {
    pub changes: Vec<ImageChange>,
    /// Why each other new digest is not installed.
    pub notes: Vec<String>,
    /// Whether a tag moves faster than the minimum age.
    pub is_starved: bool,
}

/// Records the new digests among the resolved tags, and chooses those to install.
pub(super) fn assess(
    resolved: Vec<(String, ImagePin)>,
    subject: &UpdateSubject,
    min_age_s: i64,
    record: &mut UpdateRecord,
    context: &PlanContext,
) -> Assessment {
    let mut assessment = Assessment::default();
    let mut earlier = std::mem::take(&mut record.candidates);
    for (reference, pin) in resolved {
        let from = subject.serving_digest(&reference).to_owned();
        if pin.digest.is_empty() || pin.digest == from {
            continue;
        }

        let short = short_digest(&pin.digest);
        if record.tried.contains(&pin.digest) || subject.known_digests.contains(&pin.digest) {
            assessment.notes.push(format!("{reference} points to {short}, which was tried or skipped before"));
            remember(record, &pin.digest);
            continue;
        }

        let candidate = candidate_for(earlier.remove(&reference), &pin.digest, min_age_s, context);
        let old_enough_at = candidate.first_seen.plus_seconds(min_age_s);
        if context.is_past(old_enough_at) {
            assessment.changes.push(ImageChange { reference: reference.clone(), from, to: pin });
        } else if candidate.replaced >= MAX_REPLACED {
            assessment.is_starved = true;
            assessment.notes.push(format!("{reference} moves faster than {MIN_AGE}: lower it, or use a slower tag"));
        } else {
            assessment.notes.push(format!("{reference} points to {short}, which is too young until {old_enough_at}"));
        }
        record.candidates.insert(reference, candidate);
    }

    assessment
}

/// Drops the pulled digests that have a tried image for every node. An index gets a new digest whenever its publisher
/// rebuilds any architecture.
pub(super) fn assess_content(
    pulled: Vec<ImageChange>,
    record: &mut UpdateRecord,
    view: &dyn ClusterView,
) -> Assessment {
    let nodes = view.list(Kind::Node, "");
    let mut assessment = Assessment::default();
    for change in pulled {
        let mut ids =
            nodes.iter().filter_map(|object| object.as_node()).map(|node| change.to.ids.get(architecture_of(node)));
        if !ids.all(|id| id.is_some_and(|id| record.tried.contains(id))) {
            assessment.changes.push(change);
            continue;
        }

        let short = short_digest(&change.to.digest);
        assessment
            .notes
            .push(format!("{} points to {short}, which has no new image for these nodes", change.reference));
        record.candidates.remove(&change.reference);
        remember(record, &change.to.digest);
    }

    assessment
}

/// The candidate for a tag's present digest.
fn candidate_for(earlier: Option<Candidate>, digest: &str, min_age_s: i64, context: &PlanContext) -> Candidate {
    let replaced = match earlier {
        Some(same) if same.digest == digest => {
            return Candidate { first_seen: context.corrected(same.first_seen), ..same };
        }
        Some(other) if min_age_s > 0 => other.replaced.saturating_add(1),
        _ => 0,
    };
    Candidate { digest: digest.to_owned(), first_seen: context.now, replaced }
}

/// Excludes a digest from future updates, also after its revision has left the history.
pub(super) fn remember(record: &mut UpdateRecord, digest: &str) {
    if record.tried.iter().all(|known| known != digest) {
        record.tried.push(digest.to_owned());
    }
    if record.tried.len() > MAX_TRIED {
        record.tried.remove(0);
    }
}
