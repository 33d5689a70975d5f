//! `minictl volume import` and `export`: copy a directory of this machine, a directory of a node or a Docker volume into
//! a PVC, and back.

use std::path::{Path, PathBuf};

use clap::Args;
use minipod_compose::{PROJECT_LABEL, object_name};
use minipod_proto::host_paths::INITIAL_NODE;
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{Node, PersistentVolumeClaim};
use minipod_proto::{Kind, Resource, unwritable};

use super::engine::{EngineContainer, EngineVolume, VolumeEngine, on_this_node};
use super::transfer::{self, DEFAULT_SIZE, Location, TransferOptions};
use crate::connection::Connection;
use crate::console::{print_escaped, print_note, print_warning};
use crate::error::CliError;
use crate::targets;
use crate::volumes::operations;

/// In `--from` and `--to`, this name before the colon means the container engine.
const ENGINE_PREFIX: &str = "docker";

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Name of the PersistentVolumeClaim. It is created if it is missing.
    claim: String,
    /// The source: a directory of this machine, NODE:/PATH or docker:VOLUME. It is never changed.
    #[arg(long, value_name = "SOURCE", value_parser = parse_place)]
    from: Place,
    /// Make an early pass while the source is still in use. No pod gets the data before a pass without this flag.
    #[arg(long)]
    live: bool,
    /// Replace data that did not come from this source. `minictl volume undo` brings it back for a week.
    #[arg(long)]
    replace: bool,
    /// Node for a PVC that has no data yet.
    #[arg(long)]
    node: Option<String>,
    /// Size of a new PVC.
    #[arg(long, default_value = DEFAULT_SIZE)]
    size: Quantity,
    /// StorageClass of a new PVC.
    #[arg(long)]
    class: Option<String>,
    #[command(flatten)]
    engine: EngineArgs,
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Name of the PersistentVolumeClaim. It is never changed.
    claim: String,
    /// The target: a directory of this machine, NODE:/PATH or docker:VOLUME.
    #[arg(long, value_name = "TARGET", value_parser = parse_place)]
    to: Place,
    /// Make an early pass while pods still use the PVC. Its files may not fit together until a pass without this flag.
    #[arg(long)]
    live: bool,
    /// Replace other data at the target. It is renamed to TARGET.replaced-TIME.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    engine: EngineArgs,
}

#[derive(Debug, Args)]
struct EngineArgs {
    /// Container engine for docker:VOLUME [default: docker, or else podman].
    #[arg(long, value_name = "ENGINE", env = "MINIPOD_ENGINE")]
    engine: Option<PathBuf>,
}

/// The value of `--from` or `--to`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Directory(Location),
    EngineVolume(String),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("want a directory such as ./data, NODE:/ABSOLUTE/PATH or docker:VOLUME")]
struct InvalidPlace;

/// As for scp, a colon before the first slash ends the name of a machine.
fn parse_place(text: &str) -> Result<Place, InvalidPlace> {
    match text.split_once(':') {
        Some((node, path)) if !node.is_empty() && !node.contains('/') && path.starts_with('/') => {
            let path = Path::new(path).components().collect::<PathBuf>().to_string_lossy().into_owned();
            Ok(Place::Directory(Location::Node { node: node.to_owned(), path }))
        }
        Some((ENGINE_PREFIX, name)) if !name.is_empty() && !name.contains('/') => {
            Ok(Place::EngineVolume(name.to_owned()))
        }
        Some((before, _)) if !before.contains('/') => Err(InvalidPlace),
        _ if text.is_empty() => Err(InvalidPlace),
        _ => Ok(Place::Directory(Location::Local(text.into()))),
    }
}

impl EngineArgs {
    fn find(&self) -> Result<VolumeEngine, CliError> {
        VolumeEngine::find(self.engine.as_deref()).ok_or_else(|| {
            CliError::usage("docker:VOLUME needs a container engine", "name docker or podman with --engine")
        })
    }
}

fn find_volume(engine: &VolumeEngine, name: &str) -> Result<EngineVolume, CliError> {
    let volumes = engine.volumes()?;
    let names: Vec<&str> =
        volumes.iter().map(|volume| volume.name.as_str()).filter(|name| !is_anonymous(name)).collect();
    let found = volumes.iter().find(|volume| volume.name == name).cloned();

    found.ok_or_else(|| CliError::unknown("Docker volume", name, &names, "is this the right machine?"))
}

fn users_of(engine: &VolumeEngine, volume: &str) -> Result<Vec<EngineContainer>, CliError> {
    let mut containers = engine.containers()?;
    containers.retain(|container| container.mount_of(volume).is_some());
    Ok(containers)
}

pub async fn import(connection: &Connection, options: &ImportArgs) -> Result<(), CliError> {
    let name = targets::name_of(Kind::PersistentVolumeClaim, &options.claim)?;
    let namespace = &connection.namespace;
    let node = options.node.as_deref();
    let mut claim = transfer::awaiting_claim(namespace, name, &options.size.to_string(), options.class.as_deref());
    if let Some(node) = node {
        operations::check_node(connection, node).await?;
    }

    let source = match &options.from {
        Place::Directory(location) => location.clone(),
        Place::EngineVolume(volume) => {
            let engine = options.engine.find()?;
            let volume = find_volume(&engine, volume)?;
            let users = users_of(&engine, &volume.name)?;
            if !options.live {
                check_no_writer(&users, &volume.name)?;
            }

            // `compose up` takes over only the PVCs of its project.
            if is_of_project(&volume, &users, namespace, name) {
                claim.meta_mut().labels.insert(PROJECT_LABEL.to_owned(), namespace.clone());
            }
            volume.location(connection, node).await?
        }
    };

    // `compose up` keeps a project's data on the node of its machine.
    if let Location::Local(path) = &source
        && let Ok(path) = path.canonicalize()
        && let Some((own_node, _)) = on_this_node(connection, &path, node).await
    {
        claim.meta_mut().annotations.insert(INITIAL_NODE.to_owned(), node.map_or(own_node, str::to_owned));
    }

    let how = TransferOptions { node, replaces: options.replace, is_live: options.live };
    let result = transfer::import(connection, claim, &source, how).await?;
    let totals = transfer::totals(&result);
    if options.live {
        return print_escaped(&format!(
            "early pass for PVC {name} to node {}: {totals}\n\
             no pod gets this data yet: within a day, stop the source's users and run the command without --live\n",
            result.node
        ));
    }

    if result.has_replaced {
        print_note!("the replaced data stays for a week: minictl volume undo {name} -n {namespace}");
    }
    print_escaped(&format!("PVC {name} imported to node {}: {totals}\n", result.node))
}

/// Whether the volume is the project's own, rather than an external one that it uses.
fn is_of_project(volume: &EngineVolume, users: &[EngineContainer], namespace: &str, claim: &str) -> bool {
    let is_project = |project: &str| object_name(project) == namespace;
    if is_anonymous(&volume.name) {
        return users.iter().filter_map(EngineContainer::project).any(is_project);
    }

    // Docker Compose also uses a volume without its labels, such as one that an export has created.
    volume.project().is_some_and(is_project) || object_name(&volume.name) == format!("{namespace}-{claim}")
}

/// The engine names an anonymous volume with 64 hexadecimal digits.
fn is_anonymous(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn check_no_writer(users: &[EngineContainer], volume: &str) -> Result<(), CliError> {
    let can_write = |container: &EngineContainer| container.mount_of(volume).is_some_and(|mount| mount.is_writable);
    match users.iter().find(|container| container.is_running() && can_write(container)) {
        Some(writer) => Err(CliError::failed(
            format!("the container {} still runs, and may write to the volume {volume}", writer.name()),
            format!("run `docker stop {}` first, or pass --live for an early pass", writer.name()),
        )),
        None => Ok(()),
    }
}

pub async fn export(
    connection: &Connection,
    options: &ExportArgs,
    check_export: impl AsyncFnOnce(Option<&Path>, &[EngineContainer]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let claim = operations::directory_claim(connection, &options.claim).await?;
    let target = match &options.to {
        Place::Directory(location) => location.clone(),
        Place::EngineVolume(name) => {
            let engine = options.engine.find()?;
            let users = users_of(&engine, name)?;
            if let Some(user) = users.iter().find(|container| container.is_running()) {
                let message = format!("the container {} still runs with the volume {name}", user.name());
                return Err(CliError::failed(message, format!("run `docker stop {}` first", user.name())));
            }
            check_export(options.engine.engine.as_deref(), &users).await?;

            if engine.volumes()?.iter().all(|volume| volume.name != *name) {
                if options.replace {
                    let hint = "check the name with `docker volume ls`, or omit --replace to create the volume";
                    return Err(CliError::failed(format!("there is no Docker volume {name:?} to replace"), hint));
                }
                engine.create_volume(name)?;
                print_note!("Docker had no volume {name}, so it was created");
            }
            find_volume(&engine, name)?.location(connection, claim.node()).await?
        }
    };

    let how = TransferOptions { node: None, replaces: options.replace, is_live: options.live };
    let result = transfer::export(connection, claim.name(), "", &target, how).await?;
    if options.live {
        print_warning!(
            "pods may have written meanwhile: stop them and run the command without --live before you use it"
        );
    }
    warn_of_failed_disk(connection, &claim).await;
    print_escaped(&format!("PVC {} exported to {target}: {}\n", claim.name(), transfer::totals(&result)))
}

/// A btrfs image that cannot be written is readable only as of its last commit.
async fn warn_of_failed_disk(connection: &Connection, claim: &PersistentVolumeClaim) {
    // A PVC whose record is unreadable may have such an image.
    if !claim.data().is_ok_and(|data| data.standby_policy().is_none())
        && let Ok(node) = connection.client.get::<Node>("", claim.node().unwrap_or_default()).await
        && let Some(disk) = unwritable::of_claim(&node, claim)
    {
        print_warning!("the last writes before the failure may be missing, because node {} {disk}", node.name());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_before_the_first_slash_names_a_node_or_the_engine() {
        let local = |path: &str| Ok(Place::Directory(Location::Local(path.into())));
        let on = |node: &str, path: &str| Ok(Place::Directory(Location::Node { node: node.into(), path: path.into() }));

        for (text, expected) in [
            ("data", local("data")),
            ("./a:b", local("./a:b")),
            ("/srv/a:/b", local("/srv/a:/b")),
            ("n1:/srv//data/", on("n1", "/srv/data")),
            ("docker:/srv", on("docker", "/srv")),
            ("docker:shop_db", Ok(Place::EngineVolume("shop_db".into()))),
            ("n1:data", Err(InvalidPlace)),
            ("docker:", Err(InvalidPlace)),
            (":/srv", Err(InvalidPlace)),
            ("", Err(InvalidPlace)),
        ] {
            assert_eq!(parse_place(text), expected, "{text}");
        }
    }
}
