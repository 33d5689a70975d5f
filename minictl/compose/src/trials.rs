//! Keeps `up`, `stop` and `down` from interrupting the trial of an automatic update. The untested version would stay
//! with the data that it has changed. The API server refuses a new spec too, but only after earlier changes are made.

use minictl_core::error::CliError;
use minipod_api_types::image_updates::UpdateRecord;
use minipod_proto::v1::Object;

/// Fails if one of a project's objects is on trial.
pub fn check_none(objects: &[Object]) -> Result<(), CliError> {
    for meta in objects.iter().map(Object::meta) {
        // An unreadable record must not keep a project from being removed.
        let Ok(Some(record)) = UpdateRecord::of(meta) else { continue };
        let Some((_, trial)) = record.closed_trial() else { continue };

        return Err(CliError::failed(
            format!("service {} is in an automatic update: {}", meta.name, trial.phase.activity()),
            format!(
                "nothing was changed. Try again after its end; see: minictl why deployment/{} -n {}",
                meta.name, meta.namespace
            ),
        ));
    }

    Ok(())
}
