//! Decides where each image of `compose up` comes from, builds it, and loads (uploads) it into the cluster if the
//! cluster lacks it. A pod references a loaded image by its id, so a new build triggers a rollout.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::future::join_all;
use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress, print_warning};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_api_types::image_pins::ImagePin;
use minipod_client::{ClientError, Query};
use minipod_cluster_images::ClusterImage;
use minipod_component_base::version;
use minipod_compose::{ComposePlan, PinnedImages, PlannedService};
use minipod_compose_file::ComposeProject;
use minipod_proto::image_declarations::ImageDeclarations;
use minipod_proto::v1::{Node, Object, ResolveTagRequest};
use minipod_proto::{Kind, Resource, images, templates};

use super::build_order;
use super::changes::{job_pins, planned_workload};
use super::context::UpContext;
use super::docker_versions::AdoptedVersions;
use super::engine::{BuildCall, EngineImage, ImageEngine};
use super::pins::{ProjectPins, PullPolicy};

/// How the names of images begin that no registry has: minipod's own, and podman's.
const LOCAL_PREFIXES: [&str; 2] = ["minipod.local/", "localhost/"];

#[derive(Debug, Clone, Default, Args)]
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
    /// The value of `--engine`.
    pub fn engine(&self) -> Option<&Path> {
        self.engine.as_deref()
    }

    /// Whether `--build` is given.
    pub fn rebuilds(&self) -> bool {
        self.build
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
    /// Whether the name could be that of a registry's image, and no deployed service runs a build of it.
    pub may_be_published: bool,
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
    /// Whether a registry's image of this name saves the build, as in Docker Compose. A project that has built the image
    /// before keeps building it.
    pub fn prefers_registry(&self) -> bool {
        let is_built = self.loaded.is_some() || self.local.as_ref().is_some_and(|local| !local.is_in_registry);

        self.needs_build() && self.may_be_published && !(is_built || self.must_build || self.must_not_pull)
    }

    fn needs_build(&self) -> bool {
        // Without an engine or permission to load, the version from the last `up` is good enough.
        let is_missing = self.loaded.is_none() || (self.has_engine && self.may_load);
        let fits = |local: &EngineImage| {
            other_architectures(local, &self.architectures).len() < self.architectures.len().max(1)
        };
        let is_usable = self.may_load && self.local.as_ref().is_some_and(fits);

        self.has_build && !self.must_not_build && (self.must_build || (is_missing && !is_usable))
    }

    pub fn origin(self) -> ImageOrigin {
        let needs_build = self.needs_build();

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
#[derive(Default)]
pub struct PreparedImages {
    engine: Option<ImageEngine>,
    /// The engine's images, by their names in the Compose file.
    local: BTreeMap<String, EngineImage>,
    /// The names of the images that the services get from the engine.
    of_engine: BTreeSet<String>,
    /// Those of `of_engine` that the cluster lacks.
    unloaded: BTreeSet<String>,
    /// The images that a dry run would build.
    unbuilt: Vec<String>,
    /// The references of the images that are in the cluster.
    pinned: PinnedImages,
}

/// Stands for the id of an image that a dry run has not built.
const UNBUILT_ID: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";

/// Finds the images of the chosen services, and builds the missing ones unless this is a dry run.
pub async fn prepare(
    context: &UpContext<'_>,
    options: &ImageArgs,
    adopted: &AdoptedVersions,
    known: &ProjectPins<'_>,
) -> Result<PreparedImages, CliError> {
    let UpContext { connection, project, outline: plan, choice, stored, is_dry_run, .. } = *context;

    // Several services may share an image that one of them builds.
    let mut services = Vec::from_iter(choice.services(plan));
    let mut names = BTreeSet::new();
    services.sort_by_key(|service| service.build.is_none());
    services.retain(|service| !service.image.contains('@') && names.insert(service.image.clone()));
    services.retain(|service| !adopted.loaded.contains_key(&service.image));
    let names: Vec<&str> = services.iter().map(|service| service.image.as_str()).collect();
    let engine = ImageEngine::find(options.engine.as_deref()).filter(|_| !names.is_empty());
    let local = engine.as_ref().map_or_else(|| vec![None; names.len()], |engine| engine.inspect(&names));
    let in_cluster = join_all(names.iter().map(|name| loaded_version(connection, name, stored))).await;
    let nodes = match engine {
        Some(_) => list_nodes(connection).await,
        None => Vec::new(),
    };

    let mut prepared = PreparedImages { engine, pinned: adopted.loaded.clone(), ..PreparedImages::default() };
    let mut builds = Vec::new();
    for ((service, local), in_cluster) in services.into_iter().zip(local).zip(in_cluster) {
        let (may_load, loaded) = in_cluster?;
        let of_docker = adopted.from_engine.get(&service.image);
        let local = of_docker.cloned().or(local);
        if let Some(local) = &local {
            prepared.local.insert(service.image.clone(), local.clone());
        }

        let policy = pull_policy(project, service);
        let architectures = architectures_for(service, plan, &nodes);
        let facts = ImageOriginInputs {
            must_not_build: options.no_build,
            must_build: options.build || policy == Some("build"),
            has_build: service.build.is_some(),
            must_pull: policy == Some("always") && of_docker.is_none(),
            must_not_pull: policy == Some("never"),
            may_be_published: may_be_published(&service.image, stored),
            has_engine: prepared.engine.is_some(),
            local: local.clone(),
            architectures: architectures.clone(),
            may_load,
            loaded,
        };
        if facts.prefers_registry() && comes_from_registry(context, service, known).await? {
            continue;
        }

        let name = &service.name;
        let hint = "push the image to a registry, name it in `image`, and add --no-build";
        match facts.origin() {
            ImageOrigin::Build => builds.push(service),
            ImageOrigin::Engine(local) => {
                warn_of_other_nodes(service, &local, &architectures);
                prepared.of_engine.insert(service.image.clone());
            }
            ImageOrigin::Cluster(reference) => {
                if !may_load {
                    print_note!("{name} keeps its version of {}; for the newest one, add --no-build", service.image);
                } else if let Some(local) = local
                    && minictl_core::images::cluster_id_of(&connection.client, &local.name, &local.digest)
                        .await
                        .is_none()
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

    if is_dry_run {
        prepared.unbuilt.extend(builds.iter().map(|service| service.image.clone()));
    } else if let Some(engine) = &prepared.engine {
        let built = build_all(engine, project, plan, &builds, &nodes, options.build)?;
        prepared.of_engine.extend(built.keys().cloned());
        prepared.local.extend(built);
    }

    prepared.find_loaded(connection).await;
    Ok(prepared)
}

fn may_be_published(image: &str, stored: &[Object]) -> bool {
    !LOCAL_PREFIXES.iter().any(|prefix| image.starts_with(prefix)) && stored_reference(image, stored).is_none()
}

/// Whether a service with `build` gets its image from a registry. One that has done so before does not depend on an
/// answer, or an outage of the registry would replace its version with a build.
async fn comes_from_registry(
    context: &UpContext<'_>,
    service: &PlannedService,
    known: &ProjectPins<'_>,
) -> Result<bool, CliError> {
    let Some(workload) = planned_workload(context.outline, service) else { return Ok(false) };
    let image = &service.image;
    if known.is_deployed(workload, image) || known.has_version(workload, image) {
        return Ok(true);
    }

    match resolve_tag(context.connection, workload, image, PullPolicy::Always).await {
        Ok(_) => {
            print_note!("{} gets {} from its registry; to build it, add --build", service.name, text::line(image));
            Ok(true)
        }
        Err(ClientError::Refused { .. } | ClientError::Denied { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Has a node on which the workload may run find the content behind a tag.
pub async fn resolve_tag(
    connection: &Connection,
    workload: &Object,
    image: &str,
    policy: PullPolicy,
) -> Result<ImagePin, ClientError> {
    let request = ResolveTagRequest {
        namespace: workload.meta().namespace.clone(),
        image: image.to_owned(),
        pull_policy: if policy == PullPolicy::Never { "Never" } else { "Always" }.to_owned(),
        node_selector: templates::pod_of(workload).unwrap_or_default().spec().node_selector.clone(),
    };

    connection.client.resolve_image_tag(&request).await
}

/// `compose build`: builds the images of these services in the local engine. With a connection, it builds for the
/// nodes' architecture.
pub async fn build_services(
    connection: Option<&Connection>,
    project: &ComposeProject,
    plan: &ComposePlan,
    services: &[&PlannedService],
    engine: Option<&Path>,
    quiet: bool,
) -> Result<(), CliError> {
    let missing = || CliError::failed("a build needs docker or podman", "install one of them, or pass --engine");
    let engine = ImageEngine::find(engine).ok_or_else(missing)?.quiet(quiet);
    let nodes = match connection {
        Some(connection) => list_nodes(connection).await,
        None => Vec::new(),
    };

    build_all(&engine, project, plan, services, &nodes, true).map(drop)
}

/// Empty if the user may not list nodes.
async fn list_nodes(connection: &Connection) -> Vec<Node> {
    connection.client.list::<Node>(&Query::all()).await.map(|list| list.items).unwrap_or_default()
}

/// Builds `wanted` and the missing images that they use as contexts; with `rebuilds_contexts`, all of those. Returns
/// the images of `wanted` by name.
fn build_all(
    engine: &ImageEngine,
    project: &ComposeProject,
    plan: &ComposePlan,
    wanted: &[&PlannedService],
    nodes: &[Node],
    rebuilds_contexts: bool,
) -> Result<BTreeMap<String, EngineImage>, CliError> {
    let is_missing = |image: &str| engine.inspect(&[image]).pop().flatten().is_none();
    let must_build = |service: &PlannedService| rebuilds_contexts || pull_policy(project, service) == Some("build");
    let needs_build = |context: &PlannedService| must_build(context) || is_missing(&context.image);

    let mut images = BTreeMap::new();
    for service in build_order::of(wanted, &plan.services, &needs_build)? {
        let architectures = architectures_for(service, plan, nodes);
        let built = build(engine, project, service, &architectures, &plan.services)?;

        // The cluster does not need an image that is only used as a build context.
        if wanted.iter().any(|own| own.image == service.image) {
            warn_of_other_nodes(service, &built, &architectures);
            images.insert(service.image.clone(), built);
        }
    }

    Ok(images)
}

pub fn pull_policy<'a>(project: &'a ComposeProject, service: &PlannedService) -> Option<&'a str> {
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
    if !engine.is_quiet {
        print_progress!("{}: builds the image {}", text::line(&service.name), text::line(image));
    }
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
pub async fn loaded_version(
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
        Err(ClientError::Denied { .. }) => Ok((false, stored_reference(name, stored))),
        Err(error) => Err(error.into()),
    }
}

/// The reference, pinned by id, that an earlier `up` used for this image.
fn stored_reference(name: &str, stored: &[Object]) -> Option<String> {
    // A Job's registry image has a digest too.
    let pods = stored
        .iter()
        .filter(|object| job_pins(object).is_ok_and(|pins| pins.get(name).is_none()))
        .filter_map(templates::pod_of);
    let containers = pods.flat_map(|pod| pod.spec().containers.clone());
    containers.map(|container| container.image).find(|reference| {
        let pinned = reference.split_once('@').map(|(pinned, _)| pinned.strip_prefix("localhost/").unwrap_or(pinned));
        pinned.is_some_and(|pinned| images::key(pinned) == images::key(name))
    })
}

/// The architectures of the nodes that match a service's node selector.
pub fn architectures_for(service: &PlannedService, plan: &ComposePlan, nodes: &[Node]) -> BTreeSet<String> {
    let workload = planned_workload(plan, service);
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
    /// Sorts the engine's images into those that the cluster has, and those that it lacks.
    async fn find_loaded(&mut self, connection: &Connection) {
        for (name, local) in self.local.iter().filter(|(name, _)| self.of_engine.contains(*name)) {
            if let Some(id) = minictl_core::images::cluster_id_of(&connection.client, &local.name, &local.digest).await
            {
                self.pinned.insert(name.clone(), format!("{}@{id}", local.name));
            } else {
                self.unloaded.insert(name.clone());
            }
        }
    }

    /// What [`Self::load`] will return. An image that the cluster lacks may get another id there.
    pub fn provisional(&self) -> PinnedImages {
        let mut pinned = self.pinned.clone();
        for (name, local) in self.unloaded_images() {
            pinned.insert(name.clone(), format!("{}@{}", local.name, local.digest));
        }
        for name in &self.unbuilt {
            pinned.insert(name.clone(), format!("{name}@{UNBUILT_ID}"));
        }

        pinned
    }

    fn unloaded_images(&self) -> impl Iterator<Item = (&String, &EngineImage)> {
        self.local.iter().filter(|(name, _)| self.unloaded.contains(*name))
    }

    /// Whether the services get this image from the engine. The cluster may not have it yet.
    pub fn is_from_engine(&self, name: &str) -> bool {
        self.of_engine.contains(name) || self.unbuilt.iter().any(|unbuilt| unbuilt == name)
    }

    /// What the engine's image of this name declares.
    pub fn local_declarations(&self, name: &str) -> Option<&ImageDeclarations> {
        self.local.get(name).map(|local| &local.declared)
    }

    /// The builds that a dry run has left out, and the loads.
    pub fn describe(&self) -> Vec<String> {
        let builds = self.unbuilt.iter().map(|name| format!("build and load the image {}", text::line(name)));
        let loads = self.unloaded.iter().map(|name| format!("load the image {}", text::line(name)));
        builds.chain(loads).collect()
    }

    /// Loads the engine's images that the cluster lacks, and returns the references of all loaded images.
    pub async fn load(self, connection: &Connection) -> Result<PinnedImages, CliError> {
        let mut pinned = self.pinned.clone();
        let Some(engine) = &self.engine else { return Ok(pinned) };

        for (name, local) in self.unloaded_images() {
            let loaded = engine.load(&connection.client, &local.name).await?;
            print_progress!("image {} loaded: {} sent", text::line(&local.name), text::size(loaded.sent_bytes));

            let missing = || CliError::FailedWithoutHint(format!("the archive of {name} has no image"));
            let id = loaded.images.into_iter().next().ok_or_else(missing)?.id;
            pinned.insert(name.clone(), format!("{}@{id}", local.name));
        }

        Ok(pinned)
    }
}
