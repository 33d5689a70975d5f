//! Decides where each image of `compose up` comes from, builds it, and loads (uploads) it into the cluster if the
//! cluster lacks it. A pod references a loaded image by its id, so a new build triggers a rollout.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use futures_util::future::join_all;
use minipod_client::{ClientError, Query};
use minipod_cluster_images::ClusterImage;
use minipod_component_base::version;
use minipod_compose::{ComposePlan, PinnedImages, PlannedService};
use minipod_compose_file::ComposeProject;
use minipod_proto::v1::{Node, Object};
use minipod_proto::{Kind, Resource, images, templates};

use super::build_order;
use super::changes::{ServiceSelection, is_workload, job_pins};
use super::engine::{BuildCall, EngineImage, ImageEngine};
use crate::commands::image;
use crate::connection::Connection;
use crate::console::{print_note, print_progress, print_warning};
use crate::error::CliError;
use crate::view::text;

#[derive(Debug, Args)]
pub struct ImageArgs {
    /// Build images even if they exist locally. Use this after changing your code.
    #[arg(long)]
    build: bool,
    /// Don't build images, even if they are missing.
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// Container engine that builds and stores your images, or 'none' [default: docker, or else podman].
    #[arg(long, value_name = "ENGINE", env = "MINIPOD_ENGINE")]
    engine: Option<PathBuf>,
}

impl ImageArgs {
    /// The names of the volumes that docker or podman has on this machine.
    pub fn engine_volumes(&self) -> BTreeSet<String> {
        ImageEngine::find(self.engine.as_deref()).map(|engine| engine.volumes()).unwrap_or_default()
    }
}

/// The inputs that decide where one image comes from.
#[derive(Debug, Default)]
pub struct ImageOriginInputs {
    /// `--no-build`.
    pub must_not_build: bool,
    /// `--build`, or `pull_policy: build`.
    pub must_build: bool,
    pub has_build: bool,
    /// `pull_policy: always`.
    pub must_pull: bool,
    /// `pull_policy: never`.
    pub must_not_pull: bool,
    pub has_engine: bool,
    pub local: Option<EngineImage>,
    /// The architectures of the nodes that may run the service. Empty if they are not known.
    pub architectures: BTreeSet<String>,
    /// Only administrators may load images.
    pub may_load: bool,
    /// The image reference of the version in the cluster. For non-administrators, it is taken from the deployed
    /// workload.
    pub loaded: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum ImageOrigin {
    Build,
    Engine(EngineImage),
    /// The reference of a loaded version.
    Cluster(String),
    Registry,
    /// The image must be built, but the user lacks permission to load it.
    LacksRight,
    LacksEngine,
}

impl ImageOriginInputs {
    pub fn origin(self) -> ImageOrigin {
        // Without an engine or permission to load, the version from the last `up` is good enough.
        let is_missing = self.loaded.is_none() || (self.has_engine && self.may_load);
        let fits = |local: &EngineImage| {
            other_architectures(local, &self.architectures).len() < self.architectures.len().max(1)
        };
        let is_usable = self.may_load && self.local.as_ref().is_some_and(fits);
        let needs_build = self.has_build && !self.must_not_build && (self.must_build || (is_missing && !is_usable));

        match self.local {
            _ if needs_build && !self.may_load => ImageOrigin::LacksRight,
            _ if needs_build && !self.has_engine => ImageOrigin::LacksEngine,
            _ if needs_build => ImageOrigin::Build,
            _ if self.must_pull && !self.has_build => ImageOrigin::Registry,
            Some(local) if self.may_load && (self.has_build || self.must_not_pull || !local.is_in_registry) => {
                ImageOrigin::Engine(local)
            }
            _ if self.must_not_build && !self.may_load => ImageOrigin::Registry,
            _ => self.loaded.map_or(ImageOrigin::Registry, ImageOrigin::Cluster),
        }
    }
}

/// The entries of `architectures` that cannot run the image.
fn other_architectures<'a>(image: &EngineImage, architectures: &'a BTreeSet<String>) -> Vec<&'a str> {
    let is_other = |name: &&str| image.architecture.as_deref().is_some_and(|own| own != *name);
    architectures.iter().map(String::as_str).filter(is_other).collect()
}

/// The images of a project after the builds. The cluster has not changed yet.
pub struct PreparedImages {
    engine: Option<ImageEngine>,
    /// Each image name from the Compose file, with the matching docker or podman image.
    of_engine: Vec<(String, EngineImage)>,
    pinned: PinnedImages,
    /// The `VOLUME` paths of the local images, keyed by image name as written in the Compose file.
    pub volumes: BTreeMap<String, Vec<String>>,
}

/// Finds the images of the chosen services, and builds the missing ones.
pub async fn prepare(
    connection: &Connection,
    project: &ComposeProject,
    (plan, choice): (&ComposePlan, &ServiceSelection),
    stored: &[Object],
    options: &ImageArgs,
) -> Result<PreparedImages, CliError> {
    // Several services may share an image that one of them builds.
    let mut services = Vec::from_iter(choice.services(plan));
    let mut names = BTreeSet::new();
    services.sort_by_key(|service| service.build.is_none());
    services.retain(|service| !service.image.contains('@') && names.insert(service.image.clone()));
    let names: Vec<&str> = services.iter().map(|service| service.image.as_str()).collect();
    let engine = ImageEngine::find(options.engine.as_deref()).filter(|_| !names.is_empty());
    let local = engine.as_ref().map_or_else(|| vec![None; names.len()], |engine| engine.inspect(&names));
    let in_cluster = join_all(names.iter().map(|name| loaded_version(connection, name, stored))).await;
    let nodes = match engine {
        Some(_) => connection.client.list::<Node>(&Query::all()).await.map(|list| list.items).unwrap_or_default(),
        None => Vec::new(),
    };

    let mut prepared =
        PreparedImages { engine, of_engine: Vec::new(), pinned: PinnedImages::new(), volumes: BTreeMap::new() };
    let mut builds = Vec::new();
    for ((service, local), in_cluster) in services.into_iter().zip(local).zip(in_cluster) {
        let (may_load, loaded) = in_cluster?;
        if let Some(local) = &local {
            prepared.volumes.insert(service.image.clone(), local.volumes.clone());
        }

        let policy = pull_policy(project, service);
        let architectures = architectures_for(service, plan, &nodes);
        let facts = ImageOriginInputs {
            must_not_build: options.no_build,
            must_build: options.build || policy == Some("build"),
            has_build: service.build.is_some(),
            must_pull: policy == Some("always"),
            must_not_pull: policy == Some("never"),
            has_engine: prepared.engine.is_some(),
            local: local.clone(),
            architectures: architectures.clone(),
            may_load,
            loaded,
        };
        let name = &service.name;
        let hint = "push the image to a registry, name it in `image`, and add --no-build";
        match facts.origin() {
            ImageOrigin::Build => builds.push(service),
            ImageOrigin::Engine(local) => {
                warn_of_other_nodes(service, &local, &architectures);
                prepared.of_engine.push((service.image.clone(), local));
            }
            ImageOrigin::Cluster(reference) => {
                if !may_load {
                    print_note!("{name} keeps its version of {}; for the newest one, add --no-build", service.image);
                } else if let Some(local) = local
                    && image::cluster_id_of(&connection.client, &local.name, &local.digest).await.is_none()
                {
                    print_warning!(
                        "{name} gets the cluster's image {}, and this machine has another version; to load it, add \
                         `pull_policy: never` to the service",
                        service.image
                    );
                }
                prepared.pinned.insert(service.image.clone(), reference);
            }
            ImageOrigin::Registry => {}
            ImageOrigin::LacksRight => {
                let message = format!("the service {name} has `build`, and only administrators may load images");
                return Err(CliError::failed(message, hint));
            }
            ImageOrigin::LacksEngine => {
                let message = format!("the service {name} has `build`, which needs docker or podman");
                return Err(CliError::failed(message, format!("install one of them; or {hint}")));
            }
        }
    }
    if let Some(engine) = &prepared.engine {
        let needs_build = |context: &PlannedService| {
            options.build
                || pull_policy(project, context) == Some("build")
                || engine.inspect(&[&context.image]).pop().flatten().is_none()
        };

        for service in build_order::of(&builds, &plan.services, &needs_build)? {
            let architectures = architectures_for(service, plan, &nodes);
            let built = build(engine, project, service, &architectures, &plan.services)?;
            // The cluster does not need an image that is only used as a build context.
            if builds.iter().any(|wanted| wanted.image == service.image) {
                warn_of_other_nodes(service, &built, &architectures);
                prepared.volumes.insert(service.image.clone(), built.volumes.clone());
                prepared.of_engine.push((service.image.clone(), built));
            }
        }
    }
    Ok(prepared)
}

fn pull_policy<'a>(project: &'a ComposeProject, service: &PlannedService) -> Option<&'a str> {
    Some(project.services.get(&service.name)?.pull_policy.as_ref()?.value.as_str())
}

fn build(
    engine: &ImageEngine,
    project: &ComposeProject,
    service: &PlannedService,
    architectures: &BTreeSet<String>,
    all: &[PlannedService],
) -> Result<EngineImage, CliError> {
    let image = service.image.as_str();
    let build = service.build.clone().unwrap_or_default().value;
    let written = project.services.get(&service.name).and_then(|written| written.platform.as_ref());
    let own = version::architecture();
    let of_nodes = architectures.first().filter(|_| !architectures.contains(own)).map(|name| format!("linux/{name}"));
    let platform = written.map(|platform| platform.value.as_str()).or(of_nodes.as_deref());
    let image_of = |name: &str| all.iter().find(|other| other.name == name).map(|other| other.image.as_str());
    print_progress!("{}: builds the image {}", text::line(&service.name), text::line(image));
    engine.build(image, &BuildCall::new(project, (image, &build), platform, image_of))?;
    engine.inspect(&[image]).pop().flatten().ok_or_else(|| {
        let hint = "a builder in a container keeps its results: choose another with `docker buildx use default`";
        CliError::failed(format!("this machine lacks the image {image} after its build"), hint)
    })
}

/// Whether `up` would take an image from a build or from the cluster, instead of a registry.
pub async fn is_built_or_loaded(
    connection: &Connection,
    project: &ComposeProject,
    plan: &ComposePlan,
    image: &str,
    stored: &[Object],
) -> Result<bool, CliError> {
    let mut users = plan.services.iter().filter(|service| service.image == image);
    if users.clone().any(|service| service.build.is_some()) {
        return Ok(true);
    }

    let (_, loaded) = loaded_version(connection, image, stored).await?;
    Ok(loaded.is_some() && !users.any(|service| pull_policy(project, service) == Some("always")))
}

/// Whether the user may load images, and [`ImageOriginInputs::loaded`].
async fn loaded_version(
    connection: &Connection,
    name: &str,
    stored: &[Object],
) -> Result<(bool, Option<String>), CliError> {
    match connection.client.get_object(Kind::ClusterImage, "", &minipod_cluster_images::object_name(name)).await {
        Ok(object) => {
            let image = ClusterImage::read(&object).unwrap_or_default();
            // Versions that were loaded separately have no common id that is valid on all node architectures.
            let current = image.named_by(name);
            let first = current.first().filter(|first| current.iter().all(|version| version.load == first.load));
            Ok((true, first.map(|version| format!("{name}@{}", version.id))))
        }
        Err(ClientError::NotFound { .. }) => Ok((true, None)),
        // Older API servers do not know the kind.
        Err(ClientError::Invalid { .. }) => Ok((true, stored_reference(name, stored))),
        Err(ClientError::Denied { .. }) => Ok((false, stored_reference(name, stored))),
        Err(error) => Err(error.into()),
    }
}

/// The reference, pinned by id, that an earlier `up` used for this image.
fn stored_reference(name: &str, stored: &[Object]) -> Option<String> {
    // A Job's registry image has a digest too.
    let pods = stored.iter().filter(|object| job_pins(object).get(name).is_none()).filter_map(templates::pod_of);
    let containers = pods.flat_map(|pod| pod.spec().containers.clone());
    containers.map(|container| container.image).find(|reference| {
        let pinned = reference.split_once('@').map(|(pinned, _)| pinned.strip_prefix("localhost/").unwrap_or(pinned));
        pinned.is_some_and(|pinned| images::key(pinned) == images::key(name))
    })
}

/// The architectures of the nodes that match a service's node selector.
pub fn architectures_for(service: &PlannedService, plan: &ComposePlan, nodes: &[Node]) -> BTreeSet<String> {
    let mut objects = plan.objects.iter().map(|planned| &planned.object);
    let workload = objects.find(|object| is_workload(object) && object.meta().name == service.workload);
    let selector = workload.and_then(templates::pod_of).map(|pod| pod.spec().node_selector.clone()).unwrap_or_default();
    let is_allowed = |node: &&Node| selector.iter().all(|(key, value)| node.meta().labels.get(key) == Some(value));
    let infos = nodes.iter().filter(is_allowed).filter_map(|node| node.status().node_info.as_ref());
    infos.map(|info| info.architecture.clone()).filter(|name| !name.is_empty()).collect()
}

/// Only a warning, because the image may be multi-platform, and the kernel may emulate other architectures.
fn warn_of_other_nodes(service: &PlannedService, image: &EngineImage, architectures: &BTreeSet<String>) {
    let others = other_architectures(image, architectures).join(" and ");
    if let Some(own) = image.architecture.as_ref().filter(|_| !others.is_empty()) {
        print_warning!(
            "the image {} is for {own}, and {} may run on a node with {others}; build it for that node, or add \
             `platform: linux/{own}` to the service",
            image.name,
            service.name
        );
    }
}

impl PreparedImages {
    /// Loads the engine's images that the cluster lacks, and returns the references of all loaded images.
    pub async fn load(mut self, connection: &Connection) -> Result<PinnedImages, CliError> {
        let Some(engine) = &self.engine else { return Ok(self.pinned) };
        for (name, local) in self.of_engine {
            let id = match image::cluster_id_of(&connection.client, &local.name, &local.digest).await {
                Some(id) => id,
                None => {
                    let loaded = engine.load(&connection.client, &local.name).await?;
                    print_progress!("image {} loaded: {} sent", text::line(&local.name), text::size(loaded.sent_bytes));
                    let missing = || CliError::FailedWithoutHint(format!("the archive of {name} has no image"));
                    loaded.images.into_iter().next().ok_or_else(missing)?.id
                }
            };
            self.pinned.insert(name, format!("{}@{id}", local.name));
        }

        Ok(self.pinned)
    }
}
