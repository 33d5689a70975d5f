//! Gives each service that is new to the cluster the image version that Docker has for it.
//!
//! That is normally a pin with the registry's digest. If the registry has lost the version, the image is loaded from the
//! engine under a name of the project's own, because a loaded image would replace its tag for all namespaces. The
//! services keep that image until a pull.

use std::collections::BTreeMap;

use minictl_core::error::CliError;
use minictl_core::images::view::short_digest;
use minictl_core::view::text;
use minictl_core::volumes::engine::EngineContainer;
use minipod_api_types::image_pins::{ImagePin, is_pinnable};
use minipod_client::ClientError;
use minipod_compose::{PinnedImages, PlannedService};
use minipod_proto::v1::{ImageConfigRequest, Object, ResolveTagRequest, ResolvedTag};
use minipod_proto::{images, templates};
use sha2::{Digest, Sha256};

use super::super::changes::{is_workload, planned_workload};
use super::super::context::UpContext;
use super::super::engine::{EngineImage, EngineVersion, ImageEngine};
use super::super::images::{ImageArgs, loaded_version, pull_policy};
use super::super::pins::{ProjectPins, PullPolicy};

/// The images that do not come from where their names say. The keys are those names.
#[derive(Default)]
pub struct AdoptedVersions {
    /// The images to load from the engine.
    pub from_engine: BTreeMap<String, EngineImage>,
    /// The references of those that an earlier `up` has loaded.
    pub loaded: PinnedImages,
    /// One line for each service that gets Docker's version.
    pub steps: Vec<String>,
}

/// What the registry says about Docker's version of a tag.
enum Availability {
    Digest(String),
    /// A node has that very image under the tag, as without a network.
    OnNode,
    Lost,
}

/// Adds the pins to `known`. It writes nothing to the cluster, and in a dry run nothing to the engine.
pub async fn adopt(
    context: &UpContext<'_>,
    args: &ImageArgs,
    pull: Option<PullPolicy>,
    known: &mut ProjectPins<'_>,
) -> Result<AdoptedVersions, CliError> {
    let mut adopted = AdoptedVersions::default();
    let mut new_services = Vec::new();

    for service in context.choice.services(context.outline).filter(|service| is_pinnable(&service.image)) {
        let policy = pull_policy(context.project, service);
        let is_renewed = match service.build {
            Some(_) => args.rebuilds() || policy == Some("build"),
            None => pull.map_or(policy == Some("always"), |flag| flag == PullPolicy::Always) || policy == Some("never"),
        };
        let Some(workload) = planned_workload(context.outline, service) else { continue };
        if is_renewed || known.has_version(workload, &service.image) {
            continue;
        }

        if let Some(reference) = loaded_earlier(context, service, known).await? {
            adopted.loaded.insert(service.image.clone(), reference);
        } else if !context.stored.iter().any(|old| is_workload(old) && old.meta().name == service.workload) {
            new_services.push((service, workload));
        }
    }

    let engine = ImageEngine::find(args.engine());
    let Some(engine) = engine.filter(|_| !new_services.is_empty()) else { return Ok(adopted) };
    let containers = super::containers_of(args.engine(), context.namespace);
    let adopter = Adopter { context, engine, containers };

    for (service, workload) in new_services {
        if service.build.is_some() {
            adopter.adopt_built(service, &mut adopted)?;
        } else if let Some(pin) = adopter.adopt_pulled(service, workload, &mut adopted).await? {
            known.adopt(workload, &service.image, pin);
        }
    }

    Ok(adopted)
}

/// The name under which a project keeps a version of `image` that its registry has lost.
fn private_name(namespace: &str, image: &str) -> String {
    let hash = hex::encode(Sha256::digest(images::key(image)));
    format!("minipod.local/from-docker/{namespace}:{}", short_digest(&hash))
}

/// The reference of the image that an earlier `up` has loaded in place of a service's tag, unless it is pulled since.
async fn loaded_earlier(
    context: &UpContext<'_>,
    service: &PlannedService,
    known: &ProjectPins<'_>,
) -> Result<Option<String>, CliError> {
    let users = context.outline.services.iter().filter(|other| other.image == service.image);
    let is_pulled = users
        .filter_map(|user| planned_workload(context.outline, user))
        .any(|workload| known.has_version(workload, &service.image));

    // Without any object, the project has no data either, and the image is that of a deleted namesake.
    if is_pulled || service.build.is_some() || context.stored.is_empty() {
        return Ok(None);
    }

    let name = private_name(context.namespace, &service.image);
    let (_, reference) = loaded_version(context.connection, &name, context.stored).await?;
    Ok(reference)
}

struct Adopter<'a> {
    context: &'a UpContext<'a>,
    engine: ImageEngine,
    containers: Vec<EngineContainer>,
}

impl Adopter<'_> {
    /// Docker names a built image differently, so `up` would build a new one.
    fn adopt_built(&self, service: &PlannedService, adopted: &mut AdoptedVersions) -> Result<(), CliError> {
        let container = self.containers.iter().find(|container| container.service() == Some(&service.name));
        let Some(version) = container.and_then(|container| self.engine.version(container.image_id())) else {
            return Ok(());
        };

        if self.local_image(&service.image).is_none() {
            adopted.steps.push(step(service, &version.id(), "unless it must be built anew"));
            adopted.from_engine.insert(service.image.clone(), self.name_image(&version, &service.image)?);
        }
        Ok(())
    }

    async fn adopt_pulled(
        &self,
        service: &PlannedService,
        workload: &Object,
        adopted: &mut AdoptedVersions,
    ) -> Result<Option<ImagePin>, CliError> {
        let UpContext { connection, namespace, stored, .. } = *self.context;
        let local = self.local_image(&service.image);
        if local.as_ref().is_some_and(|local| !local.is_in_registry) {
            // Each `up` loads such an image anyway.
            return Ok(None);
        }

        let container = self.container_with_image(service);
        let id = container.map(EngineContainer::image_id).or(local.as_ref().map(|local| local.digest.as_str()));
        let Some(version) = id.and_then(|id| self.engine.version(id)) else { return Ok(None) };

        let (may_load, loaded) = loaded_version(connection, &service.image, stored).await?;
        if loaded.is_some() {
            let is_same =
                minictl_core::images::cluster_id_of(&connection.client, &service.image, &version.id()).await.is_some();
            if is_same || container.is_none() || !may_load {
                return Ok(None);
            }
            return Err(refusal(service, &version, "the cluster has loaded another one under that name"));
        }

        match self.availability(service, workload, &version).await? {
            Availability::Digest(digest) => {
                adopted.steps.push(step(service, &digest, "until the next pull"));
                Ok(Some(ImagePin::of_digest(&digest)))
            }
            Availability::OnNode => Ok(None),
            Availability::Lost if !may_load => {
                Err(refusal(service, &version, "the registry has lost it. Only administrators may load images"))
            }
            Availability::Lost => {
                if self.has_second_version(service, &version) {
                    let cause = "the registry has lost it, and another service has another version of that tag";
                    return Err(refusal(service, &version, cause));
                }

                let image = self.name_image(&version, &private_name(namespace, &service.image))?;
                adopted.steps.push(step(service, &version.id(), "which the registry has lost, until the next pull"));
                adopted.from_engine.insert(service.image.clone(), image);
                Ok(None)
            }
        }
    }

    fn local_image(&self, name: &str) -> Option<EngineImage> {
        self.engine.inspect(&[name]).pop().flatten()
    }

    fn containers_with_image<'s>(&'s self, image: &str) -> impl Iterator<Item = &'s EngineContainer> + use<'s> {
        let key = images::key(image);
        self.containers.iter().filter(move |container| images::key(container.image_name()) == key)
    }

    /// The service's own container, or else another one of its tag: a migration must match its app.
    fn container_with_image(&self, service: &PlannedService) -> Option<&EngineContainer> {
        self.containers_with_image(&service.image).min_by_key(|container| container.service() != Some(&service.name))
    }

    fn has_second_version(&self, service: &PlannedService, version: &EngineVersion) -> bool {
        self.containers_with_image(&service.image).any(|container| !version.id().ends_with(container.image_id()))
    }

    /// Gives a version the name under which it will be loaded.
    fn name_image(&self, version: &EngineVersion, name: &str) -> Result<EngineImage, CliError> {
        if !self.context.is_dry_run {
            self.engine.tag(&version.id(), name)?;
        }
        Ok(version.as_local_image(name))
    }

    /// Fails if the registry does not answer for the tag either. A private image is then not loaded, because all
    /// namespaces could run it.
    async fn availability(
        &self,
        service: &PlannedService,
        workload: &Object,
        version: &EngineVersion,
    ) -> Result<Availability, CliError> {
        let client = &self.context.connection.client;
        let namespace = self.context.namespace.to_owned();
        let image = service.image.clone();
        let node_selector = templates::pod_of(workload).unwrap_or_default().spec().node_selector.clone();

        for digest in version.digests_in(&service.image) {
            let request = ImageConfigRequest {
                namespace: namespace.clone(),
                image: image.clone(),
                pull_policy: "IfNotPresent".to_owned(),
                node_selector: node_selector.clone(),
                pin: Some(ResolvedTag { digest: digest.clone(), ..ResolvedTag::default() }),
            };
            match client.inspect_image(&request).await {
                Err(ClientError::Refused { .. }) => {}
                // Even unchecked, a digest never starts another version.
                Ok(_) | Err(ClientError::Denied { .. }) => {
                    return Ok(Availability::Digest(digest));
                }
                Err(error) => return Err(error.into()),
            }
        }

        let mut request = ResolveTagRequest { namespace, image, pull_policy: "Never".to_owned(), node_selector };
        if client.resolve_image_tag(&request).await.is_ok_and(|pin| pin.keys().any(|key| key == version.id())) {
            return Ok(Availability::OnNode);
        }

        "Always".clone_into(&mut request.pull_policy);
        match client.resolve_image_tag(&request).await {
            Ok(_) => Ok(Availability::Lost),
            Err(error) => Err(refusal(service, version, &format!("the nodes cannot get it: {error}"))),
        }
    }
}

fn step(service: &PlannedService, digest: &str, remark: &str) -> String {
    let PlannedService { name, image, .. } = service;
    text::line(&format!("service {name}: keep Docker's version {image}@{}, {remark}", short_digest(digest)))
        .into_owned()
}

fn refusal(service: &PlannedService, version: &EngineVersion, cause: &str) -> CliError {
    let PlannedService { name, image, .. } = service;
    let id = short_digest(&version.id());

    CliError::failed(
        format!("service {name}: Docker has the version {id} of {image}, but {cause}"),
        format!(
            "nothing was changed. Check the registry and its pull secret. Or load Docker's version: run `docker tag {id} \
             {image}`, and add `pull_policy: never` to the service. For the registry's newest version, add --pull always"
        ),
    )
}
