//! Finds the persistent data that a new image could change: its own volumes, and through the network those of its whole
//! app. An app is a namespace. Volumes that end with their pod do not count.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::update_trial::Trial;
use minipod_decisions::{jobs::may_create_pods, sidecar::selection::Selection};
use minipod_proto::{
    Kind, Resource,
    network_names::PROJECT_LABEL,
    sidecars::Sidecar,
    templates,
    v1::{Container, PersistentVolumeClaim, Pod, Volume},
};
use minipod_volume_binding::{
    host_claims::{HostClaim, is_host_claim, is_unused, show_use},
    writers::{is_mounted_writable, overlap},
};

use super::{UpdateError, subject::UpdateSubject};
use crate::ClusterView;

/// For each namespace, the uids of PVCs by their names.
pub(super) type WritableClaims = BTreeMap<String, BTreeMap<String, String>>;

/// The PVCs to back up. Fails if the updated containers can write to any other persistent volume.
pub(super) fn claims_of_app(subject: &UpdateSubject, view: &dyn ClusterView) -> Result<WritableClaims, UpdateError> {
    let mut claims = writable_claims(subject, view)?;

    // A Sidecar is no part of an app, unless it writes to the app's volumes.
    let mut namespaces: BTreeSet<String> = claims.keys().cloned().collect();
    namespaces.extend(subject.sidecar.is_none().then(|| subject.meta().namespace.clone()));

    for object in namespaces.iter().flat_map(|namespace| view.list(Kind::PersistentVolumeClaim, namespace)) {
        if let Some(claim) = object.as_claim().filter(|claim| has_data_to_save(claim) && !is_only_read(claim, view)) {
            add_claim(claim, &mut claims);
        }
    }
    Ok(claims)
}

/// The PVCs whose data a trial returns.
pub(super) fn claims_of_trial(namespace: &str, trial: &Trial, view: &dyn ClusterView) -> WritableClaims {
    let mut claims = WritableClaims::new();
    for object in view.list(Kind::PersistentVolumeClaim, namespace) {
        if let Some(claim) = object.as_claim().filter(|claim| trial.data.iter().any(|item| item.claim == claim.name()))
        {
            add_claim(claim, &mut claims);
        }
    }
    claims
}

/// Another workload's volume that is lost or gone does not block the update. One with an unreadable
/// record does, because its backup fails.
fn has_data_to_save(claim: &PersistentVolumeClaim) -> bool {
    let is_ephemeral = minipod_volume_binding::removal::is_scratch(claim);
    let awaits_restore = claim.data().is_ok_and(|record| record.awaits_restore);
    let is_unavailable = claim.is_lost() || awaits_restore || claim.meta().deletion_timestamp.is_some();

    claim.is_directory() && claim.node().is_some() && !is_ephemeral && !is_unavailable && !is_unused(claim)
}

/// Whether a PVC stands for host paths to which no pod of its namespace writes, such as a Compose project's
/// configuration files.
fn is_only_read(claim: &PersistentVolumeClaim, view: &dyn ClusterView) -> bool {
    let Ok(Some(covered)) = claim.host_paths() else { return false };
    if is_host_claim(claim) {
        return false;
    }

    let paths = covered.absolute();
    let workloads = templates::KINDS.into_iter().flat_map(|kind| view.list(kind, claim.namespace()));
    let mut future = workloads.flat_map(|workload| templates::pods_of(&workload));
    let running = view.list(Kind::Pod, claim.namespace());

    !future.any(|pod| writes_to(&pod, &paths))
        && !running.iter().filter_map(|object| object.as_pod()).any(|pod| writes_to(pod, &paths))
}

fn writes_to(pod: &Pod, paths: &[String]) -> bool {
    let written = pod.spec().volumes.iter().filter(|volume| is_mounted_writable(pod, &volume.name));
    let mut sources = written.filter_map(|volume| volume.host_path.as_ref());

    sources.any(|source| paths.iter().any(|path| overlap(path, &source.path)))
}

fn writable_claims(subject: &UpdateSubject, view: &dyn ClusterView) -> Result<WritableClaims, UpdateError> {
    if let Some(sidecar) = &subject.sidecar {
        return of_sidecar(subject, sidecar, view);
    }

    // Admission may have added volumes that the template lacks.
    let running = subject.pods(view);
    let template = templates::first_pod_of(&subject.document.object);
    let mut claims = WritableClaims::new();
    for pod in running.iter().filter_map(|object| object.as_pod()).chain(&template) {
        let spec = pod.spec();
        let own = spec.all_containers().filter(|container| spec.helper(&container.name).is_none());
        add_volumes_of(pod, &own.flat_map(writable_names).collect(), view, &mut claims)?;
    }

    Ok(claims)
}

fn of_sidecar(
    subject: &UpdateSubject,
    sidecar: &Sidecar,
    view: &dyn ClusterView,
) -> Result<WritableClaims, UpdateError> {
    let template = &sidecar.spec.template;
    let mut names: BTreeSet<&str> = writable_names(&template.container).collect();
    for volume in &template.volumes {
        if names.remove(volume.name.as_str()) {
            check_source(volume)?;
        }
    }

    let mut claims = WritableClaims::new();
    if names.is_empty() {
        return Ok(claims);
    }

    // A workload without pods gets the new image with its next one.
    let selection = Selection::of(sidecar);
    let future: Vec<Pod> = templates::KINDS
        .into_iter()
        .flat_map(|kind| view.list(kind, &sidecar.metadata.namespace))
        .filter(may_create_pods)
        .flat_map(|workload| templates::pods_of(&workload))
        .filter(|pod| selection.has(pod, view))
        .collect();

    let running = subject.pods(view);
    for pod in running.iter().filter_map(|object| object.as_pod()).chain(&future) {
        add_volumes_of(pod, &names, view, &mut claims)?;
    }

    Ok(claims)
}

fn writable_names(container: &Container) -> impl Iterator<Item = &str> {
    let mounts = container.volume_mounts.iter().filter(|mount| !mount.read_only).map(|mount| mount.name.as_str());
    mounts.chain(container.volume_devices.iter().map(|device| device.name.as_str()))
}

fn add_volumes_of(
    pod: &Pod,
    names: &BTreeSet<&str>,
    view: &dyn ClusterView,
    claims: &mut WritableClaims,
) -> Result<(), UpdateError> {
    let host_claims = HostClaim::list(view, pod.namespace());
    let mut pod = pod.clone();
    show_use(&mut pod, &host_claims, view);
    let pod = &pod;

    for volume in pod.spec().volumes.iter().filter(|volume| names.contains(volume.name.as_str())) {
        if let Some(claim) = claim_for_host_path(pod, volume, view) {
            add_claim(&claim, claims);
            continue;
        }
        match (check_source(volume), &volume.host_path) {
            (Err(_), Some(source)) if pod.meta().labels.contains_key(PROJECT_LABEL) => {
                return Err(UpdateError::Blocked(format!(
                    "backups do not include {}: add it to x-minipod.data.backup, or mount it with :ro",
                    source.path
                )));
            }
            (checked, _) => checked?,
        }

        let Some(source) = volume.persistent_volume_claim.as_ref().filter(|source| !source.read_only) else { continue };
        let key = format!("{}/{}", pod.namespace(), source.claim_name);
        let object = view.get(Kind::PersistentVolumeClaim, &key);
        let Some(claim) = object.as_ref().and_then(|object| object.as_claim()) else { continue };
        let claim = HostClaim::of_local_claim(&host_claims, claim).map_or(claim, |own| &own.claim);
        if !claim.is_directory() {
            return Err(unprotected(volume, &format!("PVC {key}, which is not on local storage")));
        }

        add_claim(claim, claims);
    }

    Ok(())
}

fn add_claim(claim: &PersistentVolumeClaim, claims: &mut WritableClaims) {
    claims.entry(claim.namespace().to_owned()).or_default().insert(claim.name().to_owned(), claim.uid().to_owned());
}

/// The pod's PVC that stands for this hostPath volume, and whose backup therefore has it.
fn claim_for_host_path(pod: &Pod, volume: &Volume, view: &dyn ClusterView) -> Option<PersistentVolumeClaim> {
    let path = &volume.host_path.as_ref()?.path;
    let keys = minipod_proto::claims::of_pod(pod).into_iter().map(|name| format!("{}/{name}", pod.namespace()));
    let mut claims = keys.filter_map(|key| view.get(Kind::PersistentVolumeClaim, &key)?.as_claim().cloned());

    claims.find(|claim| matches!(claim.host_paths(), Ok(Some(paths)) if paths.covers(path)))
}

pub(super) fn check_source(volume: &Volume) -> Result<(), UpdateError> {
    // Sockets and character devices store nothing.
    if volume.host_path.as_ref().is_some_and(|source| !matches!(source.r#type.as_str(), "Socket" | "CharDevice")) {
        Err(unprotected(volume, "a hostPath"))
    } else if volume.nfs.as_ref().is_some_and(|source| !source.read_only) {
        Err(unprotected(volume, "an NFS share"))
    } else if volume.csi.as_ref().is_some_and(|source| source.read_only != Some(true)) {
        Err(unprotected(volume, "a CSI volume"))
    } else {
        Ok(())
    }
}

fn unprotected(volume: &Volume, source: &str) -> UpdateError {
    UpdateError::Blocked(format!(
        "volume {} is writable, and backups cannot include {source}: mount it read-only, or use a local PVC",
        volume.name
    ))
}
