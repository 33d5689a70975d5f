//! Copies a directory tree into or out of a PVC, for `minictl volume` and `minictl compose`.
//!
//! | file | purpose |
//! |---|---|
//! | `session.rs` | runs one call to the API server, and shows its progress |
//! | `end.rs`, `local.rs` | read or write this machine's end |

mod end;
#[cfg_attr(not(target_os = "linux"), path = "local_unsupported.rs")]
mod local;
mod session;

use std::fmt;
use std::path::{Path, PathBuf};

use minipod_proto::v1::{PersistentVolumeClaim, VolumeTransferOwner, VolumeTransferResult, VolumeTransferStart};
use minipod_proto::volume_data::AWAIT_RESTORE;
use minipod_proto::{Resource, claims};

use self::end::LocalEnd;
use self::local::{LocalSource, LocalTarget};
use crate::connection::Connection;
use crate::console::{print_note, print_warning};
use crate::error::{CliError, if_found};
use crate::view::text;
use crate::volumes::operations;

/// The size of a PVC that an import creates. The built-in StorageClass does not enforce it.
pub const DEFAULT_SIZE: &str = "1Gi";

/// The end of a transfer that is not the PVC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A path of this machine.
    Local(PathBuf),
    /// An absolute path of a node.
    Node {
        /// The node's name.
        node: String,
        /// The absolute path there.
        path: String,
    },
}

/// What happens if the PVC already has the path of a new entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExistingEntry {
    /// Nothing is sent, unless it is an empty directory.
    Keep,
    /// It gets the names that it lacks.
    Merge,
}

/// How to import or export.
#[derive(Debug, Clone, Copy, Default)]
pub struct TransferOptions<'a> {
    /// The node for a PVC that has no data yet.
    pub node: Option<&'a str>,
    /// Whether other data at the target is set aside.
    pub replaces: bool,
    /// Whether the source may be in use.
    pub is_live: bool,
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Local(path) => write!(formatter, "{}", path.display()),
            Location::Node { node, path } => write!(formatter, "{node}:{path}"),
        }
    }
}

fn start_of(connection: &Connection, claim: &str, other: &Location, options: TransferOptions) -> VolumeTransferStart {
    let mut start = VolumeTransferStart {
        namespace: connection.namespace.clone(),
        claim: claim.to_owned(),
        node: options.node.unwrap_or_default().to_owned(),
        replaces: options.replaces,
        is_live: options.is_live,
        ..VolumeTransferStart::default()
    };
    if let Location::Node { node, path } = other {
        start.host_node.clone_from(node);
        start.host_path.clone_from(path);
    }
    start
}

/// A new PVC on which no pod starts before an import is complete.
pub fn awaiting_claim(namespace: &str, name: &str, size: &str, class: Option<&str>) -> PersistentVolumeClaim {
    let mut claim = PersistentVolumeClaim { metadata: Some(operations::named(namespace, name)), ..Default::default() };
    claim.meta_mut().annotations.insert(AWAIT_RESTORE.to_owned(), "true".to_owned());

    let spec = claim.spec.get_or_insert_default();
    spec.access_modes.push(claims::ONE_NODE.to_owned());
    spec.resources.get_or_insert_default().requests.insert(claims::STORAGE.to_owned(), size.to_owned());
    class.unwrap_or_default().clone_into(&mut spec.storage_class_name);
    claim
}

/// Imports a directory into the whole of a PVC, and creates `claim` if no PVC has its name. The result is incomplete
/// after a live import.
pub async fn import(
    connection: &Connection,
    claim: PersistentVolumeClaim,
    source: &Location,
    options: TransferOptions<'_>,
) -> Result<VolumeTransferResult, CliError> {
    let name = claim.name().to_owned();
    let mut start = start_of(connection, &name, source, options);
    let mut local = None;
    if let Location::Local(path) = source {
        let source = LocalSource::import(path, &start)?;
        start.origin = source.origin();
        local = Some(LocalEnd::Source(source));
    }

    let client = &connection.client;
    let stored = if_found(client.get::<PersistentVolumeClaim>(&connection.namespace, &name).await)?;
    let created = if stored.is_none() { Some(client.create(claim).await?) } else { None };

    let result = match session::run(connection, start, local).await {
        Ok(result) => result,
        Err(error) => {
            if let Some(created) = created {
                delete_if_untouched(connection, &created).await;
            }
            return Err(error);
        }
    };

    warn_of_reduced_files(&result);
    if result.is_complete || options.is_live {
        return Ok(result);
    }
    Err(CliError::failed(
        format!("{source} has changed during the copy, so the import is not complete, and no pod gets its data"),
        "stop the program that writes there, and run the command again: it sends only the changes",
    ))
}

/// A refused import leaves no PVC behind. Errors are ignored, because the refusal matters more.
async fn delete_if_untouched(connection: &Connection, created: &PersistentVolumeClaim) {
    let found = connection.client.get::<PersistentVolumeClaim>(created.namespace(), created.name()).await;
    if found.is_ok_and(|claim| claim.node().is_none() && claim.data().is_ok_and(|data| data.spares.is_empty())) {
        let _ = operations::delete(connection, minipod_proto::Kind::PersistentVolumeClaim, created.meta()).await;
    } else {
        let name = created.name();
        print_note!(
            "the new PVC {name} stays, and its pods wait until an import is complete. To choose another --size, \
             --class or --node, first run: minictl delete pvc {name} -n {}",
            created.namespace()
        );
    }
}

/// Adds a directory or a file of this machine to an existing PVC, at the relative path `entry`. It appears atomically,
/// and overwrites nothing. Returns false if the PVC has kept its own.
pub async fn upload_entry(
    connection: &Connection,
    claim: &str,
    node: Option<&str>,
    local: &Path,
    entry: &str,
    existing: ExistingEntry,
) -> Result<bool, CliError> {
    let options = TransferOptions { node, ..TransferOptions::default() };
    let mut start = start_of(connection, claim, &Location::Local(local.to_owned()), options);
    start.adds_entry = true;
    start.merges = existing == ExistingEntry::Merge;
    entry.clone_into(&mut start.sub_path);

    let source = LocalSource::entry(local, &start)?;
    start.file_name = source.file_name().unwrap_or_default().to_owned();
    let result = session::run(connection, start, Some(LocalEnd::Source(source))).await?;

    warn_of_reduced_files(&result);
    Ok(!result.is_skipped)
}

/// Exports the directory `entry` of a PVC, or all of it if that is empty. The target appears atomically.
pub(crate) async fn export(
    connection: &Connection,
    claim: &str,
    entry: &str,
    target: &Location,
    options: TransferOptions<'_>,
) -> Result<VolumeTransferResult, CliError> {
    let mut start = start_of(connection, claim, target, options);
    start.is_export = true;
    entry.clone_into(&mut start.sub_path);

    let mut local = None;
    if let Location::Local(path) = target {
        let user = rustix::process::geteuid();
        let group = rustix::process::getegid();
        start.owner = (!user.is_root()).then(|| VolumeTransferOwner { user: user.as_raw(), group: group.as_raw() });
        local = Some(LocalEnd::Target(LocalTarget::new(path, options.replaces)?));
    }

    let working_directory = std::env::current_dir().ok();
    let is_working_directory = matches!(target, Location::Local(path) if path.canonicalize().ok() == working_directory);
    let has_own_owner = start.owner.is_some();
    let result = session::run(connection, start, local).await?;
    if !result.is_complete {
        return Err(CliError::failed(
            format!("PVC {claim} has changed during the copy, so nothing is at {target} yet"),
            "stop its pods, and run the command again: it sends only the changes",
        ));
    }

    if is_working_directory {
        print_note!("the export has replaced your working directory: enter it again to see the files");
    }
    if has_own_owner {
        print_note!("all files belong to you, because only root can keep their owners");
    }
    if !result.aside_path.is_empty() {
        print_note!("the earlier content of {target} is now at {}", result.aside_path);
    }
    warn_of_reduced_files(&result);
    Ok(result)
}

/// As [`export`], while no pod uses the PVC.
pub async fn export_directory(
    connection: &Connection,
    claim: &str,
    entry: &str,
    target: &Location,
    replaces: bool,
) -> Result<(), CliError> {
    export(connection, claim, entry, target, TransferOptions { replaces, ..TransferOptions::default() }).await.map(drop)
}

/// Such as `12 files with 1.0GiB, of which 4.0MiB were sent`.
pub fn totals(result: &VolumeTransferResult) -> String {
    let noun = if result.files == 1 { "file" } else { "files" };
    let size = text::size(result.bytes);

    format!("{} {noun} with {size}, of which {} were sent", result.files, text::size(result.sent_bytes))
}

fn warn_of_reduced_files(result: &VolumeTransferResult) {
    if result.reduced_files > 0 {
        print_warning!(
            "devices, setuid bits and privileged extended attributes were left out (entries: {}): copying them needs \
             the permission to mount host paths, or root for an export",
            result.reduced_files
        );
    }
}
