//! Finds out what the images of a project declare: their `VOLUME` and `HEALTHCHECK`. It asks the local engine about an
//! image that it is going to load, and a node about all others. No service gets an image while these are unknown,
//! because it would write its data into the container, and lose it with the container.
//!
//! | module | purpose |
//! |---|---|
//! | `memory` | keeps the answers on the workloads, so that an outage changes no pod template |
//! | `sysctls` | checks that a node would accept each pod's sysctls |

mod memory;
mod sysctls;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_api_types::Deployment;
use minipod_compose::image_facts::ImageFacts;
use minipod_compose::{ComposePlan, PlannedService};
use minipod_proto::image_declarations::InspectedImage;
use minipod_proto::image_pins::without_digest;
use minipod_proto::v1::{ImageConfigRequest, Object, ResolvedTag};
use minipod_proto::{Kind, templates};
use tokio::time::{Instant, timeout_at};

pub use self::memory::ImageMemory;
use self::memory::{ImageEntry, ImageUse, LookupFailure};
pub use self::sysctls::check;
use super::changes::{claims_of, is_workload};
use super::context::UpContext;
use super::images::PreparedImages;
use super::pins::WorkloadPins;

/// The time for all questions about services that keep their image. A registry that is down must not hold up an `up`
/// that does not need it.
const OPTIONAL_LOOKUPS_TIME: Duration = Duration::from_secs(30);
/// The time for each other question. It lets three nodes in turn wait for a registry that does not respond.
const LOOKUP_TIME: Duration = Duration::from_secs(120);
const LOOKUPS_AT_ONCE: usize = 4;

/// What `up` knows about the image of each service.
pub struct ImageFindings {
    memory: ImageMemory,
    existing_claims: BTreeSet<String>,
    services_with_data: BTreeSet<String>,
    pub warnings: Vec<String>,
}

/// What the last `up` has found out, for commands that do not ask again.
pub fn remembered(stored: &[Object]) -> Result<ImageFacts, CliError> {
    let memory = ImageMemory::of(stored)?;

    Ok(ImageFacts {
        of_services: memory.declarations(),
        existing_claims: claim_names(stored),
        services_with_data: memory.0.into_keys().collect(),
        awaits_health: false,
    })
}

/// Looks up the images of the chosen services. `pins` has the versions that they will get, by workload name.
/// Fails if a service would get an image that no node can describe.
pub async fn gather(
    context: &UpContext<'_>,
    images: &PreparedImages,
    pins: &BTreeMap<String, WorkloadPins>,
) -> Result<ImageFindings, CliError> {
    let mut findings = ImageFindings::of_stored(context)?;
    let loaded = images.provisional();

    let mut open = Vec::new();
    for service in context.choice.services(context.outline) {
        let chosen = pins.get(&service.workload);
        let reference = loaded.get(&service.image).unwrap_or(&service.image);
        let wanted = ImageUse {
            reference: reference.clone(),
            pin: chosen.and_then(|chosen| chosen.pins.get(&service.image)).cloned(),
            is_forced: context.is_forced,
            is_deployed: is_deployed(context.stored, service, reference),
            keeps_running: has_run(context.stored, service) && chosen.is_none_or(|chosen| !chosen.are_new),
        };

        if !findings.memory.0.get(&service.name).is_some_and(|entry| entry.describes(&wanted)) {
            open.push((service, wanted));
        }
    }

    let began = Instant::now();
    let mut lookups = Vec::new();
    for (service, wanted) in &open {
        lookups.push(async move { (service, wanted, look_up(context, images, service, wanted, began).await) });
    }
    let mut answers = stream::iter(lookups).buffered(LOOKUPS_AT_ONCE);

    while let Some((service, wanted, answer)) = answers.next().await {
        let settled = ImageEntry::settle(findings.memory.0.remove(&service.name), wanted, answer);
        let (entry, warning) = settled.map_err(|failure| unknown_image_error(service, &failure))?;
        findings.memory.0.insert(service.name.clone(), entry);

        let line = warning.map(|warning| text::line(&format!("service {}: {warning}", service.name)).into_owned());
        findings.warnings.extend(line);
    }

    Ok(findings)
}

fn unknown_image_error(service: &PlannedService, LookupFailure(cause): &LookupFailure) -> CliError {
    let message = format!("service {}: its image's VOLUME and HEALTHCHECK are unknown: {cause}", service.name);
    let hint = "it was not created or changed, because it could lose data. Try again when a node can get the image";
    CliError::failed(text::line(&message), hint)
}

async fn look_up(
    context: &UpContext<'_>,
    images: &PreparedImages,
    service: &PlannedService,
    wanted: &ImageUse,
    began: Instant,
) -> Result<InspectedImage, LookupFailure> {
    if images.is_from_engine(&service.image) {
        let declared = images.local_declarations(&service.image).cloned().unwrap_or_default();
        return Ok(InspectedImage { declared, ..InspectedImage::default() });
    }

    let pod = workload_of(context.outline.objects.iter().map(|planned| &planned.object), service)
        .and_then(templates::pod_of)
        .unwrap_or_default();
    let pull_policy = match pod.spec().container(&service.container).map(|own| own.image_pull_policy.as_str()) {
        Some("Never") => "Never",
        Some("Always") if wanted.pin.is_none() && !wanted.keeps_running => "Always",
        _ => "IfNotPresent",
    };
    let request = ImageConfigRequest {
        namespace: context.namespace.to_owned(),
        image: wanted.reference.clone(),
        pull_policy: pull_policy.to_owned(),
        node_selector: pod.spec().node_selector.clone(),
        pin: wanted.pin.clone().map(|pin| ResolvedTag { digest: pin.digest, ids: pin.ids }),
    };

    let (start, limit) =
        if wanted.is_unchanged() { (began, OPTIONAL_LOOKUPS_TIME) } else { (Instant::now(), LOOKUP_TIME) };
    match timeout_at(start + limit, context.connection.client.inspect_image(&request)).await {
        Ok(answer) => answer.map_err(|error| LookupFailure(error.to_string())),
        Err(_) => Err(LookupFailure(format!("no node has answered within {} s", limit.as_secs()))),
    }
}

impl ImageFindings {
    fn of_stored(context: &UpContext<'_>) -> Result<Self, CliError> {
        let existing_claims = claim_names(context.stored);

        let mut services_with_data = BTreeSet::new();
        for service in &context.outline.services {
            let planned = workload_of(context.outline.objects.iter().map(|planned| &planned.object), service);
            let has_claim = planned.is_some_and(|planned| !claims_of(planned).is_disjoint(&existing_claims));
            if has_claim || workload_of(context.stored.iter(), service).is_some() {
                services_with_data.insert(service.name.clone());
            }
        }

        Ok(Self { memory: ImageMemory::of(context.stored)?, existing_claims, services_with_data, warnings: Vec::new() })
    }

    pub fn facts(&self) -> ImageFacts {
        ImageFacts {
            of_services: self.memory.declarations(),
            existing_claims: self.existing_claims.clone(),
            services_with_data: self.services_with_data.clone(),
            awaits_health: false,
        }
    }

    /// Writes the findings to the planned workloads, outside their pod templates.
    pub fn remember(&self, plan: &mut ComposePlan) {
        for workload in plan.objects.iter_mut().map(|planned| &mut planned.object) {
            let name = workload.meta().name.clone();
            if is_workload(workload) {
                let members = plan.services.iter().filter(|service| service.workload == name);
                self.memory.write_to(workload, members.map(|service| service.name.as_str()));
            }
        }
    }
}

fn claim_names(stored: &[Object]) -> BTreeSet<String> {
    let claims = stored.iter().filter(|object| object.kind_of() == Some(Kind::PersistentVolumeClaim));
    claims.map(|claim| claim.meta().name.clone()).collect()
}

fn workload_of<'a>(mut objects: impl Iterator<Item = &'a Object>, service: &PlannedService) -> Option<&'a Object> {
    objects.find(|object| is_workload(object) && object.meta().name == service.workload)
}

/// Whether the stored workload has this reference. That of a Job has its pinned digest too.
fn is_deployed(stored: &[Object], service: &PlannedService, reference: &str) -> bool {
    let pod = workload_of(stored.iter(), service).and_then(templates::pod_of).unwrap_or_default();
    let container = pod.spec().container(&service.container);
    container.is_some_and(|container| container.image == reference || without_digest(&container.image) == reference)
}

/// Whether a new template would restart a service that works, or run a Job again.
fn has_run(stored: &[Object], service: &PlannedService) -> bool {
    workload_of(stored.iter(), service).is_some_and(|workload| {
        workload.kind_of() == Some(Kind::Job) || Deployment::of(workload).status.ready_replicas > 0
    })
}
