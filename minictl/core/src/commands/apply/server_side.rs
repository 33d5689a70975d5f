//! Server-side apply: sends the manifest as it is. The server merges it into the object, and records which client has
//! set which field.

use minipod_client::{ClientError, HttpRequest};
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::Object;

use super::{Applied, ApplyArgs};
use crate::connection::Connection;
use crate::error::{CliError, if_found};
use crate::objects::{self, remove_field};
use crate::resources::{self, ResourceCatalog};

/// Applies one object.
pub(super) async fn apply(
    connection: &Connection,
    catalog: &mut ResourceCatalog,
    object: &Object,
    options: &ApplyArgs,
) -> Result<Applied, CliError> {
    super::check_name(object)?;

    let (resource, namespace) = catalog.resource_and_namespace(connection, object).await?;
    let name = &object.meta().name;
    let before = if_found(resource.get(connection, &namespace, name).await)?;

    // An object exported from another cluster still carries its UID from there.
    let mut manifest = objects::json(object);
    remove_field(&mut manifest, &["metadata", "uid"]);

    // If the manifest is only applied server-side because it is too large for the last-applied annotation, conflicts
    // with other field managers are overridden.
    let force = if options.force_conflicts || !options.server_side { "true" } else { "" };
    let parameters = [
        ("fieldManager", options.field_manager.as_str()),
        ("force", force),
        ("dryRun", if options.dry_run { "All" } else { "" }),
    ];
    let path = resource.path(&namespace, name, &parameters);
    let body = manifest.to_string();
    let request = HttpRequest { method: "PATCH", path, media_type: "application/apply-patch+yaml", body };

    let after = resource.send(connection, "apply", name, &request).await.map_err(with_conflict_hint)?;

    let object = resources::object(&after)?;
    let outcome = match before {
        Some(before) => super::outcome(before, after),
        None => "created",
    };
    Ok(Applied { outcome, object })
}

/// Adds a hint to the error if it reports a conflict with another field manager.
fn with_conflict_hint(error: ClientError) -> CliError {
    match error.reason() {
        Some(ErrorReason::FieldManagerConflict) => CliError::usage(
            error.to_string(),
            "remove these fields from the manifest, or take them over with --force-conflicts",
        ),
        _ => error.into(),
    }
}
