//! `replace`: overwrites objects with their manifests.

use clap::{ArgAction, Args};
use minipod_client::DeleteOptions;
use minipod_proto::v1::Object;

use crate::args::{dry_run, dry_run_note};
use crate::connection::Connection;
use crate::console::{self, print, print_stderr};
use crate::error::CliError;
use crate::view::text;
use crate::{manifests, objects, waiting};

/// The arguments of `minictl replace`.
#[derive(Debug, Args)]
pub struct ReplaceArgs {
    /// Manifest file, directory of manifests, or - for stdin. Can be repeated.
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    pub files: Vec<String>,
    /// Process the directories given with -f recursively.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Delete and recreate the resources, as required to change immutable pod fields. Deleting a PVC deletes its data.
    #[arg(long)]
    pub force: bool,
    /// With --force, seconds between SIGTERM and SIGKILL [default: the pod's grace period].
    #[arg(long, value_name = "SECONDS", requires = "force", value_parser = clap::value_parser!(i64).range(0..))]
    pub grace_period: Option<i64>,
    /// Validate the request on the server without persisting it.
    #[arg(long, conflicts_with = "force", value_parser = dry_run, value_name = "MODE", num_args = 0..=1,
        require_equals = true, default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
}

/// Replaces objects with their manifests. `--force` deletes the objects and creates them again.
pub async fn run(connection: &Connection, options: &ReplaceArgs) -> Result<(), CliError> {
    let objects = manifests::read(connection, &options.files, options.recursive)?;
    if options.force {
        return recreate(connection, objects, options.grace_period).await;
    }

    let dry = dry_run_note(options.dry_run);
    for object in objects {
        let name = objects::name(&object);
        manifests::warn(&object);
        connection.client.update_object(object, options.dry_run).await?;
        print(&format!("{name} replaced{dry}\n"))?;
    }

    Ok(())
}

/// Deletes the objects that exist, waits until their names are free, and creates all of them. It deletes all objects
/// before it waits for the first one: a PVC stays until the pods that use it are gone, and these pods may come after it
/// in the manifest.
async fn recreate(connection: &Connection, objects: Vec<Object>, grace_seconds: Option<i64>) -> Result<(), CliError> {
    let objects: Vec<Object> = objects.into_iter().map(manifests::for_creation).collect();
    objects.iter().for_each(manifests::warn);
    for object in &objects {
        // Validate the manifest with a dry run first: if it is invalid, the existing object must be kept. Two errors do
        // not mean that the manifest is invalid. "Already exists" refers to the object that is being replaced. "Not
        // found" means that the namespace does not exist: then there is no object to lose, and the manifests may create
        // the namespace themselves.
        if let Err(error) = connection.client.create_object(object.clone(), true).await
            && !error.is_already_exists()
            && !error.is_not_found()
        {
            return Err(error.into());
        }
    }

    // From here on objects are deleted. An error with one of them must not prevent the creation of the others.
    let object_count = objects.len();
    let mut errors = Vec::new();
    let mut deleted = Vec::new();
    for object in objects {
        let (Some(kind), meta) = (object.kind_of(), object.meta()) else { continue };
        let delete_options = DeleteOptions { grace_seconds, ..DeleteOptions::default() };
        match connection.client.delete_object(kind, &meta.namespace, &meta.name, &delete_options).await {
            Ok((_, gone)) => deleted.push((kind, object, gone)),
            Err(error) if error.is_not_found() => deleted.push((kind, object, true)),
            Err(error) => errors.push(error.into()),
        }
    }

    let mut free = Vec::new();
    for (kind, object, gone) in deleted {
        if !gone {
            let meta = object.meta();
            print_stderr!("waiting for the end of {}", text::line(&meta.name));
            let namespace_and_name = (meta.namespace.as_str(), meta.name.as_str());
            if let Err(error) =
                waiting::until(connection, kind, namespace_and_name, |now| now.is_none().then_some(())).await
            {
                errors.push(error);
                continue;
            }
        }
        free.push(object);
    }

    for object in free {
        let name = objects::name(&object);
        match connection.client.create_object(object, false).await {
            Ok(_) => print(&format!("{name} replaced\n"))?,
            Err(error) => errors.push(error.into()),
        }
    }

    console::report_all(errors, object_count)
}
