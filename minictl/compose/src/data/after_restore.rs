//! Writes the files of the Compose projects that `backup restore` or `backup recover` has brought back.

use std::path::{Path, PathBuf};

use minictl_core::connection::Connection;
use minictl_core::console::print_note;
use minictl_core::error::CliError;
use minictl_core::view::text;
use minictl_core::volumes::operations;
use minipod_client::ClientError;
use minipod_compose::data_layout::PROJECT_PATHS_CLAIM;
use minipod_compose::object_name;
use minipod_proto::Kind;
use minipod_proto::host_paths::HostPaths;
use minipod_proto::v1::Object;

use super::recover;
use super::recovery_plan::{CopiedFile, SavedInputs, has_only};
use super::saved_files::{self, SavedFiles};

/// Writes the missing files of a namespace's project, if it has one. They go beside its mounted directories if those are
/// on this machine, and otherwise into a new directory in `parent`. Without `parent`, a note says how to get them.
///
/// # Errors
/// If the files cannot be read or written.
pub async fn recover_project_files(
    connection: &Connection,
    namespace: &str,
    parent: Option<&Path>,
) -> Result<(), CliError> {
    let connection = &connection.in_namespace(namespace);
    let saved = saved_files::read(connection, namespace).await?;
    // The Secret of a test restore describes the original.
    let Some(saved) = saved.filter(|saved| object_name(&saved.project) == namespace) else { return Ok(()) };

    let mounted = mounted_directories(connection).await?.filter(|paths| Path::new(&paths.root).is_dir());
    let data: Vec<PathBuf> = mounted.iter().flat_map(HostPaths::absolute).map(PathBuf::from).collect();
    let directory = match (mounted, parent) {
        (Some(paths), _) => PathBuf::from(paths.root),
        (None, Some(parent)) => parent.join(&saved.project),
        (None, None) => {
            if !saved.compose_files.iter().all(|file| file.exists()) {
                print_advice(&saved, "in a new directory");
            }
            return Ok(());
        }
    };

    let inputs = SavedInputs::new(&saved, &directory, false);
    let (mut files, problems) = recover::wanted_files(connection, inputs.options(), inputs, saved.owner()).await?;
    // Pods can put links into the mounted directories, whose files the restore has brought back anyway.
    files.retain(|file| data.iter().all(|own| !file.path.starts_with(own)));

    let may_write = has_only(&directory, &data, &files);
    files.retain(CopiedFile::is_missing);
    let (inside, left): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| may_write && file.is_inside(&directory));

    if recover::write_all(&inside)? {
        recover::print_how_to_continue(&saved, &directory);
    }
    if !left.is_empty() || (problems.is_some() && !inside.is_empty()) {
        print_advice(&saved, &format!("in {}", directory.display()));
    }
    Ok(())
}

/// The paths below the project's directory that the API server has admitted.
async fn mounted_directories(connection: &Connection) -> Result<Option<HostPaths>, CliError> {
    let name = operations::named(&connection.namespace, PROJECT_PATHS_CLAIM);
    let found = match operations::find(connection, Kind::PersistentVolumeClaim, &name).await {
        Err(ClientError::Denied { .. }) => None,
        found => found?,
    };

    match found.as_ref().and_then(Object::as_claim) {
        Some(claim) => Ok(claim.host_paths()?),
        None => Ok(None),
    }
}

fn print_advice(saved: &SavedFiles, place: &str) {
    let project = &saved.project;
    let place = text::line(place);
    print_note!(
        "this machine lacks files of project {project}. Run this {place}: minictl compose -p {project} data recover"
    );
}
