//! `up --scale`: writes replica counts into a plan. No I/O.
//!
//! The count becomes part of the applied manifest, so the next `up` without the flag removes it again. The pod template
//! stays the same, so the running replicas are not restarted.

use clap::Args;
use minictl_core::error::CliError;
use minipod_api_types::Job;
use minipod_compose::data_layout::anonymous_claim;
use minipod_compose::{ComposePlan, FINGERPRINT_ANNOTATION, PlannedService};
use minipod_compose_file::ComposeProject;
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, templates};
use serde_json::Value;

use crate::changes::is_workload;

#[derive(Debug, Default, Args)]
pub struct UpScaleArgs {
    /// Run this many replicas of a service, until the next `up` without this flag. Can be repeated.
    #[arg(long, value_name = "SERVICE=NUMBER", value_parser = ServiceScale::parse)]
    pub scale: Vec<ServiceScale>,
    /// Accepted for compatibility: `up` prints neither pull progress nor logs.
    #[arg(
        long = "quiet-pull",
        aliases = ["quiet-build", "no-color", "no-log-prefix", "timestamps"],
        action = clap::ArgAction::Count,
        hide = true
    )]
    pub ignored_output_flags: u8,
}

/// One value of `--scale`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceScale {
    service: String,
    replicas: u16,
}

impl ServiceScale {
    pub fn parse(text: &str) -> Result<ServiceScale, &'static str> {
        const WANTED: &str = "want a service and a number from 0 to 65535, such as web=3";
        let (service, replicas) = text.split_once('=').ok_or(WANTED)?;
        Ok(ServiceScale { service: service.to_owned(), replicas: replicas.parse().map_err(|_| WANTED)? })
    }
}

pub fn apply_scale(plan: &mut ComposePlan, project: &ComposeProject, args: &UpScaleArgs) -> Result<(), CliError> {
    for scale in &args.scale {
        let Some(service) = plan.services.iter().find(|service| service.name == scale.service) else {
            let known = Vec::from_iter(project.services.keys().map(String::as_str));
            return Err(CliError::unknown("service", &scale.service, &known, "add it to the Compose file"));
        };

        let objects = plan.objects.iter_mut().map(|planned| &mut planned.object);
        for workload in objects.filter(|object| is_workload(object) && object.meta().name == service.workload) {
            if scale.replicas > 1 {
                check_replicable(project, service, workload)?;
            }
            set_replicas(workload, scale.replicas);
        }
    }

    Ok(())
}

fn check_replicable(project: &ComposeProject, service: &PlannedService, workload: &Object) -> Result<(), CliError> {
    let name = &service.name;
    if project.services.get(name).is_some_and(|written| written.container_name.is_some()) {
        let message = format!("the service {name} cannot have several replicas, because it has a container_name");
        return Err(CliError::failed(message, "remove container_name"));
    }

    let pod = templates::pod_of(workload).unwrap_or_default();
    if !anonymous_volumes(&pod, service).is_empty() {
        let message = format!("the replicas of the service {name} would write to the same anonymous volume");
        let hint = "set deploy.replicas in the file, which gives each replica a temporary volume of its own";
        return Err(CliError::failed(message, hint));
    }

    Ok(())
}

/// The names of the pod's volumes that are PVCs for anonymous volumes of this service, including its image's.
pub fn anonymous_volumes(pod: &Pod, service: &PlannedService) -> Vec<String> {
    let mounts = pod.spec().container(&service.container).into_iter().flat_map(|container| &container.volume_mounts);
    let claims = Vec::from_iter(mounts.map(|mount| anonymous_claim(&service.name, &mount.mount_path)));

    let mut names = Vec::new();
    for volume in &pod.spec().volumes {
        if volume.persistent_volume_claim.as_ref().is_some_and(|source| claims.contains(&source.claim_name)) {
            names.push(volume.name.clone());
        }
    }
    names
}

/// Edits the JSON, because a typed workload would add its defaults to the manifest.
fn set_replicas(workload: &mut Object, replicas: u16) {
    let Some(mut document) = workload.as_document().cloned() else { return };
    let mut content = Value::Object(document.fields().unwrap_or_default());

    if workload.kind_of() == Some(Kind::Deployment) {
        content["spec"]["replicas"] = replicas.into();
    } else if Job::of(workload).spec.completions.unwrap_or(1) != i64::from(replicas) {
        content["spec"]["completions"] = replicas.into();
        content["spec"]["parallelism"] = replicas.into();

        // A Job's count is immutable, so `up` must see a change.
        let annotations = &mut document.metadata.get_or_insert_default().annotations;
        if let Some(fingerprint) = annotations.get_mut(FINGERPRINT_ANNOTATION) {
            *fingerprint = format!("{fingerprint}-x{replicas}");
        }
    }

    document.set_content(content);
    *workload = document.into();
}
