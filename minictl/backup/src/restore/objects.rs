//! Reads the objects of a backup and creates them with the user's own credentials, so a restore cannot bypass RBAC.

use std::collections::BTreeSet;

use minictl_core::connection::Connection;
use minictl_core::console::{self, print_escaped, print_warning};
use minictl_core::error::CliError;
use minictl_core::objects;
use minictl_core::resources::ResourceCatalog;
use minictl_core::view::text;
use minictl_core::volumes::operations;
use minipod_client::{ClientError, HttpRequest};
use minipod_proto::Kind;
use minipod_proto::v1::{BackupName, Namespace, Object, ObjectMeta};

use super::{choice, sanitize};

/// Counts the failures of a restore. A failure does not stop the other steps.
#[derive(Default)]
pub struct FailureCounter {
    failed: usize,
}

impl FailureCounter {
    /// Prints and counts the error, or returns the value on success.
    pub fn count<T>(&mut self, result: Result<T, CliError>) -> Option<T> {
        self.failed += usize::from(result.is_err());
        result.inspect_err(console::report).ok()
    }

    /// Prints and counts a failure.
    pub fn fail(&mut self, message: String, hint: impl Into<String>) {
        self.count::<()>(Err(CliError::failed(message, hint)));
    }

    /// Fails if any failure was counted.
    pub fn result(&self) -> Result<(), CliError> {
        let hint = "see the errors above; a second run continues it";
        if self.failed == 0 { Ok(()) } else { Err(CliError::failed("the restore is not complete", hint)) }
    }
}

/// The objects of a backup that the user may read. Reports the kinds of the others, and what the API server has set
/// aside because the backup has an earlier format.
pub async fn read(
    connection: &Connection,
    backup: &BackupName,
    failures: &mut FailureCounter,
) -> Result<Vec<Object>, CliError> {
    let mut objects = Vec::new();
    let mut withheld = BTreeSet::new();
    for saved in connection.client.read_backup(backup).await? {
        for warning in &saved.warnings {
            print_warning!("backup {}: {}", backup.name, text::line(warning));
        }

        if saved.json.is_empty() {
            withheld.extend((!saved.withheld.is_empty()).then_some(saved.withheld));
        } else {
            objects.extend(failures.count(parse(&saved.json)));
        }
    }

    if !withheld.is_empty() {
        let kinds = Vec::from_iter(withheld).join(", ");
        print_warning!("the objects of these kinds are withheld, as you may not list them: {kinds}");
    }
    Ok(objects)
}

/// Like [`read`], for a caller that can do without the objects that cannot be read.
pub async fn read_quietly(connection: &Connection, backup: &BackupName) -> Vec<Object> {
    let saved = connection.client.read_backup(backup).await.unwrap_or_default();
    saved.iter().filter_map(|saved| parse(&saved.json).ok()).collect()
}

/// Reads one saved object.
pub fn parse(json: &str) -> Result<Object, CliError> {
    sanitize::parse(json).map_err(|why| {
        CliError::failed(format!("read an object of the backup: {why}"), "compare the versions: minictl version")
    })
}

/// The metadata of the saved namespace, or only its name if the backup lacks it.
pub fn namespace_of(saved: &[Object], name: &str) -> ObjectMeta {
    let found = saved.iter().find(|object| object.kind_of() == Some(Kind::Namespace));
    found.map_or_else(|| operations::named("", name), sanitize::metadata)
}

/// Creates the namespace if it is missing. If the user may not read it, it must already exist.
pub async fn ensure_namespace(connection: &Connection, meta: ObjectMeta) -> Result<(), CliError> {
    match operations::find(connection, Kind::Namespace, &meta).await {
        Ok(Some(existing)) => return require_not_terminating(&existing),
        Err(ClientError::Denied { .. }) => return Ok(()),
        found => found?,
    };
    let line = format!("namespace/{} created\n", meta.name);
    connection.client.create(Namespace { metadata: Some(meta), ..Namespace::default() }).await?;
    print_escaped(&line)
}

/// Fails if the object is being deleted.
pub fn require_not_terminating(existing: &Object) -> Result<(), CliError> {
    if existing.meta().deletion_timestamp.is_none() {
        return Ok(());
    }
    Err(CliError::failed(format!("{} is being deleted", objects::name(existing)), "restore again when it is gone"))
}

/// Creates an object, unless one with that name exists.
pub async fn create(connection: &Connection, catalog: &mut ResourceCatalog, saved: &Object) -> Result<(), CliError> {
    let object = sanitize::object(saved)?;
    let meta = object.meta();

    // The API server may reject an object before it notices that the name is taken, so a rejection is followed by a
    // read.
    let refusal = match object.kind_of() {
        Some(kind) => match connection.client.create_object(object.clone(), false).await {
            Ok(_) => None,
            Err(error) => match connection.client.get_object(kind, &meta.namespace, &meta.name).await {
                Ok(existing)
                    if choice::is_unmodified_default_account(&existing)
                        && !choice::is_unmodified_default_account(&object) =>
                {
                    let patch = objects::json(&object).to_string();
                    connection.client.patch_object(kind, &meta.namespace, &meta.name, &patch).await.map(|_| None)?
                }
                Ok(existing) => require_not_terminating(&existing).map(|()| Some((error, true)))?,
                Err(_) => Some((error, false)),
            },
        },
        None => {
            let (resource, namespace) = catalog.resource_and_namespace(connection, &object).await?;
            let path = resource.path(&namespace, "", &[]);
            let body = objects::json(&object).to_string();
            let post = HttpRequest { method: "POST", path, media_type: "application/json", body };
            match resource.send(connection, "create", &meta.name, &post).await {
                Ok(_) => None,
                Err(error) => Some((error, resource.get(connection, &namespace, &meta.name).await.is_ok())),
            }
        }
    };
    let outcome = match refusal {
        None => "created",
        Some((error, exists)) if exists || error.is_already_exists() => "exists, and is kept",
        Some((error, _)) => {
            let (service, port) = sanitize::without_taken_port(&object, error.reason()).ok_or(error)?;
            print_warning!("{} gets a new node port, because {port} is taken", objects::name(&object));
            return Box::pin(create(connection, catalog, &service)).await;
        }
    };
    console::print_progress!("{} {outcome}", objects::name(&object));
    Ok(())
}
