//! Chooses which revision of a Sidecar (an object that injects a container into pods) `minictl backup restore` creates.
//! A newly created object has nothing to roll back to, so the restore uses a known-good revision.

use minictl_core::console::{print_note, print_warning};
use minictl_core::objects;
use minipod_proto::Kind;
use minipod_proto::data_kinds::new_object;
use minipod_proto::sidecars::{Phase, Sidecar, Spec};
use minipod_proto::v1::Object;

/// The object that a restore creates. It differs only for a Sidecar whose last rollout had failed or was incomplete.
pub fn with_last_good_revision(saved: &Object) -> Option<Object> {
    let unfinished = saved.as_document().and_then(Sidecar::read).filter(|it| it.status.phase != Phase::Complete);
    let Some(Sidecar { spec, status, .. }) = unfinished else { return Some(saved.clone()) };
    let name = objects::name(saved);
    match status.find(status.stable_revision).filter(|it| it.released && it.number != status.revision) {
        Some(stable) => {
            print_note!("the rollout of {name} had not succeeded; a restore takes revision {}", stable.number);
            let mut spec = serde_json::json!(Spec { template: stable.template.clone(), ..spec });
            spec.as_object_mut()?.retain(|_, value| !value.is_null());
            Some(new_object(Kind::Sidecar, saved.meta(), &spec))
        }
        None if matches!(status.phase, Phase::RollingBack | Phase::RolledBack) => {
            print_warning!("{name} is left out, because it was rolled back and no revision of it had worked");
            None
        }
        None => Some(saved.clone()),
    }
}
