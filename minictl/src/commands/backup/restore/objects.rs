//! Reads the objects of a backup, and creates them with the user's own login. So a restore gives nobody an object that
//! their role could not create.

use std::collections::BTreeSet;

use minipod_client::{ClientError, HttpRequest};
use minipod_proto::Kind;
use minipod_proto::v1::{BackupName, Namespace, Object};

use super::cleaning;
use crate::connection::Connection;
use crate::console::{self, print_escaped, print_stderr};
use crate::error::CliError;
use crate::resources::Catalog;
use crate::view::text;
use crate::{objects, operations};

/// Counts the things that a restore has tried. A failure of one does not stop the others.
#[derive(Default)]
pub struct Tally {
    failed: usize,
    all: usize,
}

impl Tally {
    /// Prints an error. Returns the value of a success.
    pub fn count<T>(&mut self, result: Result<T, CliError>) -> Option<T> {
        self.all += 1;
        self.failed += usize::from(result.is_err());
        result.inspect_err(console::report).ok()
    }

    pub fn result(&self) -> Result<(), CliError> {
        if self.failed == 0 { Ok(()) } else { Err(CliError::PartlyFailed { failed: self.failed, all: self.all }) }
    }
}

/// The objects of a backup that the user may read. Names the kinds of the others.
pub async fn read(connection: &Connection, backup: &BackupName, tally: &mut Tally) -> Result<Vec<Object>, CliError> {
    let mut objects = Vec::new();
    let mut withheld = BTreeSet::new();
    for saved in connection.client.read_backup(backup).await? {
        if saved.json.is_empty() {
            withheld.insert(saved.withheld);
            continue;
        }
        match cleaning::parse(&saved.json) {
            Ok(object) => objects.push(object),
            Err(why) => {
                let message = format!("read an object of the backup: {why}");
                tally.count::<()>(Err(CliError::failed(message, "compare the versions: minictl version")));
            }
        }
    }
    if !withheld.is_empty() {
        let kinds = Vec::from_iter(withheld).join(", ");
        print_stderr!(
            "warning: the objects of these kinds are withheld, as you may not list them: {}",
            text::line(&kinds)
        );
    }
    Ok(objects)
}

/// Creates the namespace if it is missing. A user who may not read it must have it already.
pub async fn ensure_namespace(connection: &Connection, saved: &[Object]) -> Result<(), CliError> {
    let meta = operations::named("", &connection.namespace);
    match operations::find(connection, Kind::Namespace, &meta).await {
        Ok(Some(_)) | Err(ClientError::Denied { .. }) => return Ok(()),
        found => found?,
    };
    let saved = saved.iter().find(|object| object.kind_of() == Some(Kind::Namespace));
    let metadata = Some(saved.map_or(meta, |saved| cleaning::object(saved).meta().clone()));
    connection.client.create(Namespace { metadata, ..Namespace::default() }).await?;
    print_escaped(&format!("namespace/{} created\n", connection.namespace))
}

/// Creates an object, unless one of its name exists.
pub async fn create(connection: &Connection, catalog: &mut Catalog, saved: &Object) -> Result<(), CliError> {
    let object = cleaning::object(saved);
    let meta = object.meta();
    // The API server may refuse an object before it notices that the name is taken. So a refusal is followed by a read.
    let refusal = match object.kind_of() {
        Some(kind) => match connection.client.create_object(object.clone(), false).await {
            Ok(_) => None,
            Err(error) => Some((error, connection.client.get_object(kind, &meta.namespace, &meta.name).await.is_ok())),
        },
        None => {
            let (resource, namespace) = catalog.place(connection, &object).await?;
            let path = resource.path(&namespace, "", &[]);
            let body = objects::json(&object).to_string();
            let post = HttpRequest { method: "POST", path, media_type: "application/json", body };
            let get = HttpRequest::get(resource.path(&namespace, &meta.name, &[]));
            match resource.send(connection, "create", &meta.name, &post).await {
                Ok(_) => None,
                Err(error) => Some((error, resource.send(connection, "get", &meta.name, &get).await.is_ok())),
            }
        }
    };
    let outcome = match refusal {
        None => "created",
        Some((error, exists)) if exists || error.is_already_exists() => "exists, and is kept",
        Some((error, _)) => return Err(error.into()),
    };
    console::print_progress!("{} {outcome}", objects::name(&object));
    Ok(())
}
