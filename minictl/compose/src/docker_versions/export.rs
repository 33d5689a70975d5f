//! The way back to Docker: gives the engine's tags the versions that have last run on the project's data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress, print_warning};
use minictl_core::error::CliError;
use minictl_core::images;
use minictl_core::images::view::short_digest;
use minictl_core::view::text;
use minictl_core::volumes::engine::EngineContainer;
use minipod_api_types::image_pins::without_digest;
use minipod_compose::object_name;
use minipod_compose_file::ComposeOptions;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};

use super::super::changes::is_workload;
use super::super::engine::ImageEngine;
use super::super::images::loaded_version;
use super::super::pins::ProjectPins;
use super::super::{project, saved_pins, stored};

/// How the names begin that `up` gives to images. Docker knows these images by other names.
const OWN_NAME_PREFIX: &str = "minipod.local/";

// A doc comment would become the help text of the commands that have this flag.
#[derive(Debug, Args)]
pub struct EngineArgs {
    /// Container engine that has run the project, or 'none' [default: docker, or else podman].
    #[arg(long, value_name = "ENGINE", env = "MINIPOD_ENGINE")]
    engine: Option<PathBuf>,
}

/// An image version that a service has run.
struct RanVersion {
    service: String,
    /// The image's name in the cluster.
    image: String,
    /// The registry's digest, or the id of a loaded image.
    digest: String,
    is_pulled: bool,
}

/// What a tag of the engine needs in order to be a [`RanVersion`].
enum TagUpdate {
    UpToDate,
    /// Pull this reference, and tag it.
    Pull(String),
    /// Tag the engine's image with this id.
    Tag(String),
    /// Only the cluster has the image.
    Unavailable,
}

struct EngineTag {
    name: String,
    version: RanVersion,
    update: TagUpdate,
}

impl EngineTag {
    fn versioned(&self) -> String {
        text::line(&format!("{}@{}", self.name, short_digest(&self.version.digest))).into_owned()
    }
}

/// `compose export-images`.
pub async fn export_images(
    connection: &Connection,
    project: &ComposeOptions,
    options: &EngineArgs,
) -> Result<(), CliError> {
    let namespace = object_name(&project::read_partially(project)?.0.name);
    let missing = || CliError::usage("export-images needs docker or podman", "name one with --engine");
    let engine = ImageEngine::find(options.engine.as_deref()).ok_or_else(missing)?;

    let containers = super::containers_of(options.engine.as_deref(), &namespace);
    let tags = compare(connection, &namespace, &engine, &containers).await?;
    if tags.is_empty() {
        print_note!("the cluster knows no image version of the project {namespace}");
    }

    for tag in tags {
        match &tag.update {
            TagUpdate::UpToDate => {}
            TagUpdate::Pull(reference) => {
                engine.pull(reference)?;
                engine.tag(reference, &tag.name)?;
            }
            TagUpdate::Tag(id) => engine.tag(id, &tag.name)?,
            TagUpdate::Unavailable => {
                print_warning!(
                    "{} is only in the cluster. Build it in Docker, or copy it: minictl image save {} -o image.tar",
                    tag.versioned(),
                    tag.version.image
                );
                continue;
            }
        }
        print_progress!("{}: Docker has {}@{}", tag.version.service, text::line(&tag.name), tag.version.digest);
    }

    Ok(())
}

/// Fails if one of `users`, the containers of a Docker volume, would return with another version than has run on the
/// data of the connection's namespace.
pub async fn check_export(
    connection: &Connection,
    engine: Option<&Path>,
    users: &[EngineContainer],
) -> Result<(), CliError> {
    let namespace = &connection.namespace;
    if !users.iter().any(|container| super::is_of_project(container, namespace)) {
        return Ok(());
    }

    match other_versions(connection, namespace, engine).await? {
        Some(difference) => Err(CliError::failed(difference, format!("nothing was changed. {}", advice(namespace)))),
        None => Ok(()),
    }
}

/// For `stop` and `down`, after which Docker may take over the mounted directories. They must work without this check.
pub async fn warn_of_other_versions(connection: &Connection, namespace: &str, options: &EngineArgs) {
    if let Ok(Some(difference)) = other_versions(connection, namespace, options.engine.as_deref()).await {
        print_warning!("{difference}. {}", advice(namespace));
    }
}

fn advice(namespace: &str) -> String {
    format!("Before you go back to Docker, run: minictl compose -p {namespace} export-images")
}

/// Describes what `export-images` would change, if Docker still has containers of the project.
async fn other_versions(
    connection: &Connection,
    namespace: &str,
    chosen_engine: Option<&Path>,
) -> Result<Option<String>, CliError> {
    let containers = super::containers_of(chosen_engine, namespace);
    let Some(engine) = ImageEngine::find(chosen_engine).filter(|_| !containers.is_empty()) else { return Ok(None) };

    let mut tags = compare(connection, namespace, &engine, &containers).await?;
    tags.retain(|tag| matches!(tag.update, TagUpdate::Pull(_) | TagUpdate::Tag(_)));

    let versions = Vec::from_iter(tags.iter().map(EngineTag::versioned)).join(", ");
    Ok((!tags.is_empty()).then(|| format!("Docker would start other versions than have run on the data: {versions}")))
}

async fn compare(
    connection: &Connection,
    namespace: &str,
    engine: &ImageEngine,
    containers: &[EngineContainer],
) -> Result<Vec<EngineTag>, CliError> {
    let stored = stored::list(connection, namespace, |_| false).await?;
    let known = saved_pins::read(connection, namespace, &stored).await?;

    let mut tags: BTreeMap<String, EngineTag> = BTreeMap::new();
    for version in ran_versions(&stored, &known) {
        // Docker follows a digest in the Compose file by itself.
        if !version.is_pulled && loaded_version(connection, &version.image, &stored).await?.1.is_none() {
            continue;
        }
        let Some(name) = name_in_engine(&version, containers) else { continue };

        match tags.get(&name) {
            None => {
                let update = update_for(connection, engine, &name, &version).await;
                tags.insert(name.clone(), EngineTag { name, version, update });
            }
            Some(first) if first.version.digest != version.digest => print_warning!(
                "{} has run another version of {name} than {}. For Docker, give it `image: {name}@{}`",
                version.service,
                first.version.service,
                version.digest
            ),
            Some(_) => {}
        }
    }

    Ok(tags.into_values().collect())
}

/// The versions of the deployed services, and those that `down` has saved.
fn ran_versions(stored: &[Object], known: &ProjectPins<'_>) -> Vec<RanVersion> {
    let workloads = Vec::from_iter(stored.iter().filter(|object| is_workload(object)));
    let mut versions = Vec::new();

    for workload in &workloads {
        let pod = templates::pod_of(workload).unwrap_or_default();
        for container in pod.spec().all_containers() {
            let image = without_digest(&container.image);

            // A Job's next run has the version of its app.
            let pin = match workload.kind_of() {
                Some(Kind::Job) => known.shared(image).or_else(|| known.running(workload, image)),
                _ => known.running(workload, image),
            };
            let pulled = pin.map(|pin| pin.digest.as_str()).filter(|digest| !digest.is_empty());
            let Some(digest) = pulled.or(container.image.split_once('@').map(|(_, id)| id)) else { continue };

            versions.push(RanVersion {
                service: container.name.clone(),
                image: image.to_owned(),
                digest: digest.to_owned(),
                is_pulled: pulled.is_some(),
            });
        }
    }

    for (service, pins) in &known.saved {
        if workloads.iter().all(|workload| workload.meta().name != *service) {
            versions.extend(pins.iter().map(|(image, saved)| RanVersion {
                service: service.clone(),
                image: image.clone(),
                digest: saved.pin.digest.clone(),
                is_pulled: true,
            }));
        }
    }

    versions
}

/// `None` if Docker has never run a service whose image `up` has named.
fn name_in_engine(version: &RanVersion, containers: &[EngineContainer]) -> Option<String> {
    if version.is_pulled || !version.image.starts_with(OWN_NAME_PREFIX) {
        return Some(version.image.clone());
    }

    let is_own = |container: &&EngineContainer| container.service().map(object_name).as_ref() == Some(&version.service);
    containers.iter().find(is_own).map(|container| container.image_name().to_owned())
}

async fn update_for(connection: &Connection, engine: &ImageEngine, name: &str, version: &RanVersion) -> TagUpdate {
    let current = engine.version(name);
    if version.is_pulled {
        let is_same = current.is_some_and(|current| current.digests_in(name).contains(&version.digest));
        return if is_same { TagUpdate::UpToDate } else { TagUpdate::Pull(format!("{name}@{}", version.digest)) };
    }

    // The engine may know a loaded image by another id than the cluster.
    let mut source = engine.version(&version.digest);
    if source.is_none()
        && let Some(named) = engine.version(&version.image)
        && images::cluster_id_of(&connection.client, &version.image, &named.id()).await.as_ref()
            == Some(&version.digest)
    {
        source = Some(named);
    }

    match source {
        Some(source) if current.is_some_and(|current| current.id() == source.id()) => TagUpdate::UpToDate,
        Some(source) => TagUpdate::Tag(source.id()),
        None => TagUpdate::Unavailable,
    }
}
