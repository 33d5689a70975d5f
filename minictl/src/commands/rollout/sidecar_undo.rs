//! Decides how `rollout undo` changes a Sidecar or a ClusterSidecar. No I/O.

use minipod_proto::sidecars::{Revision, Status};
use serde_json::Value as Json;

/// The revision to go back to if the user names none. During a release, and after a failed one, that is the stable
/// revision.
pub fn default_target(status: &Status) -> Option<&Revision> {
    if status.revision != status.stable_revision {
        return status.find(status.stable_revision);
    }
    status.revisions.iter().rfind(|revision| revision.released && revision.number < status.revision)
}

/// Overwrites the fields of a spec with those of a serialized `Template`, which has the empty fields too. The other
/// fields of the spec stay, even those that this minictl does not know.
pub fn set_template(spec: &mut Json, template: &Json) {
    if let (Json::Object(spec), Json::Object(template)) = (spec, template) {
        spec.extend(template.clone());
        spec.retain(|_, value| !value.is_null());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_goes_to_a_revision_that_has_worked() {
        let revisions = (1..=4).map(|number| Revision { number, released: number % 2 == 1, ..Revision::default() });
        for (revision, stable_revision, expected) in [(4, 3, Some(3)), (3, 3, Some(1)), (1, 1, None), (2, 0, None)] {
            let status =
                Status { revision, stable_revision, revisions: revisions.clone().collect(), ..Status::default() };
            assert_eq!(default_target(&status).map(|found| found.number), expected, "{revision} {stable_revision}");
        }
    }
}
